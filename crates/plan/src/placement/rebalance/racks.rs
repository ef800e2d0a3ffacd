//! Spreads each partition over the racks as evenly as their brokers permit.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use klamm_protocol::SmallString;

use super::model::{Model, Move};

impl Model<'_> {
    /// Repairs the partitions for which there is space, and returns their number.
    pub(super) fn repair_racks(&mut self) -> usize {
        // Large partitions go first, while the choice of brokers is widest.
        let mut order: Vec<_> = (0..self.lists.len()).collect();
        order.sort_by_key(|&list| Reverse(self.lists[list].bytes));

        let mut repaired = 0;
        for list in order {
            let mut has_moved = false;
            while let Some(change) = self.best_repair(list) {
                self.apply(change);
                has_moved = true;
            }
            repaired += usize::from(has_moved);
        }
        repaired
    }

    pub(super) fn unrepaired_topics(&self) -> BTreeSet<SmallString> {
        let is_unrepaired = |list| self.repairs(list).next().is_some();
        self.topics
            .iter()
            .filter(|topic| topic.lists.clone().any(is_unrepaired))
            .map(|topic| topic.name.clone())
            .collect()
    }

    /// Returns how many fewer replicas share the rack of the new replica than that of the old one.
    /// Returns `None` if more do, or if the new broker already has a replica.
    pub(super) fn rack_gain(&self, change: Move) -> Option<usize> {
        let Move { list, from, to } = change;
        if self.lists[list].replicas.contains(&to) {
            return None;
        }
        self.neighbours(list, from, from)
            .checked_sub(self.neighbours(list, from, to))
    }

    /// Counts the replicas in the rack of `broker`, other than the one on `leaving`.
    fn neighbours(&self, list: usize, leaving: usize, broker: usize) -> usize {
        let rack = self.brokers[broker].rack;
        let replicas = self.lists[list].replicas.iter();
        replicas
            .filter(|&&other| other != leaving && self.brokers[other].rack == rack)
            .count()
    }

    /// Returns the repair that also does the most for the topic's counts, and then for the bytes.
    fn best_repair(&self, list: usize) -> Option<Move> {
        let topic = &self.topics[self.lists[list].topic];
        let load = |broker| (topic.on(broker).replicas, self.brokers[broker].usage.bytes);

        self.repairs(list)
            .filter(|&change| self.has_space(change))
            .min_by_key(|&change| {
                let gain = self.rack_gain(change);
                (Reverse(gain), load(change.to), Reverse(load(change.from)))
            })
    }

    /// Iterates over the moves that improve a list's racks. Of two replicas that share a rack, one
    /// is a follower, so the preferred leader can always stay.
    fn repairs(&self, list: usize) -> impl Iterator<Item = Move> {
        let followers = self.lists[list].replicas.iter().skip(1);
        followers
            .filter(move |&&from| self.neighbours(list, from, from) > 0)
            .flat_map(move |&from| (0..self.brokers.len()).map(move |to| Move { list, from, to }))
            .filter(|&change| self.rack_gain(change).is_some_and(|gain| gain > 0))
    }
}
