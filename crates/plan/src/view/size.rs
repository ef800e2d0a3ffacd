//! The size of a partition's log, which a view may not show.

use std::iter::Sum;
use std::ops::Add;

use klamm_protocol::BrokerId;

use crate::{BrokerState, PartitionId, View};

/// The bytes in a log, or in several together. It has no default, so that an unknown size cannot
/// become zero unnoticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogSize {
    /// The leader or an in-sync follower has reported this size.
    Known(u64),
    /// The size can be far larger than this, for example because only a lagging replica was read.
    AtLeast(u64),
    /// Nothing shows the size.
    Unknown,
}

impl LogSize {
    /// Returns the size, if it is known.
    pub fn known(self) -> Option<u64> {
        match self {
            Self::Known(bytes) => Some(bytes),
            Self::AtLeast(_) | Self::Unknown => None,
        }
    }

    /// Whether this is the whole size, and not only a lower bound.
    pub fn is_known(self) -> bool {
        self.known().is_some()
    }

    /// Returns the bytes that the log is certain to have. This can prove that a log does not fit on
    /// a disk, but never that it fits.
    pub fn lower_bound(self) -> u64 {
        match self {
            Self::Known(bytes) | Self::AtLeast(bytes) => bytes,
            Self::Unknown => 0,
        }
    }

    pub(crate) fn at_least(bytes: u64) -> Self {
        match bytes {
            0 => Self::Unknown,
            _ => Self::AtLeast(bytes),
        }
    }

    fn minus(self, bytes: u64) -> Self {
        match self {
            Self::Known(size) => Self::Known(size.saturating_sub(bytes)),
            _ => Self::at_least(self.lower_bound().saturating_sub(bytes)),
        }
    }
}

impl Add for LogSize {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let bytes = self.lower_bound().saturating_add(other.lower_bound());
        if self.is_known() && other.is_known() {
            Self::Known(bytes)
        } else {
            Self::at_least(bytes)
        }
    }
}

impl Sum for LogSize {
    fn sum<I: Iterator<Item = Self>>(sizes: I) -> Self {
        sizes.fold(Self::Known(0), Add::add)
    }
}

impl View {
    /// Returns the size of the leader's log, or else of the largest replica that was reported. That
    /// is only a lower bound unless an in-sync replica was reported too.
    pub fn partition_size(&self, id: &PartitionId) -> LogSize {
        let reported = |broker: &BrokerId| self.brokers.get(broker)?.replica_bytes(id);
        let partition = self.cluster.partition(&id.0, id.1);
        if let Some(bytes) = partition.and_then(|partition| reported(&partition.leader?)) {
            return LogSize::Known(bytes);
        }

        let Some(largest) = self.brokers.keys().filter_map(reported).max() else {
            return LogSize::Unknown;
        };
        let mut in_sync = partition
            .iter()
            .flat_map(|partition| &partition.reported_isr);
        if in_sync.any(|broker| reported(broker).is_some()) {
            LogSize::Known(largest)
        } else {
            LogSize::at_least(largest)
        }
    }

    /// Iterates over what each new replica of a running reassignment has yet to copy, if the
    /// partition has this `size`.
    pub(crate) fn pending_copies(
        &self,
        id: &PartitionId,
        size: LogSize,
    ) -> impl Iterator<Item = (BrokerId, LogSize)> {
        let running = self.reassignments.get(id).into_iter();
        running
            .flat_map(|running| &running.adding)
            .map(move |broker| {
                // A replica that was not reported may have to copy the whole log.
                let state = self.brokers.get(broker);
                let copied = state.and_then(|state| state.replica_bytes(id));
                (*broker, copied.map_or(size, |copied| size.minus(copied)))
            })
    }
}

impl BrokerState {
    /// Returns the size of the broker's replica of a partition, if the broker has reported it.
    pub(crate) fn replica_bytes(&self, id: &PartitionId) -> Option<u64> {
        let mut dirs = self.log_dirs.iter().flatten();
        dirs.find_map(|dir| dir.replicas.get(id).copied())
    }
}
