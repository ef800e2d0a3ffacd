//! The disk space that is available to new replicas.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

use crate::risks::NEARLY_FULL_PERCENT;
use crate::{BrokerState, PartitionId, View};

/// The part of a volume that copies leave free, because the logs keep growing meanwhile.
const HEADROOM_PERCENT: u64 = 5;
const MAX_HEADROOM_BYTES: u64 = 10 << 30;

/// The space in those log directories of a broker that accept replicas.
///
/// Kafka puts a new replica into the directory with the fewest partitions, whatever its free space.
/// The fullest directory therefore decides what fits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskSpace {
    /// The free space of all directories. More than this cannot fit, but less may not fit either.
    pub free_bytes: u64,
    /// The free space of the fullest log directory.
    pub least_free_bytes: u64,
    /// The bytes that running reassignments have yet to copy to the broker.
    pub pending_bytes: u64,
    /// The size of the fullest directory's volume.
    volume_bytes: u64,
    directories: u128,
}

impl DiskSpace {
    /// Returns the bytes that further copies may take together, even if they and the running ones
    /// all go to the fullest directory. It keeps 5% of that volume free, or at most 10 GiB,
    /// except from copies that need less than 1% of the free space.
    pub fn room(&self) -> u64 {
        let headroom = (self.volume_bytes / 100 * HEADROOM_PERCENT).min(MAX_HEADROOM_BYTES);
        let spare = self.least_free_bytes.saturating_sub(headroom);
        spare
            .max(self.negligible_bytes())
            .saturating_sub(self.pending_bytes)
    }

    /// Estimates the percentage of the fullest directory that is in use once the broker has also
    /// received `incoming_bytes`, in equal parts for its directories. Returns it from 90 up.
    pub fn nearly_full_percent(&self, incoming_bytes: u64) -> Option<u128> {
        let incoming = u128::from(self.pending_bytes) + u128::from(incoming_bytes);
        let used = u128::from(self.volume_bytes.saturating_sub(self.least_free_bytes));
        let used = used + incoming / self.directories;
        let percent = (used * 100).checked_div(self.volume_bytes.into())?;
        (percent >= NEARLY_FULL_PERCENT).then_some(percent)
    }

    /// Whether a broker that is being filled should stop short of `incoming_bytes`.
    pub(super) fn is_exhausted_by(&self, incoming_bytes: u64) -> bool {
        incoming_bytes > self.negligible_bytes()
            && self.nearly_full_percent(incoming_bytes).is_some()
    }

    /// A large volume that others share can be nearly full, and still have ample space for Kafka.
    fn negligible_bytes(&self) -> u64 {
        self.least_free_bytes / 100
    }

    fn of(broker: &BrokerState) -> Option<Self> {
        let volumes = broker
            .log_dirs
            .iter()
            .flatten()
            .filter(|dir| dir.error.is_none() && !dir.is_cordoned)
            .filter_map(|dir| Some((dir.usable_bytes?, dir.total_bytes)));
        let (least_free_bytes, volume_bytes) = volumes.clone().min()?;

        Some(Self {
            free_bytes: volumes
                .clone()
                .fold(0, |sum, (free, _)| sum.saturating_add(free)),
            least_free_bytes,
            pending_bytes: 0,
            volume_bytes: volume_bytes.unwrap_or_default(),
            directories: volumes.count() as u128,
        })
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

fn replica_bytes(broker: &BrokerState, id: &PartitionId) -> Option<u64> {
    let mut dirs = broker.log_dirs.iter().flatten();
    dirs.find_map(|dir| dir.replicas.get(id).copied())
}
