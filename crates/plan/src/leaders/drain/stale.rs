//! Keeps the file of a drain from overloading a broker to which someone else has returned leaders.
//!
//! A restore returns only as many preferred leaders as its broker lacks in the plan's topics. If the
//! drain had left it first in no list there, and it has about its leaders again, the plan is *stale*,
//! and closes without a change.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use crate::leaders::share::{Baseline, Offer, Scope, choose, partitions_in};
use crate::{Cluster, Move, Operation, Partition, PartitionId, Plan, Refusals, State};

impl Plan {
    /// Ends the drain of each broker that has been restored elsewhere, and the evidence against it.
    /// The plan is [restored](State::Restored) once none is left. Returns the
    /// [stale refusals](Refusals::close_stale). `cluster` must have all topics.
    pub fn close_stale(&mut self, cluster: &Cluster) -> Refusals {
        if self.verify_cluster(cluster).is_err() {
            return Refusals::default();
        }

        // An unfinished restore has yet to verify its elections.
        if !self.is_restore() && self.is_handed_back(cluster) {
            self.state = State::Restored;
        }

        // The leaders may be those that an unfinished restore of this plan has returned.
        if self.is_restore() && self.excess(cluster).is_empty() {
            let mut unfinished = self.drained();
            unfinished.retain(|&id| !self.missing_leaders(id, cluster).is_empty());
            return self
                .refusals
                .close(cluster, |id, _| !unfinished.contains(&id));
        }

        let closed = self.refusals.close(cluster, |_, _| true);
        let (ended, mut remaining): (BTreeSet<_>, BTreeSet<_>) = self
            .drained()
            .into_iter()
            .partition(|&id| closed.contains(id) || self.is_undone(id, cluster));
        if ended.is_empty() {
            return closed;
        }

        for &broker in &ended {
            self.refusals.end_demotion(broker);
        }
        remaining.retain(|&id| self.holds_back(id) || self.refusals.contains(id));
        if remaining.is_empty() {
            self.state = State::Restored;
        } else {
            self.moves = self.moves_that_return(&remaining, cluster);
            self.state = State::Applied;
            self.yielded.clear();
            self.unselected_leaders = self.count_unselected_leaders(cluster);
        }
        closed
    }

    /// Returns the partitions that a restore must not give back to their drained preferred leader,
    /// because that broker has received others instead.
    pub fn excess(&self, cluster: &Cluster) -> Vec<PartitionId> {
        let mut excess = Vec::new();
        for broker in self.drained() {
            let missing = self.missing_leaders(broker, cluster);
            let baseline = self.baseline(broker);
            let had = baseline.leaders + self.unselected_leaders;
            let lacking = had.saturating_sub(baseline.count_leaders(broker, cluster));
            if missing.len() <= lacking {
                continue;
            }

            let mut by_topic = BTreeMap::<_, Vec<_>>::new();
            for &(change, partition) in &missing {
                by_topic.entry(&change.topic).or_default().push(partition);
            }
            let mut offers = Vec::new();
            for (topic, partitions) in by_topic {
                let due = (partitions.len() * lacking) as f64 / missing.len() as f64;
                offers.push(Offer {
                    topic,
                    partitions,
                    due,
                });
            }

            let returned = choose(cluster, &offers, lacking);
            let ids = missing.iter().map(|(change, _)| change.id());
            excess.extend(ids.filter(|id| !returned.contains(id)));
        }
        excess
    }

    /// Returns the moves whose restore returns only `brokers` of this drain. Each has the present
    /// list as its target.
    pub(crate) fn moves_that_return(
        &self,
        brokers: &BTreeSet<BrokerId>,
        cluster: &Cluster,
    ) -> Vec<Move> {
        let mut part = self.clone();
        part.operation = Operation::Drain(brokers.clone());
        part.state = State::Restoring;
        part.limit_restore(cluster);

        let mut moves = Vec::new();
        for change in self.reorderings().filter(|change| change.needs_restore()) {
            let Some(partition) = change.with_same_replicas(cluster) else {
                continue;
            };

            let yields = part.yielded.contains(&change.id());
            let original = change.return_positions(&partition.replicas, brokers, yields);
            let topic = &cluster.topics[&change.topic];
            moves.extend(Move::new(&change.topic, topic, partition).applied_to(original));
        }
        moves
    }

    /// Returns this plan's topics, and the leaders that it has taken from `broker`.
    pub(crate) fn baseline(&self, broker: BrokerId) -> Baseline {
        Baseline {
            topics: self.scope(),
            leaders: self.leader_moves(broker).count(),
        }
    }

    /// Returns this plan's topics. A file that does not list them has only those of its moves.
    fn scope(&self) -> Scope {
        let mut scope = self.topics.clone();
        for change in self.reorderings() {
            if !scope.contains_key(change.topic.as_str()) {
                scope.insert(change.topic.to_string(), usize::MAX);
            }
        }
        scope
    }

    /// Counts the partitions of this plan's topics that prefer a drained broker, and have no move.
    pub(crate) fn count_unselected_leaders(&self, cluster: &Cluster) -> usize {
        let mut brokers = self.drained();
        brokers.retain(|&id| self.holds_back(id));
        if brokers.is_empty() {
            return 0;
        }

        let moved: BTreeSet<_> = self
            .reorderings()
            .map(|change| (&change.topic, change.partition))
            .collect();

        partitions_in(&self.scope(), cluster)
            .filter(|(name, partition)| !moved.contains(&(name, partition.index)))
            .filter(|(_, partition)| partition.replicas.len() > 1)
            .filter(|(_, partition)| brokers.contains(&partition.replicas[0]))
            .count()
    }

    /// Removes the finished moves that satisfy `is_done`. Their leaders still count as those of the
    /// drained brokers.
    pub(crate) fn forget_moves(&mut self, is_done: impl Fn(&Move) -> bool) {
        let done: Vec<_> = self
            .moves
            .extract_if(.., |change| is_done(change))
            .collect();
        let returned = done.iter().filter(|change| self.drains(change.original[0]));
        self.unselected_leaders += returned.count();
    }

    /// Whether the drain has taken all preferred leaders of its topics from `broker`, and the broker
    /// has about as many again.
    fn is_undone(&self, broker: BrokerId, cluster: &Cluster) -> bool {
        // A restore forgets which moves were applied.
        let was_made =
            |change: &Move| change.target[0] != broker && (change.applied || self.is_restore());
        let baseline = self.baseline(broker);
        let took_all = baseline.leaders > 0
            && self.unselected_leaders == 0
            && self.leader_moves(broker).all(was_made);

        // A reassignment from an older file can prefer the broker again, but is no restore.
        let is_reassigned = |change: &&Move| {
            let partition = cluster.partition(&change.topic, change.partition);
            change.with_same_replicas(cluster).is_none()
                && partition.is_some_and(|partition| partition.replicas.first() == Some(&broker))
        };
        let reassigned = self.leader_moves(broker).filter(is_reassigned).count();

        took_all
            && baseline.is_regained(broker, cluster)
            && baseline.count_leaders(broker, cluster) > reassigned
    }

    /// Returns the partitions that an unlimited restore would give back to `broker`.
    fn missing_leaders<'a>(
        &'a self,
        broker: BrokerId,
        cluster: &'a Cluster,
    ) -> Vec<(&'a Move, &'a Partition)> {
        self.leader_moves(broker)
            .filter(|change| change.needs_restore() && !self.yielded.contains(&change.id()))
            .filter_map(|change| Some((change, change.with_same_replicas(cluster)?)))
            .filter(|(_, partition)| partition.replicas[0] != broker)
            .collect()
    }

    /// Iterates over the moves of the replicated partitions that preferred `broker`.
    fn leader_moves(&self, broker: BrokerId) -> impl Iterator<Item = &Move> {
        self.reorderings()
            .filter(move |change| change.original.len() > 1 && change.original[0] == broker)
    }
}
