//! Spreads each partition over the racks as evenly as their brokers permit, whatever that costs.

use super::Search;
use super::model::{Model, Move, Step};

impl Search<'_> {
    /// Repairs the partitions that fit into the disks and the budget, and returns their number.
    pub(in crate::replicas::placement) fn repair_racks(&mut self) -> usize {
        // Small partitions go first, so that limited space repairs the most.
        let mut order: Vec<_> = (0..self.model.lists.len()).collect();
        order.sort_by_key(|&list| self.model.lists[list].settled_bytes);

        let mut repaired = 0;
        for list in order {
            let mut has_moved = false;
            while let Some(step) = self.best_repair(list) {
                self.model.take(step);
                has_moved = true;
            }
            repaired += usize::from(has_moved);
        }

        // A second run would have this ceiling, and must not find further steps below it.
        self.ceiling = self.ceiling.max(self.model.ceiling());
        repaired
    }

    /// Prefers the emptiest rack, and then a taker that stays below the ceiling.
    fn best_repair(&self, list: usize) -> Option<Step> {
        let model = &self.model;
        let mut best = None;
        for change in model.repairs(list) {
            let step = Step::of(change);
            if !model.has_space(change) || !self.affords(step) {
                continue;
            }

            let is_below_ceiling =
                !model.brokers[change.taker].is_bloated && self.stays_below_ceilings(step);
            let rank = (model.rack_gain(change), is_below_ceiling, model.gain(step));
            if best.is_none_or(|(best_rank, _)| rank > best_rank) {
                best = Some((rank, step));
            }
        }
        best.map(|(_, step)| step)
    }
}

impl Model<'_> {
    /// Iterates over the moves that improve a list's racks. Of two replicas that share a rack, one
    /// is a follower, so the preferred leader can always stay.
    pub(super) fn repairs(&self, list: usize) -> impl Iterator<Item = Move> {
        let replicas = &self.lists[list].replicas;
        let shares_rack = move |broker: &&usize| {
            let rack = self.brokers[**broker].rack;
            let mut others = replicas.iter().filter(|other| other != broker);
            others.any(|&other| self.brokers[other].rack == rack)
        };

        let givers = replicas.iter().skip(1).filter(shares_rack);
        givers
            .flat_map(move |&giver| {
                (0..self.brokers.len()).map(move |taker| Move { list, giver, taker })
            })
            .filter(|&change| self.rack_gain(change) > Some(0) && self.may_take(change))
    }
}
