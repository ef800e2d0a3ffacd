//! Conditions of a node's environment that an operator should see.

use std::fmt;
use std::time::Duration;

use klamm_protocol::{BrokerId, LeaderEpoch, Offset};

use crate::Endpoint;

/// A problem with a node's disk, addresses or peers, or Raft's reaction to one. The caller should
/// log it. Protocol violations are reported as an [`Incident`](crate::Incident) instead.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Diagnostic {
    /// Appends are waiting, and no flush has completed in time.
    DiskStalled {
        /// How long the appends have waited.
        waited: Duration,
    },
    /// A stalled disk has completed a flush.
    DiskRecovered {
        /// How long the appends waited.
        waited: Duration,
    },
    /// The leader resigns because its disk is stalled.
    ResignedForStall {
        /// The epoch in which the leader resigns.
        epoch: LeaderEpoch,
    },
    /// This voter could not fetch from several successive leaders.
    LeadersUnreachable {
        /// The latest of these leaders.
        leader: BrokerId,
        /// The endpoint that it advertises.
        endpoint: Endpoint,
    },
    /// A replica cannot fetch because its epoch is later than the leader's.
    FetchFromFutureEpoch {
        /// The replica.
        replica: BrokerId,
        /// The replica's epoch.
        replica_epoch: LeaderEpoch,
        /// The leader's epoch.
        epoch: LeaderEpoch,
    },
    /// The leader starts an election in a later epoch, so that a replica can fetch again.
    EpochSkipped {
        /// The replica.
        replica: BrokerId,
        /// The epoch that the leader moves to.
        epoch: LeaderEpoch,
    },
    /// A voter fetches from before an offset that it has acknowledged in this epoch.
    VoterLogRegressed {
        /// The voter.
        voter: BrokerId,
        /// The end offset that it acknowledged.
        acknowledged: Offset,
        /// Its current end offset.
        end: Offset,
    },
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskStalled { waited } => write!(
                f,
                "the metadata log disk is stalled: no flush has completed for {waited:.1?}; check \
                 the disk of the metadata log directory"
            ),
            Self::DiskRecovered { waited } => {
                write!(f, "the metadata log disk has recovered after {waited:.1?}")
            }
            Self::ResignedForStall { epoch } => write!(
                f,
                "resigning as leader of epoch {epoch}: the metadata log disk is stalled"
            ),
            Self::LeadersUnreachable { leader, endpoint } => write!(
                f,
                "cannot fetch from successive quorum leaders, most recently node {leader} at \
                 {endpoint}; check that the controllers can reach each other's \
                 advertised.listeners"
            ),
            Self::FetchFromFutureEpoch {
                replica,
                replica_epoch,
                epoch,
            } => write!(
                f,
                "node {replica} cannot fetch: its epoch {replica_epoch} is later than the \
                 leader's epoch {epoch}; see \"A node is in a later epoch\" in \
                 docs/nodes/quorum-recovery.md"
            ),
            Self::EpochSkipped { replica, epoch } => write!(
                f,
                "moving to epoch {epoch} and starting an election, so that node {replica} can \
                 fetch again"
            ),
            Self::VoterLogRegressed {
                voter,
                acknowledged,
                end,
            } => write!(
                f,
                "the metadata log of voter {voter} went backwards from offset {acknowledged} to \
                 {end}, as after a restore from a backup; check its disk, and keep the other \
                 voters running until it has caught up"
            ),
        }
    }
}
