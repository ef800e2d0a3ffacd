//! Replaces segments with their compacted version, by the protocol that Apache Kafka uses, so that
//! either broker can recover from the other's crash.
//!
//! 1. The new files are written with the suffix `.cleaned`.
//! 2. They are renamed to `.swap`. The replacement is committed once no `.cleaned` file remains.
//! 3. The old segments are deleted.
//! 4. The `.swap` suffix is removed, first from the log file.

use std::ops::RangeInclusive;

use klamm_protocol::Offset;

use super::{Compaction, batches};
use crate::error::LogError;
use crate::files::LogFiles;
use crate::log::Log;
use crate::names::Kind;
use crate::segment::Segment;

const CLEANED: &str = ".cleaned";
const SWAP: &str = ".swap";

/// A compacted segment that is not part of its log yet. Dropping it deletes its files.
#[derive(Debug)]
#[must_use = "the log is unchanged until `Log::swap_in`"]
pub struct CleanedSegment {
    pub(super) files: LogFiles,
    pub(super) segment: Segment,
    /// The number of old segments that this compacted segment replaces.
    replaces: usize,
    /// Whether renaming the `.cleaned` files to `.swap` has begun. If so, `drop` must not delete
    /// the remaining `.cleaned` files. Without them, recovery would mistake the incomplete swap for
    /// a committed one.
    is_swapping: bool,
}

impl CleanedSegment {
    pub(super) fn new(files: &LogFiles, base: Offset, replaces: usize) -> Result<Self, LogError> {
        let cleaned = Self {
            files: files.view(CLEANED),
            segment: Segment { base, len: 0 },
            replaces,
            is_swapping: false,
        };
        remove_segment(&cleaned.files, base)?;
        // Recovery would discard the previous swap's indexes if it found them beside these files.
        files.sync_dir()?;
        Ok(cleaned)
    }
}

impl Drop for CleanedSegment {
    fn drop(&mut self) {
        if !self.is_swapping {
            // Opening the log deletes any file that remains.
            let _ = remove_segment(&self.files, self.segment.base);
        }
    }
}

impl Log {
    /// Replaces segments with the result of [`Compaction::clean_next`]. Returns `false`, and changes
    /// nothing, if the pass has been [invalidated](Log::has_invalidated). Existing slices of the old
    /// segments stay readable.
    pub fn swap_in(
        &mut self,
        compaction: &mut Compaction,
        mut cleaned: CleanedSegment,
    ) -> Result<bool, LogError> {
        self.check()?;
        if self.has_invalidated(compaction) {
            return Ok(false);
        }
        cleaned.is_swapping = true;
        let swapped = self.swap(cleaned.segment, cleaned.replaces);
        self.or_failed(swapped)?;
        compaction.sources.drain(..cleaned.replaces);
        Ok(true)
    }

    fn swap(&mut self, segment: Segment, replaces: usize) -> Result<(), LogError> {
        let first = self.closed.partition_point(|old| old.base < segment.base);
        let replaced = first..first + replaces;
        let end = self
            .closed
            .get(replaced.end)
            .unwrap_or(&self.active.segment)
            .base;
        // An earlier snapshot could show a transaction as open whose marker is now removed.
        self.retain_producer_snapshots(|offset| offset >= end)?;
        let names = self.files.names()?;
        let mut new = with_suffix(&names, CLEANED);
        new.retain(|(base, _)| *base == segment.base);
        for (base, kind) in &new {
            self.files
                .rename(&(kind.name(*base) + CLEANED), &(kind.name(*base) + SWAP))?;
        }
        for (base, kind) in new {
            if kind == Kind::Log {
                replace_log(&self.files, &names, base..=Offset(end.0 - 1))?;
            } else {
                remove_swap_suffix(&self.files, base, kind)?;
            }
        }
        for old in self.closed.splice(replaced, [segment]) {
            self.transactions.forget(old.base);
        }
        self.transactions.load(&self.files, segment.base)
    }
}

/// Recovers from a crash that interrupted the replacement of old segments with compacted ones.
/// Completes each committed replacement and deletes the `.swap` files of uncommitted ones. Returns
/// whether any `.swap` file was found.
pub(in crate::log) fn recover(files: &LogFiles, names: &[String]) -> Result<bool, LogError> {
    let swaps = with_suffix(names, SWAP);
    let uncommitted = with_suffix(names, CLEANED).first().map(|(base, _)| *base);
    for &(base, kind) in &swaps {
        if uncommitted.is_some_and(|first| base >= first) {
            files.remove_named(&(kind.name(base) + SWAP))?;
        } else if kind == Kind::Log {
            replace_log(files, names, base..=last_offset(&files.view(SWAP), base)?)?;
        } else {
            remove_swap_suffix(files, base, kind)?;
        }
        files.sync_dir()?;
    }
    Ok(!swaps.is_empty())
}

/// Deletes the segments whose base offsets are in `offsets`, then renames the `.log.swap` file with
/// base offset `offsets.start()` to `.log`.
fn replace_log(
    files: &LogFiles,
    names: &[String],
    offsets: RangeInclusive<Offset>,
) -> Result<(), LogError> {
    files.sync_dir()?;
    for (base, kind) in with_suffix(names, "") {
        if offsets.contains(&base) {
            files
                .remove(base, kind)
                .map_err(files.error("remove", base, kind))?;
        }
    }
    files.sync_dir()?;
    remove_swap_suffix(files, *offsets.start(), Kind::Log)?;
    files.sync_dir()
}

fn remove_swap_suffix(files: &LogFiles, base: Offset, kind: Kind) -> Result<(), LogError> {
    files.rename(&(kind.name(base) + SWAP), &kind.name(base))
}

fn remove_segment(files: &LogFiles, base: Offset) -> Result<(), LogError> {
    Kind::ALL.into_iter().try_for_each(|kind| {
        files
            .remove(base, kind)
            .map_err(files.error("remove", base, kind))
    })
}

/// The last offset in a segment, or its base offset if it is empty.
fn last_offset(files: &LogFiles, base: Offset) -> Result<Offset, LogError> {
    let len = files
        .file(base, Kind::Log)
        .and_then(|file| file.size())
        .map_err(files.error("open", base, Kind::Log))?;
    batches(files, Segment { base, len })?
        .try_fold(base, |_, batch| Ok(batch?.0.header().last_offset()))
}

/// Parses the segment file names that end in `suffix`. The result is sorted by base offset, with
/// each segment's log file before its other files.
fn with_suffix(names: &[String], suffix: &str) -> Vec<(Offset, Kind)> {
    let mut files: Vec<_> = names
        .iter()
        .filter_map(|name| Kind::parse(name.strip_suffix(suffix)?))
        .collect();
    files.sort_unstable();
    files
}
