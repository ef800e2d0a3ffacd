//! Finds the topics whose leaders a balance by counts, or a reassignment, makes less even.
//!
//! Such a balance puts the brokers' totals first. If idle partitions fill some brokers, it piles
//! the leaders of a busy topic onto the others. A handwritten reassignment file often repeats one
//! replica list for every partition.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::candidates::Rules;
use crate::{Cluster, Partition, ReassignmentPlan, Topic};

/// A topic is skewed if its highest leader count rises by at least this many leaders, and by more
/// than [`MAX_RISE_PERCENT`].
const MIN_RISE: usize = 2;
const MAX_RISE_PERCENT: usize = 20;

/// An element of [`Balance::skewed_topics`](super::Balance::skewed_topics), or of
/// [`ReassignmentPlan::skewed_topics`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SkewedTopic {
    /// The topic name.
    pub name: SmallString,
    /// The highest number of the topic's partitions that one broker leads before the change.
    pub before: usize,
    /// That number after the change.
    pub after: usize,
}

impl ReassignmentPlan {
    /// Returns the topics whose preferred leaders this plan makes clearly less even, the worst one
    /// first. The next preferred election gives them those leaders.
    pub fn skewed_topics(&self, cluster: &Cluster) -> Vec<SkewedTopic> {
        let mut targets: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for assignment in self.assignments() {
            let (name, index) = &assignment.partition;
            let lists = targets.entry(name).or_default();
            lists.insert(*index, &assignment.replicas);
        }

        let skewed = targets.into_iter().filter_map(|(name, targets)| {
            let partitions = cluster.topics.get(name)?.partitions.iter();
            let lists = partitions.clone().map(|partition| {
                targets
                    .get(&partition.index)
                    .copied()
                    .unwrap_or(&partition.replicas)
            });
            let before = highest_count(partitions.map(Partition::preferred_leader));
            let after = highest_count(lists.clone().map(|list| list.first().copied()));

            SkewedTopic::judge(name, before, after, || {
                let brokers: BTreeSet<_> = lists.clone().flatten().collect();
                lists.len().div_ceil(brokers.len().max(1))
            })
        });
        worst_first(skewed.collect())
    }
}

impl SkewedTopic {
    /// `even_share` returns the count that each broker would have if the leaders were even.
    fn judge(
        name: &SmallString,
        before: usize,
        after: usize,
        even_share: impl FnOnce() -> usize,
    ) -> Option<Self> {
        let exceeds = |usual: usize| {
            after >= usual + MIN_RISE && after * 100 > usual * (100 + MAX_RISE_PERCENT)
        };
        // With fewer brokers to choose from, even a perfect spread raises the count.
        (exceeds(before) && exceeds(even_share())).then(|| Self {
            name: name.clone(),
            before,
            after,
        })
    }
}

/// `leaders` has the new leader, if any, of each of [`Cluster::partitions`].
pub(super) fn skewed_topics(
    cluster: &Cluster,
    mut leaders: &[Option<BrokerId>],
    rules: &Rules<'_>,
) -> Vec<SkewedTopic> {
    let mut skewed = Vec::new();
    for (name, topic) in &cluster.topics {
        let (chosen, rest) = leaders.split_at(topic.partitions.len());
        leaders = rest;

        let current = || topic.partitions.iter().map(|partition| partition.leader);
        let before = highest_count(current());
        let after = highest_count(current().zip(chosen).map(|(old, new)| new.or(old)));

        let share = || even_share(name, topic, rules);
        skewed.extend(SkewedTopic::judge(name, before, after, share));
    }
    worst_first(skewed)
}

fn worst_first(mut skewed: Vec<SkewedTopic>) -> Vec<SkewedTopic> {
    skewed.sort_by_key(|topic| Reverse(topic.after - topic.before));
    skewed
}

fn highest_count(leaders: impl Iterator<Item = Option<BrokerId>>) -> usize {
    let mut counts = BTreeMap::new();
    for leader in leaders.flatten() {
        *counts.entry(leader).or_default() += 1;
    }
    counts.into_values().max().unwrap_or(0)
}

/// Returns the leader count per broker if a topic were spread evenly over its candidates.
fn even_share(name: &SmallString, topic: &Topic, rules: &Rules<'_>) -> usize {
    let mut brokers = BTreeSet::new();
    let mut candidates = Vec::new();
    for partition in &topic.partitions {
        rules.list_candidates(name, partition, &mut candidates);
        brokers.extend(candidates.drain(..));
    }
    topic.partitions.len().div_ceil(brokers.len().max(1))
}
