//! Log loading and crash recovery.

mod batches;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use klamm_protocol::{EpochEntry, LeaderEpoch, LeaderEpochs, Offset};

use super::discovery::{Discovered, find_segments};
use super::slice::Truncations;
use super::{EPOCHS_FILE, Log};
use crate::checkpoint;
use crate::error::{After, Damage, LogError};
use crate::files::{LogFiles, OpenFiles};
use crate::names::{Kind, PENDING, number};
use crate::options::LogOptions;
use crate::scan::{Rules, Step};
use crate::segment::{Active, Segment};
use crate::storage::Dir;
use crate::tail;

/// How much of a log to verify when opening it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recover {
    /// Verify the whole log, because there is no recovery point.
    All,
    /// Verify the segments that extend past this recovery point.
    From(Offset),
    /// Verify only the tail, because the log was closed cleanly. Holds the log end offset, if
    /// known.
    Closed(Option<Offset>),
}

impl Recover {
    /// The flushed offset, if known.
    fn flushed(self) -> Option<Offset> {
        match self {
            Self::All => None,
            Self::From(point) => Some(point),
            Self::Closed(end) => end,
        }
    }
}

/// The result of log recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// The torn write that was truncated, if any.
    pub cut: Option<Cut>,
    /// The offset from which the log cannot be trusted, if any.
    ///
    /// If an offset gap precedes the last batch, that batch's base offset may be corrupt. When
    /// recovery cannot verify the base offset, it sets this field to the start of the gap. A
    /// replica that can fetch the batch again should truncate to this offset.
    pub unsure_from: Option<Offset>,
    /// The number of bytes whose checksums were verified.
    pub verified_bytes: u64,
    /// Whether `leader-epoch-checkpoint` was missing or unreadable and was rebuilt.
    pub epochs_rebuilt: bool,
}

/// An unflushed, torn write that recovery truncated from the end of a log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "truncated {bytes} bytes from {} at byte {position}, offset {offset}: {damage}. They were \
     written shortly before a crash and not flushed",
    file.display()
)]
pub struct Cut {
    /// The segment's file.
    pub file: PathBuf,
    /// The file size after truncation.
    pub position: u64,
    /// The number of bytes truncated.
    pub bytes: u64,
    /// The new log end offset.
    pub offset: Offset,
    /// The defect in the first truncated batch.
    pub damage: Damage,
}

impl Log {
    /// Opens the log in a directory, or creates an empty log at offset `start`.
    ///
    /// `start` is the log start offset from `log-start-offset-checkpoint`. The log never starts
    /// before its first segment.
    ///
    /// A torn write at the end is truncated and reported in [`Recovery::cut`]. Earlier corruption
    /// fails with [`LogError::Corrupt`] and changes nothing. A message in format v0 or v1 fails
    /// with [`LogError::Unreadable`].
    ///
    /// A batch's CRC does not cover its base offset and leader epoch. These are checked against
    /// adjacent batches, `leader-epoch-checkpoint` and the recovery point. Two kinds of corruption
    /// remain undetectable:
    ///
    /// - An increased base offset in the last batch, if the log allows gaps
    ///   ([`LogOptions::contiguous`]) and the batch is not known to be flushed.
    ///   [`Recovery::unsure_from`] is set in this case.
    /// - A changed leader epoch in the first batch of an epoch, if it stays between the epochs of
    ///   the adjacent batches. Without `leader-epoch-checkpoint` this applies to every batch.
    pub fn open(
        dir: Arc<dyn Dir>,
        open_files: Arc<OpenFiles>,
        options: LogOptions,
        recover: Recover,
        start: Offset,
    ) -> Result<(Self, Recovery), LogError> {
        Self::recover(dir, open_files, options, recover, recover.flushed(), start)
    }

    /// Like [`Log::open`] with [`Recover::All`], for a log that is known to have been flushed up to
    /// `flushed`. Damage before that offset is never truncated as a torn write.
    pub fn open_verified(
        dir: Arc<dyn Dir>,
        open_files: Arc<OpenFiles>,
        options: LogOptions,
        flushed: Option<Offset>,
    ) -> Result<(Self, Recovery), LogError> {
        Self::recover(dir, open_files, options, Recover::All, flushed, Offset(0))
    }

    fn recover(
        dir: Arc<dyn Dir>,
        open_files: Arc<OpenFiles>,
        options: LogOptions,
        recover: Recover,
        known_to: Option<Offset>,
        start: Offset,
    ) -> Result<(Self, Recovery), LogError> {
        let files = LogFiles::new(dir, open_files);
        let mut recovery = Recovery::default();
        let Discovered {
            mut segments,
            pending,
            transactions,
        } = find_segments(&files)?;
        let (epochs, recover) = match read_epochs(&*files.dir) {
            Ok(Some(epochs)) => (epochs, recover),
            missing => {
                let is_empty = segments.iter().all(|segment| segment.len == 0);
                recovery.epochs_rebuilt = !(is_empty && matches!(missing, Ok(None)));
                if let Err(e @ LogError::Io { .. }) = missing {
                    return Err(e);
                }
                (LeaderEpochs::default(), Recover::All)
            }
        };
        if options.refuse_emptied
            && segments.iter().all(|segment| segment.len == 0)
            && let Some(lost) = lost(&epochs, &segments, known_to)
        {
            let dir = files.dir.path().to_owned();
            return Err(LogError::Emptied { dir, lost });
        }
        let interval = options.index_interval_bytes.into();
        let (last, made) = match segments.pop() {
            Some(last) => (last, None),
            None => {
                let made = Active::create(&files, start, interval)?;
                (made.segment, Some(made))
            }
        };
        let mut opening = Opening {
            next: segments.first().unwrap_or(&last).base,
            epoch: LeaderEpoch(-1),
            known: epochs.clone(),
            epochs,
            files,
            options,
            recover,
            known_to,
            has_closed: !segments.is_empty(),
            recovery,
        };
        for (segment, next) in segments
            .iter()
            .zip(segments[1.min(segments.len())..].iter().chain([&last]))
        {
            opening.closed(*segment, next.base)?;
        }
        let mut active = match made {
            // Skip recovery, and its flush, for a new segment.
            Some(made) => made,
            None => opening.last(last)?,
        };
        for segment in pending {
            if let Some(next) = opening.pending(&mut active, segment)? {
                segments.push(active.segment);
                active = next;
            }
        }
        let Opening {
            next: end,
            mut epochs,
            known,
            files,
            recovery,
            ..
        } = opening;
        let start = start.clamp(segments.first().unwrap_or(&active.segment).base, end);
        epochs.truncate(end);
        epochs.delete_before(start);
        let log = Self {
            files,
            options,
            closed: segments,
            active,
            transactions,
            defers_rolls: false,
            rolls: VecDeque::new(),
            start,
            end,
            flushed: end,
            failed: false,
            repairs: Mutex::new(()),
            truncations: Truncations::default(),
            epochs,
            has_unsaved_epoch: false,
        };
        if log.epochs != known || recovery.epochs_rebuilt {
            log.write_epochs()?;
        }
        // After a crash, producer snapshots may cover records that no longer exist.
        log.retain_producer_snapshots(|at| at <= end)?;
        Ok((log, recovery))
    }
}

fn read_epochs(dir: &dyn Dir) -> Result<Option<LeaderEpochs>, LogError> {
    let entry = |line: &str| {
        let (epoch, start) = line.split_once(' ')?;
        Some(EpochEntry {
            epoch: LeaderEpoch(number(epoch)?),
            start: Offset(number(start)?),
        })
    };
    let entries = checkpoint::read(dir, EPOCHS_FILE, entry)?;
    Ok((!entries.is_empty()).then(|| LeaderEpochs::from_entries(entries)))
}

/// Checks whether an empty log has lost records. If so, returns the evidence: the last entry of the
/// leader epoch checkpoint.
///
/// Entries also remain when a snapshot replaces the records. The log then has a single segment,
/// which starts at the recovery point `known_to`, and no entry starts after that offset.
///
/// A false alarm is possible, because Apache Kafka checkpoints an epoch before writing its first
/// batch. If a new Apache Kafka controller is killed between those writes, its log appears lost and
/// the node must be reformatted.
fn lost(
    epochs: &LeaderEpochs,
    segments: &[Segment],
    known_to: Option<Offset>,
) -> Option<EpochEntry> {
    let last = epochs.entries().last().copied()?;
    let is_replaced =
        matches!(segments, [only] if Some(only.base) == known_to && last.start <= only.base);
    (!is_replaced).then_some(last)
}

struct Opening {
    files: LogFiles,
    options: LogOptions,
    recover: Recover,
    /// The recovery point, if any. Its presence implies that the log already existed.
    known_to: Option<Offset>,
    /// Whether the log has closed segments in addition to the active one.
    has_closed: bool,
    recovery: Recovery,
    /// The epochs read from the checkpoint file.
    known: LeaderEpochs,
    epochs: LeaderEpochs,
    /// The offset at which the next scanned batch is expected to start.
    next: Offset,
    epoch: LeaderEpoch,
}

impl Opening {
    fn rules(&self, segment: Segment) -> Rules {
        Rules {
            base: segment.base,
            contiguous: self.options.contiguous,
        }
    }

    /// Recovers a closed segment, which must be entirely valid.
    fn closed(&mut self, segment: Segment, next: Offset) -> Result<(), LogError> {
        let is_flushed = match self.recover {
            Recover::All => false,
            Recover::From(point) => next <= point,
            Recover::Closed(_) => true,
        };
        if is_flushed {
            self.next = next;
            return Ok(());
        }
        // Compaction may have left offset gaps in any segment except the last.
        let (mut scanned, end) = self.scan(segment, None, None)?;
        let gap = self.next > next || self.options.contiguous && self.next < next;
        let damage = end.damage.or(gap.then_some(Damage::BaseOffset {
            said: next,
            expected: self.next,
        }));
        if let Some(damage) = damage {
            return Err(self.corrupt(segment, end.position, damage, After::Segment(next)));
        }
        self.next = next;
        // The previous process may have been killed before it flushed the file.
        scanned.sync(&self.files)?;
        scanned.replace_indexes(&self.files)
    }

    /// Recovers the active segment.
    fn last(&mut self, segment: Segment) -> Result<Active, LogError> {
        if let Recover::Closed(_) = self.recover
            && let Some(active) = self.clean_end(segment)?
        {
            return Ok(active);
        }
        let (mut scanned, end) = self.scan(segment, None, self.known_to)?;
        if let Some(damage) = end.damage {
            self.cut(segment, end.position, damage)?;
        }
        // Avoid redundant fsyncs: a broker has thousands of logs, most of them idle.
        let is_flushed = |to: Offset| self.known_to.is_some_and(|point| to <= point);
        self.recovery.unsure_from = end.after_gap.filter(|_| !is_flushed(self.next));
        if scanned.end() > 0 && !is_flushed(self.next) {
            scanned.sync(&self.files)?;
        }
        let is_begun = match self.has_closed {
            false => self.known_to.is_some(),
            true => self.known_to.is_some_and(|point| segment.base < point),
        };
        if !is_begun {
            let dir = &self.files.dir;
            dir.sync()
                .map_err(LogError::io("flush", dir.path().to_owned()))?;
        }
        // The scan rebuilt the indexes. They need not be durable until the segment is closed.
        for index in [&mut scanned.offsets, &mut scanned.times] {
            let rewritten = index.rewrite(&self.files);
            rewritten.map_err(LogError::io("write", self.files.dir.path().to_owned()))?;
        }
        Ok(scanned)
    }

    /// Recovers a `.log.pending` segment left by an interrupted roll, and returns it as the new
    /// active segment. If it does not start where `previous` ends, deletes it and returns `None`.
    /// That happens when a power failure loses the tail of `previous`.
    fn pending(
        &mut self,
        previous: &mut Active,
        segment: Segment,
    ) -> Result<Option<Active>, LogError> {
        if segment.base == self.next && previous.end() > 0 {
            previous.finish(&self.files, true)?;
            self.files.publish(segment.base, Kind::Log)?;
            self.has_closed = true;
            return self.last(segment).map(Some);
        }
        let name = Kind::Log.name(segment.base) + PENDING;
        self.files.remove_named(&name)?;
        self.files.sync_dir()?;
        self.recovery.cut.get_or_insert(Cut {
            file: self.files.dir.file(&name),
            position: 0,
            bytes: segment.len,
            offset: self.next,
            damage: Damage::BaseOffset {
                said: segment.base,
                expected: self.next,
            },
        });
        Ok(None)
    }

    /// Finds the end of a cleanly closed segment from its indexes. Returns `None` if a full scan is
    /// needed.
    fn clean_end(&mut self, segment: Segment) -> Result<Option<Active>, LogError> {
        let interval = self.options.index_interval_bytes.into();
        let loaded = Active::load(&self.files, segment, interval);
        let loaded = loaded.map_err(LogError::io("read", segment.path(&self.files)))?;
        let Some(mut active) = loaded else {
            return Ok(None);
        };
        let mut first = segment.scanner(&self.files, 0, 4096)?;
        let first = first.step();
        match first.map_err(LogError::io("read", segment.path(&self.files)))? {
            Step::Batch(found) => active.first_timestamp = Some(found.header.max_timestamp),
            Step::End => {}
            Step::Bad(_) => return Ok(None),
        }
        let (next, epochs) = (self.next, self.epochs.clone());
        let (active, end) = self.scan(segment, Some(active), None)?;
        // Fall back to a full scan if the tail contradicts the checkpoints.
        let is_inconsistent =
            self.known_to.is_some_and(|end| end != self.next) || self.epochs != epochs;
        if end.damage.is_some() || is_inconsistent {
            (self.next, self.epochs) = (next, epochs);
            self.epoch = LeaderEpoch(-1);
            return Ok(None);
        }
        Ok(Some(active))
    }

    /// Truncates the last segment, unless that would lose flushed records.
    fn cut(&mut self, segment: Segment, position: u64, damage: Damage) -> Result<(), LogError> {
        if let Some(point) = self.known_to
            && self.next < point
        {
            return Err(self.corrupt(segment, position, damage, After::Flushed(point)));
        }
        let path = segment.path(&self.files);
        let file = self.files.file(segment.base, Kind::Log);
        let file = file.map_err(LogError::io("open", path.clone()))?;
        let rules = self.rules(segment);
        let after = tail::not_torn(&file, position, segment.len, damage, rules, self.next);
        if let Some(after) = after.map_err(LogError::io("read", path.clone()))? {
            return Err(self.corrupt(segment, position, damage, after));
        }
        let cut = file.set_size(position).and_then(|()| file.sync());
        cut.map_err(LogError::io("truncate", path.clone()))?;
        self.recovery.cut = Some(Cut {
            file: path,
            position,
            bytes: segment.len - position,
            offset: self.next,
            damage,
        });
        Ok(())
    }

    fn corrupt(&self, segment: Segment, position: u64, damage: Damage, after: After) -> LogError {
        LogError::Corrupt {
            file: segment.path(&self.files),
            position,
            offset: self.next,
            damage,
            after,
        }
    }
}
