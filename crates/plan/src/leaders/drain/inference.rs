//! Infers which brokers are drained, because Kafka does not record drains.
//!
//! The replica orders are the only trace of a drain, but they have other causes too. A caller that
//! only avoids a broker can afford a wrong guess. The other callers first rule out some causes.
//!
//! | Inference | Rules out | Used to |
//! | --- | --- | --- |
//! | [`drained_by_order`] | Nothing | Avoid a new leader |
//! | [`staying_behind`] | A broker that is merely first in no list | Give it no leadership |
//! | [`Cluster::demoted_in_topics`] | A fit broker | Find a partial demotion |
//! | [`Cluster::drained_below_share`] | Too few partitions to lead more | See if a drain has ended |
//! | [`View::drained_to_report`] | The same, hidden partitions, and new replicas | Report a risk |
//! | [`drained_unless_busy`] | An empty broker, or at least the mean load | Keep a drain in a balance |

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use crate::leaders::assign::{Problem, Weights};
use crate::{BalanceOptions, Cluster, Plan, State, View};

/// A broker appears drained if it is last in at least this percentage of its replica lists. Even
/// placement gives at most 50; the margin to 100 is for partitions created since the drain.
const DRAINED_PERCENT: usize = 80;

/// With fewer replica lists, a broker is too often last in most of them by chance.
pub(super) const MIN_LISTS: usize = 10;

/// Returns the live brokers that appear to be drained, from the lists of replicated partitions alone.
/// Such a broker is first in none of them, or has ten or more and is last in at least 80% of those,
/// not counting other drained brokers.
///
/// Changes made by the `previous` plan are ignored, so that a resumed drain gets the same result as
/// its first run.
pub fn drained_by_order(cluster: &Cluster, previous: Option<&Plan>) -> BTreeSet<BrokerId> {
    drained_among(cluster.brokers.keys().copied().collect(), cluster, previous)
}

/// Returns the brokers that a drain or a demotion has put last, as far as the lists of replicated
/// partitions show. Such a broker is last in all its lists, or in at least 80% of ten or more, not
/// counting other such brokers.
///
/// Another host may have refused it, so it stays behind until a command names it.
pub fn staying_behind(cluster: &Cluster) -> BTreeSet<BrokerId> {
    staying_behind_before(cluster, None)
}

/// Like [`staying_behind`], but ignores the changes of the `previous` plan.
pub(super) fn staying_behind_before(
    cluster: &Cluster,
    previous: Option<&Plan>,
) -> BTreeSet<BrokerId> {
    let lists = replicated_lists(cluster, previous);
    let first: BTreeSet<_> = lists.iter().map(|list| list[0]).collect();

    put_last(&lists, |id, count| {
        let is_always_last = count.last == count.lists && !first.contains(&id);
        is_always_last || count.is_usually_last()
    })
}

/// Implements [`drained_by_order`] for `brokers`, which may be down.
pub(crate) fn drained_among(
    mut brokers: BTreeSet<BrokerId>,
    cluster: &Cluster,
    previous: Option<&Plan>,
) -> BTreeSet<BrokerId> {
    let lists = replicated_lists(cluster, previous);
    let first: BTreeSet<_> = lists.iter().map(|list| list[0]).collect();
    let usually_last = put_last(&lists, |_, count| count.is_usually_last());

    brokers.retain(|id| !first.contains(id) || usually_last.contains(id));
    brokers
}

/// Returns the lists of the replicated partitions, as they were before the `previous` plan.
fn replicated_lists<'a>(
    cluster: &'a Cluster,
    previous: Option<&'a Plan>,
) -> Vec<&'a Vec<BrokerId>> {
    let originals: BTreeMap<_, _> = previous
        .into_iter()
        .filter(|plan| plan.state != State::Restored)
        .flat_map(Plan::moves)
        .filter(|change| !change.restored && change.locate(cluster).is_ok())
        .map(|change| ((&change.topic, change.partition), &change.original))
        .collect();

    cluster
        .partitions()
        .map(|(name, _, partition)| {
            let original = originals.get(&(name, partition.index)).copied();
            original.unwrap_or(&partition.replicas)
        })
        .filter(|list| list.len() > 1)
        .collect()
}

/// The lists of one broker.
#[derive(Clone, Copy, Default)]
struct Count {
    lists: usize,
    /// Those in which it is last.
    last: usize,
}

impl Count {
    fn is_usually_last(self) -> bool {
        self.lists >= MIN_LISTS && self.last * 100 >= self.lists * DRAINED_PERCENT
    }
}

/// Returns the brokers whose count satisfies `is_last`. Only the latest drain leaves its broker
/// last, so each pass uncovers the drain before it.
fn put_last(
    lists: &[&Vec<BrokerId>],
    is_last: impl Fn(BrokerId, Count) -> bool,
) -> BTreeSet<BrokerId> {
    let mut found = BTreeSet::new();
    loop {
        let mut counts = count_lists(lists, &found);
        counts.retain(|&id, count| is_last(id, *count));
        if counts.is_empty() {
            return found;
        }
        found.extend(counts.into_keys());
    }
}

/// Counts the lists of each broker, once `ignored` are removed from them.
fn count_lists(
    lists: &[&Vec<BrokerId>],
    ignored: &BTreeSet<BrokerId>,
) -> BTreeMap<BrokerId, Count> {
    let mut counts = BTreeMap::<BrokerId, Count>::new();
    for list in lists {
        let replicas = list.iter().filter(|id| !ignored.contains(id));
        if replicas.clone().count() < 2 {
            continue;
        }

        for (distance_from_end, &id) in replicas.rev().enumerate() {
            let count = counts.entry(id).or_default();
            count.lists += 1;
            count.last += usize::from(distance_from_end == 0);
        }
    }
    counts
}

impl Cluster {
    /// Returns the brokers that [appear to be drained](drained_by_order), and that a balance would
    /// give leadership once they are in sync. With few partitions, a broker can lead none without a
    /// drain.
    pub fn drained_below_share(&self) -> BTreeSet<BrokerId> {
        // A broker under maintenance may still be down, or catching up.
        let mut drained = drained_among(self.broker_ids(), self, None);
        if drained.is_empty() {
            return drained;
        }

        let shares = self.balanced_counts();
        drained.retain(|&id| {
            // A broker that is down regains its preferred partitions without a balance.
            let held = self.partitions().filter(|(.., partition)| {
                partition.leader == Some(id) || partition.preferred_leader() == Some(id)
            });
            shares.get(&id).is_some_and(|&share| share > held.count())
        });
        drained
    }

    /// Returns how many partitions each broker would lead after a balance, once all are in sync.
    pub(crate) fn balanced_counts(&self) -> BTreeMap<BrokerId, usize> {
        let problem = Problem::new(self, |_, partition, candidates| {
            candidates.extend(&partition.replicas);
        });
        let balanced = problem.even_out_counts(false, usize::MAX).leaders;

        let mut counts = BTreeMap::new();
        for leader in balanced.into_iter().flatten() {
            *counts.entry(leader).or_default() += 1;
        }
        counts
    }
}

impl View {
    /// Returns the brokers that appear drained, and that a balance would give leadership. The view
    /// must have all topics.
    pub fn drained_to_report(&self) -> BTreeSet<BrokerId> {
        if self.has_hidden_partitions() {
            return BTreeSet::new();
        }

        // The place of a new replica in its list is provisional.
        let mut drained = self.cluster.drained_below_share();
        for id in self
            .reassignments
            .values()
            .flat_map(|change| &change.adding)
        {
            drained.remove(id);
        }
        drained
    }
}

/// Returns the brokers that a balance [regards as drained](crate::Balance::drained).
///
/// A weighted balance leaves the same replica orders as a drain if one partition or an unreplicated
/// topic fills a broker, so the load overrules the orders.
pub(crate) fn drained_unless_busy(
    cluster: &Cluster,
    weights: Option<&Weights>,
    options: &BalanceOptions,
) -> BTreeSet<BrokerId> {
    let mut drained = &options.drained - &options.excluded;

    // A new, empty broker is first in no replica list either.
    drained.retain(|id| {
        cluster
            .partitions()
            .any(|(.., partition)| partition.replicas.len() > 1 && partition.replicas.contains(id))
    });

    match weights {
        Some(weights) => &drained - &busy_brokers(cluster, weights),
        None => drained,
    }
}

/// Returns the brokers that have at least the mean load. An idle cluster has none.
fn busy_brokers(cluster: &Cluster, weights: &Weights) -> BTreeSet<BrokerId> {
    let leaders = cluster
        .partitions()
        .filter_map(|(.., partition)| partition.leader);

    let mut loads = BTreeMap::<BrokerId, u128>::new();
    for (leader, &weight) in leaders.zip(&weights.whole) {
        *loads.entry(leader).or_default() += u128::from(weight);
    }

    let total: u128 = loads.values().sum();
    let broker_count = cluster.brokers.len() as u128;
    loads.retain(|_, load| *load > 0 && *load * broker_count >= total);
    loads.into_keys().collect()
}
