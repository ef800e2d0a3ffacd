//! Finds the cause of a partition's problem.

use klamm_protocol::{BrokerId, SmallString};

use super::Cause;
use super::findings::fault_cause;
use crate::{Partition, PartitionId, View};

impl View {
    /// Explains why a partition lacks a leader or in-sync replicas.
    pub(super) fn cause(&self, name: &SmallString, partition: &Partition) -> Cause {
        if partition.has_unlisted_leader() {
            return Cause::MissingListener;
        }

        // A failure comes before any other cause.
        let key = (name.clone(), partition.index);
        let most_serious = partition
            .replicas
            .iter()
            .filter(|id| !partition.isr.contains(id))
            .map(|&id| self.out_of_sync_cause(&key, partition, id))
            .min_by_key(|cause| (!cause.is_failure(), cause.clone()));

        match most_serious {
            Some(cause) => cause,
            None if partition.leader.is_some() => Cause::TooFewReplicas,
            None => Cause::NoEligibleLeader,
        }
    }

    /// Explains why the replica on broker `id` is not in the ISR.
    fn out_of_sync_cause(&self, key: &PartitionId, partition: &Partition, id: BrokerId) -> Cause {
        let reassignment = self.reassignments.get(key);
        if reassignment.is_some_and(|reassignment| reassignment.adding.contains(&id)) {
            return Cause::Reassignment;
        }

        let Some(broker) = self.brokers.get(&id) else {
            let (cause, _) = self.absence(id);
            return cause;
        };
        if !broker.status.is_usable() {
            return fault_cause(id, broker);
        }
        if partition.offline.contains(&id) {
            return Cause::LogDirFailed(id);
        }

        let Some(leader) = partition.leader else {
            return Cause::NoEligibleLeader;
        };

        // No follower can catch up with a hung leader.
        if self.hang(leader).is_some() {
            return fault_cause(leader, &self.brokers[&leader]);
        }

        let stalled_link = self
            .stalled_links
            .iter()
            .find(|link| link.follower == Some(id) && link.partitions.contains(key));
        if let Some(link) = stalled_link {
            return link.cause();
        }
        if self.left_out.contains_key(&(leader, id)) {
            return Cause::IsrStuck(leader);
        }

        if broker.is_throttled {
            Cause::Throttled(id)
        } else {
            Cause::ReplicasLagging(id)
        }
    }
}
