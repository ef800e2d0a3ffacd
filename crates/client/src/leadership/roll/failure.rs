//! The one rule for failure: a broker that fails any check is drained. A stalled link in the
//! postcondition, or a cluster that stays degraded, only stops the roll, because another broker may
//! be at fault.
//!
//! The drain is part of the roll's plan, so a later run restores it only after the same checks. It
//! also keeps scheduled elections and Kafka's automatic rebalancer from electing the broker.
//!
//! The unverified brokers of the failed one's step are drained too. So are the restarted brokers of
//! a later step that await their trial, unless a partition needs one as its successor.
//!
//! A broker that the roll has not restarted is demoted as by any other command, outside the plan.
//!
//! A failed restart command, or a group coordinator that is still loading, causes no drain.

use std::collections::BTreeSet;

use klamm_plan::{BrokerStatus, Cluster, DrainReason, Partition, RollNode, RollPhase, RollState};
use klamm_protocol::BrokerId;

use super::leaders::is_drained;
use super::run::Run;
use super::{RollEvent, RollWait, StopCause, WaitReason};
use crate::leadership::admission::DrainRecord;
use crate::leadership::moves::demotion::demote;
use crate::leadership::moves::evacuation::Evacuation;
use crate::leadership::{Admission, AdmissionResult, AdmissionStep, LeadershipError};

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Like [`Self::stop`], but also saves that `node` is at fault. It is then
    /// [drained](Self::drain_failed), and a later run checks it again.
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

    /// Ends the run at `node`, because another trial of its successor would stall a partition
    /// again. A successor that this roll has restarted, and that has failed, is itself at fault.
    pub(super) fn refuse_successor(
        &mut self,
        node: BrokerId,
        refusal: &Admission,
    ) -> LeadershipError {
        let successor = refusal.broker;
        if refusal.result == AdmissionResult::Failed && self.roll.is_touched(successor) {
            return self.fail_admission(refusal);
        }

        self.note_refusals(std::slice::from_ref(refusal));
        let detail = refusal.to_string();
        self.stop(node, StopCause::NotAdmitted(successor), detail)
    }

    /// Notes the lasting refusals among `admissions`, at which the run is about to stop. The plan
    /// itself keeps the state of an unfinished node.
    pub(super) fn note_refusals(&mut self, admissions: &[Admission]) {
        for refusal in admissions.iter().filter(|found| found.is_lasting()) {
            let state = self.roll.plan.node(refusal.broker).map(|node| node.state);
            if state != Some(RollState::Restarted) {
                refusal.clone().merge_into(&mut self.roll.refused);
            }
        }
    }

    /// Demotes the [noted](Self::note_refusals) brokers.
    pub(super) async fn demote_refused(&mut self) {
        for mut refusal in std::mem::take(&mut self.roll.refused) {
            let policy = self.roll.policy();
            let latest = self.roll.latest_view();
            demote(self.roll.admin, latest, &policy, &mut refusal, None).await;
            self.report_demotion(&refusal);

            if let Some(StopCause::Refused(cause)) = &mut self.roll.stop_cause
                && cause.broker == refusal.broker
            {
                cause.saved_in.clone_from(&refusal.saved_in);
            }
            self.roll.refused.push(refusal);
        }
    }

    /// Reports the warnings of a demotion.
    pub(super) fn report_demotion(&mut self, refusal: &Admission) {
        let mut warnings = Admission::compared(refusal.broker);
        warnings.warnings.clone_from(&refusal.warnings);
        if !warnings.warnings.is_empty() {
            self.emit(RollEvent::Screened(warnings));
        }
    }

    /// Returns the error that ends the run at `node`, without blaming that node. The first cause is
    /// kept, because the run returns its first error.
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

        // Every failure is recorded, although only the first is returned.
        let mut first_error = None;
        for (node, (cause, detail)) in failures {
            let error = self.fail(node, cause, detail);
            first_error.get_or_insert(error);
        }

        first_error.map_or(Ok(()), Err)
    }

    /// Ends the run after a wait has expired.
    pub(super) fn expire(&mut self, wait: RollWait) -> LeadershipError {
        let cause = StopCause::Expired(wait.reason);
        self.roll.expired_waiver = wait.waiver;

        let waited = klamm_net::seconds(self.roll.options.wait);
        let detail = format!("after {waited}, {}", wait.detail);

        if self.is_at_fault(wait.node, wait.reason) {
            self.fail(wait.node, cause, detail)
        } else {
            self.stop(wait.node, cause, detail)
        }
    }

    /// Whether an expired wait was one of the checks of node `id`, rather than of the cluster.
    fn is_at_fault(&self, id: BrokerId, reason: WaitReason) -> bool {
        let phase = self.roll.plan.node(id).map(RollNode::phase);
        let is_under_test = phase == Some(RollPhase::Compared);

        match reason {
            // A leader that has restarted since may be what keeps this broker out of an ISR.
            WaitReason::NotInSync if phase == Some(RollPhase::Verified) => {
                self.roll.latest_view().status(id) != Some(BrokerStatus::Responding)
            }
            WaitReason::NotInSync | WaitReason::Comparison => true,
            WaitReason::Election => is_under_test,
            WaitReason::Degraded => is_under_test && self.has_lost_follower(id),
            _ => false,
        }
    }

    /// On an idle partition, a follower that cannot fetch shows only by leaving the ISR.
    fn has_lost_follower(&self, id: BrokerId) -> bool {
        let view = self.roll.views.view().unwrap_or(&self.view);
        self.roll.plan.missing_follower(id, view).is_some()
    }

    /// Drains the brokers that have failed a check, and describes the result for a roll that has
    /// stopped at `node`.
    pub(super) async fn drain_failed(&mut self, node: BrokerId) -> Option<String> {
        let brokers = self.brokers_to_drain(node);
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

    /// Returns the unverified brokers of each step with a failed node, and the
    /// [untested](Self::untested_brokers) ones of a later step. They have the same change.
    fn brokers_to_drain(&self, stopped_at: BrokerId) -> BTreeSet<BrokerId> {
        let plan = &self.roll.plan;
        // In a plan without `step`, only the time identifies a step.
        let step_of = |node: &RollNode| node.step.ok_or(node.requested_at_ms);

        // A failed restart command says nothing about the broker.
        let failed_steps: BTreeSet<_> = self
            .failed
            .iter()
            .filter(|&(_, cause)| *cause != StopCause::Restart)
            .filter_map(|(&id, _)| plan.node(id).map(step_of))
            .collect();
        let mut brokers = self.roll.select(|node| {
            let is_unverified = node.state == RollState::Restarted;
            node.is_broker && is_unverified && failed_steps.contains(&step_of(node))
        });

        // A drain needs a successor, and an untested one is better than a failed leader.
        let suspects = &brokers | &self.untested_brokers();
        let cluster = &self.roll.latest_view().cluster;
        if !failed_steps.is_empty() && leaves_successors(cluster, &brokers, &suspects) {
            brokers = suspects;
        }

        // The broker must not copy its replicas from a leader that has the same change.
        if self
            .failed
            .get(&stopped_at)
            .is_some_and(StopCause::needs_copy)
        {
            let has_same_change =
                |node: &RollNode| node.is_repeat_pending() && plan.endangers_records(node);
            brokers.extend(self.roll.select(has_same_change));
        }

        brokers
    }

    /// Returns the restarted brokers of the latest step that await their trial. The unverified
    /// brokers of earlier steps have passed theirs, and may be the only repaired ones.
    fn untested_brokers(&self) -> BTreeSet<BrokerId> {
        let latest_step = self.roll.nodes().iter().filter_map(|node| node.step).max();

        self.roll.select(|node| {
            let awaits_trial = (RollPhase::Starting..RollPhase::Tested).contains(&node.phase());
            node.is_broker && awaits_trial && node.step == latest_step
        })
    }

    fn failed_with(&self, cause: StopCause) -> BTreeSet<BrokerId> {
        self.failed
            .iter()
            .filter(|&(_, recorded)| *recorded == cause)
            .map(|(&id, _)| id)
            .collect()
    }

    fn evacuation(&self, brokers: BTreeSet<BrokerId>) -> Evacuation {
        let is_not_replicating = !self.failed_with(StopCause::NotReplicating).is_empty();

        Evacuation {
            brokers,
            has_stalled: is_not_replicating,
            is_urgent: is_not_replicating,
            lagging: self.failed_with(StopCause::Expired(WaitReason::NotInSync)),
            unverified: self.roll.select(|node| node.state == RollState::Restarted),
            policy: self.roll.policy(),
        }
    }

    /// Runs the drain, and describes the result for `node`, if it is one of the drained brokers.
    async fn evacuate(
        &mut self,
        node: BrokerId,
        evacuation: &Evacuation,
    ) -> Result<Option<String>, LeadershipError> {
        let latest = self.roll.latest_view().clone();
        let is_checked = &*self.roll.is_checked;
        let is_selected = |topic: &str, partition: &Partition| {
            is_drained(is_checked, &evacuation.brokers, topic, partition)
        };
        let has_failed_trial = [StopCause::NotReplicating, StopCause::NotWritten]
            .into_iter()
            .any(|cause| !self.failed_with(cause).is_empty());
        let reason = if has_failed_trial {
            DrainReason::FailedTrial
        } else {
            DrainReason::FailedCheck
        };

        let admin = self.roll.admin;
        let mut record = DrainRecord::Roll(&mut self.roll.plan, self.file);
        let planning = evacuation.plan(admin, Some(&record), &latest, is_selected);
        let Some((mut plan, view)) = planning.await? else {
            return Ok(None);
        };
        record.begin(&mut plan, reason, &view.cluster)?;

        let execution = evacuation.execute(admin, plan, view).await?;
        if !execution.plan.drained().contains(&node) {
            return Ok(None);
        }

        let still_led = execution.view.leaderships(&[node].into());
        let mut summary = match still_led.len() {
            0 => format!("klamm has drained broker {node}"),
            count => format!("after a drain, broker {node} still leads {count} of its partitions"),
        };

        let kept = evacuation.kept(&latest);
        if let Some((name, index)) = still_led.iter().find_map(|led| kept.get(&led.partition)) {
            summary += &format!("; {name}-{index} needs it as the leader to keep its min ISR");
        }
        Ok(Some(summary))
    }
}

/// Whether a drain of all `suspects` can move every partition that a drain of only the `failed` ones
/// can move.
fn leaves_successors(
    cluster: &Cluster,
    failed: &BTreeSet<BrokerId>,
    suspects: &BTreeSet<BrokerId>,
) -> bool {
    let loses_successor = |replicas: &[BrokerId]| {
        replicas.iter().any(|id| failed.contains(id))
            && replicas.iter().any(|id| !failed.contains(id))
            && replicas.iter().all(|id| suspects.contains(id))
    };

    let has_other_broker = cluster.brokers.keys().any(|id| !suspects.contains(id));
    let mut partitions = cluster.partitions();
    has_other_broker && !partitions.any(|(.., partition)| loses_successor(&partition.replicas))
}
