//! A broker that already works as a leader has no trial. A command may therefore give it a partition
//! whose follower cannot reach it, but must not succeed then.

use klamm_protocol::BrokerId;

use super::Checker;
use crate::cluster::{Cluster, Node, Partition};
use crate::fault::Fault;
use crate::report::Limit;

impl Checker {
    /// A klamm process has started.
    pub(crate) fn begin_process(&mut self, cluster: &mut Cluster) {
        self.running_since = Some(cluster.now);
        let proven = cluster
            .nodes
            .iter()
            .filter(|it| working_partitions(cluster, it).next().is_some());
        self.proven = proven.map(|it| (it.id, it.incarnation)).collect();
    }

    /// Broker `id` is about to be elected. A trial without the cut follower has proven it too.
    pub(super) fn note_trial(&mut self, cluster: &Cluster, id: BrokerId) {
        let node = &cluster.nodes[id];
        let mut working = working_partitions(cluster, node);
        if working.any(|it| it.committed_at > it.leader_since) {
            self.proven.insert(id, node.incarnation);
        }
    }

    /// Returns the limit that covers a stall of `partition`, if one does.
    pub(super) fn limit_for(&self, cluster: &Cluster, partition: &Partition) -> Option<Limit> {
        self.limit_of(&cluster.nodes[partition.state.leader().known()?])
    }

    pub(super) fn limit_of(&self, leader: &Node) -> Option<Limit> {
        let is_proven = self.proven.get(&leader.id) == Some(&leader.incarnation);
        (is_proven && leader.has(Fault::LinkCut)).then_some(Limit::ProvenLeader)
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
