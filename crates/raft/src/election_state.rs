//! The persistent election state.

use klamm_protocol::{BrokerId, LeaderEpoch};

use crate::ReplicaKey;

/// The election state that survives a restart, stored in the `quorum-state` file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionState {
    /// The latest epoch that the node has seen.
    pub epoch: LeaderEpoch,
    /// The leader of `epoch`, if known.
    pub leader: Option<BrokerId>,
    /// The candidate that this node voted for in `epoch`, if any.
    pub voted: Option<ReplicaKey>,
}
