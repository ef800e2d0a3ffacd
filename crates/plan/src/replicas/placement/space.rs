//! The disk space that is available to new replicas.

mod volumes;

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

pub(crate) use self::volumes::{Volume, log_bytes, volumes_by_figures};
use crate::health::risks::NEARLY_FULL_PERCENT;
use crate::{BrokerState, LogSize, View};

/// The space in those log directories of a broker that accept replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskSpace {
    /// The free space of all volumes. Directories that appear to share a volume count once.
    pub free_bytes: u64,
    /// The free space if all directories that may be on separate volumes are. More than this cannot
    /// fit, but less may not fit either.
    pub most_free_bytes: u64,
    /// What running reassignments have yet to copy to the broker.
    pub pending: LogSize,
    /// The size of all logs of the broker.
    stored_bytes: u64,
    volumes: Vec<Volume>,
}

impl DiskSpace {
    /// Returns the percentage that a volume must reach if the broker receives `incoming_bytes`, of
    /// which one replica has `largest_bytes`, if that is at least 90.
    pub fn nearly_full_percent(&self, incoming_bytes: u64, largest_bytes: u64) -> Option<u128> {
        let mut all_used = u128::from(self.pending.lower_bound()) + u128::from(incoming_bytes);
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
            pending: LogSize::Known(0),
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

        for id in self.reassignments.keys() {
            for (broker, pending) in self.pending_copies(id, self.partition_size(id)) {
                if let Some(space) = space.get_mut(&broker) {
                    space.pending = space.pending + pending;
                }
            }
        }
        space
    }
}
