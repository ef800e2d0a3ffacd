//! The cluster's state, as a broker or the active controller has it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use klamm_client::TopicPartition;
use klamm_protocol::messages::metadata::MetadataResponse;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Metadata {
    /// The unfenced brokers.
    pub(super) brokers: BTreeSet<u32>,
    pub(super) partitions: BTreeMap<TopicPartition, PartitionState>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PartitionState {
    pub(super) leader: Option<u32>,
    pub(super) replicas: Vec<u32>,
    pub(super) isr: BTreeSet<u32>,
    /// The controller's partition epoch, or a broker's leader epoch.
    pub(super) epoch: i32,
}

impl Metadata {
    pub(super) fn leader(&self, partition: &TopicPartition) -> Option<u32> {
        self.partitions.get(partition)?.leader
    }

    /// Whether each partition with an unfenced replica has a leader, and those replicas as its ISR.
    pub(super) fn is_in_sync(&self) -> bool {
        self.partitions.values().all(|state| {
            let live = &BTreeSet::from_iter(state.replicas.iter().copied()) & &self.brokers;
            live.is_empty() || (state.leader.is_some() && state.isr == live)
        })
    }
}

impl PartitionState {
    pub(super) fn new(leader: i32, replicas: &[i32], isr: &[i32], epoch: i32) -> Self {
        Self {
            leader: leader.try_into().ok(),
            replicas: replicas.iter().map(|id| id.unsigned_abs()).collect(),
            isr: isr.iter().map(|id| id.unsigned_abs()).collect(),
            epoch,
        }
    }
}

impl fmt::Display for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unfenced {:?}", self.brokers)?;
        self.partitions.iter().try_for_each(|(partition, state)| {
            let (replicas, isr, leader) = (&state.replicas, &state.isr, state.leader);
            write!(
                f,
                "; {partition} on {replicas:?}, ISR {isr:?}, leader {leader:?}"
            )
        })
    }
}

impl From<MetadataResponse> for Metadata {
    fn from(response: MetadataResponse) -> Self {
        let mut partitions = BTreeMap::new();
        for topic in response.topics {
            let name = topic.name.unwrap_or_default();
            for it in topic.partitions {
                let (replicas, isr) = (&it.replica_nodes, &it.isr_nodes);
                let state = PartitionState::new(it.leader_id, replicas, isr, it.leader_epoch);
                partitions.insert(TopicPartition::new(name.clone(), it.partition_index), state);
            }
        }
        let brokers = response.brokers.iter();
        Self {
            brokers: brokers.map(|it| it.node_id.unsigned_abs()).collect(),
            partitions,
        }
    }
}
