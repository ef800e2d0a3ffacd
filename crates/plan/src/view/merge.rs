//! Merges the Metadata responses of several brokers.
//!
//! Each broker serves a prefix of the cluster's history, but a response does not say how long that
//! prefix is. Leader epochs order most responses. Where they cannot, because an ISR change or a
//! reordering does not bump them, the majority decides, and the ISR is the conservative one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, LeaderEpoch, SmallString};

use crate::{Cluster, Partition, Topic};

/// The metadata that several brokers reported.
///
/// In a large cluster that is changing, no two responses are equal, but most of their topics are.
/// Memory and the cost of a merge therefore depend only on the topics that differ.
#[derive(Clone, Debug, Default)]
pub struct Snapshots {
    /// The topics that are the same in all snapshots.
    common: BTreeMap<SmallString, Topic>,
    /// The distinct snapshots, without the common topics.
    distinct: Vec<Snapshot>,
}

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
    pub fn add(&mut self, source: Option<BrokerId>, mut cluster: Cluster) {
        if self.distinct.is_empty() {
            self.common = std::mem::take(&mut cluster.topics);
        } else {
            self.remove_common_topics(&mut cluster);
        }

        let is_equal = |known: &&mut Snapshot| {
            known.cluster == cluster && epochs(&known.cluster).eq(epochs(&cluster))
        };
        match self.distinct.iter_mut().find(is_equal) {
            Some(known) => known.sources.extend(source),
            None => self.distinct.push(Snapshot {
                sources: source.into_iter().collect(),
                cluster,
            }),
        }
    }

    /// Returns the most recent metadata, and the differences of the brokers that it lists as live.
    /// `lagging` are the brokers that are behind on the metadata log. Returns `None` if no
    /// snapshot was added.
    pub fn merge(&self, lagging: &BTreeSet<BrokerId>) -> Option<(Cluster, BTreeSet<Difference>)> {
        let mut merged = self.most_recent(lagging)?.cluster.clone();
        for other in &self.distinct {
            other.correct(&mut merged, lagging);
        }

        let mut differences = BTreeSet::new();
        for Snapshot { sources, cluster } in &self.distinct {
            let items = differing_items(cluster, &merged);
            for &broker in sources.iter().filter(|id| merged.brokers.contains_key(id)) {
                let items = items.iter().cloned();
                differences.extend(items.map(|item| Difference { broker, item }));
            }
        }

        merged.topics.extend(self.common.clone());
        Some((merged, differences))
    }

    /// Returns the snapshot from which a merge starts. In order of priority, it has no outdated
    /// leader epoch, the most current brokers as its sources, the most partitions, and the fewest
    /// live brokers.
    fn most_recent(&self, lagging: &BTreeSet<BrokerId>) -> Option<&Snapshot> {
        self.distinct
            .iter()
            .max_by_key(|Snapshot { sources, cluster }| {
                let is_behind = self
                    .distinct
                    .iter()
                    .any(|other| has_older_epoch(cluster, &other.cluster));
                // A broker that does not list itself is fenced, or has no metadata yet.
                let votes = sources
                    .iter()
                    .filter(|id| !lagging.contains(id) && cluster.brokers.contains_key(id))
                    .count();

                (
                    !is_behind,
                    votes,
                    cluster.partitions().count(),
                    Reverse(cluster.brokers.len()),
                )
            })
    }

    /// Removes the common topics from `cluster`. Those on which it differs are no longer common.
    fn remove_common_topics(&mut self, cluster: &mut Cluster) {
        self.common.retain(|name, topic| {
            let is_common = cluster
                .topics
                .get(name)
                .is_some_and(|own| is_identical(own, topic));
            if is_common {
                cluster.topics.remove(name);
            } else {
                for known in &mut self.distinct {
                    known.cluster.topics.insert(name.clone(), topic.clone());
                }
            }
            is_common
        });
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
                corrected
                    .reported_isr
                    .retain(|id| own.reported_isr.contains(id));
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

/// Unlike `==`, this also compares the fields that only record what a Metadata response reported.
fn is_identical(a: &Topic, b: &Topic) -> bool {
    let mut pairs = a.partitions.iter().zip(&b.partitions);
    a == b
        && pairs.all(|(a, b)| {
            (a.leader_epoch, a.error, &a.reported_isr, &a.offline)
                == (b.leader_epoch, b.error, &b.reported_isr, &b.offline)
        })
}

fn epochs(cluster: &Cluster) -> impl Iterator<Item = Option<LeaderEpoch>> {
    cluster
        .partitions()
        .map(|(_, _, partition)| partition.leader_epoch)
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
        counterpart(other, name, topic, own)
            .is_some_and(|theirs| theirs.leader_epoch > own.leader_epoch)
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
