//! Decides from samples of one partition whether it works under its new leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::{BrokerId, Offset};

/// How long a steady partition may receive no record after its election. Producers can need one
/// request timeout to find a new leader.
pub const MAX_SILENCE: Duration = Duration::from_secs(60);

/// How a partition was written just before its election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// It did not grow.
    Idle,
    /// It has just grown.
    Written,
    /// It was proven steady, so silence after the election counts against the leader.
    Steady,
}

/// The state of a partition, according to its leader and its followers.
#[derive(Debug)]
pub struct Sample {
    /// The replica order.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas.
    pub isr: BTreeSet<BrokerId>,
    /// `None` while it is below the offset at which the leader's epoch began.
    pub high_watermark: Option<Offset>,
    /// The leader's log end offset.
    pub log_end: Offset,
    /// The log end offset of each live follower that responded, and knows of the election.
    pub followers: BTreeMap<BrokerId, Offset>,
}

/// What is known about a trial before its first sample.
#[derive(Debug)]
pub struct Conditions {
    /// The in-sync followers before the election.
    pub followers: BTreeSet<BrokerId>,
    /// Those followers that are live, but that this client cannot reach. No sample has them.
    pub firewalled: BTreeSet<BrokerId>,
    /// Whether all replicas were in sync, so that no min ISR can hold the high watermark back.
    pub is_isr_complete: bool,
    /// How the partition was written.
    pub traffic: Traffic,
    /// The longest time for which a follower may fetch nothing.
    pub max_stall: Duration,
    /// The time within which a leader removes a follower that does not fetch from its ISR.
    pub isr_hold: Duration,
}

/// The verdict of a [`Judge`].
#[derive(Debug, PartialEq, Eq)]
pub enum Observation {
    /// The leader commits records, and its ISR is unchanged.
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

/// Compares each sample of a trial with the previous one.
#[derive(Debug)]
pub struct Judge {
    /// The caller may raise the traffic to steady during the trial.
    pub conditions: Conditions,
    first_log_end: Option<Offset>,
    latest: Option<Sample>,
    /// Since when each follower has held the high watermark back without advancing.
    stalled_since: BTreeMap<BrokerId, Duration>,
}

impl Judge {
    /// Begins a trial.
    pub fn new(conditions: Conditions) -> Self {
        Self {
            conditions,
            first_log_end: None,
            latest: None,
            stalled_since: BTreeMap::new(),
        }
    }

    /// Whether a stall has begun that is still too short for a verdict.
    pub fn is_stalled(&self) -> bool {
        !self.stalled_since.is_empty()
    }

    /// Whether it has observed a sample.
    pub fn has_sample(&self) -> bool {
        self.latest.is_some()
    }

    /// Whether the leader's log has grown since its election.
    pub fn has_grown(&self) -> bool {
        let high_watermark = self.latest.as_ref().and_then(|now| now.high_watermark);
        self.log_end().max(high_watermark) > self.first_log_end
    }

    fn log_end(&self) -> Option<Offset> {
        self.latest.as_ref().map(|sample| sample.log_end)
    }

    /// Whether records are uncommitted while a follower does not respond.
    pub fn lacks_follower(&self) -> bool {
        let is_waiting = self
            .latest
            .as_ref()
            .is_some_and(|sample| !is_committed(sample));
        is_waiting && self.running_followers() != self.conditions.followers
    }

    /// Returns the followers that are known to run, and can therefore take over.
    pub fn running_followers(&self) -> BTreeSet<BrokerId> {
        self.latest
            .iter()
            .flat_map(|sample| sample.followers.keys())
            .chain(&self.conditions.firewalled)
            .copied()
            .collect()
    }

    /// Takes a sample from `elapsed` after the election. Returns `None` while the trial is open.
    pub fn observe(&mut self, elapsed: Duration, now: Sample) -> Option<Observation> {
        self.first_log_end.get_or_insert(now.log_end);
        let previous = self.latest.replace(now);
        let now = self.latest.as_ref()?;
        let previous = previous.as_ref().unwrap_or(now);

        // This comes first, because a shrinking ISR also raises the high watermark.
        if !now.isr.is_superset(&self.conditions.followers) {
            let is_alone = now.isr.len() == 1 && !self.running_followers().is_empty();
            if is_alone {
                return Some(Observation::Alone);
            }
            return Some(Observation::FollowerLeft);
        }

        let is_working = if self.conditions.traffic == Traffic::Idle {
            // By then, the leader would have removed a follower that does not fetch.
            let has_isr_held = elapsed >= self.conditions.isr_hold;
            let has_committed = now.high_watermark > previous.high_watermark;
            has_committed || (is_committed(now) && has_isr_held)
        } else {
            // A lower high watermark commits only the records that the previous leader accepted.
            now.high_watermark > self.first_log_end
        };
        if is_working {
            return Some(Observation::Working);
        }

        let is_steady = self.conditions.traffic == Traffic::Steady;
        if is_steady && !self.has_grown() && elapsed >= MAX_SILENCE {
            return Some(Observation::Silent);
        }

        self.stalled_since = self
            .stalled(previous, now)
            .into_iter()
            .map(|id| {
                let since = self.stalled_since.get(&id).copied().unwrap_or(elapsed);
                (id, since)
            })
            .collect();
        self.lasting_stall(elapsed).map(Observation::Stalled)
    }

    /// Returns the stalled followers, once a stall has lasted long enough for a verdict.
    fn lasting_stall(&self, elapsed: Duration) -> Option<BTreeSet<BrokerId>> {
        let stalled_for = |time: Duration| -> BTreeSet<BrokerId> {
            self.stalled_since
                .iter()
                .filter(|&(_, &since)| since + time <= elapsed)
                .map(|(&id, _)| id)
                .collect()
        };

        // The ISR's time runs from the election, however late the producers find the new leader.
        let max_stall = self.conditions.max_stall;
        if elapsed < max_stall || stalled_for(max_stall / 2).is_empty() {
            return None;
        }

        // The followers learn of the election at different times, so shorter stalls count too.
        Some(stalled_for(max_stall / 4))
    }

    /// Returns the followers that hold the high watermark back, and have not advanced.
    fn stalled(&self, previous: &Sample, now: &Sample) -> BTreeSet<BrokerId> {
        let conditions = &self.conditions;
        if is_committed(now) {
            return BTreeSet::new();
        }

        let mut unchanged = BTreeSet::new();
        let mut behind = BTreeSet::new();
        for (&id, &end) in &now.followers {
            let has_advanced = previous.followers.get(&id).is_some_and(|&old| old != end);
            if has_advanced {
                continue;
            }
            unchanged.insert(id);
            if end != now.log_end {
                behind.insert(id);
            }
        }

        // The min ISR or a failed follower may hold the high watermark back, so only the offsets of
        // a follower count against it.
        let must_commit =
            conditions.is_isr_complete && self.running_followers() == conditions.followers;
        if !must_commit {
            return behind;
        }

        // The followers have every record from the previous leader, and one fetch would commit
        // them.
        if behind.is_empty() && conditions.firewalled.is_empty() {
            return unchanged;
        }

        // Any follower that this client cannot sample may be the stalled one.
        &behind | &conditions.firewalled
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
            |conditions| conditions.firewalled = ids(&[3]),
            |at| (3, Some(0), vec![at + 1, at]),
        );
        assert_eq!(one, stalled(10, &[3]));
        let both = judge_with(
            |conditions| conditions.firewalled = ids(&[2, 3]),
            |_| (3, Some(0), vec![1]),
        );
        assert_eq!(both, stalled(10, &[2, 3]));
    }

    #[test]
    fn min_isr_is_no_stall() {
        let verdict = judge_with(
            |conditions| conditions.is_isr_complete = false,
            |_| (3, None, vec![6; 3]),
        );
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
    fn written_partition_passes_once_a_new_record_is_committed() {
        // The records of the previous leader are committed first, and the new one at 5 s.
        let verdict = judge_with(
            |conditions| conditions.traffic = Traffic::Written,
            |at| {
                let end = 5 + i64::from(at >= 4);
                let high_watermark = (at > 0).then_some(5 + i64::from(at >= 5));
                (3, high_watermark, vec![end; 3])
            },
        );
        assert_eq!(verdict, Some((5, Observation::Working)));
    }

    #[test]
    fn steady_partition_needs_a_new_record() {
        let written_at = |time: i64| {
            judge_with(
                |conditions| conditions.traffic = Traffic::Steady,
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
