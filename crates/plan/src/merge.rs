//! Merges the Metadata responses of several brokers.
//!
//! Each broker serves a prefix of the cluster's history, but a response does not say how long that
//! prefix is. Leader epochs order most responses. Where they cannot, because an ISR change or a
//! reordering does not bump them, the majority decides, and the ISR is the conservative one.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, LeaderEpoch, SmallString};

use crate::{Cluster, Partition, Topic};

/// The metadata that several brokers reported. Equal snapshots are stored once.
#[derive(Clone, Debug, Default)]
pub struct Snapshots(Vec<Snapshot>);

/// An item on which a broker's metadata differs from the merged metadata.
///
/// While a cluster changes, its brokers always differ on something. A broker is stale only if the
/// same difference persists.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    broker: BrokerId,
    item: Item,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    /// A partition, with the leader epoch that the broker reported.
    Partition(SmallString, i32, Option<LeaderEpoch>),
    Topic(SmallString),
    Broker(BrokerId),
}

#[derive(Clone, Debug)]
struct Snapshot {
    sources: BTreeSet<BrokerId>,
    cluster: Cluster,
}

impl Snapshots {
    /// Adds the metadata that `source` reported. `None` is a server whose id is unknown.
    pub fn add(&mut self, source: Option<BrokerId>, cluster: Cluster) {
        let is_equal = |known: &&mut Snapshot| {
            known.cluster == cluster && epochs(&known.cluster).eq(epochs(&cluster))
        };
        match self.0.iter_mut().find(is_equal) {
            Some(known) => known.sources.extend(source),
            None => self.0.push(Snapshot {
                sources: source.into_iter().collect(),
                cluster,
            }),
        }
    }

    /// Returns the most recent metadata, and the differences of the brokers that it lists as live.
    /// `lagging` are the brokers that are behind on the metadata log. Returns `None` if no
    /// snapshot was added.
    pub fn merge(&self, lagging: &BTreeSet<BrokerId>) -> Option<(Cluster, BTreeSet<Difference>)> {
        let reference = self.0.iter().max_by_key(|snapshot| {
            let Snapshot { sources, cluster } = snapshot;
            let is_behind = |other: &Snapshot| has_older_epoch(cluster, &other.cluster);
            // A broker that does not list itself is fenced, or has no metadata yet.
            let counts = |id: &&BrokerId| !lagging.contains(id) && cluster.brokers.contains_key(id);
            (
                self.0.len() == 1 || !self.0.iter().any(is_behind),
                sources.iter().filter(counts).count(),
                cluster.partitions().count(),
                Reverse(cluster.brokers.len()),
            )
        })?;
        let mut merged = reference.cluster.clone();
        if self.0.len() == 1 {
            return Some((merged, BTreeSet::new()));
        }
        for other in &self.0 {
            other.correct(&mut merged, lagging);
        }
        let mut differences = BTreeSet::new();
        for Snapshot { sources, cluster } in &self.0 {
            let items = differing_items(cluster, &merged);
            for &broker in sources.iter().filter(|id| merged.brokers.contains_key(id)) {
                let items = items.iter().cloned();
                differences.extend(items.map(|item| Difference { broker, item }));
            }
        }
        Some((merged, differences))
    }
}

impl Snapshot {
    /// Copies the partitions into `merged` that have a newer epoch here, or whose leader reported
    /// this snapshot.
    fn correct(&self, merged: &mut Cluster, lagging: &BTreeSet<BrokerId>) {
        for (name, topic, own) in self.cluster.partitions() {
            let Some(known) = counterpart(merged, name, topic, own) else {
                continue;
            };
            let is_from_leader = own.leader == known.leader
                && own
                    .leader
                    .is_some_and(|id| self.sources.contains(&id) && !lagging.contains(&id));
            let corrected = if own.leader_epoch > known.leader_epoch {
                own.clone()
            } else if own.leader_epoch == known.leader_epoch && is_from_leader && own != known {
                // A leader that has stopped applying metadata still reports a replica that the
                // controller has removed from the ISR.
                let mut corrected = known.clone();
                corrected.isr.retain(|id| own.isr.contains(id));
                (corrected.reported_isr).retain(|id| own.reported_isr.contains(id));
                corrected
            } else {
                continue;
            };
            if let Some(known) = merged.partition_mut(name, own.index) {
                *known = corrected;
            }
        }
    }
}

impl Difference {
    /// The broker whose metadata differs.
    pub fn broker(&self) -> BrokerId {
        self.broker
    }

    /// Names the item, such as `partition orders-0`.
    pub fn subject(&self) -> String {
        match &self.item {
            Item::Partition(topic, index, _) => format!("partition {topic}-{index}"),
            Item::Topic(topic) => format!("topic {topic}"),
            Item::Broker(id) => format!("broker {id}"),
        }
    }
}

fn epochs(cluster: &Cluster) -> impl Iterator<Item = Option<LeaderEpoch>> {
    cluster.partitions().map(|(_, _, p)| p.leader_epoch)
}

/// Looks up another snapshot's partition in `cluster`. A recreated topic does not match, because
/// its epochs start again.
fn counterpart<'a>(
    cluster: &'a Cluster,
    name: &SmallString,
    topic: &Topic,
    partition: &Partition,
) -> Option<&'a Partition> {
    let own = cluster.topics.get(name).filter(|own| own.id == topic.id)?;
    own.partition(partition.index)
}

fn has_older_epoch(cluster: &Cluster, other: &Cluster) -> bool {
    cluster.partitions().any(|(name, topic, own)| {
        counterpart(other, name, topic, own).is_some_and(|p| p.leader_epoch > own.leader_epoch)
    })
}

fn differing_items(cluster: &Cluster, merged: &Cluster) -> BTreeSet<Item> {
    let mut items = BTreeSet::new();
    let shape = |topic: &Topic| (topic.id, topic.partitions.len());
    for (a, b) in [(cluster, merged), (merged, cluster)] {
        let brokers = a.brokers.keys().filter(|id| !b.brokers.contains_key(id));
        items.extend(brokers.copied().map(Item::Broker));
        for (name, topic) in &a.topics {
            if b.topics.get(name).map(shape) != Some(shape(topic)) {
                items.insert(Item::Topic(name.clone()));
            }
        }
    }
    for (name, topic, own) in cluster.partitions() {
        let differs = |known: &Partition| known != own || known.leader_epoch != own.leader_epoch;
        if counterpart(merged, name, topic, own).is_some_and(differs) {
            items.insert(Item::Partition(name.clone(), own.index, own.leader_epoch));
        }
    }
    items
}
