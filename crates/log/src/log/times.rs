//! Retention and timestamp lookups.

use klamm_protocol::records::{NO_TIMESTAMP, RecordBatch, RecordsError};
use klamm_protocol::{LeaderEpoch, Offset};

use super::Log;
use crate::error::LogError;
use crate::index::Index;
use crate::names::Kind;
use crate::scan::Step;
use crate::segment::{SCAN_WINDOW, STORED_BATCH_LIMIT, Segment};

/// Retention limits: `retention.ms` and `retention.bytes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// A segment is deleted when its largest timestamp is more than this many milliseconds old.
    pub ms: Option<i64>,
    /// The size limit, `retention.bytes`. The oldest segment is deleted if the log would still have
    /// at least this many bytes without it.
    pub bytes: Option<u64>,
}

/// The record found by a timestamp lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timestamped {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The leader epoch of the record's batch.
    pub epoch: LeaderEpoch,
}

impl Log {
    /// Deletes the oldest segments that exceed the retention limits and returns their number.
    /// Records at or after `up_to`, the high watermark, are always kept.
    pub fn retain(
        &mut self,
        retention: &Retention,
        now_ms: i64,
        up_to: Offset,
    ) -> Result<usize, LogError> {
        self.check()?;
        let start = self.start_after_retention(retention, now_ms, up_to)?;
        self.delete_before(start)
    }

    /// The log start offset that [`Log::retain`] would leave.
    pub fn start_after_retention(
        &self,
        retention: &Retention,
        now_ms: i64,
        up_to: Offset,
    ) -> Result<Offset, LogError> {
        let mut start = self.start;
        let mut excess = retention
            .bytes
            .map(|bytes| self.len().saturating_sub(bytes));
        let segments: Vec<Segment> = self.all_segments().collect();
        for (place, segment) in segments.iter().enumerate() {
            let end = segments.get(place + 1).map_or(self.end, |next| next.base);
            if end > up_to {
                break;
            }
            // Compaction can leave empty segments. They are deleted with the next one that expires.
            if segment.len == 0 {
                continue;
            }
            let is_too_much = excess.is_some_and(|excess| excess >= segment.len);
            let is_too_old = match retention.ms {
                Some(ms) => now_ms.saturating_sub(self.latest_ms(*segment)?) > ms,
                None => false,
            };
            if !is_too_much && !is_too_old {
                break;
            }
            excess = excess.map(|excess| excess.saturating_sub(segment.len));
            start = end;
        }
        Ok(start)
    }

    /// A segment's largest timestamp, or its modification time if its records have none.
    pub(super) fn latest_ms(&self, segment: Segment) -> Result<i64, LogError> {
        let latest = self.latest(segment)?;
        if latest > NO_TIMESTAMP {
            return Ok(latest);
        }
        let modified = self
            .files
            .file(segment.base, Kind::Log)
            .and_then(|file| file.modified_ms());
        modified.map_err(self.index_error(segment, Kind::Log))
    }

    fn latest(&self, segment: Segment) -> Result<i64, LogError> {
        if segment.base == self.active.segment.base {
            return Ok(self.active.latest.timestamp);
        }
        let times = self.times(segment)?;
        Ok(times.last().map_or(NO_TIMESTAMP, |last| last.key))
    }

    /// Loads the time index of a closed segment, rebuilding it if necessary.
    fn times(&self, segment: Segment) -> Result<Index, LogError> {
        let load = || {
            let loaded = Index::load(&self.files, Kind::TimeIndex, segment.base);
            loaded.map_err(self.index_error(segment, Kind::TimeIndex))
        };
        if let Some(index) = load()? {
            return Ok(index);
        }
        self.repair(segment)?;
        Ok(load()?.unwrap_or_else(|| Index::empty(Kind::TimeIndex, segment.base)))
    }

    /// Finds the first record with a timestamp of at least `timestamp`, for ListOffsets.
    pub fn find_timestamp(&self, timestamp: i64) -> Result<Option<Timestamped>, LogError> {
        for segment in self.all_segments() {
            if self.latest(segment)? < timestamp {
                continue;
            }
            if let Some(found) = self.find_timestamp_in(segment, timestamp)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Finds the first record with the largest timestamp (KIP-734).
    pub fn find_latest_timestamp(&self) -> Result<Option<Timestamped>, LogError> {
        let mut latest = NO_TIMESTAMP;
        for segment in self.all_segments() {
            latest = latest.max(self.latest(segment)?);
        }
        match latest {
            NO_TIMESTAMP => Ok(None),
            latest => self.find_timestamp(latest),
        }
    }

    fn find_timestamp_in(
        &self,
        segment: Segment,
        timestamp: i64,
    ) -> Result<Option<Timestamped>, LogError> {
        // Batches up to the last index entry with a smaller timestamp cannot match.
        let before = match segment.base == self.active.segment.base {
            true => self
                .active
                .times
                .last_where(&self.files, |entry| entry.key < timestamp),
            false => {
                let times = self.times(segment)?;
                times.last_where(&self.files, |entry| entry.key < timestamp)
            }
        };
        let before = before.map_err(self.index_error(segment, Kind::TimeIndex))?;
        let from = before.map_or(segment.base, |entry| {
            Offset(segment.base.0 + i64::from(entry.value.max(0)))
        });
        let Some(first) = self.find(segment, from.max(self.start))? else {
            return Ok(None);
        };
        let mut scanner = segment.scanner(&self.files, first.position, SCAN_WINDOW)?;
        let read = || LogError::io("read", segment.path(&self.files));
        while let Step::Batch(found) = scanner.step().map_err(read())? {
            if found.header.max_timestamp < timestamp {
                continue;
            }
            let mut bytes = Vec::new();
            let file = self.files.file(segment.base, Kind::Log).map_err(read())?;
            let filled = file.read_full(&mut bytes, found.len as usize, found.position);
            filled.map_err(read())?;
            let invalid = |error: RecordsError| {
                segment.unreadable(&self.files, found.header.base_offset, &error)
            };
            let batch = RecordBatch::parse(bytes.into()).map_err(invalid)?;
            batch.verify_crc().map_err(invalid)?;
            for record in &batch.records(STORED_BATCH_LIMIT).map_err(invalid)? {
                let record = record.map_err(invalid)?;
                if record.timestamp() >= timestamp && record.offset() >= self.start {
                    return Ok(Some(Timestamped {
                        offset: record.offset(),
                        timestamp: record.timestamp(),
                        epoch: batch.header().partition_leader_epoch,
                    }));
                }
            }
        }
        Ok(None)
    }
}
