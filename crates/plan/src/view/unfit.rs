//! The replicas that must stand last in a replica list.
//!
//! Kafka's rebalancer and a failover elect the first in-sync replica of a list, and check nothing.
//! A replica is *unfit* if lasting evidence refuses its election: a gap, a harmful setting, a
//! recorded compaction or a failed trial. An override makes it fit. A lag, a stopped broker and a
//! denied or failed read never make it unfit.

use std::collections::BTreeMap;

use klamm_protocol::{BrokerId, SmallString};

use crate::PartitionId;
use crate::policy::Evidence;

/// The unfit replicas, each with the evidence against it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unfit(BTreeMap<(PartitionId, BrokerId), Evidence>);

impl Unfit {
    /// Adds a replica. A harmful setting replaces other evidence, because it refuses the replica
    /// even during an outage.
    pub fn insert(&mut self, partition: PartitionId, broker: BrokerId, evidence: Evidence) {
        let known = self.0.entry((partition, broker)).or_insert(evidence);
        if evidence == Evidence::HarmfulSetting {
            *known = evidence;
        }
    }

    /// Adds the replicas of `other`.
    pub fn add(&mut self, other: &Self) {
        for (partition, broker, evidence) in other.iter() {
            self.insert(partition.clone(), broker, evidence);
        }
    }

    /// Keeps the replicas whose partition and evidence satisfy `keeps`.
    pub fn retain(&mut self, keeps: impl Fn(&PartitionId, Evidence) -> bool) {
        self.0
            .retain(|(partition, _), evidence| keeps(partition, *evidence));
    }

    /// Whether no replica is unfit.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the replicas, by partition.
    pub fn iter(&self) -> impl Iterator<Item = (&PartitionId, BrokerId, Evidence)> {
        self.0
            .iter()
            .map(|((partition, broker), &evidence)| (partition, *broker, evidence))
    }

    /// Returns the evidence against a replica, if it is unfit.
    pub fn evidence(&self, topic: &SmallString, index: i32, broker: BrokerId) -> Option<Evidence> {
        self.0.get(&((topic.clone(), index), broker)).copied()
    }

    /// Whether a replica is unfit.
    pub fn contains(&self, topic: &SmallString, index: i32, broker: BrokerId) -> bool {
        self.evidence(topic, index, broker).is_some()
    }

    /// Moves the unfit ones of a partition's `replicas` to the back. The sort is stable.
    pub fn sort(&self, topic: &SmallString, index: i32, replicas: &mut [BrokerId]) {
        replicas.sort_by_key(|&id| self.contains(topic, index, id));
    }
}
