//! The disk space that is available to new replicas.

mod volumes;

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

use self::volumes::{Volume, log_bytes, open_volumes};
use crate::health::risks::NEARLY_FULL_PERCENT;
use crate::{BrokerState, PartitionId, View};

/// The part of a volume that copies leave free, because the logs keep growing meanwhile.
const HEADROOM_PERCENT: u64 = 5;
const MAX_HEADROOM_BYTES: u64 = 10 << 30;

/// The space in those log directories of a broker that accept replicas.
///
/// Kafka puts a new replica into the directory with the fewest partitions, whatever its free space,
/// and directories can share a volume. Every limit therefore assumes that one volume receives all
/// copies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskSpace {
    /// The free space of all volumes. Directories that appear to share a volume count once.
    pub free_bytes: u64,
    /// The free space if all directories that may be on separate volumes are. More than this cannot
    /// fit, but less may not fit either.
    pub most_free_bytes: u64,
    /// The free space of the fullest log directory.
    pub least_free_bytes: u64,
    /// The bytes that running reassignments have yet to copy to the broker.
    pub pending_bytes: u64,
    /// The size of all logs of the broker.
    stored_bytes: u64,
    volumes: Vec<Volume>,
}

impl DiskSpace {
    /// Returns the bytes that further copies may take together, even if they and the running ones
    /// all go to one volume. It keeps 5% of that volume free, or at most 10 GiB, except from copies
    /// that need less than 1% of the free space.
    pub fn room(&self) -> u64 {
        let spare = |volume: &Volume| {
            let total = volume.total_bytes.unwrap_or_default();
            let headroom = (total / 100 * HEADROOM_PERCENT).min(MAX_HEADROOM_BYTES);
            volume.free_bytes.saturating_sub(headroom)
        };
        let least_spare = self.volumes.iter().map(spare).min().unwrap_or_default();

        least_spare
            .max(self.negligible_bytes())
            .saturating_sub(self.pending_bytes)
    }

    /// Returns the highest percentage that a volume can reach once the broker has also received
    /// `incoming_bytes`, if that is at least 90.
    pub fn nearly_full_percent(&self, incoming_bytes: u64) -> Option<u128> {
        let incoming = u128::from(self.pending_bytes) + u128::from(incoming_bytes);
        let percents = self.volumes.iter().filter_map(|volume| {
            let total = volume.total_bytes?;
            let used = u128::from(total.saturating_sub(volume.free_bytes));
            ((used + incoming) * 100).checked_div(total.into())
        });
        percents
            .max()
            .filter(|&percent| percent >= NEARLY_FULL_PERCENT)
    }

    /// Returns the most bytes that a rebalance or a fill may copy to the broker, so that every
    /// volume stays below 90%.
    pub(super) fn placement_limit(&self) -> u64 {
        let spare = |volume: &Volume| {
            let Some(total) = volume.total_bytes.filter(|&total| total > 0) else {
                return volume.free_bytes;
            };
            let highest_use = (u128::from(total) * NEARLY_FULL_PERCENT - 1) / 100;
            let used = total.saturating_sub(volume.free_bytes);
            (highest_use as u64).saturating_sub(used)
        };
        let least_spare = self.volumes.iter().map(spare).min().unwrap_or_default();

        // The present logs count too, or every run would add another negligible part.
        let negligible = self.negligible_bytes().saturating_sub(self.stored_bytes);
        least_spare
            .max(negligible)
            .saturating_sub(self.pending_bytes)
    }

    /// Returns the bytes that the broker's logs could take. It omits what other files use, and is
    /// unknown if directories may or may not share a volume.
    pub(super) fn capacity_bytes(&self) -> Option<u64> {
        let bytes = self.stored_bytes.saturating_add(self.free_bytes);
        (bytes > 0 && self.free_bytes == self.most_free_bytes).then_some(bytes)
    }

    /// Like [`Self::nearly_full_percent`], if the copies spread evenly over the directories.
    pub(super) fn likely_full_percent(&self, incoming_bytes: u64) -> Option<u128> {
        let disks = self.volumes.iter().map(Volume::most_disks).sum::<u64>();
        self.nearly_full_percent(incoming_bytes / disks.max(1))
    }

    /// Whether the copies can spread over several volumes, so that another run may find more room.
    pub fn may_have_several_volumes(&self) -> bool {
        self.most_free_bytes > self.least_free_bytes
    }

    /// A large volume that others share can be nearly full, and still have ample space for Kafka.
    fn negligible_bytes(&self) -> u64 {
        self.least_free_bytes / 100
    }

    fn of(broker: &BrokerState) -> Option<Self> {
        let dirs = broker.log_dirs.iter().flatten();
        let dirs: Vec<_> = dirs.map(|dir| (dir, log_bytes(dir))).collect();

        let volumes = open_volumes(&dirs);
        let free = volumes.iter().map(|volume| volume.free_bytes);
        let most_free = volumes
            .iter()
            .map(|volume| volume.free_bytes.saturating_mul(volume.most_disks()));
        let stored = dirs.iter().map(|&(_, bytes)| bytes);

        Some(Self {
            least_free_bytes: free.clone().min()?,
            free_bytes: free.fold(0, u64::saturating_add),
            most_free_bytes: most_free.fold(0, u64::saturating_add),
            pending_bytes: 0,
            stored_bytes: stored.fold(0, u64::saturating_add),
            volumes,
        })
    }

    /// Returns the size that each directory reports, in ascending order.
    fn directory_sizes(&self) -> Vec<Option<u64>> {
        let mut sizes = Vec::new();
        for volume in &self.volumes {
            sizes.extend((0..volume.directories).map(|_| volume.total_bytes));
        }
        sizes.sort_unstable();
        sizes
    }
}

impl View {
    /// Returns the disk space of the brokers that report it, as Kafka 3.3 and later do.
    pub fn disk_space(&self) -> BTreeMap<BrokerId, DiskSpace> {
        let mut space: BTreeMap<_, _> = self
            .brokers
            .iter()
            .filter_map(|(&id, broker)| Some((id, DiskSpace::of(broker)?)))
            .collect();

        // The empty disks of a new broker look like one volume, but those of its peers do not.
        let separate_disks: Vec<_> = space
            .values()
            .filter(|space| space.volumes.iter().all(|volume| volume.directories == 1))
            .map(DiskSpace::directory_sizes)
            .collect();
        for space in space.values_mut() {
            let is_uncertain = space.free_bytes < space.most_free_bytes;
            if is_uncertain && separate_disks.contains(&space.directory_sizes()) {
                space.free_bytes = space.most_free_bytes;
            }
        }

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
}

pub(super) fn replica_bytes(broker: &BrokerState, id: &PartitionId) -> Option<u64> {
    let mut dirs = broker.log_dirs.iter().flatten();
    dirs.find_map(|dir| dir.replicas.get(id).copied())
}
