//! The demotion of a refused broker.
//!
//! Kafka's rebalancer would elect a preferred replica within five minutes, and a failover elects the
//! next one. A demotion therefore puts the broker last. It is recorded as a drain that elects
//! nothing, so a restore undoes it.

use klamm_protocol::{BrokerId, SmallString};

use crate::leaders::share::scope_of;
use crate::{Cluster, Move, Operation, Plan, State};

impl Plan {
    /// Plans to put `broker` last in the lists whose topic name and index satisfy `is_covered`. Where
    /// it was preferred, the present leader goes first. The plan has begun, and elects nothing.
    ///
    /// It omits a partition that the broker leads, that is being reassigned, or that is offline.
    pub fn demotion(
        cluster: &Cluster,
        broker: BrokerId,
        is_covered: impl Fn(&SmallString, i32) -> bool,
    ) -> Self {
        let mut moves = Vec::new();
        for (name, topic, partition) in cluster.partitions() {
            let Some(leader) = partition.leader.filter(|&id| id != broker) else {
                continue;
            };
            if partition.reassigning || !is_covered(name, partition.index) {
                continue;
            }

            let mut change = Move::new(name, topic, partition);
            if partition.preferred_leader() == Some(broker) {
                change.target.sort_by_key(|&id| id != leader);
            }
            change.target.sort_by_key(|&id| id == broker);
            if change.reorders() {
                moves.push(change);
            }
        }

        let mut plan = Self::new(cluster, Operation::Drain([broker].into()), moves);
        plan.state = State::Applying;
        plan.topics = scope_of(cluster, |name, partition| {
            partition.replicas.contains(&broker) && is_covered(name, partition.index)
        });
        plan
    }

    /// Returns a plan with nothing to restore, whose file can hold the evidence against `broker`.
    pub fn without_changes(cluster: &Cluster, broker: BrokerId) -> Self {
        // One partition tells this cluster from others that have the same id.
        let first = cluster.partitions().take(1);
        let moves = first.map(|(name, topic, partition)| Move::new(name, topic, partition));

        let mut plan = Self::new(cluster, Operation::Drain([broker].into()), moves.collect());
        plan.state = State::Restored;
        plan
    }

    /// Whether this drain keeps `broker` behind its original position in any list.
    pub fn holds_back(&self, broker: BrokerId) -> bool {
        let position = |order: &[BrokerId]| order.iter().position(|&id| id == broker);
        let is_moved_back = |change: &Move| {
            change.needs_restore() && position(&change.original) < position(&change.target)
        };

        self.drained().contains(&broker) && self.moves.iter().any(is_moved_back)
    }
}
