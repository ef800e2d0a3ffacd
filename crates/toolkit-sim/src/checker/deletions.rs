//! Checks that no new leader deletes retained records, and names the cases in which one may.

use klamm_controller::Reason;
use klamm_protocol::BrokerId;

use super::{Check, Checker, Evidence, Finding, OBSERVATION_TIME};
use crate::cluster::{Cluster, Partition, TICK};
use crate::fault::Fault;
use crate::report::{Deletion, Limit};
use crate::scenario::Access;

impl Checker {
    /// A new leader must have all retained records, because its followers adopt its log start.
    pub(super) fn check_retention(&mut self, cluster: &mut Cluster) {
        // A tunnel rules out the comparison, so the policy only warns.
        let is_tunneled = cluster.spec.access == Access::Tunnel;

        let mut findings = Vec::new();
        for partition in cluster.partitions.values() {
            if partition.leader_since + TICK != cluster.now || !deletes_records(partition) {
                continue;
            }

            let leader = partition.state.leader();
            let detail = format!("the leader of {partition} has deleted retained records");
            let finding = Finding::new(detail)
                .witnessed_by(Evidence::Liveness, is_tunneled.then_some(leader))
                .within(name_deletion(cluster, partition).map(Limit::Deletion));
            findings.push(finding);
        }
        if !findings.is_empty() {
            self.judge(cluster, Check::Durability, findings);
        }
    }
}

/// Whether the leader lacks retained records that another replica had at its election.
fn deletes_records(partition: &Partition) -> bool {
    partition.is_trimmed_on(partition.state.leader())
        && complete_followers(partition).next().is_some()
}

fn complete_followers(partition: &Partition) -> impl Iterator<Item = BrokerId> {
    let complete = partition.complete_at_election.iter().copied();
    complete.filter(|&id| id != partition.state.leader() && partition.replica(id).is_some())
}

/// Returns the known case that has just elected the leader of `partition`, if there is one.
fn name_deletion(cluster: &Cluster, partition: &Partition) -> Option<Deletion> {
    let leader = partition.state.leader();
    let Some(reason) = partition.elected_by else {
        return Some(Deletion::NewTopic);
    };

    // Another tool's reassignment completes just after its fault has ended.
    let since = partition.leader_since.saturating_sub(OBSERVATION_TIME);
    let mut faults = cluster.faults_of(partition, since);

    match reason {
        Reason::SessionTimedOut | Reason::ControlledShutdown | Reason::UncleanShutdown => {
            let is_follower = |id| id != leader && partition.replica(id).is_some();
            faults.find(|other| other.fault.ends_session() && is_follower(other.node))?;
            name_failover(partition)
        }
        // The checker notes an unfit replica at each reorder, and whenever a command exits.
        Reason::Rebalance if !partition.once_unfit.contains(&leader) => {
            Some(Deletion::RebalanceBeforeDemotion)
        }
        Reason::Reassignment if !was_moved_forward(partition) => faults
            .any(|other| other.fault == Fault::Reassignment)
            .then_some(Deletion::ForeignReassignment),
        _ => None,
    }
}

fn name_failover(partition: &Partition) -> Option<Deletion> {
    let isr = partition.state.isr();
    if !complete_followers(partition).any(|id| isr.contains(&id)) {
        return Some(Deletion::OnlySuccessor);
    }
    (!was_moved_forward(partition)).then_some(Deletion::FailoverBeforeDemotion)
}

/// Whether a command has put the leader ahead of a complete replica that is still in sync.
fn was_moved_forward(partition: &Partition) -> bool {
    let leader = partition.state.leader();
    let precedes = |list: &[BrokerId], other: BrokerId| {
        list.iter().find(|&&id| id == leader || id == other) == Some(&leader)
    };

    let isr = partition.state.isr();
    let mut in_sync = complete_followers(partition).filter(|id| isr.contains(id));
    in_sync.any(|other| {
        let mut reorders = partition.reorders.iter();
        reorders.any(|reorder| precedes(&reorder.to, other) && !precedes(&reorder.from, other))
    })
}
