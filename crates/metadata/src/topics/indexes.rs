//! Secondary indexes over partitions.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

use super::places::PartitionSet;
use crate::{Partition, Place};

/// Indexes of partitions by broker and by state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Indexes {
    /// For each broker, the partitions in which it is a replica, ISR member, ELR member or leader.
    /// These sets mostly overlap, so filtering one combined index is cheaper than maintaining one
    /// per role.
    pub(super) by_broker: BTreeMap<BrokerId, PartitionSet>,
    /// How many partitions there are.
    pub(super) partitions: usize,
    pub(super) leaderless: PartitionSet,
    pub(super) off_preferred: PartitionSet,
    pub(super) reassigning: PartitionSet,
}

impl Indexes {
    /// The partitions that reference the broker.
    pub(super) fn of_broker(&self, broker: BrokerId) -> Option<&PartitionSet> {
        self.by_broker.get(&broker)
    }

    /// Updates the indexes after a partition changes from `old` to `new`.
    pub(super) fn replace(
        &mut self,
        place: Place,
        old: Option<&Partition>,
        new: Option<&Partition>,
    ) {
        self.partitions = self.partitions + usize::from(new.is_some()) - usize::from(old.is_some());
        // Most changes keep the members; their entries stay untouched.
        let lost = |a: Option<&Partition>, b: Option<&Partition>| -> Vec<BrokerId> {
            let is_in_b = |broker| b.is_some_and(|b| b.members().any(|member| member == broker));
            let members = a.into_iter().flat_map(Partition::members);
            members.filter(|broker| !is_in_b(*broker)).collect()
        };
        for broker in lost(old, new) {
            if let Some(places) = self.by_broker.get_mut(&broker) {
                places.remove(place);
                if places.is_empty() {
                    self.by_broker.remove(&broker);
                }
            }
        }
        for broker in lost(new, old) {
            self.by_broker.entry(broker).or_default().insert(place);
        }
        let keep = |set: &mut PartitionSet, is_in: fn(&Partition) -> bool| match (
            old.is_some_and(is_in),
            new.is_some_and(is_in),
        ) {
            (false, true) => set.insert(place),
            (true, false) => set.remove(place),
            _ => {}
        };
        keep(&mut self.leaderless, |p| p.leader().known().is_none());
        keep(&mut self.off_preferred, |p| {
            p.preferred_leader().is_some_and(|b| b != p.leader())
        });
        keep(&mut self.reassigning, Partition::is_reassigning);
    }
}
