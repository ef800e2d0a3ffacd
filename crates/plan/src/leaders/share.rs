//! Counts the preferred leaders that a drained broker has, had and should have, and chooses the
//! partitions that return to it. Only replicated partitions count.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};
use serde::{Deserialize, Serialize};

use super::drain::inference::drained_among;
use crate::{Cluster, Partition, PartitionId, Topic, staying_behind};

/// A broker has about its preferred leaders again at this percentage of them.
const REGAINED_PERCENT: usize = 80;

/// Topics with their numbers of partitions. Kafka chooses the preferred leaders of later topics and
/// partitions, so those say nothing about a drain.
pub(crate) type Scope = BTreeMap<String, usize>;

/// What a broker had before its drain or its demotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with topics and leaders")]
pub(crate) struct Baseline {
    pub(crate) topics: Scope,
    /// The number of their partitions that preferred the broker, or 0 if that is unknown.
    pub(crate) leaders: usize,
}

/// The partitions of one topic that a broker could take over.
pub(crate) struct Offer<'a> {
    pub(crate) topic: &'a SmallString,
    pub(crate) partitions: Vec<&'a Partition>,
    /// How many of them it should get.
    pub(crate) due: f64,
}

/// Partitions by their present preferred leader.
type ByHolder<'a> = BTreeMap<BrokerId, Vec<(&'a SmallString, i32)>>;

impl Baseline {
    /// The baseline of a broker whose earlier leaders are unknown.
    pub(crate) fn of_all_topics(broker: BrokerId, cluster: &Cluster) -> Self {
        Self {
            topics: scope_of(cluster, |_, partition| partition.replicas.contains(&broker)),
            leaders: 0,
        }
    }

    /// Returns this baseline if `broker` has replicas in its topics, and is first in none of them.
    ///
    /// A broker that [stays behind](staying_behind) regains leaders only if a command names it. Its
    /// baseline omits the topics that still prefer it, such as one created since its restart.
    pub(crate) fn if_demoted(mut self, broker: BrokerId, cluster: &Cluster) -> Option<Self> {
        if staying_behind(cluster).contains(&broker) {
            self.topics.retain(|name, _| {
                let topic = cluster.topics.get(name.as_str());
                topic.is_none_or(|topic| !prefers(topic, broker))
            });
        }
        for (name, count) in &mut self.topics {
            let topic = cluster.topics.get(name.as_str());
            *count = topic.map_or(0, |topic| topic.partitions.len()).min(*count);
        }

        let lists: Vec<_> = self.lists(broker, cluster).collect();
        let is_first = lists.iter().any(|list| list.replicas[0] == broker);
        (!lists.is_empty() && !is_first).then_some(self)
    }

    /// Whether `broker` has about its leaders again, or its share if that is less.
    pub(crate) fn is_regained(&self, broker: BrokerId, cluster: &Cluster) -> bool {
        // A broker that is alone in its rack is in every list, but leads no more than the others.
        let replicated = self
            .partitions(cluster)
            .filter(|found| found.replicas.len() > 1);
        let replicated: Vec<_> = replicated.collect();
        let hosts: BTreeSet<_> = replicated
            .iter()
            .flat_map(|found| &found.replicas)
            .collect();
        let mean = replicated.len().div_ceil(hosts.len().max(1));

        let share = mean.min(share_of(self.lists(broker, cluster)).round() as usize);
        let expected = match self.leaders {
            0 => share,
            recorded => recorded.min(share),
        };

        self.count_leaders(broker, cluster) * 100 >= expected.max(1) * REGAINED_PERCENT
    }

    /// Counts the partitions that prefer `broker` now. This omits those whose other replicas appear
    /// drained, because their restore will take them back.
    pub(crate) fn count_leaders(&self, broker: BrokerId, cluster: &Cluster) -> usize {
        let mut preferred: Vec<_> = self.lists(broker, cluster).collect();
        preferred.retain(|partition| partition.replicas[0] == broker);
        if preferred.is_empty() {
            return 0;
        }

        let drained = drained_among(cluster.broker_ids(), cluster, None);
        preferred
            .iter()
            .filter(|partition| {
                !partition.replicas[1..]
                    .iter()
                    .all(|id| drained.contains(id))
            })
            .count()
    }

    fn lists<'a>(
        &self,
        broker: BrokerId,
        cluster: &'a Cluster,
    ) -> impl Iterator<Item = &'a Partition> {
        self.partitions(cluster)
            .filter(move |partition| is_list_of(broker, partition))
    }

    fn partitions<'a>(&self, cluster: &'a Cluster) -> impl Iterator<Item = &'a Partition> {
        partitions_in(&self.topics, cluster).map(|(_, partition)| partition)
    }
}

/// Returns the topics that have a partition which satisfies `counts`.
pub(crate) fn scope_of(
    cluster: &Cluster,
    counts: impl Fn(&SmallString, &Partition) -> bool,
) -> Scope {
    cluster
        .topics
        .iter()
        .filter(|(name, topic)| topic.partitions.iter().any(|found| counts(name, found)))
        .map(|(name, topic)| (name.to_string(), topic.partitions.len()))
        .collect()
}

/// Iterates over the partitions of `scope` that still exist.
pub(crate) fn partitions_in<'a>(
    scope: &Scope,
    cluster: &'a Cluster,
) -> impl Iterator<Item = (&'a SmallString, &'a Partition)> {
    scope
        .iter()
        .filter_map(|(name, &count)| Some((cluster.topics.get_key_value(name.as_str())?, count)))
        .flat_map(|((name, topic), count)| {
            let partitions = topic.partitions.iter().take(count);
            partitions.map(move |partition| (name, partition))
        })
}

fn is_list_of(broker: BrokerId, partition: &Partition) -> bool {
    partition.replicas.len() > 1 && partition.replicas.contains(&broker)
}

/// Iterates over the replicated `partitions` that have a replica on `broker`.
pub(crate) fn lists_of(
    broker: BrokerId,
    partitions: &[Partition],
) -> impl Iterator<Item = &Partition> {
    partitions
        .iter()
        .filter(move |partition| is_list_of(broker, partition))
}

/// Whether `broker` is first in a replicated partition of `topic`.
pub(crate) fn prefers(topic: &Topic, broker: BrokerId) -> bool {
    lists_of(broker, &topic.partitions).any(|partition| partition.replicas[0] == broker)
}

/// Returns how many of `partitions` each of their replicas would lead in an even placement.
pub(crate) fn share_of<'a>(partitions: impl Iterator<Item = &'a Partition>) -> f64 {
    let mut lists_by_length = BTreeMap::<usize, usize>::new();
    for partition in partitions {
        *lists_by_length.entry(partition.replicas.len()).or_default() += 1;
    }

    // One division for each length keeps a whole share exact.
    lists_by_length
        .into_iter()
        .map(|(length, lists)| lists as f64 / length as f64)
        .sum()
}

/// Chooses up to `count` partitions of the `offers`. Each topic gives the whole part of what is due,
/// and some give one more. They come from the brokers that have the most preferred leaders.
pub(crate) fn choose(
    cluster: &Cluster,
    offers: &[Offer<'_>],
    count: usize,
) -> BTreeSet<PartitionId> {
    let mut totals = BTreeMap::<BrokerId, usize>::new();
    for (.., partition) in cluster.partitions() {
        if let Some(holder) = partition.preferred_leader() {
            *totals.entry(holder).or_default() += 1;
        }
    }

    let mut chosen = BTreeSet::new();
    let mut rest = ByHolder::new();
    for offer in offers {
        let mut open = ByHolder::new();
        for partition in &offer.partitions {
            let held = open.entry(partition.replicas[0]).or_default();
            held.push((offer.topic, partition.index));
        }

        // A holder's other leaders in the topic count too, although the broker cannot take them.
        let mut in_topic = BTreeMap::<BrokerId, usize>::new();
        for partition in &cluster.topics[offer.topic].partitions {
            if let Some(holder) = partition.preferred_leader() {
                *in_topic.entry(holder).or_default() += 1;
            }
        }

        for _ in 0..(offer.due as usize).min(count - chosen.len()) {
            let holder = open
                .iter_mut()
                .filter(|(_, held)| !held.is_empty())
                .max_by_key(|(id, _)| (in_topic[*id], totals[*id]));
            if let Some((id, held)) = holder
                && let Some((topic, index)) = held.pop()
            {
                in_topic.entry(*id).and_modify(|count| *count -= 1);
                totals.entry(*id).and_modify(|total| *total -= 1);
                chosen.insert((topic.clone(), index));
            }
        }

        if offer.due.fract() > 0.0 {
            for (holder, held) in open {
                rest.entry(holder).or_default().extend(held);
            }
        }
    }

    let mut rounded_up = BTreeSet::new();
    while chosen.len() < count {
        rest.retain(|_, held| !held.is_empty());
        let Some((id, held)) = rest.iter_mut().max_by_key(|(id, _)| totals[*id]) else {
            break;
        };

        if let Some((topic, index)) = held.pop()
            && rounded_up.insert(topic)
        {
            totals.entry(*id).and_modify(|total| *total -= 1);
            chosen.insert((topic.clone(), index));
        }
    }
    chosen
}
