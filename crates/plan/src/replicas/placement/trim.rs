//! Chooses the replicas that a lower replication factor removes.
//!
//! In order of priority, a partition keeps its leader, its in-sync replicas, its [fit](crate::Unfit)
//! replicas and its racks.

use std::collections::BTreeMap;

use klamm_protocol::{BrokerId, SmallString};

use super::Slots;
use crate::{Partition, Topic, View};

type Counts = BTreeMap<BrokerId, usize>;

pub(super) struct Trimmer<'a> {
    view: &'a View,
    /// Each broker's replicas of the topic that is being trimmed.
    in_topic: Counts,
    total: Counts,
}

impl<'a> Trimmer<'a> {
    pub(super) fn new(view: &'a View) -> Self {
        Self {
            view,
            in_topic: Counts::new(),
            total: count(view.cluster.partitions().map(|(.., partition)| partition)),
        }
    }

    pub(super) fn begin_topic(&mut self, topic: &Topic) {
        self.in_topic = count(topic.partitions.iter());
    }

    /// Shortens the `slots` of a partition to `factor`. The empty ones go first, because they would
    /// need a copy.
    pub(super) fn trim(&mut self, name: &str, now: &Partition, slots: &mut Slots, factor: usize) {
        while slots.len() > factor {
            let empty = slots.iter().rposition(Option::is_none);
            let slot = empty.unwrap_or_else(|| self.least_needed(&name.into(), now, slots));
            if let Some(id) = slots.remove(slot) {
                for counts in [&mut self.in_topic, &mut self.total] {
                    counts.entry(id).and_modify(|count| *count -= 1);
                }
            }
        }
    }

    /// Returns the index of the replica to remove from full `slots`.
    fn least_needed(&self, name: &SmallString, now: &Partition, slots: &Slots) -> usize {
        let racks = &self.view.cluster.brokers;
        let replicas = || slots.iter().flatten();

        let worst = replicas().enumerate().max_by_key(|&(slot, id)| {
            let is_follower = now.leader != Some(*id);
            let is_out_of_sync = !now.reported_isr.contains(id);
            let is_unfit = self.view.cluster.unfit.contains(name, now.index, *id);
            let is_faulty = !self.view.is_usable(*id) || self.view.is_cordoned(*id);
            let in_same_rack = replicas()
                .filter(|other| racks.get(other) == racks.get(id))
                .count();
            let is_not_preferred = slot > 0;

            (
                is_follower,
                is_out_of_sync,
                is_unfit,
                is_faulty,
                in_same_rack,
                is_not_preferred,
                self.in_topic[id],
                self.total[id],
            )
        });
        worst.expect("the list is longer than the factor").0
    }
}

fn count<'p>(partitions: impl Iterator<Item = &'p Partition>) -> Counts {
    let mut counts = Counts::new();
    for &id in partitions.flat_map(|partition| &partition.replicas) {
        *counts.entry(id).or_default() += 1;
    }
    counts
}
