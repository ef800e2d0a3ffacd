//! Recognizes a drain that another plan or tool has ended.
//!
//! A restore judges each partition alone. After a balance has returned leaders to the broker, it
//! would add the broker's original leaders to those, and overload it.

use std::collections::BTreeSet;

use crate::{Cluster, Obstacle, Plan};

impl Plan {
    /// Whether this is a drain that has ended elsewhere, and so must not be restored: some of its
    /// partitions were [reordered](Obstacle::Reordered), and no broker
    /// [appears drained](crate::drained_by_order) any longer. The drain of another broker reorders
    /// them too, but only until its own restore.
    pub fn has_ended_elsewhere(&self, cluster: &Cluster) -> bool {
        let brokers = self.drained();
        if brokers.is_empty() || !self.has_reordered_partition(cluster) {
            return false;
        }

        let cluster = self.without_own_restore(cluster);
        brokers.iter().all(|&id| cluster.prefers(id)) && cluster.drained_below_share().is_empty()
    }

    /// Whether this is a drain that a new drain of the same brokers should replace, because it is
    /// over and cannot be [superseded](Self::supersede). It has either
    /// [ended elsewhere](Self::has_ended_elsewhere), or its restore cannot finish.
    pub fn is_outdated_drain(&self, cluster: &Cluster) -> bool {
        let brokers = self.drained();
        let is_stuck =
            self.is_restore() && !brokers.is_empty() && self.has_reordered_partition(cluster);
        if is_stuck {
            return cluster.drained_below_share().is_subset(&brokers);
        }
        self.has_ended_elsewhere(cluster)
    }

    /// Whether another plan or tool has reordered a partition that this plan has yet to restore.
    pub fn has_reordered_partition(&self, cluster: &Cluster) -> bool {
        self.moves
            .iter()
            .filter(|change| change.needs_restore())
            .any(|change| change.locate(cluster) == Err(Obstacle::Reordered))
    }

    /// Returns the topics of this plan as they would be if its restore had not begun. The other
    /// topics say nothing about the drain, because it may not have selected them.
    fn without_own_restore(&self, cluster: &Cluster) -> Cluster {
        let topics: BTreeSet<_> = self.moves.iter().map(|change| &change.topic).collect();
        let mut drained = cluster.clone();
        drained.topics.retain(|name, _| topics.contains(name));

        for change in self.moves.iter().filter(|change| change.restored) {
            if change.locate(cluster).is_ok()
                && let Some(partition) = drained.partition_mut(&change.topic, change.partition)
            {
                partition.replicas.clone_from(&change.target);
                partition.leader = change.target.first().copied();
            }
        }
        drained
    }
}
