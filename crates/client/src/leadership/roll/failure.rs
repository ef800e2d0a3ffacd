//! The one rule for failure: a broker that fails any check is drained.
//!
//! The drain is part of the roll's plan, so a later run restores it only after the same checks. It
//! also keeps scheduled elections and Kafka's automatic rebalancer from electing the broker.

use std::collections::BTreeSet;

use klamm_plan::{BrokerStatus, DrainReason, Partition, RollNode, RollPhase, RollState};
use klamm_protocol::BrokerId;

use super::leaders::is_drained;
use super::run::Run;
use super::{RollEvent, RollWait, StopCause, WaitReason};
use crate::leadership::admission::DrainRecord;
use crate::leadership::moves::evacuation::Evacuation;
use crate::leadership::{Admission, AdmissionResult, AdmissionStep, LeadershipError};

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Records that a node is at fault, so that a later run checks it again.
    pub(super) fn fail(
        &mut self,
        node: BrokerId,
        cause: StopCause,
        detail: String,
    ) -> LeadershipError {
        self.failed.entry(node).or_insert(cause.clone());
        self.node_mut(node).fail(detail.clone());
        let detail = match self.save() {
            Ok(()) => detail,
            Err(error) => format!("{detail}; {error}"),
        };
        self.stop(node, cause, detail)
    }

    /// Like [`Self::fail`], for a broker that has [failed](AdmissionResult::Failed) its trial.
    pub(super) fn fail_admission(&mut self, refusal: &Admission) -> LeadershipError {
        let cause = match refusal.step {
            Some(AdmissionStep::Replication) => StopCause::NotReplicating,
            Some(AdmissionStep::Producers) => StopCause::NotWritten,
            _ => StopCause::NodeFailed,
        };
        self.fail(refusal.broker, cause, refusal.detail.clone())
    }

    /// Ends the run at `node`, because another trial of its successor would stall a partition again.
    pub(super) fn refuse_successor(
        &mut self,
        node: BrokerId,
        refusal: &Admission,
    ) -> LeadershipError {
        let successor = refusal.broker;
        if refusal.result == AdmissionResult::Failed && self.roll.is_touched(successor) {
            return self.fail_admission(refusal);
        }
        let detail = refusal.to_string();
        self.stop(node, StopCause::NotAdmitted(successor), detail)
    }

    /// The first cause is kept, because the run returns its first error.
    pub(super) fn stop(
        &mut self,
        node: BrokerId,
        cause: StopCause,
        detail: String,
    ) -> LeadershipError {
        self.roll.stop_cause.get_or_insert(cause);
        LeadershipError::Roll {
            node,
            cause: detail,
        }
    }

    /// Fails if the monitor has seen a restarted node fail.
    pub(super) fn require_no_failure(&mut self) -> Result<(), LeadershipError> {
        let failures = self.monitor.failures().borrow().clone();
        let mut result = Ok(());
        for (node, (cause, detail)) in failures {
            result = result.and(Err(self.fail(node, cause, detail)));
        }
        result
    }

    /// Ends the run after a wait. The node has failed only if the wait was one of its own checks.
    pub(super) fn expire(&mut self, wait: RollWait) -> LeadershipError {
        let cause = StopCause::Expired(wait.reason);
        let waited = klamm_net::seconds(self.roll.options.wait);
        let detail = format!("after {waited}, {}", wait.detail);
        let phase = self.roll.plan.node(wait.node).map(|it| it.phase());
        let responds = self.roll.latest_view().status(wait.node) == Some(BrokerStatus::Responding);
        match (wait.reason, phase) {
            // A leader that has restarted since may be what keeps this broker out of an ISR.
            (WaitReason::NotInSync, Some(RollPhase::Verified)) if responds => {
                self.stop(wait.node, cause, detail)
            }
            (WaitReason::NotInSync | WaitReason::Comparison, _)
            | (WaitReason::Election, Some(RollPhase::Compared)) => {
                self.fail(wait.node, cause, detail)
            }
            (WaitReason::Degraded, Some(RollPhase::Compared))
                if self.has_lost_follower(wait.node) =>
            {
                self.fail(wait.node, cause, detail)
            }
            _ => self.stop(wait.node, cause, detail),
        }
    }

    /// On an idle partition, a follower that cannot fetch shows only by leaving the ISR.
    fn has_lost_follower(&self, id: BrokerId) -> bool {
        let view = self.roll.views.view().unwrap_or(&self.view);
        self.roll.plan.missing_follower(id, view).is_some()
    }

    /// Drains the brokers that have failed a check, and describes the result for a roll that has
    /// stopped at `node`. The unverified brokers of their steps have the same change, and are
    /// drained too.
    pub(super) async fn drain_failed(&mut self, node: BrokerId) -> Option<String> {
        // A failed restart command says nothing about the broker.
        let failed = self.failed.iter().filter(|it| *it.1 != StopCause::Restart);
        // In a plan of klamm 0.5 or earlier, only the time identifies a step.
        let step_of = |it: &RollNode| it.step.ok_or(it.requested_at_ms);
        let steps = failed.filter_map(|(&id, _)| self.roll.plan.node(id).map(step_of));
        let steps = BTreeSet::from_iter(steps);
        let mut brokers = self.roll.select(|it| {
            it.is_broker && it.state == RollState::Restarted && steps.contains(&step_of(it))
        });
        if self.failed.get(&node) == Some(&StopCause::IncompleteReplicas) {
            // The broker must not copy its replicas from a leader that has the same change.
            brokers.extend(
                self.roll
                    .select(|it| it.is_repeat_pending() && self.roll.plan.endangers_records(it)),
            );
        }
        if brokers.is_empty() {
            return None;
        }
        self.emit(RollEvent::Draining(brokers.clone()));
        let evacuation = self.evacuation(brokers);
        let mut summary = match self.evacuate(node, &evacuation).await {
            Ok(summary) => summary?,
            Err(error) => format!("failed to drain it: {error}"),
        };
        if evacuation.is_urgent {
            summary += "; the acks=1 records that it accepted as the leader may be lost";
        }
        Some(summary)
    }

    fn evacuation(&self, brokers: BTreeSet<BrokerId>) -> Evacuation {
        let failed_with = |cause: StopCause| {
            let failed = self.failed.iter().filter(|&(_, it)| *it == cause);
            BTreeSet::from_iter(failed.map(|(&id, _)| id))
        };
        let is_urgent = !failed_with(StopCause::NotReplicating).is_empty();
        Evacuation {
            brokers,
            reason: match is_urgent || !failed_with(StopCause::NotWritten).is_empty() {
                true => DrainReason::FailedTrial,
                false => DrainReason::FailedCheck,
            },
            is_urgent,
            lagging: failed_with(StopCause::Expired(WaitReason::NotInSync)),
            clock: self.roll.options.clock,
        }
    }

    /// Describes the result for `node`, if it is one of the drained brokers.
    async fn evacuate(
        &mut self,
        node: BrokerId,
        evacuation: &Evacuation,
    ) -> Result<Option<String>, LeadershipError> {
        let latest = self.roll.latest_view().clone();
        let (is_checked, brokers) = (&*self.roll.is_checked, &evacuation.brokers);
        let is_selected = |topic: &str, it: &Partition| is_drained(is_checked, brokers, topic, it);
        let record = DrainRecord::Roll(&mut self.roll.plan, self.file);
        let execution = (evacuation.run(self.roll.admin, record, &latest, is_selected)).await?;
        let Some(execution) = execution.filter(|it| it.plan.drained().contains(&node)) else {
            return Ok(None);
        };
        let led = execution.view.leaderships(&[node].into());
        let mut summary = match led.len() {
            0 => format!("klamm has drained broker {node}"),
            count => format!("after a drain, broker {node} still leads {count} of its partitions"),
        };
        let kept = evacuation.kept(&latest);
        if let Some((name, index)) = led.iter().find_map(|it| kept.get(&it.partition)) {
            summary += &format!("; {name}-{index} needs it as the leader to keep its min ISR");
        }
        Ok(Some(summary))
    }
}
