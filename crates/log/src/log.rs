//! The partition log and its read path.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use klamm_protocol::{EpochEnd, EpochEntry, LeaderEpoch, LeaderEpochs, Offset};

use crate::checkpoint;
use crate::error::LogError;
use crate::files::LogFiles;
use crate::index::Index;
use crate::names::Kind;
use crate::options::LogOptions;
use crate::scan::{Found, Step};
use crate::segment::{Active, InvalidIndexEntry, SCAN_WINDOW, Segment};
use crate::transaction_index::TransactionIndex;

mod append;
mod compaction;
mod discovery;
mod flush;
mod open;
mod producer_snapshots;
mod roll;
mod slice;
mod times;
mod transactions;
mod truncate;

pub use append::Appended;
pub use compaction::{CleanedSegment, Compaction, CompactionPolicy};
pub use flush::{Flushed, Unflushed};
pub use open::{Cut, Recover, Recovery};
pub use slice::Slice;
use slice::{LogPosition, Truncations};
pub use times::{Retention, Timestamped};

/// The name of the leader epoch checkpoint file.
pub(crate) const EPOCHS_FILE: &str = "leader-epoch-checkpoint";

/// The log of one replica: segments of record batches in Kafka's format.
///
/// ```
/// use std::sync::Arc;
///
/// use klamm_log::{Log, LogOptions, OpenFiles, OsDir, Recover};
/// use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
/// use klamm_protocol::{LeaderEpoch, Offset};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let temporary = tempfile::tempdir()?;
/// # let path = temporary.path().join("orders-0");
/// let dir = OsDir::create(&path)?;
/// let files = OpenFiles::new(100);
/// let (mut log, recovery) = Log::open(dir, files, LogOptions::TOPIC, Recover::All, Offset(0))?;
/// assert_eq!(recovery.cut, None);
///
/// let mut batch = BatchBuilder::new(BatchOptions::default());
/// batch.append(&NewRecord { value: Some(b"hello"), ..NewRecord::default() })?;
/// let appended = log.append_assigning(batch.finish()?.into_bytes(), LeaderEpoch(3), None, 0)?;
/// assert_eq!(appended.first, Offset(0));
/// assert_eq!(log.flush()?, Offset(1));
///
/// let bytes = log.read(Offset(0), log.end(), 1024)?.bytes()?;
/// assert_eq!(bytes.len(), 73);
/// # Ok(())
/// # }
/// ```
///
/// Writes take `&mut self` and reads take `&self`, so threads can share a log in an `RwLock`. Slow
/// I/O needs no lock: [`Log::read`] and [`Log::unflushed`] return handles that read or flush later.
///
/// After an I/O error that leaves the on-disk state unknown, all writes fail with
/// [`LogError::Failed`] until the log is reopened, because a retried `fsync` can succeed without
/// writing anything.
#[derive(Debug)]
pub struct Log {
    files: LogFiles,
    options: LogOptions,
    /// The segments before the active one, oldest first.
    closed: Vec<Segment>,
    active: Active,
    transactions: TransactionIndex,
    defers_rolls: bool,
    /// The segment rolls that wait for a flush, oldest first.
    rolls: VecDeque<roll::DeferredRoll>,
    epochs: LeaderEpochs,
    /// Whether the next append must first write the leader epoch checkpoint.
    has_unsaved_epoch: bool,
    start: Offset,
    end: Offset,
    flushed: Offset,
    failed: bool,
    /// Held while the indexes of a closed segment are rebuilt.
    repairs: Mutex<()>,
    truncations: Truncations,
}

impl Log {
    /// The log start offset.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// The log end offset: the offset of the next record to append.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The flushed offset: all records before it are fsynced and survive a crash.
    pub fn flushed(&self) -> Offset {
        self.flushed
    }

    /// The log's leader epochs and their start offsets.
    pub fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    /// The leader epoch of the last batch; `None` in a log that has none.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        Some(self.epochs.last()?.epoch)
    }

    /// Looks up the end offset of a leader epoch; see [`LeaderEpochs::end_of`].
    pub fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        self.epochs.end_of(epoch, self.end)
    }

    /// The total size of all segments in bytes.
    pub fn len(&self) -> u64 {
        self.closed.iter().map(|segment| segment.len).sum::<u64>() + self.active.end()
    }

    /// Whether there is no batch on the disk.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The base offsets of the log's segments, oldest first.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = Offset> {
        self.all_segments().map(|segment| segment.base)
    }

    fn all_segments(&self) -> impl DoubleEndedIterator<Item = Segment> {
        let active = std::iter::once(self.active.segment);
        self.closed.iter().copied().chain(active)
    }

    /// Locates the batches from the one that contains `offset` up to `up_to` (exclusive). The
    /// result is limited to `max_bytes`, except that the first batch is never split. As in Kafka's
    /// Fetch, the last batch may be partial.
    ///
    /// The slice is empty at the log end offset.
    pub fn read(&self, offset: Offset, up_to: Offset, max_bytes: usize) -> Result<Slice, LogError> {
        if offset < self.start || offset > self.end {
            return Err(LogError::OffsetOutOfRange {
                offset,
                start: self.start,
                end: self.end,
            });
        }
        let up_to = up_to.min(self.end);
        // If compaction removed the tail of a segment, the next batch is in a later one.
        let at = self.all_segments().rposition_of(offset);
        for segment in self.all_segments().skip(at) {
            if offset >= up_to {
                break;
            }
            let Some(first) = self.find(segment, offset)? else {
                continue;
            };
            if first.header.base_offset >= up_to {
                break;
            }
            let end = match up_to == self.end {
                true => segment.len,
                false => self
                    .find(segment, up_to)?
                    .map_or(segment.len, |found| found.position),
            };
            // Exclude the whole batch that contains `up_to`.
            let available = end.max(first.position) - first.position;
            let wanted = (max_bytes as u64).max(first.len);
            let len = available.min(wanted);
            let file = self.files.file(segment.base, Kind::Log);
            return Ok(Slice {
                file: Some(file.map_err(LogError::io("open", segment.path(&self.files)))?),
                path: segment.path(&self.files),
                position: first.position,
                len: len as usize,
                base_offset: first.header.base_offset,
                part: self.truncations.part(LogPosition {
                    base: segment.base,
                    position: first.position + len,
                }),
            });
        }
        let part = self.truncations.part(LogPosition::default());
        Ok(Slice::empty(self.files.dir.path(), part))
    }

    /// Finds the first batch in a segment whose last offset is at least `offset`.
    fn find(&self, segment: Segment, offset: Offset) -> Result<Option<Found>, LogError> {
        let key = offset.0 - segment.base.0;
        let hint = |index: &Index| {
            let last = index.last_where(&self.files, |entry| entry.key <= key);
            let last = last.map_err(self.index_error(segment, Kind::OffsetIndex))?;
            Ok::<_, LogError>(last.map_or(0, |entry| entry.value.max(0) as u64))
        };
        let position = if segment.base == self.active.segment.base {
            hint(&self.active.offsets)?
        } else {
            match Index::load(&self.files, Kind::OffsetIndex, segment.base)
                .map_err(self.index_error(segment, Kind::OffsetIndex))?
            {
                Some(index) => hint(&index)?,
                None => {
                    self.repair(segment)?;
                    0
                }
            }
        };
        match segment.find(&self.files, position, offset)? {
            Ok(found) => Ok(found),
            Err(InvalidIndexEntry) => {
                if segment.base != self.active.segment.base {
                    self.repair(segment)?;
                }
                let found = segment.find(&self.files, 0, offset)?;
                Ok(found.unwrap_or_default())
            }
        }
    }

    /// Rebuilds the indexes of a closed segment from its batches.
    fn repair(&self, segment: Segment) -> Result<(), LogError> {
        let _one = self.repairs.lock().unwrap_or_else(PoisonError::into_inner);
        let mut made = Active::empty(segment.base, self.options.index_interval_bytes.into());
        let mut scanner = segment.scanner(&self.files, 0, SCAN_WINDOW)?;
        let read_error = LogError::io("read", segment.path(&self.files));
        let scanned = loop {
            match scanner.step() {
                Ok(Step::Batch(found)) => made.add(&found.header, found.len),
                // A corrupt batch is reported when a read reaches it.
                Ok(Step::End | Step::Bad(_)) => break Ok(()),
                Err(e) => break Err(e),
            }
        };
        scanned.map_err(read_error)?;
        made.replace_indexes(&self.files)
    }

    fn index_error(&self, segment: Segment, kind: Kind) -> impl FnOnce(std::io::Error) -> LogError {
        LogError::io("read", self.files.dir.file(&kind.name(segment.base)))
    }

    fn check(&self) -> Result<(), LogError> {
        match self.failed {
            true => Err(LogError::Failed {
                dir: self.files.dir.path().to_owned(),
            }),
            false => Ok(()),
        }
    }

    /// Returns `outcome`. An error marks the log as failed, because the on-disk state is unknown.
    fn or_failed<T>(&mut self, outcome: Result<T, LogError>) -> Result<T, LogError> {
        self.failed |= outcome.is_err();
        outcome
    }

    /// Records that a leader epoch starts at the log end offset, when this replica becomes leader.
    /// Does nothing unless the epoch is newer than the latest one.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) -> Result<(), LogError> {
        self.check()?;
        if self.add_epoch(epoch) {
            let written = self.write_epochs();
            return self.or_failed(written);
        }
        Ok(())
    }

    /// Like [`Log::begin_epoch`], but without disk I/O: the checkpoint is written before the next
    /// append. Nothing is lost in a crash, because [`Log::open`] discards an epoch that has no
    /// records.
    pub fn begin_epoch_lazily(&mut self, epoch: LeaderEpoch) {
        self.has_unsaved_epoch |= self.add_epoch(epoch);
    }

    fn add_epoch(&mut self, epoch: LeaderEpoch) -> bool {
        self.last_epoch() < Some(epoch) && self.epochs.assign(epoch, self.end)
    }

    /// Applies new options to future appends. Existing segments are unchanged.
    pub fn set_options(&mut self, options: LogOptions) {
        self.options = options;
        self.active
            .set_interval(options.index_interval_bytes.into());
    }

    fn write_epochs(&self) -> Result<(), LogError> {
        let entries = self.epochs.entries().iter();
        let lines = entries.map(|EpochEntry { epoch, start }| format!("{epoch} {start}"));
        checkpoint::write(&*self.files.dir, EPOCHS_FILE, lines)
    }
}

trait Segments {
    /// The position, in this sequence, of the segment that contains `offset`.
    fn rposition_of(self, offset: Offset) -> usize;
}

impl<I: Iterator<Item = Segment>> Segments for I {
    fn rposition_of(self, offset: Offset) -> usize {
        let before = self.take_while(|segment| segment.base <= offset).count();
        before.saturating_sub(1)
    }
}

fn slices(parts: &[Bytes]) -> Vec<IoSlice<'_>> {
    parts.iter().map(|part| IoSlice::new(part)).collect()
}
