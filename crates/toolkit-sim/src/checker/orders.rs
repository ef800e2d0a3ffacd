//! Checks the replica orders that a command leaves, by what Kafka would do with them.

use std::time::Duration;

use klamm_client::leadership::{Admission, AdmissionResult};
use klamm_protocol::BrokerId;

use super::causes::{OtherCause, interfering_fault, other_command};
use super::{Check, Checker, Finding};
use crate::cluster::{Cluster, Partition};
use crate::fault::BadChange;
use crate::report::Limit;
use crate::scenario::Access;

impl Checker {
    pub(crate) fn note_refusal(&mut self, cluster: &Cluster, admission: &Admission) {
        self.note_demotion(cluster, admission);
        if admission.has_objection() {
            self.refusals.push(admission.clone());
        }
        if admission.result == AdmissionResult::Failed {
            self.failed_leaders.insert(admission.broker);
        }
    }

    /// Notes the replicas that the toolkit has a reason to put last.
    pub(super) fn note_unfit(&self, cluster: &mut Cluster) {
        for partition in cluster.partitions.values_mut() {
            for id in partition.state.replicas().to_vec() {
                let is_unfit = cluster.nodes[id].memory.defect.is_some()
                    || partition.is_trimmed_on(id)
                    || self.failed_leaders.contains(&id);
                if is_unfit && !partition.once_unfit.contains(&id) {
                    partition.once_unfit.push(id);
                }
            }
        }
    }

    /// The refused brokers have been restored, so each must be preferred as before.
    pub(crate) fn check_no_demotion(&mut self, cluster: &mut Cluster) {
        let is_demoted = |it: &&Partition| {
            it.reassigned_at.is_none() && it.state.replicas()[0] != it.assignment[0]
        };
        let demoted = cluster.partitions.values().filter(is_demoted);

        // If another operator has returned the broker's share, the file is stale and just closes.
        let has_rival = cluster.has_overlapped_since(Duration::ZERO);
        let findings = demoted
            .map(|it| {
                let is_stale = has_rival && has_even_share(cluster, it.assignment[0]);
                Finding::new(format!("{it} is still demoted"))
                    .within(is_stale.then_some(Limit::EvenShare))
            })
            .collect();
        self.judge(cluster, Check::Success, findings);
    }

    /// A command has exited, with any status. This lets the rebalancer run, and stops any one leader.
    pub(crate) fn check_orders(&mut self, cluster: &mut Cluster) {
        self.note_unfit(cluster);
        let refusals = std::mem::take(&mut self.refusals);
        let Some(since) = self.running_since.filter(|_| !self.confirms_recovery()) else {
            return;
        };
        let cannot_compare = cluster.spec.access == Access::Tunnel || cluster.spec.denied.is_some();
        // Another operator does not know of this command's trials.
        let has_failed_trial = refusals
            .iter()
            .any(|refusal| refusal.result == AdmissionResult::Failed);
        let rival = other_command(cluster, since).filter(|_| has_failed_trial);

        let mut findings = Vec::new();
        for partition in cluster.partitions.values() {
            let is_own = |at, is_rivals| at >= since && is_rivals == self.is_rival;
            let is_written = partition
                .reorders
                .iter()
                .any(|one| is_own(one.at, one.is_rivals));
            let is_refused = refusals
                .iter()
                .any(|refusal| refuses_preferred(refusal, partition));
            if !is_written && !is_refused {
                continue;
            }

            let is_refused_now = |id| is_unfit(cluster, partition, id, &refusals);
            let is_unfit = |id| is_refused_now(id) || self.is_known_unfit(cluster, partition, id);

            // A drain puts its broker behind one that another host has demoted.
            let is_drained =
                |id| cluster.drained.contains(&id) || self.election_rules.drained.contains(&id);
            let is_visible = |id| {
                let is_compacted = partition.replica(id).is_some_and(|own| own.is_compacted);
                let is_corrected = cluster.nodes[id].memory.defect.is_none();
                is_refused_now(id) && !(is_compacted && is_corrected)
            };
            let is_better =
                |fit, unfit| self.turn.is_none() || is_visible(unfit) || !is_drained(fit);

            if let Some(id) = find_unfit_successor(partition, is_unfit, is_better) {
                let replicas = partition.state.replicas();
                let finding = Finding::new(format!(
                    "the order {replicas:?} of {partition} elects broker {id}"
                ));

                // A replica can be compared only while it is in sync.
                let was_unavailable = partition
                    .replica(id)
                    .is_some_and(|one| one.unavailable_at >= since);
                let is_reassigning = partition.state.is_reassigning();
                let finding = finding
                    .explained_by(interfering_fault(cluster, partition, since))
                    .explained_by(was_unavailable.then_some(OtherCause::Absence(id)))
                    .explained_by(rival)
                    .within(cannot_compare.then_some(Limit::NoComparison))
                    .within(is_reassigning.then_some(Limit::RunningReassignment));
                findings.push(finding);
            }
        }
        self.judge(cluster, Check::Order, findings);
    }

    fn confirms_recovery(&self) -> bool {
        !self.confirmed.is_empty()
    }
}

/// Whether broker `id` is first in as many lists as in an even placement, rounded down.
fn has_even_share(cluster: &Cluster, id: BrokerId) -> bool {
    let lists = cluster.partitions.values().map(|it| it.state.replicas());
    let own: Vec<_> = lists.filter(|list| list.contains(&id)).collect();

    let share: f64 = own.iter().map(|list| 1.0 / list.len() as f64).sum();
    let preferred = own.iter().filter(|list| list[0] == id).count();
    preferred >= (share as usize).max(1)
}

/// Whether `partition` has the order `expected`, except for the replicas that were put last.
pub(super) fn has_order(partition: &Partition, expected: &[BrokerId]) -> bool {
    let parts = |replicas: &[BrokerId]| {
        let (mut unfit, fit): (Vec<BrokerId>, Vec<_>) = replicas
            .iter()
            .partition(|id| partition.once_unfit.contains(id));
        unfit.sort();
        (fit, unfit)
    };
    parts(partition.state.replicas()) == parts(expected)
}

/// Whether `refusal` concerns the preferred replica of `partition`.
fn refuses_preferred(refusal: &Admission, partition: &Partition) -> bool {
    let topic = partition.topic.as_str().into();
    let is_refused = refusal.result == AdmissionResult::Failed
        || refusal
            .unfit
            .contains(&topic, partition.index, refusal.broker);
    is_refused && partition.state.preferred_leader() == Some(refusal.broker)
}

/// Whether the running command can see that the replica is unfit, without an earlier refusal.
fn is_unfit(
    cluster: &Cluster,
    partition: &Partition,
    id: BrokerId,
    refusals: &[Admission],
) -> bool {
    let deletes = |id: BrokerId| {
        cluster.nodes[id]
            .memory
            .defect
            .is_some_and(BadChange::deletes_records)
    };
    let has_failed = refusals
        .iter()
        .any(|refusal| refusal.broker == id && refusal.result == AdmissionResult::Failed);

    let is_leader_complete = partition
        .state
        .leader()
        .known()
        .is_some_and(|leader| !deletes(leader));
    has_failed || is_leader_complete && (deletes(id) || partition.has_gap_on(id))
}

/// Returns the unfit replica that the rebalancer, or the stop of the leader before or after its
/// round, would elect although a fit one that `is_better` is in sync.
fn find_unfit_successor(
    partition: &Partition,
    is_unfit: impl Fn(BrokerId) -> bool,
    is_better: impl Fn(BrokerId, BrokerId) -> bool,
) -> Option<BrokerId> {
    let state = &partition.state;
    let in_sync = || {
        state
            .replicas()
            .iter()
            .copied()
            .filter(|id| state.isr().contains(id))
    };
    let leader = state.leader().known()?;

    let rebalanced = in_sync()
        .next()
        .filter(|&id| Some(id) == state.preferred_leader());
    if let Some(id) = rebalanced.filter(|&id| id != leader && is_unfit(id) && !is_unfit(leader)) {
        return Some(id);
    }

    [leader, rebalanced.unwrap_or(leader)]
        .into_iter()
        .find_map(|stopped| {
            let mut others = in_sync().filter(|&id| id != stopped);
            let successor = others.next().filter(|&id| is_unfit(id))?;
            others
                .any(|id| !is_unfit(id) && is_better(id, successor))
                .then_some(successor)
        })
}
