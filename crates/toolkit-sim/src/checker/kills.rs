//! The kills of klamm, after which nothing watches a trial until the next run.

use std::time::Duration;

use crate::cluster::Partition;

/// The time that a new run takes to diagnose a stall, and to take the partition back.
const RESCUE_TIME: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(crate) struct Kills {
    killed_at: Vec<Duration>,
    /// When each run of a roll or a reassignment opened its file.
    started_at: Vec<Duration>,
}

impl Kills {
    pub(crate) fn record_kill(&mut self, now: Duration) {
        self.killed_at.push(now);
    }

    pub(crate) fn record_start(&mut self, now: Duration) {
        self.started_at.push(now);
    }

    /// Returns when klamm was last killed while the present leader of `partition` had a follower.
    pub(super) fn during_trial(&self, partition: &Partition) -> Option<Duration> {
        let trial = partition.leader_since..last_followed_at(partition);
        self.killed_at
            .iter()
            .copied()
            .rfind(|at| trial.contains(at))
    }

    /// Whether klamm was killed during the trial of the leader of `partition`, and the ISR shrank
    /// before the next run could act.
    pub(super) fn has_abandoned(&self, partition: &Partition) -> bool {
        let Some(killed_at) = self.during_trial(partition) else {
            return false;
        };

        let next_start = self.started_at.iter().find(|&&at| at > killed_at);
        next_start.is_none_or(|&at| last_followed_at(partition) < at + RESCUE_TIME)
    }
}

/// Returns the last tick in which `partition` had an in-sync follower.
fn last_followed_at(partition: &Partition) -> Duration {
    partition
        .replicas
        .iter()
        .filter(|replica| replica.broker != partition.state.leader())
        .map(|follower| follower.available_at)
        .max()
        .unwrap_or_default()
}
