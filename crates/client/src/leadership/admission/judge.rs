//! Decides from samples of one partition whether it works under its new leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::{BrokerId, Offset};

use super::Traffic;
use super::sample::Sample;

/// How long a steady partition may receive no record after its election. Producers can need one
/// request timeout to find a new leader.
pub(super) const MAX_SILENCE: Duration = Duration::from_secs(60);

/// What is known about a trial before its first sample.
pub(super) struct Conditions {
    /// The in-sync followers before the election.
    pub(super) followers: BTreeSet<BrokerId>,
    /// Those followers that are alive, but that no sample can have.
    pub(super) firewalled: BTreeSet<BrokerId>,
    /// Whether all replicas were in sync, so that no min ISR can hold the high watermark back.
    pub(super) is_isr_complete: bool,
    pub(super) traffic: Traffic,
    /// The longest time for which a follower may fetch nothing.
    pub(super) max_stall: Duration,
    /// The time within which a leader removes a follower that does not fetch from its ISR.
    pub(super) isr_hold: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Observation {
    Working,
    /// These running followers do not fetch.
    Stalled(BTreeSet<BrokerId>),
    /// The leader is alone in the ISR, although a follower runs.
    Alone,
    /// The ISR has shrunk, which the failure of a follower would explain.
    FollowerLeft,
    /// A steady partition has received no record.
    Silent,
}

pub(super) struct Judge {
    pub(super) conditions: Conditions,
    first_log_end: Option<Offset>,
    previous: Option<Sample>,
    /// Since when each follower has held the high watermark back without advancing.
    stalled_since: BTreeMap<BrokerId, Duration>,
}

impl Judge {
    pub(super) fn new(conditions: Conditions) -> Self {
        Self {
            conditions,
            first_log_end: None,
            previous: None,
            stalled_since: BTreeMap::new(),
        }
    }

    /// Whether a stall has begun that is still too short for a verdict.
    pub(super) fn is_stalled(&self) -> bool {
        !self.stalled_since.is_empty()
    }

    /// Whether a steady partition has received no record since its election.
    pub(super) fn is_silent(&self) -> bool {
        let log_end = self.previous.as_ref().map(|it| it.log_end);
        self.conditions.traffic == Traffic::Steady && log_end == self.first_log_end
    }

    /// Whether the leader's log has grown since its election.
    pub(super) fn has_grown(&self) -> bool {
        self.previous.as_ref().map(|it| it.log_end) > self.first_log_end
    }

    /// Whether records are uncommitted while a follower does not respond.
    pub(super) fn lacks_follower(&self) -> bool {
        let is_waiting = self.previous.as_ref().is_some_and(|it| !is_committed(it));
        is_waiting && self.running_followers() != self.conditions.followers
    }

    /// Returns the followers that are known to run, and can therefore take over.
    pub(super) fn running_followers(&self) -> BTreeSet<BrokerId> {
        let responding = self.previous.iter().flat_map(|it| it.followers.keys());
        (responding.chain(&self.conditions.firewalled))
            .copied()
            .collect()
    }

    /// Takes a sample from `elapsed` after the election.
    pub(super) fn observe(&mut self, elapsed: Duration, now: Sample) -> Option<Observation> {
        let conditions = &self.conditions;
        let first_log_end = *self.first_log_end.get_or_insert(now.log_end);
        let previous = self.previous.replace(now);
        let now = self.previous.as_ref()?;
        let previous = previous.as_ref().unwrap_or(now);

        if !now.isr.is_superset(&conditions.followers) {
            let is_alone = now.isr.len() == 1 && !self.running_followers().is_empty();
            return Some(match is_alone {
                true => Observation::Alone,
                false => Observation::FollowerLeft,
            });
        }
        let has_risen = now.high_watermark > previous.high_watermark;
        let works = match conditions.traffic {
            Traffic::Idle => has_risen || is_committed(now) && elapsed >= conditions.isr_hold,
            Traffic::Written => has_risen,
            // The first rise may commit only the records that the previous leader accepted.
            Traffic::Steady => has_risen && now.log_end > first_log_end,
        };
        if works {
            return Some(Observation::Working);
        }
        if self.is_silent() && elapsed >= MAX_SILENCE {
            return Some(Observation::Silent);
        }

        let since = |id| (id, self.stalled_since.get(&id).copied().unwrap_or(elapsed));
        self.stalled_since = self.stalled(previous, now).into_iter().map(since).collect();
        let stalled_for = |time| {
            let stalls = self.stalled_since.iter();
            let long = stalls.filter(|&(_, &since)| since + time <= elapsed);
            BTreeSet::from_iter(long.map(|(&id, _)| id))
        };
        // The ISR's time runs from the election, however late the producers find the new leader.
        let max_stall = conditions.max_stall;
        let is_due = elapsed >= max_stall && !stalled_for(max_stall / 2).is_empty();
        // The followers learn of the election at different times.
        is_due.then(|| Observation::Stalled(stalled_for(max_stall / 4)))
    }

    /// Returns the followers that hold the high watermark back, and have not advanced.
    fn stalled(&self, previous: &Sample, now: &Sample) -> BTreeSet<BrokerId> {
        let conditions = &self.conditions;
        if is_committed(now) {
            return BTreeSet::new();
        }
        let mut standing = now.followers.clone();
        standing.retain(|id, end| previous.followers.get(id).is_none_or(|old| old == end));
        let behind = standing.iter().filter(|&(_, &end)| end != now.log_end);
        let behind = BTreeSet::from_iter(behind.map(|(&id, _)| id));
        let must_commit =
            conditions.is_isr_complete && self.running_followers() == conditions.followers;
        if !must_commit {
            behind
        } else if behind.is_empty() && conditions.firewalled.is_empty() {
            // They have every record from the previous leader, and one fetch would commit them.
            standing.into_keys().collect()
        } else {
            &behind | &conditions.firewalled
        }
    }
}

fn is_committed(sample: &Sample) -> bool {
    sample.high_watermark >= Some(sample.log_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of the ISR, the high watermark, and the log ends with the leader's first.
    type State = (i32, Option<i64>, Vec<i64>);

    fn ids(ids: &[i32]) -> BTreeSet<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn stalled(at: i64, followers: &[i32]) -> Option<(i64, Observation)> {
        Some((at, Observation::Stalled(ids(followers))))
    }

    fn judge(state: impl Fn(i64) -> State) -> Option<(i64, Observation)> {
        judge_with(|_| {}, state)
    }

    /// Samples the state once a second. Returns the time of the verdict.
    fn judge_with(
        change: fn(&mut Conditions),
        state: impl Fn(i64) -> State,
    ) -> Option<(i64, Observation)> {
        let seconds = |count: i64| Duration::from_secs(count.unsigned_abs());
        let mut conditions = Conditions {
            followers: ids(&[2, 3]),
            firewalled: ids(&[]),
            is_isr_complete: true,
            traffic: Traffic::Idle,
            max_stall: seconds(10),
            isr_hold: seconds(45),
        };
        change(&mut conditions);
        let mut judge = Judge::new(conditions);
        (0..90).find_map(|at| {
            let (isr, high_watermark, ends) = state(at);
            let sample = Sample {
                replicas: Vec::new(),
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
        assert_eq!(rising(3), Some((1, Observation::Working)));
        assert_eq!(rising(2), Some((1, Observation::FollowerLeft)));
        assert_eq!(rising(1), Some((1, Observation::Alone)));
    }

    #[test]
    fn stall_fails() {
        for high_watermark in [None, Some(5)] {
            let stall = |ends: [i64; 3]| judge(|_| (3, high_watermark, ends.to_vec()));
            assert_eq!(stall([6, 6, 5]), stalled(10, &[3]));
            for ends in [[6, 5, 5], [6, 7, 5], [6, 6, 6]] {
                assert_eq!(stall(ends), stalled(10, &[2, 3]));
            }
        }
    }

    #[test]
    fn late_first_write_shortens_the_stall() {
        for (written_at, expected) in [(4, 10), (9, 14)] {
            let verdict = judge(|at| (3, Some(5), vec![5 + i64::from(at >= written_at), 5, 5]));
            assert_eq!(verdict, stalled(expected, &[2, 3]));
        }
    }

    #[test]
    fn failed_follower_is_not_blamed_on_the_leader() {
        assert_eq!(judge(|_| (3, Some(0), vec![9, 9])), None);
        assert_eq!(judge(|_| (3, Some(0), vec![9])), None);
    }

    #[test]
    fn fetching_follower_hides_no_stall() {
        let verdict = judge(|at| (3, Some(0), vec![at + 1, at, 0]));
        assert_eq!(verdict, stalled(10, &[3]));
    }

    #[test]
    fn firewall_hides_no_stall() {
        let one = judge_with(
            |it| it.firewalled = ids(&[3]),
            |at| (3, Some(0), vec![at + 1, at]),
        );
        assert_eq!(one, stalled(10, &[3]));
        let both = judge_with(|it| it.firewalled = ids(&[2, 3]), |_| (3, Some(0), vec![1]));
        assert_eq!(both, stalled(10, &[2, 3]));
    }

    #[test]
    fn min_isr_is_no_stall() {
        let verdict = judge_with(|it| it.is_isr_complete = false, |_| (3, None, vec![6; 3]));
        assert_eq!(verdict, None);
    }

    #[test]
    fn idle_partition_passes_once_its_isr_has_held() {
        assert_eq!(
            judge(|_| (3, Some(5), vec![5; 3])),
            Some((45, Observation::Working))
        );
    }

    #[test]
    fn steady_partition_needs_a_new_record() {
        let written_at = |time: i64| {
            judge_with(
                |it| it.traffic = Traffic::Steady,
                |at| {
                    let end = 5 + i64::from(at >= time);
                    (3, (at > 0).then_some(end), vec![end; 3])
                },
            )
        };
        assert_eq!(written_at(59), Some((59, Observation::Working)));
        assert_eq!(written_at(61), Some((60, Observation::Silent)));
    }
}
