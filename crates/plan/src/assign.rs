//! Chooses a leader for each partition from its *candidates*, the replicas that the planner allows
//! to lead it.
//!
//! The solvers identify a broker by its index in `Problem::brokers`. They return the chosen leader
//! of each partition ([`Item`]).

mod exact;
mod flow;
mod greedy;

use std::collections::BTreeMap;
use std::ops::Range;

use klamm_protocol::{BrokerId, SmallString};

use crate::{Cluster, Goal, Partition};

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
    weight: u64,
}

pub(crate) struct Solution {
    /// The chosen leader of each partition, in the order of [`Cluster::partitions`].
    pub(crate) leaders: Vec<Option<BrokerId>>,
    /// Whether some leader changes were omitted to stay within `max_moves`.
    pub(crate) is_partial: bool,
}

impl<'a> Problem<'a> {
    /// Builds the leader assignment problem for `cluster`. The `list_candidates` callback lists a
    /// partition's possible leaders. A partition keeps its current leader if that list is empty or
    /// a reassignment is in progress. Such a partition still counts towards its leader's load.
    pub(crate) fn new(
        cluster: &'a Cluster,
        list_candidates: impl Fn(&SmallString, &Partition, &mut Vec<BrokerId>),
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
                let Some(leader) = partition.leader else {
                    continue;
                };
                if !partition.reassigning {
                    list_candidates(name, partition, &mut listed);
                }
                if listed.is_empty() {
                    listed.push(leader);
                }

                let start = candidates.len();
                candidates.extend(listed.drain(..).map(&mut index_of));
                items.push(Item {
                    topic,
                    leader: index_of(leader),
                    candidates: start..candidates.len(),
                    weight: partition.weight,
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

    pub(crate) fn solve(&self, goal: Goal, max_moves: Option<usize>) -> Solution {
        let limit = max_moves.unwrap_or(usize::MAX);
        let (chosen, is_partial) = match goal {
            Goal::Weight => greedy::balance_weights(self, limit),
            Goal::Brokers => greedy::truncate(self, exact::balance(self, false), limit),
            Goal::BrokersThenTopics => greedy::truncate(self, exact::balance(self, true), limit),
        };

        let mut chosen = chosen.into_iter().map(|broker| self.brokers[broker]);
        let leaders = self
            .cluster
            .partitions()
            .map(|(_, _, partition)| partition.leader.and_then(|_| chosen.next()));
        Solution {
            leaders: leaders.collect(),
            is_partial,
        }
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
