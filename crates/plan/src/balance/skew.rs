//! Finds the topics that a balance by counts makes less even.
//!
//! Such a balance puts the brokers' totals first. If idle partitions fill some brokers, it piles
//! the leaders of a busy topic onto the others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::candidates::Rules;
use crate::{Cluster, Topic};

/// A topic is skewed if its highest leader count rises by at least this many leaders, and by more
/// than [`MAX_RISE_PERCENT`].
const MIN_RISE: usize = 2;
const MAX_RISE_PERCENT: usize = 20;

/// An element of [`Balance::skewed_topics`](super::Balance::skewed_topics).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SkewedTopic {
    /// The topic name.
    pub name: SmallString,
    /// The highest number of the topic's partitions that one broker leads before the balance.
    pub before: usize,
    /// That number after the balance.
    pub after: usize,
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

        // With fewer brokers to choose from, even a perfect spread raises the count.
        let exceeds = |usual: usize| {
            after >= usual + MIN_RISE && after * 100 > usual * (100 + MAX_RISE_PERCENT)
        };
        if exceeds(before) && exceeds(even_share(name, topic, rules)) {
            let name = name.clone();
            skewed.push(SkewedTopic {
                name,
                before,
                after,
            });
        }
    }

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
