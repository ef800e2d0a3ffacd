//! Tracking of log offsets, leader epochs and snapshots.

use std::collections::{BTreeMap, VecDeque};

use klamm_protocol::{LeaderEpoch, Offset};

use crate::{AppendId, OffsetAndEpoch};

/// A summary of the log: its start and end offsets, leader epochs and snapshots.
///
/// The caller builds it once from disk at startup. The state machine then maintains it, because it
/// initiates every append and truncation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogShape {
    start: Offset,
    end: Offset,
    flushed: Offset,
    /// Unflushed appends and their end offsets.
    unflushed: VecDeque<(AppendId, Offset)>,
    last_append: u64,
    /// The first offset of each epoch that has records, ascending.
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// Snapshot sizes in bytes, by snapshot id.
    snapshots: BTreeMap<OffsetAndEpoch, u64>,
}

/// The result of validating a replica's fetch offset and last fetched epoch against the local log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// The replica's log is a prefix of the local log, so it can keep fetching.
    Valid,
    /// The replica must truncate: the logs diverge at or before this point.
    Diverging(OffsetAndEpoch),
    /// The replica must fetch this snapshot.
    Snapshot(OffsetAndEpoch),
}

impl LogShape {
    /// Creates the summary of an empty log that starts at `start`. The caller then describes the
    /// on-disk log, in order, with [`LogShape::append`] and [`LogShape::add_snapshot`]. Everything
    /// added before Raft starts is assumed to be durable.
    pub fn new(start: Offset) -> Self {
        Self {
            start,
            end: start,
            flushed: start,
            ..Self::default()
        }
    }

    /// Extends the log to `end` with records of `epoch`. To describe an existing log at startup,
    /// one call per epoch is enough.
    pub fn append(&mut self, epoch: LeaderEpoch, end: Offset) {
        if self.epochs.last().is_none_or(|(last, _)| *last < epoch) {
            self.epochs.push((epoch, self.end));
        }
        self.end = end;
    }

    /// Registers a complete on-disk snapshot of `len` bytes.
    pub fn add_snapshot(&mut self, id: OffsetAndEpoch, len: u64) {
        self.snapshots.insert(id, len);
    }

    /// The log start offset.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// The offset after the last record.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The offset up to which the log is durable.
    pub fn flushed(&self) -> Offset {
        self.flushed
    }

    /// The epoch of the last record. For an empty log, this is the epoch of the preceding snapshot,
    /// or 0 if there is none.
    pub fn last_epoch(&self) -> LeaderEpoch {
        let of_snapshot = || {
            self.latest_snapshot()
                .filter(|id| id.offset == self.end)
                .map_or(LeaderEpoch(0), |id| id.epoch)
        };
        self.epochs
            .last()
            .map_or_else(of_snapshot, |(epoch, _)| *epoch)
    }

    /// The epoch of the record before `end`, if that record is in the log.
    pub fn epoch_before(&self, end: Offset) -> Option<LeaderEpoch> {
        let (epoch, _) = self.epochs.iter().rfind(|(_, start)| *start < end)?;
        (end <= self.end).then_some(*epoch)
    }

    /// The latest snapshot.
    pub fn latest_snapshot(&self) -> Option<OffsetAndEpoch> {
        self.snapshots.last_key_value().map(|(id, _)| *id)
    }

    /// The last epoch and log end offset, used to compare logs.
    pub(crate) fn tip(&self) -> OffsetAndEpoch {
        OffsetAndEpoch {
            epoch: self.last_epoch(),
            offset: self.end,
        }
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.flushed >= self.end
    }

    /// Tracks the most recent append as not yet flushed, and returns a new id for it.
    pub(crate) fn register_append(&mut self) -> AppendId {
        self.last_append += 1;
        let id = AppendId(self.last_append);
        self.unflushed.push_back((id, self.end));
        id
    }

    /// Marks an append and all earlier ones as flushed.
    pub(crate) fn flushed_append(&mut self, id: AppendId) {
        while let Some((first, end)) = self.unflushed.front() {
            if *first > id {
                break;
            }
            self.flushed = self.flushed.max(*end);
            self.unflushed.pop_front();
        }
    }

    pub(crate) fn all_flushed(&mut self) {
        self.flushed = self.end;
    }

    /// The largest epoch in the log that does not exceed `epoch`, and its end offset.
    pub(crate) fn end_of(&self, epoch: LeaderEpoch) -> OffsetAndEpoch {
        let after = self.epochs.partition_point(|(of, _)| *of <= epoch);
        let Some((_, next_start)) = self.epochs.get(after) else {
            return self.tip();
        };
        let epoch_before = match after.checked_sub(1) {
            Some(index) => self.epochs[index].0,
            // Before the log's first epoch, use the epoch of the preceding snapshot.
            None => self
                .snapshots
                .keys()
                .rfind(|id| id.offset == *next_start)
                .map_or(epoch, |id| id.epoch),
        };
        OffsetAndEpoch {
            epoch: epoch_before,
            offset: *next_start,
        }
    }

    /// Validates a replica's fetch offset and last fetched epoch against this log.
    pub(crate) fn locate(&self, tip: OffsetAndEpoch) -> Position {
        if self.start == Offset(0) && tip.offset == Offset(0) {
            return Position::Valid;
        }
        if let (Some(earliest), Some(latest)) =
            (self.snapshots.keys().next(), self.latest_snapshot())
        {
            let is_before = tip.offset < self.start
                || tip.offset == self.start && tip.epoch != earliest.epoch
                || tip.epoch < earliest.epoch;
            if is_before {
                return Position::Snapshot(latest);
            }
        }
        let end = self.end_of(tip.epoch);
        if end.epoch != tip.epoch || end.offset < tip.offset {
            return Position::Diverging(end);
        }
        Position::Valid
    }

    /// The offset to truncate to, given the diverging epoch reported by the leader.
    pub(crate) fn truncation_offset(&self, diverging: OffsetAndEpoch) -> Offset {
        if diverging.epoch == LeaderEpoch(0) {
            return diverging.offset.min(self.end);
        }
        let own = self.end_of(diverging.epoch);
        if own.epoch == diverging.epoch {
            own.offset.min(diverging.offset)
        } else {
            own.offset
        }
    }

    /// The size of a snapshot in bytes, if it exists.
    pub(crate) fn snapshot_len(&self, id: OffsetAndEpoch) -> Option<u64> {
        self.snapshots.get(&id).copied()
    }

    /// Whether snapshot `id` matches the log: the record before `id.offset` must have `id.epoch`.
    /// If that record is not in the log, the snapshot must already be registered.
    pub(crate) fn is_valid_snapshot_id(&self, id: OffsetAndEpoch) -> bool {
        match self.epoch_before(id.offset) {
            Some(epoch) => epoch == id.epoch,
            None => self.snapshots.contains_key(&id),
        }
    }

    /// Drops the log prefix that a snapshot covers, and all older snapshots.
    pub(crate) fn trim(&mut self, id: OffsetAndEpoch) {
        self.start = id.offset;
        self.snapshots = self.snapshots.split_off(&id);
        let kept = self
            .epochs
            .partition_point(|(_, start)| *start <= id.offset);
        // An epoch that spans the new start offset now starts there.
        if let Some((epoch, _)) = kept.checked_sub(1).map(|index| self.epochs[index]) {
            self.epochs.drain(..kept);
            if self.end > id.offset {
                self.epochs.insert(0, (epoch, id.offset));
            }
        }
    }

    /// Resets to an empty log that starts at the snapshot's end offset.
    pub(crate) fn restart(&mut self, id: OffsetAndEpoch, len: u64) {
        let last_append = self.last_append;
        *self = Self::new(id.offset);
        self.last_append = last_append;
        self.snapshots.insert(id, len);
    }

    /// Truncates the log to `end`.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.epochs.retain(|(_, start)| *start < end);
        self.end = self.end.min(end);
        self.flushed = self.flushed.min(self.end);
        for (_, append_end) in &mut self.unflushed {
            *append_end = (*append_end).min(self.end);
        }
    }
}

#[cfg(test)]
mod tests;
