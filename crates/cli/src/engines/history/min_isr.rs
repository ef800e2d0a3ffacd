//! Compares a partition's ISR with the min ISR that the metadata log has for it.

use klamm_metadata::{Configs, Partition};

pub(super) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MinIsr {
    Met,
    Below,
    /// The ISR is incomplete, and the min ISR is only in the brokers' files. The log always has a
    /// cluster default if ELR is enabled.
    Unknown {
        /// Whether at most one replica is in sync, which is below the usual min ISR of 2.
        is_single: bool,
    },
}

impl MinIsr {
    pub(super) fn of(configs: &Configs, topic: &str, partition: &Partition) -> Self {
        // Only with ELR does the last replica leave the ISR. A partition with a min ISR of 1 is
        // then leaderless, which is counted separately.
        let in_sync = partition.isr().len().max(1);

        // A leader caps the min ISR at the number of replicas.
        if in_sync >= partition.replicas().len() {
            return Self::Met;
        }

        let leader = partition.leader().known().or(partition.preferred_leader());
        let value = leader.and_then(|id| configs.topic_value(topic, id, MIN_INSYNC_REPLICAS));
        match value.and_then(|value| value.trim().parse::<usize>().ok()) {
            Some(min_isr) if in_sync < min_isr => Self::Below,
            Some(_) => Self::Met,
            None => Self::Unknown {
                is_single: in_sync == 1,
            },
        }
    }
}
