//! The cluster snapshot that plans and checks are computed from.

use std::collections::BTreeMap;

use klamm_protocol::{BrokerId, SmallString, Uuid};

use crate::PlanError;

/// A snapshot of a cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cluster {
    /// The cluster id.
    pub id: String,
    /// The live brokers and their racks.
    pub brokers: BTreeMap<BrokerId, Option<SmallString>>,
    /// The topics by name.
    pub topics: BTreeMap<SmallString, Topic>,
}

/// A topic in a [`Cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Topic {
    /// The topic id. Brokers before Kafka 2.8 report none.
    pub id: Option<Uuid>,
    /// `min.insync.replicas`. Only the health checks use it.
    pub min_isr: usize,
    /// The partitions, which must be sorted by index.
    pub partitions: Vec<Partition>,
}

/// A partition of a [`Topic`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Partition {
    /// The partition index.
    pub index: i32,
    /// The leader, or `None` if the partition is offline.
    pub leader: Option<BrokerId>,
    /// The assigned replicas, preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas that are both in sync and online, and can therefore be elected.
    pub isr: Vec<BrokerId>,
    /// Whether a reassignment is in progress.
    pub reassigning: bool,
    /// The load that this partition puts on its leader, in any unit.
    /// [`Goal::Weight`](crate::Goal::Weight) balances this load.
    pub weight: u64,
}

impl Cluster {
    /// Creates a snapshot without brokers or topics.
    pub fn new(id: impl Into<String>) -> Self {
        Self {
            id: id.into(),
            brokers: BTreeMap::new(),
            topics: BTreeMap::new(),
        }
    }

    /// Iterates over all partitions, by topic name and index.
    pub fn partitions(&self) -> impl Iterator<Item = (&SmallString, &Topic, &Partition)> {
        self.topics.iter().flat_map(|(name, topic)| {
            topic
                .partitions
                .iter()
                .map(move |partition| (name, topic, partition))
        })
    }

    /// Looks up a partition.
    pub fn partition(&self, topic: &str, index: i32) -> Option<&Partition> {
        self.topics.get(topic)?.partition(index)
    }

    /// Looks up a partition for modification.
    pub fn partition_mut(&mut self, topic: &str, index: i32) -> Option<&mut Partition> {
        let topic = self.topics.get_mut(topic)?;
        topic
            .position(index)
            .map(|position| &mut topic.partitions[position])
    }

    /// Counts the partitions that each live broker leads.
    pub fn leader_counts(&self) -> BTreeMap<BrokerId, usize> {
        let mut counts: BTreeMap<_, _> = self.brokers.keys().map(|&id| (id, 0)).collect();
        for leader in self
            .partitions()
            .filter_map(|(_, _, partition)| partition.leader)
        {
            *counts.entry(leader).or_default() += 1;
        }
        counts
    }

    /// Fails if a broker id is unknown: it is neither a live broker nor in any replica list.
    pub(crate) fn require_brokers<'a>(
        &self,
        ids: impl IntoIterator<Item = &'a BrokerId>,
    ) -> Result<(), PlanError> {
        let is_known = |id| {
            self.brokers.contains_key(id)
                || self.partitions().any(|(_, _, p)| p.replicas.contains(id))
        };
        match ids.into_iter().find(|&id| !is_known(id)) {
            Some(&id) => Err(PlanError::UnknownNode {
                id,
                live: self.brokers.keys().copied().collect(),
            }),
            None => Ok(()),
        }
    }
}

impl Topic {
    /// Creates a topic with a min ISR of 1.
    pub fn new(id: Option<Uuid>, mut partitions: Vec<Partition>) -> Self {
        partitions.sort_by_key(|partition| partition.index);
        Self {
            id,
            min_isr: 1,
            partitions,
        }
    }

    pub(crate) fn partition(&self, index: i32) -> Option<&Partition> {
        self.position(index)
            .map(|position| &self.partitions[position])
    }

    fn position(&self, index: i32) -> Option<usize> {
        self.partitions
            .binary_search_by_key(&index, |partition| partition.index)
            .ok()
    }
}

impl Partition {
    /// Creates a partition of weight 1, with all replicas in sync and the first one as leader.
    pub fn new(index: i32, replicas: Vec<BrokerId>) -> Self {
        Self {
            index,
            leader: replicas.first().copied(),
            isr: replicas.clone(),
            replicas,
            reassigning: false,
            weight: 1,
        }
    }

    /// Iterates over the electable replicas in assignment order.
    pub(crate) fn in_sync(&self) -> impl Iterator<Item = BrokerId> + Clone {
        self.replicas
            .iter()
            .copied()
            .filter(|id| self.isr.contains(id))
    }
}

/// Formats ids as `1,2,3`.
pub(crate) fn id_list<'a>(ids: impl IntoIterator<Item = &'a BrokerId>) -> String {
    let ids: Vec<_> = ids.into_iter().map(ToString::to_string).collect();
    ids.join(",")
}
