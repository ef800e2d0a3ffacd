//! Applies the limits of the brokers' disks to the steps, and plans the moves between those disks.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::Search;
use super::model::{Model, Move, Step};
use crate::PartitionId;
use crate::replicas::placement::Filling;
use crate::replicas::placement::disks::{DiskMove, Disks};

impl Search<'_> {
    /// Evens out the disks of each broker, as far as the budget allows. No step may follow.
    pub(in crate::replicas::placement) fn even_out_disks(&mut self) {
        for (broker, change) in self.model.disk_moves() {
            let disks = self.model.brokers[broker].disks.as_ref();
            let is_relief = disks.is_some_and(|disks| disks.is_relief(change));
            if is_relief && self.admits(self.model.copied_bytes().saturating_add(change.bytes)) {
                self.model.make_disk_move(broker, change);
            }
        }
    }

    /// Like [`Self::level`], but leaves enough of the budget to relieve the nearly full disks.
    pub(in crate::replicas::placement) fn level_within_budget(&mut self, lowest_price: f64) {
        let budget = self.budget;
        for (_, change) in self.model.disk_moves() {
            let left = self.budget.saturating_sub(self.model.copied_bytes());
            if change.relieves_nearly_full_disk() && change.bytes <= left {
                self.budget -= change.bytes;
            }
        }

        self.level(lowest_price);
        self.budget = budget;
    }
}

impl<'a> Model<'a> {
    /// Returns the use of the fullest disk. Without a broker that has several, the ceiling of the
    /// brokers' bytes already covers the disks, and this returns infinity.
    pub(super) fn disk_ceiling(&self) -> f64 {
        if !self.all_disks().any(|(_, disks)| disks.are_several()) {
            return f64::INFINITY;
        }
        let usages = self.all_disks().map(|(_, disks)| disks.fullest());
        usages.fold(0.0, f64::max)
    }

    /// Whether a step takes no disk above a use.
    pub(super) fn disks_stay_below(&self, step: Step, ceiling: f64) -> bool {
        ceiling.is_infinite()
            || step
                .moves()
                .filter_map(|change| self.disk_usage_after(change))
                .all(|usage| usage <= ceiling)
    }

    fn disk_usage_after(&self, change: Move) -> Option<f64> {
        let disks = self.brokers[change.taker].disks.as_ref()?;
        let list = &self.lists[change.list];
        match list.stored_slot(change.taker) {
            Some(_) => disks.usage_with_stored(&self.partition_id(change.list)),
            None => disks.usage_with_new(list.copy_to(change.taker)),
        }
    }

    /// Whether a replica is stored on a disk below the mean of its broker's disks.
    pub(super) fn is_on_emptier_disk(&self, list: usize, broker: usize) -> bool {
        let mut homes = self.lists[list].homes.iter();
        let home = homes.find(|&&(holder, _)| holder == broker);
        home.zip(self.brokers[broker].disks.as_ref())
            .is_some_and(|(&(_, disk), disks)| disks.is_below_mean(disk))
    }

    pub(super) fn update_disks(&mut self, change: Move) {
        let id = self.partition_id(change.list);
        let list = &self.lists[change.list];

        if let Some(disks) = &mut self.brokers[change.giver].disks {
            match list.stored_slot(change.giver) {
                Some(_) => disks.remove_stored(&id),
                None => disks.remove_new(&id),
            }
            disks.update_mean();
        }
        if let Some(disks) = &mut self.brokers[change.taker].disks {
            match list.stored_slot(change.taker) {
                Some(_) => disks.keep_stored(&id),
                None => _ = disks.add_new(id, list.copy_to(change.taker)),
            }
            disks.update_mean();
        }
    }

    /// Settles the disks of the new replicas, once their brokers are final.
    pub(in crate::replicas::placement) fn repack_disks(&mut self) {
        for broker in &mut self.brokers {
            broker.disks.iter_mut().for_each(Disks::repack);
        }
    }

    /// Returns the moves that even out each broker's disks, those from the fullest disks first.
    fn disk_moves(&self) -> Vec<(usize, DiskMove<'a>)> {
        let mut moves = Vec::new();
        for (index, broker) in self.brokers.iter().enumerate() {
            let has_work = |disks: &&Disks<'_>| disks.are_several() && !broker.is_retiring;
            let Some(disks) = broker.disks.as_ref().filter(has_work) else {
                continue;
            };

            let kept: BTreeSet<PartitionId> = broker
                .hosted
                .iter()
                .filter(|&&list| self.lists[list].stored_slot(index).is_some())
                .map(|&list| self.partition_id(list))
                .collect();
            let own_moves = disks.evening_moves(|id| kept.contains(id));
            moves.extend(own_moves.into_iter().map(|change| (index, change)));
        }

        moves.sort_by(|(_, one), (_, other)| other.urgency.total_cmp(&one.urgency));
        moves
    }

    fn make_disk_move(&mut self, broker: usize, change: DiskMove<'_>) {
        self.copied_bytes += u128::from(change.bytes);
        if let Some(disks) = &mut self.brokers[broker].disks {
            disks.make_move(change);
        }
    }

    /// Adds the directories of the brokers with several disks, and the effect on all brokers.
    pub(in crate::replicas::placement) fn describe_disks(&self, filling: &mut Filling) {
        if !self.all_disks().any(|(_, disks)| disks.are_several()) {
            return;
        }

        for (id, disks) in self.all_disks() {
            filling.fullest_disks.insert(id, disks.fullest_disk());
            if disks.are_several() {
                filling.name_directories(id, disks);
            }
        }
    }

    /// Returns the brokers that have several disks, and whose disks meet a condition.
    pub(in crate::replicas::placement) fn with_disks(
        &self,
        is_included: impl Fn(&Disks<'_>) -> bool,
    ) -> BTreeSet<BrokerId> {
        self.all_disks()
            .filter(|(_, disks)| disks.are_several() && is_included(disks))
            .map(|(id, _)| id)
            .collect()
    }

    fn all_disks(&self) -> impl Iterator<Item = (BrokerId, &Disks<'a>)> {
        let brokers = self.brokers.iter();
        brokers.filter_map(|broker| Some((broker.id, broker.disks.as_ref()?)))
    }
}
