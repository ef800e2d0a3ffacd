//! Decides from samples of one partition whether its followers fetch from its new leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::{BrokerId, Offset};

use crate::TopicPartition;

/// The state of the partition, according to its new leader and its followers.
pub(super) struct Sample {
    pub(super) isr: BTreeSet<BrokerId>,
    /// `None` while it is below the offset at which the leader's epoch began.
    pub(super) high_watermark: Option<Offset>,
    pub(super) log_end: Offset,
    /// The log end offset of each live follower that responded, and knows of the election.
    pub(super) followers: BTreeMap<BrokerId, Offset>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    Failed(String),
    Inconclusive(&'static str),
}

pub(super) struct Judge {
    partition: TopicPartition,
    /// The ISR before the election.
    isr: BTreeSet<BrokerId>,
    max_stall: Duration,
    /// The time within which a leader removes a follower that does not fetch from its ISR.
    isr_hold: Duration,
    /// Whether all followers are alive, but no sample can have them.
    pub(super) are_followers_firewalled: bool,
    previous: Option<Sample>,
    stalled_since: Option<Duration>,
}

impl Judge {
    pub(super) fn new(
        partition: TopicPartition,
        isr: &[BrokerId],
        max_stall: Duration,
        isr_hold: Duration,
    ) -> Self {
        Self {
            partition,
            isr: isr.iter().copied().collect(),
            max_stall,
            isr_hold,
            are_followers_firewalled: false,
            previous: None,
            stalled_since: None,
        }
    }

    /// Whether the leader has uncommitted records, and no follower advances.
    pub(super) fn is_stalled(&self) -> bool {
        self.stalled_since.is_some()
    }

    /// Whether follower `id` is known to run, and can therefore take over.
    pub(super) fn has_follower(&self, id: BrokerId) -> bool {
        self.are_followers_firewalled
            || self
                .previous
                .as_ref()
                .is_some_and(|it| it.followers.contains_key(&id))
    }

    /// Takes a sample from `elapsed` after the election.
    pub(super) fn observe(&mut self, elapsed: Duration, now: Sample) -> Option<Verdict> {
        let partition = &self.partition;
        let has_live_follower = self.are_followers_firewalled || !now.followers.is_empty();
        if !now.isr.is_superset(&self.isr) {
            return Some(match now.isr.len() == 1 && has_live_follower {
                true => Verdict::Failed(format!("they have left the ISR of {partition}")),
                false => Verdict::Inconclusive("a follower left the ISR of its first partition"),
            });
        }
        let previous = self.previous.as_ref().unwrap_or(&now);
        let is_committed = now.high_watermark >= Some(now.log_end);
        if now.high_watermark > previous.high_watermark || is_committed && elapsed >= self.isr_hold
        {
            return Some(Verdict::Passed);
        }
        // A follower that has failed holds the high watermark back, while the others catch up.
        let is_one_silent = now.followers.len() + 1 < self.isr.len();
        let is_fetching = |(id, end): (&BrokerId, &Offset)| {
            previous.followers.get(id).is_some_and(|old| end > old)
                || is_one_silent && *end == now.log_end
        };
        let is_stalled =
            !is_committed && has_live_follower && !now.followers.iter().any(is_fetching);
        self.stalled_since = is_stalled.then(|| self.stalled_since.unwrap_or(elapsed));
        self.previous = Some(now);
        // The ISR's time runs from the election, however late the producers find the new leader.
        let deadline = self.max_stall.max(self.stalled_since? + self.max_stall / 2);
        (elapsed >= deadline).then(|| {
            let waited = klamm_net::seconds(self.max_stall);
            Verdict::Failed(format!("{partition} has committed no record for {waited}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples the size of the ISR, the high watermark and the log ends, leader first, once a
    /// second for a minute. Returns the time of the verdict.
    fn judge(state: impl Fn(i64) -> (i32, Option<i64>, Vec<i64>)) -> Option<(i64, Verdict)> {
        let seconds = |count: i64| Duration::from_secs(count.unsigned_abs());
        let mut judge = Judge::new(
            TopicPartition::new("t", 0),
            &[1, 2, 3].map(BrokerId),
            seconds(10),
            seconds(45),
        );
        (0..60).find_map(|at| {
            let (isr, high_watermark, ends) = state(at);
            let sample = Sample {
                isr: (1..=isr).map(BrokerId).collect(),
                high_watermark: high_watermark.map(Offset),
                log_end: Offset(ends[0]),
                followers: (2..)
                    .map(BrokerId)
                    .zip(ends[1..].iter().copied().map(Offset))
                    .collect(),
            };
            Some((at, judge.observe(seconds(at), sample)?))
        })
    }

    #[test]
    fn rising_high_watermark_passes_only_with_the_whole_isr() {
        let rising = |isr| judge(|at| (if at == 0 { 3 } else { isr }, Some(at), vec![at + 1; 3]));
        assert_eq!(rising(3), Some((1, Verdict::Passed)));
        assert!(matches!(rising(2), Some((1, Verdict::Inconclusive(_)))));
        assert!(matches!(rising(1), Some((1, Verdict::Failed(_)))));
    }

    #[test]
    fn stall_fails() {
        for high_watermark in [None, Some(5)] {
            let verdict = judge(|_| (3, high_watermark, vec![6, 6, 5]));
            assert!(matches!(verdict, Some((10, Verdict::Failed(_)))));
        }
    }

    #[test]
    fn late_first_write_shortens_the_stall() {
        for (written_at, expected) in [(4, 10), (9, 14)] {
            let verdict = judge(|at| (3, Some(5), vec![5 + i64::from(at >= written_at), 5, 5]));
            assert!(matches!(verdict, Some((at, Verdict::Failed(_))) if at == expected));
        }
    }

    #[test]
    fn failed_follower_is_not_blamed_on_the_leader() {
        assert_eq!(judge(|at| (3, Some(0), vec![at + 1, at, 0])), None);
        assert_eq!(judge(|_| (3, Some(0), vec![9, 9])), None);
        assert_eq!(judge(|_| (3, Some(0), vec![9])), None);
    }

    #[test]
    fn idle_partition_passes_once_its_isr_has_held() {
        assert_eq!(
            judge(|_| (3, Some(5), vec![5; 3])),
            Some((45, Verdict::Passed))
        );
    }
}
