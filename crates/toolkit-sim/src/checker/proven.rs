//! The new leaders that have no trial. A command may give such a broker a partition whose follower
//! cannot reach it, but must not succeed then.

use std::time::Duration;

use klamm_controller::{LeaderChange, Reason};

use super::Checker;
use crate::cluster::{Cluster, Node, Partition};
use crate::fault::Fault;
use crate::report::Limit;
use crate::scenario::DeniedApi;

/// After a timeout, the client sends a broker no ListOffsets request for this long.
const BLOCKED_TIME: Duration = Duration::from_secs(30);

impl Checker {
    /// A klamm process has started.
    pub(crate) fn begin_process(&mut self, cluster: &mut Cluster) {
        self.running_since = Some(cluster.now);
        self.rescuers.clear();
        self.note_drained_brokers(cluster);
        let proven = cluster
            .nodes
            .iter()
            .filter(|it| working_partitions(cluster, it).next().is_some());
        self.proven = proven.map(|it| (it.id, it.incarnation)).collect();
    }

    /// A failover or a new topic can prove a broker while the command runs.
    pub(super) fn note_failovers(&mut self, cluster: &Cluster) {
        for node in cluster.nodes.iter().filter(|it| it.has(Fault::LinkCut)) {
            if working_partitions(cluster, node)
                .any(|it| it.elected_by != Some(Reason::PreferredRequested))
            {
                self.proven.insert(node.id, node.incarnation);
            }
        }
    }

    /// The command is about to make `change`.
    pub(super) fn note_election(&mut self, cluster: &Cluster, change: &LeaderChange) {
        let (id, node) = (change.to, &cluster.nodes[change.to]);
        // Only the quorum shows that a broker runs behind a proxy which refuses connections.
        let lacks_quorum = cluster.spec.denied == Some(DeniedApi::DescribeQuorum);
        let looks_failed = |it| it == Fault::Vanish || it == Fault::ProxyRestart && lacks_quorum;
        let mut faults = cluster.faults_since(cluster.now.saturating_sub(BLOCKED_TIME));
        if faults.any(|it| {
            it.node == change.from
                && looks_failed(it.fault)
                && Some(it.period.end) > self.running_since
        }) {
            self.rescuers.insert(id);
        }
        // An open connection keeps leading to the broker that once had the address.
        let mut faults = cluster.faults_since(self.running_since.unwrap_or_default());
        if faults.any(|it| it.node == change.from && it.fault == Fault::ReusedAddress) {
            self.rescuers.insert(id);
        }
        // A trial without the cut follower proves a broker too.
        let mut working = working_partitions(cluster, node);
        if working.any(|it| it.committed_at > it.leader_since) {
            self.proven.insert(id, node.incarnation);
        }
    }

    /// Returns the limit that covers a stall of `partition`, if one does.
    pub(super) fn limit_for(&self, cluster: &Cluster, partition: &Partition) -> Option<Limit> {
        let leader = &cluster.nodes[partition.state.leader().known()?];
        let is_cut_later = leader.fault_since(Fault::FollowerCut) > Some(partition.leader_since);
        let limit = (is_cut_later && self.is_proven(leader)).then_some(Limit::ProvenLeader);
        self.limit_of(leader).or(limit)
    }

    pub(super) fn limit_of(&self, leader: &Node) -> Option<Limit> {
        if self.rescuers.contains(&leader.id) {
            return Some(Limit::UnresponsiveLeader);
        }
        (self.is_proven(leader) && leader.has(Fault::LinkCut)).then_some(Limit::ProvenLeader)
    }

    fn is_proven(&self, node: &Node) -> bool {
        self.proven.get(&node.id) == Some(&node.incarnation)
    }
}

fn working_partitions<'a>(
    cluster: &'a Cluster,
    node: &Node,
) -> impl Iterator<Item = &'a Partition> {
    cluster.partitions.values().filter(|it| {
        it.state.leader() == node.id && it.state.isr().len() > 1 && replicates(cluster, it, node)
    })
}

fn replicates(cluster: &Cluster, partition: &Partition, leader: &Node) -> bool {
    let mut followers = partition.state.isr().iter().filter(|&&id| id != leader.id);
    followers.all(|&id| cluster.nodes[id].can_fetch_from(leader, &cluster.spec))
}
