//! Counts milestones, and aims controller failovers at the short periods that follow them.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_controller::Reason;
use klamm_controller::runtime::{LeaderChanges, Readmission, ReplicaEvent};
use klamm_metadata::{Broker, Place};
use klamm_protocol::messages::broker_registration::BrokerRegistrationResponse;
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch};

use super::Cluster;
use super::events::Event;
use super::waits::RETENTION_TIME;
use crate::Milestone;

/// When an early failover elected each leader, and whether that leader has been elected again since.
pub(super) type Successions = BTreeMap<(Place, BrokerId), (Duration, bool)>;

/// What the latest active controller was last seen to be in the middle of.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Activity {
    epoch: LeaderEpoch,
    holds_broker: bool,
    awaits_logs: bool,
    is_between_waves: bool,
}

impl Cluster {
    pub(super) fn reach(&mut self, milestone: Milestone) {
        *self.coverage.entry(milestone).or_default() += 1;
    }

    /// Adds the milestones of the checkers, and those of the run's final state.
    pub(super) fn count_final_milestones(&mut self) {
        for milestone in std::mem::take(&mut self.truth.milestones) {
            self.reach(milestone);
        }
        if self.nodes.values().any(|node| self.is_stranded(node)) {
            self.reach(Milestone::StrandedVoter);
        }
    }

    pub(super) fn count_registration(
        &mut self,
        controller: BrokerId,
        broker: BrokerId,
        response: &BrokerRegistrationResponse,
    ) {
        let is_repeated = self
            .heartbeats(controller, broker, response.broker_epoch)
            .is_some();
        match ErrorCode(response.error_code) {
            ErrorCode::DUPLICATE_BROKER_REGISTRATION => {
                self.reach(Milestone::DuplicateRegistration)
            }
            ErrorCode::NONE if is_repeated && self.activity.awaits_logs => {
                self.reach(Milestone::RepeatedRegistration);
            }
            _ => {}
        }
    }

    pub(super) fn count_successions(&mut self, changes: &LeaderChanges) {
        use Reason::{
            BrokerHung, ConnectionLost, ControlledShutdown, NewIncarnation, UncleanShutdown,
        };
        for (_, change) in changes.iter().filter(|(_, it)| it.from != it.to) {
            let (old, new) = ((change.place, change.from), (change.place, change.to));
            if change.why == ControlledShutdown
                && let Some(&(at, true)) = self.successions.get(&old)
                && self.now < at + RETENTION_TIME
            {
                self.reach(Milestone::ReelectedSuccessorStopped);
            }
            let is_early = matches!(
                change.why,
                ConnectionLost | BrokerHung | NewIncarnation | UncleanShutdown
            );
            if is_early && change.from.known().is_some() {
                self.successions.insert(new, (self.now, false));
            } else if let Some((_, is_reelected)) = self.successions.get_mut(&new) {
                *is_reelected = true;
            }
        }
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
        let wave = changes.iter().filter(|(_, it)| it.why == Reason::Rebalance);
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
