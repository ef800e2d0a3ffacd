//! The disk space that is available to new replicas.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

use crate::risks::NEARLY_FULL_PERCENT;
use crate::{BrokerState, PartitionId, View};

/// The space in those log directories of a broker that accept replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskSpace {
    /// The free space. It is an upper bound, because log directories can share a file system.
    pub free_bytes: u64,
    /// The free space of the fullest log directory.
    pub least_free_bytes: u64,
    /// The bytes that running reassignments have yet to copy to the broker.
    pub pending_bytes: u64,
    total_bytes: u64,
}

impl DiskSpace {
    /// Returns the percentage in use once the broker has also received `incoming_bytes`, if that
    /// is 90 or more.
    pub fn nearly_full_percent(&self, incoming_bytes: u64) -> Option<u128> {
        let used = self.total_bytes.saturating_sub(self.free_bytes);
        let used = u128::from(used) + u128::from(self.pending_bytes) + u128::from(incoming_bytes);
        let percent = (used * 100).checked_div(self.total_bytes.into())?;
        (percent >= NEARLY_FULL_PERCENT).then_some(percent)
    }

    fn of(broker: &BrokerState) -> Option<Self> {
        let dirs = broker.log_dirs.iter().flatten();
        let dirs = dirs.filter(|dir| dir.error.is_none() && !dir.is_cordoned);
        let free = dirs.clone().filter_map(|dir| dir.usable_bytes);
        let total = dirs.filter_map(|dir| dir.total_bytes);
        Some(Self {
            least_free_bytes: free.clone().min()?,
            free_bytes: free.fold(0, u64::saturating_add),
            pending_bytes: 0,
            total_bytes: total.fold(0, u64::saturating_add),
        })
    }
}

impl View {
    /// Returns the disk space of the brokers that report it, as Kafka 3.3 and later do.
    pub fn disk_space(&self) -> BTreeMap<BrokerId, DiskSpace> {
        let brokers = self.brokers.iter();
        let mut space: BTreeMap<_, _> = brokers
            .filter_map(|(&id, broker)| Some((id, DiskSpace::of(broker)?)))
            .collect();
        let running = self.reassignments.keys();
        for (id, pending) in running.flat_map(|it| self.pending_bytes(it)) {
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
        running.flat_map(|it| &it.adding).map(move |broker| {
            let state = self.brokers.get(broker);
            let copied = state.and_then(|it| replica_bytes(it, id));
            (*broker, size.saturating_sub(copied.unwrap_or_default()))
        })
    }

    /// Returns the size of the leader's log, or else of the largest replica that was reported.
    pub fn partition_bytes(&self, id: &PartitionId) -> Option<u64> {
        let bytes = |broker| replica_bytes(broker, id);
        let leader = self.cluster.partition(&id.0, id.1).and_then(|it| it.leader);
        leader
            .and_then(|leader| bytes(self.brokers.get(&leader)?))
            .or_else(|| self.brokers.values().filter_map(bytes).max())
    }
}

fn replica_bytes(broker: &BrokerState, id: &PartitionId) -> Option<u64> {
    let mut dirs = broker.log_dirs.iter().flatten();
    dirs.find_map(|dir| dir.replicas.get(id).copied())
}
