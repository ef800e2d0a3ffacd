//! Log truncation and prefix deletion.

use klamm_protocol::Offset;

use super::{Log, LogPosition};
use crate::error::LogError;
use crate::names::Kind;
use crate::segment::{Active, Segment};

impl Log {
    /// Removes all batches with offsets at or after `offset`, and returns the new log end offset.
    /// The result is below `offset` if `offset` falls inside a batch or an offset gap. Leader
    /// epochs that start at or after the new log end offset are removed too, even if no batch is.
    ///
    /// The truncation is durable on return, so removed records cannot reappear after a crash.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<Offset, LogError> {
        self.check()?;
        if offset >= self.end {
            // A leader that wrote nothing has still started an epoch at the log end offset.
            let cut = self.truncate_epochs();
            self.or_failed(cut)?;
            return Ok(self.end);
        }
        if offset <= self.start {
            self.reset_to(offset)?;
            return Ok(offset);
        }
        let truncated = self.truncate(offset);
        self.or_failed(truncated)?;
        Ok(self.end)
    }

    /// The highest recovery point that may stay checkpointed while a compacted log is truncated to
    /// `offset`: the base offset of the segment that will be active. A higher one could be in an
    /// offset gap of that segment, which recovery cannot distinguish from a corrupt base offset.
    pub fn recovery_point_for_truncation(&self, offset: Offset) -> Offset {
        match offset < self.end {
            true => self
                .segments()
                .rfind(|base| *base < offset)
                .unwrap_or(offset),
            false => offset,
        }
    }

    fn truncate(&mut self, offset: Offset) -> Result<(), LogError> {
        self.complete_rolls(self.end)?;
        // Producer snapshots must not outlive the records they cover.
        self.retain_producer_snapshots(|at| at <= offset)?;
        while self.active.segment.base >= offset
            && let Some(before) = self.closed.pop()
        {
            let removed = self.active.segment;
            self.truncations.note(LogPosition {
                base: removed.base,
                position: 0,
            });
            self.remove_last(removed)?;
            self.active = self.reopen(before)?;
        }
        let segment = self.active.segment;
        // Without such a batch the offset is in the gap before the segment that was removed.
        if let Some(found) = self.find(segment, offset)? {
            self.truncations.note(LogPosition {
                base: segment.base,
                position: found.position,
            });
            let cut = self.files.file(segment.base, Kind::Log).and_then(|file| {
                file.set_size(found.position)?;
                file.sync()
            });
            cut.map_err(LogError::io("truncate", segment.path(&self.files)))?;
            let cut = self.active.truncate(&self.files, found.position);
            cut.map_err(LogError::io("truncate", self.files.dir.path().to_owned()))?;
        }
        let end = self.active.next_offset();
        if end < self.start {
            // The log start offset was inside the only batch.
            return self.reset(self.start);
        }
        self.end = end;
        self.flushed = self.flushed.min(end);
        self.truncate_transaction_index(end)?;
        self.files.sync_dir()?;
        self.truncate_epochs()
    }

    /// Removes the leader epochs that start at or after the log end offset.
    fn truncate_epochs(&mut self) -> Result<(), LogError> {
        match self.epochs.truncate(self.end) {
            true => self.write_epochs(),
            false => Ok(()),
        }
    }

    /// Deletes all records and restarts the log at `offset`. A follower does this when a fetched
    /// snapshot or the leader's log start offset is ahead of its log.
    pub fn reset_to(&mut self, offset: Offset) -> Result<(), LogError> {
        self.check()?;
        let reset = self.reset(offset);
        self.or_failed(reset)
    }

    fn reset(&mut self, offset: Offset) -> Result<(), LogError> {
        self.complete_rolls(self.end)?;
        self.truncations.note(LogPosition::default());
        // Clear the epochs first: epochs without batches would look like data loss.
        self.epochs.truncate(Offset(i64::MIN));
        self.write_epochs()?;
        self.retain_producer_snapshots(|_| false)?;
        self.remove_last(self.active.segment)?;
        while let Some(segment) = self.closed.pop() {
            self.remove_last(segment)?;
        }
        self.active = Active::create(
            &self.files,
            offset,
            self.options.index_interval_bytes.into(),
        )?;
        self.start = offset;
        self.end = offset;
        self.flushed = offset;
        Ok(())
    }

    /// Advances the log start offset, deletes the segments before it and returns their number.
    ///
    /// The caller must persist the offset, in `log-start-offset-checkpoint` or as a metadata
    /// snapshot. Otherwise the reopened log starts at its first segment.
    ///
    /// If `offset` is the log end offset, only a producer snapshot at that offset survives.
    pub fn delete_before(&mut self, offset: Offset) -> Result<usize, LogError> {
        self.check()?;
        if offset > self.end {
            return Err(LogError::OffsetOutOfRange {
                offset,
                start: self.start,
                end: self.end,
            });
        }
        if offset <= self.start {
            return Ok(0);
        }
        self.start = offset;
        if offset == self.end {
            self.roll()?;
        }
        self.complete_rolls(offset)?;
        let mut removed = 0;
        while !self.closed.is_empty() && self.second_base() <= offset {
            let first = self.closed[0];
            let outcome = self.remove(first);
            self.or_failed(outcome)?;
            self.closed.remove(0);
            removed += 1;
        }
        if removed > 0 {
            // Only the producer snapshots at segment boundaries were deleted with the segments.
            self.retain_producer_snapshots(|at| at >= offset)?;
            let synced = self.files.sync_dir();
            self.or_failed(synced)?;
        }
        if self.epochs.delete_before(offset) {
            let written = self.write_epochs();
            self.or_failed(written)?;
        }
        Ok(removed)
    }

    /// The base offset of the second-oldest segment.
    fn second_base(&self) -> Offset {
        self.closed.get(1).unwrap_or(&self.active.segment).base
    }

    /// Removes the newest segment durably. If it reappeared in a crash after an earlier segment was
    /// truncated or removed, the log would have a gap.
    fn remove_last(&mut self, segment: Segment) -> Result<(), LogError> {
        self.remove(segment)?;
        self.files.sync_dir()
    }

    fn remove(&mut self, segment: Segment) -> Result<(), LogError> {
        self.transactions.forget(segment.base);
        for kind in Kind::ALL {
            let removed = self.files.remove(segment.base, kind);
            removed.map_err(LogError::io("remove", segment.path(&self.files)))?;
        }
        Ok(())
    }

    /// Reopens a closed segment as the active segment.
    fn reopen(&self, segment: Segment) -> Result<Active, LogError> {
        let interval = self.options.index_interval_bytes.into();
        for _ in 0..2 {
            let loaded = Active::load(&self.files, segment, interval);
            let loaded = loaded.map_err(LogError::io("read", segment.path(&self.files)))?;
            if let Some(mut active) = loaded {
                active.read_rest(&self.files, segment)?;
                return Ok(active);
            }
            self.repair(segment)?;
        }
        Err(LogError::Unreadable {
            file: segment.path(&self.files),
            problem: "indexes changed while being read; is another process using this log?".into(),
        })
    }
}
