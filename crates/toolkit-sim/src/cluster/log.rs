//! A replica's log. An offset and a leader epoch identify a record, so only the epochs are stored.

use klamm_protocol::LeaderEpoch;

#[derive(Default)]
pub(crate) struct Log(Vec<LeaderEpoch>);

impl Log {
    pub(crate) fn end(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.0.last().copied()
    }

    pub(super) fn append(&mut self, epoch: LeaderEpoch) {
        self.0.push(epoch);
    }

    pub(super) fn truncate(&mut self, end: usize) {
        self.0.truncate(end);
    }

    /// Returns the largest epoch up to `epoch`, and its end offset, unless the log ends before it.
    pub(crate) fn epoch_end(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, usize)> {
        let end = self.0.partition_point(|it| *it <= epoch);
        let found = self.0[..end].last().copied().unwrap_or(epoch);
        (self.0.last() >= Some(&epoch)).then_some((found, end))
    }

    /// Counts the records that both logs have.
    pub(super) fn shared_with(&self, other: &Self) -> usize {
        self.0
            .iter()
            .zip(&other.0)
            .take_while(|(a, b)| a == b)
            .count()
    }

    /// Whether this log has all records of `other`.
    pub(super) fn contains(&self, other: &Self) -> bool {
        other
            .0
            .last()
            .is_none_or(|last| self.0.get(other.end() - 1) == Some(last))
    }

    /// Truncates the records that `leader` lacks, and copies its records up to `end`.
    pub(super) fn follow(&mut self, leader: &Self, end: usize) {
        while !leader.contains(self) {
            self.0.pop();
        }
        self.0
            .extend(leader.0.get(self.end()..end).unwrap_or_default());
    }
}
