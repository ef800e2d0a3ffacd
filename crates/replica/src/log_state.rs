//! The in-memory summary of a log.

use klamm_protocol::{EpochEnd, LeaderEpoch, LeaderEpochs, Offset};

/// The log's start and end offsets, high watermark and leader epochs.
///
/// The caller builds this once from the log on disk. The replica then keeps it up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    start: Offset,
    end: Offset,
    high_watermark: Offset,
    epochs: LeaderEpochs,
}

impl LogState {
    /// Describes a log with the offsets `start..end`. The high watermark is clamped to the log,
    /// because a checkpoint may be out of range after a crash.
    pub fn new(start: Offset, end: Offset, high_watermark: Offset, epochs: LeaderEpochs) -> Self {
        Self {
            start,
            end,
            high_watermark: high_watermark.clamp(start, end.max(start)),
            epochs,
        }
    }

    /// The log start offset.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// The log end offset: the offset of the next record to append.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The high watermark. Records before it are committed, as far as this replica knows.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The log's leader epochs and their start offsets.
    pub fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    /// The newest leader epoch.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last().map(|entry| entry.epoch)
    }

    /// Looks up the end offset of a leader epoch; see [`LeaderEpochs::end_of`].
    pub fn end_of(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        self.epochs.end_of(epoch, self.end)
    }

    /// The offset to truncate to, given the diverging epoch from the leader.
    pub(crate) fn truncation_offset(&self, diverging: EpochEnd) -> Offset {
        let own = self.end_of(diverging.epoch);
        let cut = match own {
            // This log lacks the epoch: earlier epochs may match the leader's, later ones do not.
            Some(own) if own.epoch != diverging.epoch => own.end,
            Some(own) => own.end.min(diverging.end),
            None => diverging.end,
        };
        cut.min(self.end).max(Offset(0))
    }

    pub(crate) fn begin_epoch(&mut self, epoch: LeaderEpoch) -> bool {
        // Metadata from a backup can have an earlier epoch. If that replaced the log's epochs, the
        // followers would appear to have diverged, and would truncate committed records.
        self.last_epoch() < Some(epoch) && self.epochs.assign(epoch, self.end)
    }

    pub(crate) fn append(&mut self, epoch: LeaderEpoch, base: Offset, end: Offset) {
        self.epochs.assign(epoch, base);
        self.end = end;
    }

    /// Advances the high watermark, at most to the log end offset. Returns whether it changed.
    pub(crate) fn raise_high_watermark(&mut self, to: Offset) -> bool {
        let to = to.min(self.end);
        let rises = to > self.high_watermark;
        if rises {
            self.high_watermark = to;
        }
        rises
    }

    /// Advances the log start offset. Returns whether it changed.
    pub(crate) fn delete_before(&mut self, offset: Offset) -> bool {
        let rises = offset > self.start;
        if rises {
            self.start = offset;
            self.end = self.end.max(offset);
            self.high_watermark = self.high_watermark.max(offset);
            self.epochs.delete_before(offset);
        }
        rises
    }

    /// Removes the records at and after `end`. The log start offset does not change; see
    /// [`LogState::restart`] for that.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.end = self.end.min(end).max(self.start);
        self.high_watermark = self.high_watermark.min(self.end);
        self.epochs.truncate(self.end);
    }

    /// Resets to an empty log that starts at `at`.
    pub(crate) fn restart(&mut self, at: Offset) {
        *self = Self::new(at, at, at, LeaderEpochs::default());
    }
}
