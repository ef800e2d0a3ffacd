//! Log compaction: keeps only the latest record of each key.
//!
//! A pass maps the keys of the dirty part of the log to their latest offsets, then rewrites the
//! segments from the start of the log, merging small ones. Segments are replaced oldest first, so an
//! interrupted pass never removes a tombstone or a marker before the records that it cancels.

mod filter;
mod offset_map;
mod plan;
pub(super) mod swap;

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use klamm_protocol::Offset;
use klamm_protocol::records::RecordBatch;

use super::slice::LogPrefix;
use crate::error::LogError;
use crate::files::LogFiles;
use crate::names::Kind;
use crate::options::LogOptions;
use crate::scan::Step;
use crate::segment::{Active, SCAN_WINDOW, Segment};
use crate::transaction_index::TransactionIndex;
use filter::{AbortedTransactions, Filter};
use offset_map::OffsetMap;
pub use plan::CompactionPolicy;
pub use swap::CleanedSegment;

/// A callback that throttles compaction I/O. It receives the number of bytes just read or written,
/// and may sleep, or return `Break` to cancel the compaction pass.
type Throttle<'a> = &'a mut dyn FnMut(u64) -> ControlFlow<()>;

/// One compaction pass over a log, from [`Log::plan_compaction`](crate::Log::plan_compaction).
///
/// [`Compaction::clean_next`] needs no lock on the log. Pass each of its results to
/// [`Log::swap_in`](crate::Log::swap_in) before the next call. A log must not have two passes at
/// once.
#[derive(Debug)]
pub struct Compaction {
    files: LogFiles,
    options: LogOptions,
    transactions: TransactionIndex,
    /// The segments that have not been replaced yet, oldest first.
    sources: VecDeque<Source>,
    /// The dirty offset range, whose keys are loaded into `map`. Its end is lowered if the map
    /// fills up.
    dirty: Range<Offset>,
    dirty_ratio: f64,
    /// The latest offset of each key in the dirty range; `None` until that range has been read.
    map: Option<OffsetMap>,
    filter: Filter,
    /// A handle that detects whether the log was truncated after this compaction pass was planned.
    log: LogPrefix,
}

/// A closed segment to compact, together with the base offset of the next segment.
#[derive(Clone, Copy, Debug)]
struct Source {
    segment: Segment,
    end: Offset,
}

impl Compaction {
    /// The share of the cleanable bytes that has not been compacted before.
    pub fn dirty_ratio(&self) -> f64 {
        self.dirty_ratio
    }

    /// Registers an active producer, so that compaction keeps what a replica needs to rebuild the
    /// producer's state.
    ///
    /// The producer's last data batch, which ends at `last_offset`, is kept even if it becomes
    /// empty. If `last_offset` is `None`, its transaction markers with `epoch` are kept instead.
    pub fn retain_producer(&mut self, id: i64, epoch: i16, last_offset: Option<Offset>) {
        self.filter.producers.insert(id, (epoch, last_offset));
    }

    /// The first dirty offset for the next pass, or `None` if this pass is incomplete.
    pub fn cleaned_to(&self) -> Option<Offset> {
        self.sources.is_empty().then_some(self.dirty.end)
    }

    /// Compacts the next group of segments into one new segment. Returns `None` when the pass is
    /// complete or `throttle` has cancelled it. Do not call this again after `None` or an error.
    ///
    /// The first call builds the key-to-offset map in about `map_bytes` of memory. `throttle`
    /// receives the number of bytes just read or written, and may sleep.
    pub fn clean_next(
        &mut self,
        map_bytes: usize,
        throttle: Throttle<'_>,
    ) -> Result<Option<CleanedSegment>, LogError> {
        let map = match self.map.take() {
            None => self.build_map(map_bytes, throttle)?,
            map => map,
        };
        let Some(map) = map else {
            return Ok(None);
        };
        // This closes the replaced files, which can be slow, while the log is not locked.
        self.files = self.files.view("");
        let cleaned = self.clean_group(&map, throttle);
        self.map = Some(map);
        cleaned
    }

    fn build_map(
        &mut self,
        max_bytes: usize,
        throttle: Throttle<'_>,
    ) -> Result<Option<OffsetMap>, LogError> {
        let mut map = OffsetMap::new(max_bytes);
        'sources: for source in self.sources.iter().filter(|it| it.end > self.dirty.start) {
            let aborted = self.aborted_in(*source)?;
            for batch in batches(&self.files, source.segment)? {
                let (batch, _) = batch?;
                let header = batch.header();
                if throttle(batch.bytes().len() as u64).is_break() {
                    return Ok(None);
                }
                if header.last_offset() >= self.dirty.end || !map.has_room_for(header) {
                    self.dirty.end = self.dirty.end.min(header.base_offset);
                    break 'sources;
                }
                if header.last_offset() >= self.dirty.start
                    && !header.attributes.is_control()
                    && aborted.containing(header).is_none()
                {
                    map.insert(&batch).map_err(|error| {
                        source
                            .segment
                            .unreadable(&self.files, header.base_offset, &error)
                    })?;
                }
            }
        }
        self.sources
            .retain(|source| source.segment.base < self.dirty.end);
        Ok(Some(map))
    }

    fn aborted_in(&self, Source { segment, end }: Source) -> Result<AbortedTransactions, LogError> {
        let aborted =
            self.transactions
                .overlapping(&self.files, segment.base, segment.base..end)?;
        Ok(AbortedTransactions::new(aborted))
    }

    /// Selects the next segments to merge: as many of the oldest remaining ones as fit in a single
    /// segment, and always at least one.
    fn next_group(&self, base: Offset) -> Vec<Source> {
        let mut len = 0;
        let fits = |source: &Source| {
            len += source.segment.len;
            let is_indexable = source.end.0 - base.0 <= i64::from(i32::MAX);
            source.segment.base == base || (len <= self.options.segment_bytes() && is_indexable)
        };
        self.sources.iter().copied().take_while(fits).collect()
    }

    fn clean_group(
        &mut self,
        map: &OffsetMap,
        throttle: Throttle<'_>,
    ) -> Result<Option<CleanedSegment>, LogError> {
        let Some(base) = self.sources.front().map(|source| source.segment.base) else {
            return Ok(None);
        };
        let group = self.next_group(base);
        let last_base = group
            .iter()
            .rfind(|it| it.segment.len > 0)
            .map(|it| it.segment.base);
        let mut cleaned = CleanedSegment::new(&self.files, base, group.len())?;
        let mut writer = Writer::create(&cleaned.files, base, self.options)?;
        for source in group {
            let aborted = self.aborted_in(source)?;
            for batch in batches(&self.files, source.segment)? {
                let (batch, is_last) = batch?;
                let (header, mut bytes) = (*batch.header(), batch.bytes().len());
                let transaction = aborted.containing(&header);
                let needs_entry = header.attributes.is_control() && self.filter.has_data(&header);
                let is_last = is_last && Some(source.segment.base) == last_base;
                let retained = if header.base_offset < self.dirty.end {
                    // Readers below the last stable offset need a batch that takes them up to it.
                    let is_boundary = is_last || header.last_offset().0 + 1 == self.dirty.end.0;
                    self.filter
                        .apply(batch, map, transaction.is_some(), is_boundary)
                        .map_err(|error| {
                            source
                                .segment
                                .unreadable(&self.files, header.base_offset, &error)
                        })?
                } else {
                    self.filter.track_transaction(&header);
                    Some(batch)
                };
                if let Some(batch) = retained {
                    bytes += batch.bytes().len();
                    writer.append(&batch)?;
                }
                if let Some(entry) = transaction.filter(|_| needs_entry) {
                    writer.transactions.append(writer.files, base, entry)?;
                }
                if throttle(bytes as u64).is_break() {
                    return Ok(None);
                }
            }
        }
        cleaned.segment = writer.finish()?;
        Ok(Some(cleaned))
    }
}

/// Reads and verifies a segment's batches. Each item's flag is true for the segment's last batch.
fn batches(
    files: &LogFiles,
    segment: Segment,
) -> Result<impl Iterator<Item = Result<(RecordBatch, bool), LogError>>, LogError> {
    let mut scanner = segment.scanner(files, 0, SCAN_WINDOW)?;
    let mut offset = segment.base;
    let mut read = move || {
        let read_error = files.error("read", segment.base, Kind::Log);
        let found = match scanner.step_verified().map_err(&read_error)? {
            Step::Batch(found) => found,
            Step::End => return Ok(None),
            Step::Bad(damage) => return Err(segment.unreadable(files, offset, &damage)),
        };
        let bytes = scanner
            .bytes(found.position, found.len as usize)
            .map_err(&read_error)?;
        let batch = RecordBatch::parse(Bytes::copy_from_slice(bytes))
            .map_err(|error| segment.unreadable(files, offset, &error))?;
        offset = Offset(found.header.last_offset().0.saturating_add(1));
        Ok(Some((batch, found.end() == segment.len)))
    };
    Ok(std::iter::from_fn(move || read().transpose()))
}

/// Writes a cleaned segment and its indexes.
struct Writer<'a> {
    files: &'a LogFiles,
    active: Active,
    transactions: TransactionIndex,
    /// The write buffer: batches added to the new segment but not yet written to its file.
    buffer: Vec<u8>,
}

impl<'a> Writer<'a> {
    fn create(files: &'a LogFiles, base: Offset, options: LogOptions) -> Result<Self, LogError> {
        Ok(Self {
            files,
            active: Active::create(files, base, options.index_interval_bytes.into())?,
            transactions: TransactionIndex::default(),
            buffer: Vec::new(),
        })
    }

    fn append(&mut self, batch: &RecordBatch) -> Result<(), LogError> {
        let len = batch.bytes().len() as u64;
        // Recompression and delete horizons can enlarge batches.
        if self.active.end() + len > LogOptions::MAX_SEGMENT_BYTES.into() {
            return Err(LogError::Unreadable {
                file: self.active.segment.path(self.files),
                problem: "the compacted segment would exceed 2 GiB; lower segment.bytes".into(),
            });
        }
        self.active.add(batch.header(), len);
        self.buffer.extend_from_slice(batch.bytes());
        if self.buffer.len() >= SCAN_WINDOW {
            self.write_buffer()?;
        }
        Ok(())
    }

    fn write_buffer(&mut self) -> Result<(), LogError> {
        let Segment { base, len } = self.active.segment;
        let position = len - self.buffer.len() as u64;
        self.files
            .file(base, Kind::Log)
            .and_then(|file| file.write_all(&mut [IoSlice::new(&self.buffer)], position))
            .map_err(self.files.error("write", base, Kind::Log))?;
        self.buffer.clear();
        self.active.store_if_full(self.files)
    }

    /// Writes the buffered batches, then fsyncs the cleaned segment and its indexes.
    fn finish(mut self) -> Result<Segment, LogError> {
        self.write_buffer()?;
        self.active.finish(self.files, false)?;
        self.transactions.sync(self.files)?;
        Ok(self.active.segment)
    }
}
