//! The replica order that a restore sets.
//!
//! A list that is as the plan left it gets its original order. If another plan or tool has reordered
//! it since, only a drain can be restored: its brokers return to their original positions, and the
//! other replicas keep their present order. Drains can therefore be restored in any order.
//!
//! The result is a function of the present list, so it holds after any interruption or concurrent
//! change. The plan records only where it leaves the first place to another broker, because the
//! restore's own change hides that.

use std::borrow::Cow;
use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use crate::{Cluster, Move, Operation, PartitionId, Plan, Unfit};

impl Plan {
    /// Returns the [goal](Self::goal) of a restore.
    pub(super) fn restore_goal<'a>(
        &self,
        change: &'a Move,
        cluster: &Cluster,
    ) -> Cow<'a, [BrokerId]> {
        if change.only_elects() {
            return Cow::Owned(change.kept_order(cluster));
        }

        let mut goal = match self.order_by_position(change, cluster) {
            Some(order) => Cow::Owned(order),
            None => Cow::Borrowed(&change.original[..]),
        };
        if self.unfit.is_empty() {
            return goal;
        }

        // The restore exists to elect this broker, so it must be refused instead of sorted.
        let is_first_due = !self.is_drain() || self.drains(goal[0]);
        let sorted = &mut goal.to_mut()[usize::from(is_first_due)..];
        self.unfit.sort(&change.topic, change.partition, sorted);
        goal
    }

    /// Returns the partitions of a drain's restore whose preferred leader someone else has chosen,
    /// unless the plan has [noted](Self::yield_first_place) that already.
    pub fn overtaken(&self, cluster: &Cluster) -> Vec<PartitionId> {
        let (Operation::Drain(brokers), true) = (&self.operation, self.is_restore()) else {
            return Vec::new();
        };

        let is_overtaken = |change: &&Move| {
            let partition = change.reordered(cluster);
            partition.is_some_and(|partition| self.yields(change, &partition.replicas, brokers))
        };
        let overtaken = self.moves.iter().filter(is_overtaken).map(Move::id);
        overtaken.filter(|id| !self.yielded.contains(id)).collect()
    }

    /// Decides in which partitions a restore leaves the first place to another broker.
    pub(crate) fn limit_restore(&mut self, cluster: &Cluster) {
        self.yield_first_place(self.overtaken(cluster));
        self.yield_first_place(self.excess(cluster));
    }

    /// Notes that the restored brokers go second at best in these partitions, which are
    /// [overtaken](Self::overtaken) or in [excess](Self::excess).
    pub fn yield_first_place(&mut self, partitions: Vec<PartitionId>) {
        self.yielded.extend(partitions);
    }

    /// Implements [`Self::sort_unfit`] for a restore.
    pub(super) fn sort_restore(&mut self, unfit: &Unfit, cluster: &Cluster) {
        self.unfit.add(unfit);

        for index in 0..self.moves.len() {
            let change = &self.moves[index];
            let sets_original = change.needs_restore() && !change.only_elects();
            if !sets_original || self.order_by_position(change, cluster).is_some() {
                continue;
            }

            let sorted = self.restore_goal(change, cluster).into_owned();
            if !change.orders().any(|order| *order == sorted) {
                self.moves[index].earlier_targets.push(sorted);
            }
        }
    }

    /// Returns the present list with the drained brokers at their original positions, unless the
    /// partition can get its original order.
    fn order_by_position(&self, change: &Move, cluster: &Cluster) -> Option<Vec<BrokerId>> {
        let Operation::Drain(brokers) = &self.operation else {
            return None;
        };
        let partition = cluster.partition(&change.topic, change.partition)?;
        let present = &partition.replicas;
        if !change.has_replica_set(present) {
            return None;
        }

        // A broker that has stopped since the drain cannot be compared, and must not block it.
        let first = change.original[0];
        let promotes_stopped_broker = present[0] != first
            && !brokers.contains(&first)
            && cluster.is_down(partition, first)
            && !change.was_down;
        let has_yielded = self.yielded.contains(&change.id());
        if change.has_set(present) && !promotes_stopped_broker && !has_yielded {
            return None;
        }

        let yields = has_yielded || self.yields(change, present, brokers);
        Some(change.return_positions(present, brokers, yields))
    }

    /// Whether the `present` list shows someone else's choice of a preferred leader. It cannot
    /// for a refused broker, which stays behind its successor even if that is drained too.
    fn yields(&self, change: &Move, present: &[BrokerId], brokers: &BTreeSet<BrokerId>) -> bool {
        change.is_overtaken(present, brokers) && self.refused_brokers().is_empty()
    }
}

impl Move {
    /// Whether someone else has chosen the preferred leader of the `present` list. The successor is
    /// then no longer first. If it had been drained too, it would stand behind the drained `brokers`.
    fn is_overtaken(&self, present: &[BrokerId], brokers: &BTreeSet<BrokerId>) -> bool {
        present
            .iter()
            .take_while(|id| !brokers.contains(id))
            .skip(1)
            .any(|&id| id == self.target[0])
    }

    /// Moves `brokers` forward in the `present` list, to their original positions, but not to the
    /// first one if the restore `yields` that. Whatever stands behind one of them was drained later
    /// or is unfit, and stays there.
    pub(crate) fn return_positions(
        &self,
        present: &[BrokerId],
        brokers: &BTreeSet<BrokerId>,
        yields: bool,
    ) -> Vec<BrokerId> {
        let mut order = present.to_vec();
        let mut first_free = usize::from(yields);
        for (original_position, broker) in self.original.iter().enumerate() {
            let position = order.iter().position(|id| id == broker);
            let Some(position) = position.filter(|_| brokers.contains(broker)) else {
                continue;
            };

            let new_position = original_position.max(first_free).min(position);
            order[new_position..=position].rotate_right(1);
            first_free = new_position + 1;
        }
        order
    }
}
