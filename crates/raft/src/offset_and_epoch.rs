//! Log positions and snapshot ids.

use std::fmt;

use klamm_protocol::{LeaderEpoch, Offset};

/// A log position or snapshot id: an end offset and the epoch of the preceding record.
///
/// Values are ordered as Raft compares logs: by epoch, then by offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OffsetAndEpoch {
    /// The epoch of the last record before the offset; 0 for an empty log.
    pub epoch: LeaderEpoch,
    /// The offset after the last record.
    pub offset: Offset,
}

impl OffsetAndEpoch {
    /// The id of the bootstrap snapshot. It is never replicated; the leader copies its content into
    /// the log.
    pub const BOOTSTRAP: Self = Self {
        epoch: LeaderEpoch(0),
        offset: Offset(0),
    };
}

impl fmt::Display for OffsetAndEpoch {
    /// Formats the id as in snapshot file names.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:010}", self.offset.0, self.epoch.0)
    }
}
