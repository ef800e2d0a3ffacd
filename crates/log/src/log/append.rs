//! Appends record batches to a log.

use bytes::Bytes;
use klamm_protocol::records::{
    Batch, BatchHeader, Batches, NO_TIMESTAMP, RecordBatch, Stamp, TimestampType,
};
use klamm_protocol::{LeaderEpoch, Offset};

use super::{Log, slices};
use crate::error::{Damage, LogError};
use crate::names::Kind;
use crate::scan::Rules;
use crate::segment::Active;

/// The offset range and size of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The first record's offset.
    pub first: Offset,
    /// The last record's offset.
    pub last: Offset,
    /// The total size of the batches in bytes.
    pub len: u64,
}

/// A batch to append, with its final header.
struct Incoming {
    header: BatchHeader,
    parts: [Bytes; 2],
    len: u64,
}

impl Log {
    /// Appends batches with their existing offsets and leader epochs. Used by followers and by
    /// callers that build their own batches.
    ///
    /// The batches are durable only after [`Log::flush`]. On a validation error nothing is
    /// appended; on an I/O error the batches already written remain. `now_ms` is the Unix time in
    /// milliseconds, used for `segment.ms` if batches have no timestamps.
    pub fn append(&mut self, records: Bytes, now_ms: i64) -> Result<Option<Appended>, LogError> {
        self.check()?;
        let mut incoming = Vec::new();
        for batch in whole_batches(records)? {
            let header = *batch.header();
            let len = batch.bytes().len() as u64;
            incoming.push(Incoming {
                header,
                parts: [batch.into_bytes(), Bytes::new()],
                len,
            });
        }
        self.append_all(incoming, now_ms)
    }

    /// Appends batches as the leader, assigning their offsets and leader epoch.
    ///
    /// `append_time` is the timestamp for all records if `message.timestamp.type` is
    /// `LogAppendTime`. Record data is not copied.
    pub fn append_assigning(
        &mut self,
        records: Bytes,
        epoch: LeaderEpoch,
        append_time: Option<i64>,
        now_ms: i64,
    ) -> Result<Appended, LogError> {
        self.check()?;
        let mut next = self.end;
        let mut incoming = Vec::new();
        for batch in whole_batches(records)? {
            let stamp = Stamp {
                base_offset: Some(next),
                partition_leader_epoch: Some(epoch),
                max_timestamp: append_time.map(|time| (TimestampType::LogAppendTime, time)),
            };
            let stamped = batch.stamped_header(&stamp);
            let header = BatchHeader::from_bytes(&stamped);
            next = Offset(header.last_offset().0.saturating_add(1));
            incoming.push(Incoming {
                header,
                parts: [Bytes::copy_from_slice(&stamped), batch.body()],
                len: batch.bytes().len() as u64,
            });
        }
        let end = self.end;
        let appended = self.append_all(incoming, now_ms)?;
        Ok(appended.unwrap_or(Appended {
            first: end,
            last: Offset(end.0 - 1),
            len: 0,
        }))
    }

    fn append_all(
        &mut self,
        incoming: Vec<Incoming>,
        now_ms: i64,
    ) -> Result<Option<Appended>, LogError> {
        let max = self.options.segment_bytes();
        let mut next = self.end;
        let mut epoch = self.last_epoch().unwrap_or(LeaderEpoch(-1));
        for batch in &incoming {
            // If necessary, the batch gets a segment of its own that starts at its base offset.
            let rules = Rules {
                base: batch.header.base_offset,
                contiguous: self.options.contiguous,
            };
            rules
                .check(&batch.header, next, epoch)
                .map_err(LogError::Refused)?;
            if batch.len > max {
                let len = batch.len;
                return Err(LogError::BatchTooLarge { len, max });
            }
            next = Offset(batch.header.last_offset().0 + 1);
            epoch = batch.header.partition_leader_epoch;
        }
        let (Some(first), Some(last)) = (incoming.first(), incoming.last()) else {
            return Ok(None);
        };
        let appended = Appended {
            first: first.header.base_offset,
            last: last.header.last_offset(),
            len: incoming.iter().map(|batch| batch.len).sum(),
        };
        self.active.created_ms.get_or_insert(now_ms);
        let mut rest = &incoming[..];
        while !rest.is_empty() {
            let fit = self.fitting(rest, now_ms);
            if fit == 0 {
                // Compaction can leave a gap that is wider than an index entry can express.
                let header = &rest[0].header;
                if is_indexable(self.end, header) {
                    self.roll_for_append()?;
                } else {
                    self.roll_at(header.base_offset)?;
                }
                self.active.created_ms = Some(now_ms);
                continue;
            }
            self.write(&rest[..fit])?;
            rest = &rest[fit..];
        }
        Ok(Some(appended))
    }

    /// The number of batches that fit in the active segment before it must roll.
    fn fitting(&self, batches: &[Incoming], now_ms: i64) -> usize {
        let Active { segment, .. } = self.active;
        let mut len = segment.len;
        let mut first_timestamp = self.active.first_timestamp;
        if len > 0
            && self
                .active
                .indexes_are_full(self.options.index_bytes.into())
        {
            return 0;
        }
        let fits = |batch: &&Incoming| {
            let waited = match first_timestamp {
                Some(first) if first > NO_TIMESTAMP => {
                    batch.header.max_timestamp.saturating_sub(first)
                }
                _ => now_ms.saturating_sub(self.active.created_ms.unwrap_or(now_ms)),
            };
            let is_first = len == 0;
            first_timestamp.get_or_insert(batch.header.max_timestamp);
            len += batch.len;
            let is_late = self.options.segment_ms.is_some_and(|max| waited > max);
            is_indexable(segment.base, &batch.header)
                && (is_first || len <= self.options.segment_bytes() && !is_late)
        };
        batches.iter().take_while(fits).count()
    }

    fn write(&mut self, batches: &[Incoming]) -> Result<(), LogError> {
        let is_first = self.epochs.entries().is_empty();
        let mut is_new = std::mem::take(&mut self.has_unsaved_epoch);
        for batch in batches {
            let header = &batch.header;
            is_new |= self
                .epochs
                .assign(header.partition_leader_epoch, header.base_offset);
        }
        if is_new && !is_first {
            let written = self.write_epochs();
            self.or_failed(written)?;
        }
        let segment = self.active.segment;
        let parts: Vec<Bytes> = batches
            .iter()
            .flat_map(|batch| batch.parts.clone())
            .collect();
        let written = self
            .files
            .file(segment.base, Kind::Log)
            .and_then(|file| file.write_all(&mut slices(&parts), segment.len));
        if let Err(e) = written {
            return Err(self.roll_back(e));
        }
        for batch in batches {
            self.active.add(&batch.header, batch.len);
        }
        let last = &batches[batches.len() - 1].header;
        self.end = Offset(last.last_offset().0 + 1);
        if is_new && is_first {
            let written = self.write_first_epochs();
            self.or_failed(written)?;
        }
        let stored = self.active.store_if_full(&self.files);
        self.or_failed(stored)
    }

    /// Writes a log's first leader epoch checkpoint.
    ///
    /// Normally an epoch is checkpointed before its batches are written. The first checkpoint is
    /// written after them, so its presence proves that the log once had batches. Recovery uses this
    /// to detect that an empty log has lost data. If a crash leaves batches but no checkpoint,
    /// recovery rebuilds the checkpoint by scanning all batches.
    fn write_first_epochs(&self) -> Result<(), LogError> {
        if self.options.refuse_emptied {
            self.unflushed()?.flush()?;
        }
        self.write_epochs()
    }

    /// Rolls back a failed write by truncating and fsyncing the active segment. Without the fsync,
    /// a crash could leave bytes of the failed write behind the next appended batch.
    fn roll_back(&mut self, error: std::io::Error) -> LogError {
        let segment = self.active.segment;
        let undone = self.files.file(segment.base, Kind::Log).and_then(|file| {
            file.set_size(segment.len)?;
            file.sync()
        });
        self.failed |= undone.is_err();
        self.epochs.truncate(self.end);
        LogError::io("write", segment.path(&self.files))(error)
    }
}

/// Whether a segment at `base` can hold the batch: indexes store 32-bit relative offsets.
fn is_indexable(base: Offset, header: &BatchHeader) -> bool {
    header.last_offset().0 - base.0 <= i64::from(i32::MAX)
}

/// Splits the data into batches and verifies their CRCs.
fn whole_batches(records: Bytes) -> Result<Vec<RecordBatch>, LogError> {
    let len = records.len();
    let mut batches = Batches::new(records);
    let mut whole = Vec::new();
    for batch in batches.by_ref() {
        match batch? {
            Batch::V2(batch) => {
                batch.verify_crc()?;
                whole.push(batch);
            }
            Batch::Legacy(batch) => {
                return Err(LogError::Refused(Damage::Magic(batch.magic())));
            }
        }
    }
    match batches.incomplete_tail() {
        Some(tail) => Err(LogError::Incomplete {
            len,
            left: tail.len,
        }),
        None => Ok(whole),
    }
}
