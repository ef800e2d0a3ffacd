//! The one rule for failure: a broker that fails any check is drained.
//!
//! The drain is part of the roll's plan, so a later run restores it only after the same checks. It
//! also keeps scheduled elections and Kafka's automatic rebalancer from electing the broker.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::{BrokerStatus, PartitionId, RollNode, RollPhase, RollState};
use klamm_protocol::BrokerId;

use super::run::Run;
use super::{RollEvent, RollWait, StopCause, WaitReason};
use crate::leadership::{
    Admission, AdmissionResult, ExecuteOptions, LeadershipError, ViewOptions, read_view,
};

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

    /// Ends the run at `node`, because another trial of its successor would stall a partition again.
    pub(super) fn refuse_successor(
        &mut self,
        node: BrokerId,
        refusal: &Admission,
    ) -> LeadershipError {
        let successor = refusal.broker;
        if refusal.result == AdmissionResult::Failed && self.roll.is_touched(successor) {
            return self.fail(successor, StopCause::NotReplicating, refusal.detail.clone());
        }
        let detail = refusal.to_string();
        self.stop(node, StopCause::NotAdmitted(successor), detail)
    }

    /// The first cause is kept, because the run returns its first error.
    fn stop(&mut self, node: BrokerId, cause: StopCause, detail: String) -> LeadershipError {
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
                    .select(|it| it.is_repeat_pending() && it.endangers_records()),
            );
        }
        if brokers.is_empty() {
            return None;
        }
        let is_urgent = self
            .failed
            .values()
            .any(|it| *it == StopCause::NotReplicating);
        let mut outcome = match self.evacuate(node, brokers, is_urgent).await {
            Ok(outcome) => outcome?,
            Err(error) => format!("failed to drain it: {error}"),
        };
        if is_urgent {
            outcome += "; the acks=1 records that it accepted as the leader may be lost";
        }
        Some(outcome)
    }

    /// This drain is not paced, because clients may be failing. An urgent one also ignores lag,
    /// because the broker will soon remove the other replicas from its ISRs.
    async fn evacuate(
        &mut self,
        node: BrokerId,
        brokers: BTreeSet<BrokerId>,
        is_urgent: bool,
    ) -> Result<Option<String>, LeadershipError> {
        let evidence = if is_urgent {
            ViewOptions::METADATA
        } else {
            ViewOptions::default()
        };
        let view = read_view(self.roll.admin, evidence).await?.for_moves();
        // This includes a broker that is down, because its service manager may start it again.
        let brokers = &brokers & &view.cluster.broker_ids();
        if brokers.is_empty() {
            return Ok(None);
        }
        let kept = BTreeSet::from_iter(brokers.iter().flat_map(|&id| self.needed_as_leader(id)));
        let plan = self.begin_drain(&view, &brokers, &kept)?;
        let mut executor = self.roll.executor(plan, view);
        let options = ExecuteOptions {
            batch_size: NonZeroUsize::MAX,
            leader_wait: (!is_urgent).then_some(Duration::ZERO),
            recovery_wait: Duration::ZERO,
            ..Default::default()
        };
        executor.run(options, |_| {}).await?;
        let led = executor.finish().view.leaderships(&[node].into());
        let mut outcome = match led.len() {
            0 => format!("klamm has drained broker {node}"),
            count => format!("after a drain, broker {node} still leads {count} of its partitions"),
        };
        if let Some((name, index)) = led.iter().find_map(|it| kept.get(&it.partition)) {
            outcome += &format!("; {name}-{index} needs it as the leader to keep its min ISR");
        }
        Ok(brokers.contains(&node).then_some(outcome))
    }

    /// Returns the writable partitions that a drain would make unwritable. That takes a broker
    /// which works as their leader, but would leave their ISRs as a follower.
    fn needed_as_leader(&self, id: BrokerId) -> BTreeSet<PartitionId> {
        let view = self.roll.latest_view();
        let is_lagging = self.failed.get(&id) == Some(&StopCause::Expired(WaitReason::NotInSync));
        let cannot_follow = view.brokers.get(&id).is_some_and(|it| match it.status {
            BrokerStatus::Hung | BrokerStatus::Slow => !it.serves_no_follower,
            BrokerStatus::Unreachable if it.is_refusing => false,
            _ => is_lagging,
        });
        if cannot_follow {
            view.drain_blockers(id)
        } else {
            BTreeSet::new()
        }
    }
}
