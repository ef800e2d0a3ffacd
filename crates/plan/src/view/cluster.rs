//! The cluster snapshot that plans and checks are computed from.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, SmallString, Uuid};

use crate::{BrokerState, PlanError, StalledLink, Unfit};

/// A snapshot of a cluster's metadata.
///
/// Equality ignores the fields that only record what a broker reported, such as addresses and
/// leader epochs, so that a restored cluster equals the original.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Cluster {
    /// The cluster id.
    pub id: String,
    /// The live brokers and their racks.
    pub brokers: BTreeMap<BrokerId, Option<SmallString>>,
    /// The topics by name.
    pub topics: BTreeMap<SmallString, Topic>,
    /// The advertised `host:port` of each live broker.
    pub addresses: BTreeMap<BrokerId, String>,
    /// The topics that could not be described, such as those without the DESCRIBE permission.
    pub topic_errors: BTreeMap<SmallString, ErrorCode>,
    /// The brokers that do not cap the min ISR at the replication factor, as before Kafka 3.7.
    pub uncapped_min_isr: BTreeSet<BrokerId>,
    /// The replicas that a planner chooses only as a last resort, and puts last in its lists. A
    /// view has none until its caller adds them.
    pub unfit: Unfit,
    /// The part of a view's evidence that decides which brokers may lead. Only a
    /// [view for moves](crate::View::for_moves) has any.
    pub(crate) evidence: BTreeMap<BrokerId, BrokerState>,
    pub(crate) stalled_links: Vec<StalledLink>,
    /// The lagging brokers, which planners avoid as new leaders.
    pub(crate) lagging: BTreeSet<BrokerId>,
}

/// A topic in a [`Cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Topic {
    /// The topic id. Brokers before Kafka 2.8 report none.
    pub id: Option<Uuid>,
    /// `min.insync.replicas`. Only the health checks use it.
    pub min_isr: usize,
    /// The brokers whose own default gives the topic a value other than [`Self::min_isr`].
    pub min_isr_by_broker: BTreeMap<BrokerId, usize>,
    /// The partitions, which must be sorted by index.
    pub partitions: Vec<Partition>,
}

/// A partition of a [`Topic`]. Equality is that of [`Cluster`].
#[derive(Clone, Debug)]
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
    /// The leader epoch, if the broker reported it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The ISR as the broker reported it. Unlike [`Self::isr`], it can include offline replicas.
    pub reported_isr: Vec<BrokerId>,
    /// The replicas that the broker reported as offline.
    pub offline: Vec<BrokerId>,
    /// The eligible leader replicas (KIP-966), if they were read.
    pub elr: Option<Vec<BrokerId>>,
    /// The last known eligible leader replicas (KIP-966), if they were read.
    pub last_known_elr: Option<Vec<BrokerId>>,
    /// The error that the broker reported for this partition; see [`Self::has_unlisted_leader`].
    pub error: Option<ErrorCode>,
}

impl Cluster {
    /// Creates a snapshot without brokers or topics.
    pub fn new(id: impl Into<String>) -> Self {
        Self {
            id: id.into(),
            brokers: BTreeMap::new(),
            topics: BTreeMap::new(),
            addresses: BTreeMap::new(),
            topic_errors: BTreeMap::new(),
            uncapped_min_isr: BTreeSet::new(),
            evidence: BTreeMap::new(),
            stalled_links: Vec::new(),
            lagging: BTreeSet::new(),
            unfit: Unfit::default(),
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
        for (_, _, partition) in self.partitions() {
            if let Some(leader) = partition.leader {
                *counts.entry(leader).or_default() += 1;
            }
        }
        counts
    }

    /// Returns the ids of the live brokers and of all brokers with an assigned replica.
    pub fn broker_ids(&self) -> BTreeSet<BrokerId> {
        let mut ids: BTreeSet<_> = self.brokers.keys().copied().collect();
        for (_, _, partition) in self.partitions() {
            ids.extend(partition.replicas.iter().chain(&partition.leader));
        }
        ids
    }

    /// Returns the brokers that are live although [`Self::brokers`] omits them, because they lack
    /// the listener to which the client is connected. Only the ISRs reveal them.
    pub fn unlisted_brokers(&self) -> BTreeSet<BrokerId> {
        // The ISR of an offline partition can keep its last member after that broker has stopped.
        self.partitions()
            .filter(|(.., partition)| !partition.is_offline())
            .flat_map(|(.., partition)| partition.reported_isr.iter().copied())
            .filter(|id| !self.brokers.contains_key(id))
            .collect()
    }

    /// Whether a replica's broker is live and its log directory is online.
    pub fn is_online(&self, partition: &Partition, replica: BrokerId) -> bool {
        self.brokers.contains_key(&replica) && !partition.offline.contains(&replica)
    }

    /// Whether a replica's broker has stopped, or its log directory has failed.
    pub(crate) fn is_down(&self, partition: &Partition, replica: BrokerId) -> bool {
        // A broker that lacks the client's listener is not listed, but stays in the ISR.
        !self.is_online(partition, replica) && !partition.reported_isr.contains(&replica)
    }

    /// Whether a replica is online, but cannot join the ISR because the partition is offline.
    pub fn lacks_leader_to_follow(&self, partition: &Partition, replica: BrokerId) -> bool {
        partition.is_offline() && self.is_online(partition, replica)
    }

    /// Returns the min ISR that `leader` enforces for a partition of `topic`.
    pub fn min_isr(&self, topic: &Topic, partition: &Partition, leader: Option<BrokerId>) -> usize {
        let own = leader.and_then(|id| topic.min_isr_by_broker.get(&id));
        let min_isr = own.copied().unwrap_or(topic.min_isr);

        if leader.is_some_and(|id| self.uncapped_min_isr.contains(&id)) {
            min_isr
        } else {
            min_isr.min(partition.replicas.len())
        }
    }

    /// Fails if a broker id is unknown: it is neither a live broker nor in any replica list.
    pub fn require_brokers<'a>(
        &self,
        ids: impl IntoIterator<Item = &'a BrokerId>,
    ) -> Result<(), PlanError> {
        let is_known = |id| {
            self.brokers.contains_key(id)
                || self
                    .partitions()
                    .any(|(.., partition)| partition.replicas.contains(id))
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
            min_isr_by_broker: BTreeMap::new(),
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
            reported_isr: replicas.clone(),
            replicas,
            reassigning: false,
            weight: 1,
            leader_epoch: None,
            offline: Vec::new(),
            elr: None,
            last_known_elr: None,
            error: None,
        }
    }

    /// Returns the first replica of the assignment.
    pub fn preferred_leader(&self) -> Option<BrokerId> {
        self.replicas.first().copied()
    }

    /// Whether the preferred replica is the leader.
    pub fn is_led_by_preferred(&self) -> bool {
        self.leader.is_some() && self.leader == self.preferred_leader()
    }

    /// Whether the partition has a leader although [`Self::leader`] is `None`. Metadata omits a
    /// leader that lacks the listener to which the client is connected.
    pub fn has_unlisted_leader(&self) -> bool {
        self.error == Some(ErrorCode::LISTENER_NOT_FOUND)
    }

    /// Whether the partition has no leader, not even an unlisted one.
    pub fn is_offline(&self) -> bool {
        self.leader.is_none() && !self.has_unlisted_leader()
    }

    /// Iterates over the electable replicas in assignment order.
    pub(crate) fn in_sync(&self) -> impl Iterator<Item = BrokerId> + Clone {
        self.replicas
            .iter()
            .copied()
            .filter(|id| self.isr.contains(id))
    }
}

impl PartialEq for Cluster {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id && self.brokers == other.brokers && self.topics == other.topics
    }
}

impl Eq for Cluster {}

impl PartialEq for Partition {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index
            && self.leader == other.leader
            && self.reassigning == other.reassigning
            && self.weight == other.weight
            && self.replicas == other.replicas
            && self.isr == other.isr
    }
}

impl Eq for Partition {}

/// Whether a topic is named like `__consumer_offsets`. Kafka, its plugins and other tools use that
/// prefix for topics whose leaders serve more than one application.
pub fn has_internal_prefix(topic: &str) -> bool {
    topic.starts_with("__")
}

/// Formats ids as `1,2,3`.
pub(crate) fn id_list<'a>(ids: impl IntoIterator<Item = &'a BrokerId>) -> String {
    let ids: Vec<_> = ids.into_iter().map(ToString::to_string).collect();
    ids.join(",")
}
