//! The transaction index: the `.txnindex` files that list a log's aborted transactions.
//!
//! An entry belongs to the segment that holds the abort marker, so entries are sorted by marker
//! offset. A segment without aborted transactions needs no file.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::{Range, RangeBounds};

use bytes::{Buf, BufMut};
use klamm_protocol::Offset;
use klamm_protocol::data::clients::AbortedTxn;

use crate::error::LogError;
use crate::files::LogFiles;
use crate::names::Kind::TransactionIndex as KIND;

/// The size of an entry: a version and four 64-bit fields.
const ENTRY_LEN: u64 = 34;
const VERSION: i16 = 0;
/// The number of entries read at once: about one page.
const BLOCK_ENTRIES: u64 = 120;

/// The transaction index files of a log, by segment base offset.
#[derive(Clone, Debug, Default)]
pub(crate) struct TransactionIndex(BTreeMap<Offset, IndexFile>);

#[derive(Clone, Copy, Debug, Default)]
struct IndexFile {
    entries: u64,
    /// Whether the file has changed since its last fsync.
    is_dirty: bool,
}

impl TransactionIndex {
    /// Loads the entry count of a segment's `.txnindex` file, or stops tracking the file if it does
    /// not exist.
    pub(crate) fn load(&mut self, files: &LogFiles, base: Offset) -> Result<(), LogError> {
        match files.file(base, KIND).and_then(|file| file.size()) {
            Ok(len) => {
                // A partial entry counts, so that truncation removes it.
                let entries = len.div_ceil(ENTRY_LEN);
                self.0.insert(
                    base,
                    IndexFile {
                        entries,
                        is_dirty: false,
                    },
                );
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.forget(base),
            Err(error) => return Err(files.error("open", base, KIND)(error)),
        }
        Ok(())
    }

    /// Whether no segment has an index file.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Unregisters the file of a deleted segment.
    pub(crate) fn forget(&mut self, base: Offset) {
        self.0.remove(&base);
    }

    /// Appends an entry to the index of the segment at `base`.
    pub(crate) fn append(
        &mut self,
        files: &LogFiles,
        base: Offset,
        entry: &AbortedTxn,
    ) -> Result<(), LogError> {
        let mut bytes = Vec::with_capacity(ENTRY_LEN as usize);
        bytes.put_i16(VERSION);
        bytes.put_i64(entry.producer_id);
        bytes.put_i64(entry.first_offset);
        bytes.put_i64(entry.last_offset);
        bytes.put_i64(entry.last_stable_offset);
        let index = self.0.entry(base).or_default();
        let file = match index.entries {
            0 => files.empty(base, KIND),
            _ => files.file(base, KIND),
        };
        file.and_then(|file| {
            file.write_all(&mut [IoSlice::new(&bytes)], index.entries * ENTRY_LEN)
        })
        .map_err(files.error("write", base, KIND))?;
        index.entries += 1;
        index.is_dirty = true;
        Ok(())
    }

    /// Returns the aborted transactions that overlap `offsets`. `first_base` is the base offset of
    /// the segment that contains `offsets.start`.
    pub(crate) fn overlapping(
        &self,
        files: &LogFiles,
        first_base: Offset,
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedTxn>, LogError> {
        let mut aborted = Vec::new();
        for (&base, index) in self.0.range(first_base..) {
            let mut next = index.count_before(files, base, offsets.start)?;
            while next < index.entries {
                let count = BLOCK_ENTRIES.min(index.entries - next);
                for entry in read(files, base, next, count)? {
                    let entry = entry.ok_or_else(|| LogError::Unreadable {
                        file: files.dir.file(&KIND.name(base)),
                        problem:
                            "the transaction index is corrupt; to rebuild it, stop the broker \
                                  and delete the partition's .snapshot files"
                                .into(),
                    })?;
                    // No later entry starts before this entry's last stable offset.
                    let is_last = entry.last_stable_offset >= offsets.end.0;
                    if entry.first_offset < offsets.end.0 {
                        aborted.push(entry);
                    }
                    if is_last {
                        return Ok(aborted);
                    }
                }
                next += count;
            }
        }
        Ok(aborted)
    }

    /// Replaces the entries whose markers are in `offsets` with `entries`, in the segment that spans
    /// `segment`. Later entries are kept if they are valid and belong to that segment.
    pub(crate) fn replace(
        &mut self,
        files: &LogFiles,
        segment: Range<Offset>,
        offsets: Range<Offset>,
        mut entries: Vec<AbortedTxn>,
    ) -> Result<(), LogError> {
        let base = segment.start;
        if let Some(index) = self.0.get(&base) {
            let first = index.count_before(files, base, offsets.end)?;
            let later = read(files, base, first, index.entries - first)?;
            let is_kept =
                |it: &AbortedTxn| (offsets.end.0..segment.end.0).contains(&it.last_offset);
            entries.extend(later.into_iter().flatten().filter(is_kept));
        }
        self.truncate(files, base..=base, offsets.start)?;
        entries
            .iter()
            .try_for_each(|entry| self.append(files, base, entry))
    }

    /// Removes partially written entries, and entries whose abort markers are at or after `offset`,
    /// from the segments whose base offsets are in `bases`.
    pub(crate) fn truncate(
        &mut self,
        files: &LogFiles,
        bases: impl RangeBounds<Offset>,
        offset: Offset,
    ) -> Result<(), LogError> {
        for (&base, index) in self.0.range_mut(bases) {
            let entries = index.count_before(files, base, offset)?;
            if entries < index.entries {
                files
                    .file(base, KIND)
                    .and_then(|file| file.set_size(entries * ENTRY_LEN))
                    .map_err(files.error("truncate", base, KIND))?;
                *index = IndexFile {
                    entries,
                    is_dirty: true,
                };
            }
        }
        Ok(())
    }

    /// The base offsets of the segments before `end` whose `.txnindex` files need an fsync.
    pub(crate) fn dirty_before(&self, end: Offset) -> impl Iterator<Item = Offset> {
        self.0
            .range(..end)
            .filter_map(|(base, index)| index.is_dirty.then_some(*base))
    }

    /// Marks the `.txnindex` files of the segments before `end` as durable. The caller must have
    /// fsynced the files that [`TransactionIndex::dirty_before`] lists.
    pub(crate) fn mark_synced_before(&mut self, end: Offset) {
        for (_, index) in self.0.range_mut(..end) {
            index.is_dirty = false;
        }
    }

    /// Makes all changed files and their directory entries durable.
    pub(crate) fn sync(&mut self, files: &LogFiles) -> Result<(), LogError> {
        for (&base, index) in self.0.iter_mut().filter(|(_, index)| index.is_dirty) {
            files.sync(base, KIND)?;
            files.sync_dir()?;
            index.is_dirty = false;
        }
        Ok(())
    }
}

impl IndexFile {
    /// The number of leading entries whose markers are before `offset`.
    fn count_before(self, files: &LogFiles, base: Offset, offset: Offset) -> Result<u64, LogError> {
        let (mut low, mut high) = (0, self.entries);
        while low < high && base < offset {
            let middle = low.midpoint(high);
            match &read(files, base, middle, 1)?[..] {
                [Some(entry)] if entry.last_offset < offset.0 => low = middle + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }
}

/// Reads `count` entries of a segment's transaction index, starting at entry number `first`. An
/// invalid or missing entry is `None`.
fn read(
    files: &LogFiles,
    base: Offset,
    first: u64,
    count: u64,
) -> Result<Vec<Option<AbortedTxn>>, LogError> {
    let mut bytes = Vec::new();
    files
        .file(base, KIND)
        .and_then(|file| {
            file.read_full(&mut bytes, (count * ENTRY_LEN) as usize, first * ENTRY_LEN)
        })
        .map_err(files.error("read", base, KIND))?;
    let mut entries = bytes.as_chunks::<{ ENTRY_LEN as usize }>().0.iter();
    Ok((0..count).map(|_| decode(entries.next()?)).collect())
}

fn decode(mut bytes: &[u8]) -> Option<AbortedTxn> {
    let version = bytes.get_i16();
    let entry = AbortedTxn {
        producer_id: bytes.get_i64(),
        first_offset: bytes.get_i64(),
        last_offset: bytes.get_i64(),
        last_stable_offset: bytes.get_i64(),
    };
    (version == VERSION && (0..entry.last_offset).contains(&entry.first_offset)).then_some(entry)
}
