//! The disk space that is available to new replicas.

mod volumes;

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

pub(crate) use self::volumes::{Volume, log_bytes, volumes_by_figures};
use crate::health::risks::NEARLY_FULL_PERCENT;
use crate::{BrokerState, Partition, PartitionId, View};

/// The space in those log directories of a broker that accept replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskSpace {
    /// The free space of all volumes. Directories that appear to share a volume count once.
    pub free_bytes: u64,
    /// The free space if all directories that may be on separate volumes are. More than this cannot
    /// fit, but less may not fit either.
    pub most_free_bytes: u64,
    /// The bytes that running reassignments have yet to copy to the broker.
    pub pending_bytes: u64,
    /// The size of all logs of the broker.
    stored_bytes: u64,
    volumes: Vec<Volume>,
}

impl DiskSpace {
    /// Returns the percentage that a volume must reach if the broker receives `incoming_bytes`, of
    /// which one replica has `largest_bytes`, if that is at least 90.
    pub fn nearly_full_percent(&self, incoming_bytes: u64, largest_bytes: u64) -> Option<u128> {
        let mut all_used = u128::from(self.pending_bytes) + u128::from(incoming_bytes);
        let mut all_total = 0;
        let mut with_largest = u128::MAX;
        for volume in &self.volumes {
            let total = volume.total_bytes?;
            let used = u128::from(total.saturating_sub(volume.free_bytes));
            let percent = ((used + u128::from(largest_bytes)) * 100).checked_div(total.into())?;
            with_largest = with_largest.min(percent);

            let disks = u128::from(volume.most_disks());
            all_used += used * disks;
            all_total += u128::from(total) * disks;
        }

        let mean = (all_used * 100).checked_div(all_total)?;
        Some(mean.max(with_largest)).filter(|&percent| percent >= NEARLY_FULL_PERCENT)
    }

    /// Returns the bytes that the broker's logs could take. It omits what other files use, and is
    /// unknown if directories may or may not share a volume.
    pub(super) fn capacity_bytes(&self) -> Option<u64> {
        let bytes = self.stored_bytes.saturating_add(self.free_bytes);
        (bytes > 0 && !self.is_uncertain()).then_some(bytes)
    }

    /// Whether some directories that count as one volume may be several.
    pub(super) fn is_uncertain(&self) -> bool {
        self.free_bytes < self.most_free_bytes
    }

    fn of(broker: &BrokerState, mut volumes: Vec<Volume>) -> Option<Self> {
        volumes.retain(|volume| !volume.open_dirs.is_empty());
        let free = volumes.iter().map(|volume| volume.free_bytes);
        let most_free = volumes
            .iter()
            .map(|volume| volume.free_bytes.saturating_mul(volume.most_disks()));
        let stored = broker.log_dirs.iter().flatten().map(log_bytes);

        Some(Self {
            free_bytes: free.reduce(u64::saturating_add)?,
            most_free_bytes: most_free.fold(0, u64::saturating_add),
            pending_bytes: 0,
            stored_bytes: stored.fold(0, u64::saturating_add),
            volumes,
        })
    }
}

impl View {
    /// Returns the disk space of the brokers that report it, as Kafka 3.3 and later do.
    pub fn disk_space(&self) -> BTreeMap<BrokerId, DiskSpace> {
        let mut space: BTreeMap<_, _> = self
            .volumes()
            .into_iter()
            .filter_map(|(id, volumes)| Some((id, DiskSpace::of(&self.brokers[&id], volumes)?)))
            .collect();

        let running = self.reassignments.keys();
        for (id, pending) in running.flat_map(|partition| self.pending_bytes(partition)) {
            if let Some(space) = space.get_mut(&id) {
                space.pending_bytes = space.pending_bytes.saturating_add(pending);
            }
        }
        space
    }

    /// Iterates over the bytes that each new replica of a running reassignment has yet to copy.
    pub fn pending_bytes(&self, id: &PartitionId) -> impl Iterator<Item = (BrokerId, u64)> {
        let size = self.partition_bytes(id).unwrap_or_default();
        let running = self.reassignments.get(id).into_iter();
        running
            .flat_map(|running| &running.adding)
            .map(move |broker| {
                let state = self.brokers.get(broker);
                let copied = state.and_then(|state| replica_bytes(state, id));
                (*broker, size.saturating_sub(copied.unwrap_or_default()))
            })
    }

    /// Returns the size of the leader's log, or else of the largest replica that was reported.
    pub fn partition_bytes(&self, id: &PartitionId) -> Option<u64> {
        let bytes = |broker| replica_bytes(broker, id);
        let leader = self
            .cluster
            .partition(&id.0, id.1)
            .and_then(|partition| partition.leader);
        leader
            .and_then(|leader| bytes(self.brokers.get(&leader)?))
            .or_else(|| self.brokers.values().filter_map(bytes).max())
    }

    /// Whether an in-sync replica reports the partition's size. Any other can be far smaller.
    pub(crate) fn is_size_known(&self, id: &PartitionId, partition: &Partition) -> bool {
        let mut in_sync = partition.reported_isr.iter();
        in_sync.any(|broker| {
            let state = self.brokers.get(broker);
            state.is_some_and(|state| replica_bytes(state, id).is_some())
        })
    }
}

pub(super) fn replica_bytes(broker: &BrokerState, id: &PartitionId) -> Option<u64> {
    let mut dirs = broker.log_dirs.iter().flatten();
    dirs.find_map(|dir| dir.replicas.get(id).copied())
}
