//! Chooses a leader for each partition from its *candidates*, the replicas that the planner allows
//! to lead it.
//!
//! The solvers identify a broker by its index in `Problem::brokers`. They return the chosen leader
//! of each partition ([`Item`]).

mod cap;
mod exact;
mod flow;
mod search;
mod weighted;

use std::collections::BTreeMap;
use std::ops::Range;

use klamm_protocol::{BrokerId, SmallString};

pub(crate) use self::weighted::Weights;
use crate::{Cluster, Partition, Withheld};

/// The input for choosing partition leaders: each partition's current and possible leaders.
pub(crate) struct Problem<'a> {
    cluster: &'a Cluster,
    brokers: Vec<BrokerId>,
    /// The partitions that have a leader, in the order of [`Cluster::partitions`].
    items: Vec<Item>,
    /// The possible leaders of all partitions, concatenated, as indexes into `brokers`.
    candidates: Vec<usize>,
}

/// A partition for which the solver must choose a leader. `topic` is the topic's index in the
/// cluster. `leader` is the current leader's index in `Problem::brokers`.
struct Item {
    topic: usize,
    leader: usize,
    /// This partition's possible leaders, as a range of indexes into [`Problem::candidates`]. The
    /// range is never empty, and lists the brokers in replica assignment order.
    candidates: Range<usize>,
    /// The preferred replica, if it is a candidate.
    preferred: Option<usize>,
    /// See [`Problem::with_waiting`].
    is_waiting: bool,
}

pub(crate) struct Solution {
    /// The chosen leader of each partition, in the order of [`Cluster::partitions`]. `None` means
    /// that both the leader and the replica order must stay as they are.
    pub(crate) leaders: Vec<Option<BrokerId>>,
    /// The number of leader changes that were omitted to stay within the limit.
    pub(crate) omitted_moves: usize,
    pub(crate) withheld: Option<Withheld>,
}

impl<'a> Problem<'a> {
    /// Builds the leader assignment problem for `cluster`. The `list_candidates` callback lists a
    /// partition's possible leaders. A partition keeps its current leader if that list is empty or
    /// a reassignment is in progress. Such a partition still counts towards its leader's load.
    pub(crate) fn new(
        cluster: &'a Cluster,
        list_candidates: impl Fn(&SmallString, &Partition, &mut Vec<BrokerId>),
    ) -> Self {
        Self::with_waiting(cluster, |name, partition, candidates| {
            list_candidates(name, partition, candidates);
            false
        })
    }

    /// Like [`Self::new`], but the callback returns whether the partition *waits* for its preferred
    /// replica. Such a partition is not changed, and counts towards that replica's load.
    pub(crate) fn with_waiting(
        cluster: &'a Cluster,
        mut list_candidates: impl FnMut(&SmallString, &Partition, &mut Vec<BrokerId>) -> bool,
    ) -> Self {
        let mut brokers = Vec::new();
        let mut indexes = BTreeMap::new();
        let mut index_of = |id| {
            *indexes.entry(id).or_insert_with(|| {
                brokers.push(id);
                brokers.len() - 1
            })
        };

        let mut items = Vec::new();
        let mut candidates = Vec::new();
        let mut listed = Vec::new();
        for (topic, (name, contents)) in cluster.topics.iter().enumerate() {
            for partition in &contents.partitions {
                let Some(mut leader) = partition.leader else {
                    continue;
                };
                let is_waiting =
                    !partition.reassigning && list_candidates(name, partition, &mut listed);
                if is_waiting {
                    leader = partition.replicas[0];
                    listed.clear();
                }
                if listed.is_empty() {
                    listed.push(leader);
                }

                let preferred = partition
                    .preferred_leader()
                    .filter(|id| listed.contains(id));
                let start = candidates.len();
                candidates.extend(listed.drain(..).map(&mut index_of));
                items.push(Item {
                    topic,
                    leader: index_of(leader),
                    candidates: start..candidates.len(),
                    preferred: preferred.map(&mut index_of),
                    is_waiting,
                });
            }
        }
        Self {
            cluster,
            brokers,
            items,
            candidates,
        }
    }

    /// Evens out the leader counts per broker, and then per topic if `per_topic` is set. Makes at
    /// most `limit` leader changes.
    pub(crate) fn even_out_counts(&self, per_topic: bool, limit: usize) -> Solution {
        let optimum = exact::balance(self, per_topic);
        let chosen = cap::truncate(self, &optimum, limit);
        Solution {
            omitted_moves: self.count_moves(&optimum) - self.count_moves(&chosen),
            leaders: self.by_partition(chosen.into_iter().map(Some)),
            withheld: None,
        }
    }

    /// Converts one choice per item into [`Solution::leaders`].
    fn by_partition(&self, chosen: impl Iterator<Item = Option<usize>>) -> Vec<Option<BrokerId>> {
        let mut chosen = chosen
            .zip(&self.items)
            .map(|(broker, item)| broker.filter(|_| !item.is_waiting));
        self.cluster
            .partitions()
            .map(|(.., partition)| partition.leader.and_then(|_| chosen.next()?))
            .map(|broker| Some(self.brokers[broker?]))
            .collect()
    }

    fn count_moves(&self, leaders: &[usize]) -> usize {
        let pairs = self.items.iter().zip(leaders);
        pairs.filter(|(item, new)| item.leader != **new).count()
    }

    /// Returns the total weight that each broker leads.
    fn loads(&self, weights: &[u64], leaders: &[usize]) -> Vec<u128> {
        let mut loads = vec![0; self.brokers.len()];
        for (&weight, &leader) in weights.iter().zip(leaders) {
            loads[leader] += u128::from(weight);
        }
        loads
    }

    fn candidates(&self, item: usize) -> &[usize] {
        &self.candidates[self.items[item].candidates.clone()]
    }

    /// Whether partition `item` must get a new leader. That is the case if the current leader is
    /// not among the allowed candidates.
    fn must_move(&self, item: usize) -> bool {
        !self.candidates(item).contains(&self.items[item].leader)
    }

    fn current_leaders(&self) -> Vec<usize> {
        self.items.iter().map(|item| item.leader).collect()
    }
}
