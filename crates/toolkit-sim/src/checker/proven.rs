//! A broker that already works as a leader has no trial. A command may therefore give it a partition
//! whose follower cannot reach it, but must not succeed then.

use klamm_controller::Why;

use super::{Check, Checker, Evidence, Finding};
use crate::cluster::{Cluster, Node, Partition};
use crate::fault::Fault;
use crate::report::Limit;
use crate::traffic::Traffic;

impl Checker {
    /// A klamm process has started.
    pub(crate) fn begin_process(&mut self, cluster: &mut Cluster) {
        self.running_since = Some(cluster.now);
        let proven = cluster.nodes.iter().filter(|it| is_proven(cluster, it));
        self.proven = proven.map(|it| (it.id, it.incarnation)).collect();
    }

    /// Returns the limit that covers a stall of `partition`, if one does.
    pub(super) fn limit_for(&self, cluster: &Cluster, partition: &Partition) -> Option<Limit> {
        let leader = &cluster.nodes[partition.state.leader().known()?];
        let is_proven = self.proven.get(&leader.id) == Some(&leader.incarnation);
        (is_proven && leader.has(Fault::LinkCut)).then_some(Limit::ProvenLeader)
    }

    /// A paced command has succeeded, so none of its elections may have stalled a partition.
    pub(crate) fn check_no_stall(&mut self, cluster: &mut Cluster) {
        let stalled = cluster.partitions.values().filter_map(|it| {
            self.limit_for(cluster, it)?;
            let leader = &cluster.nodes[it.state.leader()];
            let is_stalled = self.election_rules.is_paced
                && it.traffic == Traffic::Steady
                && it.elected_by == Some(Why::PreferredRequested)
                && Some(it.leader_since)
                    > self.running_since.max(leader.fault_since(Fault::LinkCut))
                && !replicates(cluster, it, leader);
            is_stalled.then(|| {
                Finding::new(format!("{it} has stalled since its election"))
                    .witnessed_by(Evidence::Offsets, it.state.isr().iter().copied())
                    .explained(cluster.has_overlapped_since(it.leader_since))
            })
        });
        let findings = stalled.collect();
        self.judge(cluster, Check::Success, findings);
    }
}

/// A single partition that has lost a follower may be that of a failed trial.
fn is_proven(cluster: &Cluster, node: &Node) -> bool {
    let working = cluster.partitions.values().filter(|it| {
        it.state.leader() == node.id && it.state.isr().len() > 1 && replicates(cluster, it, node)
    });
    match Vec::from_iter(working)[..] {
        [] => false,
        [only] => only.state.isr().len() == only.replicas.len(),
        _ => true,
    }
}

fn replicates(cluster: &Cluster, partition: &Partition, leader: &Node) -> bool {
    let mut followers = partition.state.isr().iter().filter(|&&id| id != leader.id);
    followers.all(|&id| cluster.nodes[id].can_fetch_from(leader, &cluster.spec))
}
