//! Finds the partitions that brokers lead or may lead, which shows whether a drain is complete.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use crate::{BrokerState, Cluster, Partition, PartitionId, View};

/// A partition that a broker leads, or may lead.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leadership {
    /// The partition.
    pub partition: PartitionId,
    /// The broker.
    pub broker: BrokerId,
    /// Whether the user may not describe the partition, so that its leader is unknown.
    pub is_hidden: bool,
}

impl View {
    /// Lists the partitions that `brokers` lead, and the hidden ones that they may lead.
    pub fn leaderships(&self, brokers: &BTreeSet<BrokerId>) -> Vec<Leadership> {
        let mut leaderships = Vec::new();

        for (name, _, partition) in self.cluster.partitions() {
            let mut leaders = self.cluster.possible_leaders(partition);
            if let Some(broker) = leaders.find(|id| brokers.contains(id)) {
                leaderships.push(Leadership {
                    partition: (name.clone(), partition.index),
                    broker,
                    is_hidden: false,
                });
            }
        }

        for (&broker, state) in self.brokers.iter().filter(|(id, _)| brokers.contains(id)) {
            for partition in self.possible_hidden_partitions(state) {
                leaderships.push(Leadership {
                    partition: partition.clone(),
                    broker,
                    is_hidden: true,
                });
            }
        }

        leaderships
    }

    fn possible_hidden_partitions<'a>(
        &'a self,
        broker: &'a BrokerState,
    ) -> BTreeSet<&'a PartitionId> {
        if broker.log_dirs.is_some() {
            return broker.hidden.iter().collect();
        }

        // A broker that did not list its replicas may host any partition that is hidden.
        self.brokers
            .values()
            .flat_map(|other| &other.hidden)
            .collect()
    }
}

impl Cluster {
    /// Yields a partition's leader. If the leader is [unlisted](Partition::has_unlisted_leader),
    /// yields every in-sync replica whose broker is unlisted, because one of them is the leader.
    pub fn possible_leaders<'a>(
        &'a self,
        partition: &'a Partition,
    ) -> impl Iterator<Item = BrokerId> + 'a {
        let is_unlisted = partition.leader.is_none() && partition.has_unlisted_leader();
        let candidates = partition
            .reported_isr
            .iter()
            .copied()
            .filter(move |id| is_unlisted && !self.brokers.contains_key(id));

        partition.leader.into_iter().chain(candidates)
    }
}
