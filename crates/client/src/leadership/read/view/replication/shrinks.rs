//! Remembers the followers that leave an ISR during a measurement.
//!
//! A measurement waits for a follower that has paused. That follower can leave the ISR and rejoin
//! it meanwhile, so that the metadata before and after the wait both show it as in sync.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Cluster, PartitionId, ReplicaLag};
use klamm_protocol::BrokerId;

/// The followers that were seen to leave an ISR, by leader and partition.
#[derive(Default)]
pub(crate) struct IsrShrinks(BTreeMap<BrokerId, BTreeMap<PartitionId, BTreeSet<BrokerId>>>);

impl IsrShrinks {
    /// Removes these followers from the ISRs of `cluster`, but not from its reported ISRs.
    pub(crate) fn keep_out_of_sync(&self, cluster: &mut Cluster) {
        for ((name, index), followers) in self.0.values().flatten() {
            if let Some(partition) = cluster.partition_mut(name, *index) {
                // One of them may have been elected since.
                let leader = partition.leader;
                partition
                    .isr
                    .retain(|&id| Some(id) == leader || !followers.contains(&id));
            }
        }
    }

    /// Records the shrinks between `before` and `after`, which may lack some topics.
    pub(super) fn record(&mut self, before: &Cluster, after: &Cluster) {
        for (name, _, new) in after.partitions() {
            let Some((old, leader)) = before.partition(name, new.index).zip(new.leader) else {
                continue;
            };

            // A replica that a reassignment has removed leaves the ISR too, which is no fault.
            let has_left =
                |id: &&BrokerId| new.replicas.contains(id) && !new.reported_isr.contains(id);
            for &follower in old.reported_isr.iter().filter(has_left) {
                let partitions = self.0.entry(leader).or_default();
                let followers = partitions.entry((name.clone(), new.index)).or_default();
                followers.insert(follower);
            }
        }
    }

    /// Whether the leader of `lag` has shrunk other ISRs, so that this one is likely to follow.
    pub(super) fn may_spread_to(&self, lag: &ReplicaLag) -> bool {
        let shrunk = self.0.get(&lag.leader);
        lag.is_in_sync && shrunk.is_some_and(|shrunk| !shrunk.contains_key(&lag.partition))
    }
}
