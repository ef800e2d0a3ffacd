//! Compares the logs of a partition's replicas, to choose the leader of an unclean election.

use std::cmp::Reverse;
use std::fmt;

use klamm_protocol::{EpochEnd, LeaderEpoch, Offset};

/// Where a replica's log ends.
///
/// Logs are ranked by the epoch of their last record, and then by their end offset. That is not a
/// total order, because a log that retention has emptied has no last record; use [`Self::best`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogPosition {
    /// The leader epoch of the last record; `None` if the log has no record.
    pub last_epoch: Option<LeaderEpoch>,
    /// The log end offset.
    pub end: Offset,
}

impl LogPosition {
    /// Creates a position.
    pub const fn new(last_epoch: Option<LeaderEpoch>, end: Offset) -> Self {
        Self { last_epoch, end }
    }

    /// Returns the key of the best log, and the first one among equals.
    ///
    /// A log without records wins only if it ends after the best log that has records. Only
    /// committed records are ever deleted, so that other log is stale, and electing it would reuse
    /// offsets.
    pub fn best<K>(logs: impl IntoIterator<Item = (K, Self)>) -> Option<K> {
        let (with_records, empty): (Vec<_>, Vec<_>) = logs
            .into_iter()
            .partition(|(_, log)| log.last_epoch.is_some());
        let highest = |logs: Vec<(K, Self)>| {
            logs.into_iter()
                .min_by_key(|(_, log)| Reverse((log.last_epoch, log.end)))
        };
        let finalists = highest(with_records).into_iter().chain(highest(empty));
        let best = finalists.min_by_key(|(_, log)| Reverse(log.end));
        best.map(|(key, _)| key)
    }

    /// Whether this log continues `other`, or equals it, so that electing it truncates nothing
    /// from `other`.
    ///
    /// `epoch_end` is where the last epoch of `other` ends in this log. It is needed only if this
    /// log has a later last epoch, and the result is then `false` without it. A log without records
    /// cannot be shown to continue one that has some.
    pub fn extends(self, other: Self, epoch_end: Option<EpochEnd>) -> bool {
        match (self.last_epoch, other.last_epoch) {
            (own, Some(epoch)) if own < Some(epoch) => false,
            (Some(own), Some(epoch)) if own > epoch => {
                epoch_end.is_some_and(|found| found.epoch == epoch && found.end >= other.end)
            }
            _ => self.end >= other.end,
        }
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.last_epoch {
            Some(epoch) => write!(f, "last epoch {epoch}, end offset {}", self.end),
            None => write!(f, "no records, end offset {}", self.end),
        }
    }
}

/// A log's position, and the ends of those earlier epochs that have been looked up in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogHistory {
    position: LogPosition,
    epoch_ends: Vec<(LeaderEpoch, EpochEnd)>,
}

/// The lookup that a comparison of two [`LogHistory`] values needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpochLookup {
    /// The end of this epoch in the log that would be truncated.
    Follower(LeaderEpoch),
    /// The end of this epoch in the log that would be elected.
    Leader(LeaderEpoch),
}

impl LogHistory {
    /// Creates a history without lookups.
    pub fn new(position: LogPosition) -> Self {
        Self {
            position,
            epoch_ends: Vec::new(),
        }
    }

    /// Where the log ends.
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// Records the result of a lookup: the largest epoch of the log that does not exceed `epoch`,
    /// and its end offset.
    pub fn insert(&mut self, epoch: LeaderEpoch, found: EpochEnd) {
        // A comparison terminates only if lookups never return a later epoch.
        let found = EpochEnd {
            epoch: found.epoch.min(epoch),
            end: found.end,
        };
        self.epoch_ends.push((epoch, found));
    }

    /// The number of offsets that this replica truncates if it follows `leader` (KIP-279).
    ///
    /// An error names a lookup to [`insert`](Self::insert) before calling this again. Logs with the
    /// same last epoch need none, and a stale log needs one.
    pub fn discarded_by(&self, leader: &Self) -> Result<u64, EpochLookup> {
        let shared_end = self.shared_end(leader)?.min(self.position.end);
        Ok(self.position.end.0.abs_diff(shared_end.0))
    }

    fn shared_end(&self, leader: &Self) -> Result<Offset, EpochLookup> {
        let (Some(epoch), Some(_)) = (self.position.last_epoch, leader.position.last_epoch) else {
            return Ok(leader.position.end);
        };
        let mut own = EpochEnd {
            epoch,
            end: self.position.end,
        };
        loop {
            let other = leader.end_of(own.epoch);
            let other = other.ok_or(EpochLookup::Leader(own.epoch))?;
            if other.epoch < own.epoch {
                let earlier = self.end_of(other.epoch);
                own = earlier.ok_or(EpochLookup::Follower(other.epoch))?;
            }
            if other.epoch == own.epoch {
                return Ok(own.end.min(other.end));
            }
        }
    }

    fn end_of(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
        if let Some(last) = self.position.last_epoch.filter(|last| *last <= epoch) {
            let end = self.position.end;
            return Some(EpochEnd { epoch: last, end });
        }
        let mut ends = self.epoch_ends.iter();
        ends.find_map(|(looked_up, found)| (*looked_up == epoch).then_some(*found))
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::LeaderEpochs;
    use proptest::prelude::*;

    use super::*;

    fn at(last_epoch: Option<i32>, end: i64) -> LogPosition {
        LogPosition::new(last_epoch.map(LeaderEpoch), Offset(end))
    }

    fn best(logs: &[LogPosition]) -> Option<usize> {
        LogPosition::best(logs.iter().copied().enumerate())
    }

    #[test]
    fn unclean_recovery_prefers_a_later_leader_epoch_over_a_longer_log() {
        assert_eq!(best(&[at(Some(0), 2100), at(Some(2), 1000)]), Some(1));
        assert_eq!(best(&[at(Some(2), 100), at(Some(2), 1000)]), Some(1));
        assert_eq!(best(&[at(Some(2), 100), at(Some(2), 100)]), Some(0));
        assert_eq!(best(&[]), None);
    }

    #[test]
    fn unclean_recovery_prefers_an_empty_log_only_if_its_end_offset_is_higher() {
        assert_eq!(best(&[at(None, 0), at(Some(0), 1)]), Some(1));
        assert_eq!(best(&[at(Some(3), 100), at(None, 1000)]), Some(1));
        assert_eq!(best(&[at(None, 1000), at(Some(3), 1000)]), Some(1));
        assert_eq!(best(&[at(None, 0), at(None, 7), at(None, 7)]), Some(1));
    }

    #[test]
    fn empty_log_with_a_higher_end_offset_is_not_assumed_to_contain_another_replicas_records() {
        assert!(!at(None, 1000).extends(at(Some(2), 500), None));
        assert!(at(None, 1000).extends(at(None, 500), None));
        assert!(at(Some(2), 1000).extends(at(None, 500), None));
    }

    /// A log as the leader epoch of each record.
    struct Log(Vec<i32>);

    impl Log {
        fn position(&self) -> LogPosition {
            at(self.0.last().copied(), self.0.len().try_into().unwrap())
        }

        fn end_of(&self, epoch: LeaderEpoch) -> Option<EpochEnd> {
            let mut epochs = LeaderEpochs::default();
            for (offset, epoch) in (0..).zip(&self.0) {
                epochs.assign(LeaderEpoch(*epoch), Offset(offset));
            }
            epochs.end_of(epoch, self.position().end)
        }
    }

    proptest! {
        /// In each epoch one replica leads and appends, and the other may copy a prefix of its log.
        #[test]
        fn log_divergence_computed_from_leader_epochs_matches_a_record_by_record_comparison(
            epochs in prop::collection::vec((0..2usize, 0..4usize, prop::option::of(0..30usize)), 0..12)
        ) {
            let mut logs = [Vec::new(), Vec::new()];
            for (epoch, (leader, appended, copied)) in (0..).zip(epochs) {
                logs[leader].extend(std::iter::repeat_n(epoch, appended));
                if let Some(copied) = copied {
                    logs[1 - leader] = logs[leader].iter().copied().take(copied).collect();
                }
            }
            let [follower, leader] = logs.map(Log);
            let shared = follower.0.iter().zip(&leader.0).take_while(|(a, b)| a == b).count();

            let mut own = LogHistory::new(follower.position());
            let mut other = LogHistory::new(leader.position());
            let discarded = loop {
                match own.discarded_by(&other) {
                    Ok(discarded) => break discarded,
                    Err(EpochLookup::Follower(at)) => own.insert(at, follower.end_of(at).unwrap()),
                    Err(EpochLookup::Leader(at)) => other.insert(at, leader.end_of(at).unwrap()),
                }
            };
            prop_assert_eq!(usize::try_from(discarded).unwrap(), follower.0.len() - shared);

            let epoch_end = follower.position().last_epoch.and_then(|epoch| leader.end_of(epoch));
            let extends = leader.position().extends(follower.position(), epoch_end);
            prop_assert_eq!(extends, leader.0.starts_with(&follower.0));
        }
    }
}
