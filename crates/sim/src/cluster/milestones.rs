//! Counts milestones, and aims controller failovers at the short periods that follow them.

use klamm_controller::Why;
use klamm_controller::runtime::{LeaderChanges, Readmission, ReplicaEvent};
use klamm_metadata::Broker;
use klamm_protocol::{BrokerId, LeaderEpoch};

use super::Cluster;
use super::events::Event;
use crate::Milestone;

/// What the latest active controller was last seen to be in the middle of.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Activity {
    epoch: LeaderEpoch,
    holds_broker: bool,
    awaits_logs: bool,
    is_between_waves: bool,
}

impl Cluster {
    fn reach(&mut self, milestone: Milestone) {
        *self.coverage.entry(milestone).or_default() += 1;
    }

    pub(super) fn count_replica_event(&mut self, event: &ReplicaEvent) {
        match event {
            ReplicaEvent::HungFenced(..) => {
                self.reach(Milestone::HungFenced);
                self.aim_failover();
            }
            ReplicaEvent::HungNotFenced(..) => self.reach(Milestone::HungNotFenced),
            ReplicaEvent::Readmitted(_, Readmission::CaughtUp) => {
                self.reach(Milestone::ReadmittedAfterProgress);
            }
            ReplicaEvent::Readmitted(..) => self.reach(Milestone::ReadmittedWithoutProgress),
            ReplicaEvent::LogsCompared(comparison) => {
                self.reach(Milestone::LogsCompared);
                if comparison.leader != comparison.default_leader {
                    self.reach(Milestone::BetterLogElected);
                }
            }
            _ => {}
        }
    }

    /// Checks the size of a wave of automatic preferred elections.
    pub(super) fn check_wave(&mut self, changes: &LeaderChanges) -> Result<(), String> {
        let wave = changes.iter().filter(|(_, it)| it.why == Why::Rebalance);
        let (size, limit) = (wave.count(), self.plan.rebalance_wave());
        if size > limit {
            return Err(format!(
                "a wave has more than {limit} elections: {changes:?}"
            ));
        }
        if size > 0 {
            self.activity.is_between_waves = size == limit;
        }
        if size == limit {
            self.reach(Milestone::FullWave);
        }
        Ok(())
    }

    /// Follows the activity of a controller, if it is the latest active one.
    pub(super) fn observe_activity(&mut self, id: BrokerId) {
        let (node, before) = (&self.nodes[&id], self.activity);
        let (Some(runtime), Some(raft)) = (&node.runtime, &node.raft) else {
            return;
        };
        if !runtime.is_active() || raft.epoch() < before.epoch {
            return;
        }
        let is_failover = raft.epoch() > before.epoch;
        let is_held =
            |it: &Broker| it.fenced && runtime.broker_health(it).is_some_and(|it| it.is_hung);
        self.activity = Activity {
            epoch: raft.epoch(),
            holds_broker: runtime.image().cluster().brokers().any(is_held),
            awaits_logs: runtime.pending_unclean_elections() > 0,
            is_between_waves: before.is_between_waves && !is_failover,
        };
        for (was_reached, milestone) in [
            (before.holds_broker, Milestone::FailoverDuringHold),
            (before.awaits_logs, Milestone::FailoverDuringRecoveryWait),
            (before.is_between_waves, Milestone::FailoverBetweenWaves),
        ] {
            if is_failover && was_reached {
                self.reach(milestone);
            }
        }
        if self.activity.awaits_logs && !before.awaits_logs {
            self.aim_failover();
        }
    }

    /// In runs with forced resignations, schedules one more for every other call.
    fn aim_failover(&mut self) {
        if self.plan.resign_every.is_some() && self.rng.bool() {
            let at = self.now + self.up_to(self.broker_plan().session / 2);
            self.queue.push(at, Event::Failover);
        }
    }
}
