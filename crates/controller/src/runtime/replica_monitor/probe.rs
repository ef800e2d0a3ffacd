//! The requests and responses of replica probes.

use std::time::Duration;

use klamm_metadata::{Broker, Partition, Place};
use klamm_protocol::{EpochEnd, LeaderEpoch, Offset, PartitionEpoch};
use klamm_replica::LogPosition;
use thiserror::Error;

use crate::{Now, View};

/// A request to read the positions of some of a broker's replicas.
///
/// The caller must send its requests one at a time and never retry them. Each can block one of the
/// broker's request handlers, and a client timeout does not free that handler.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReplicaProbe {
    /// The controller's Raft epoch, and a sequence number within it.
    pub(super) id: (LeaderEpoch, u64),
    pub(super) sent: Now,
    /// The registration of the broker to probe. The broker may be fenced.
    pub broker: Broker,
    /// What to read, at most once for each partition. If empty, the caller only connects.
    pub replicas: Vec<ProbedReplica>,
}

impl ReplicaProbe {
    /// The time after which the caller must report [`ProbeFailure::TimedOut`]. It is long, because
    /// the next probe can block another request handler. No decision waits for it.
    pub const TIMEOUT: Duration = Duration::from_secs(120);
}

/// One replica in a [`ReplicaProbe`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ProbedReplica {
    /// The partition.
    pub place: Place,
    /// The name of its topic.
    pub topic: String,
    /// What to read.
    pub query: ReplicaQuery,
    partition_epoch: PartitionEpoch,
    /// The last known end offset of the leader when the probe was sent. A working follower has
    /// reached it by the time that it responds.
    pub(super) target: Option<Offset>,
}

impl ProbedReplica {
    pub(super) fn new(view: &View<'_>, place: Place, query: ReplicaQuery) -> Option<Self> {
        let topic = view.image().topics().by_id(place.topic)?;
        Some(Self {
            place,
            topic: topic.name().to_owned(),
            query,
            partition_epoch: topic.partition(place.index)?.partition_epoch(),
            target: None,
        })
    }

    pub(super) fn with_target(self, target: Option<Offset>) -> Self {
        Self { target, ..self }
    }

    /// Whether `reading` describes `partition` in its current state. Neither the controller's nor
    /// the broker's metadata may differ from that of the request.
    pub(super) fn is_current(&self, partition: &Partition, reading: &ReplicaReading) -> bool {
        self.partition_epoch == partition.partition_epoch()
            && match *reading {
                ReplicaReading::Offsets { leader_epoch, .. }
                | ReplicaReading::Position { leader_epoch, .. } => {
                    leader_epoch == partition.leader_epoch()
                }
                // It follows a position from the same leader epoch, in which no log changes.
                ReplicaReading::EpochEnd(_) => true,
            }
    }
}

/// What a probe reads from a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaQuery {
    /// The log end offset, as [`ReplicaReading::Offsets`].
    LogEnd,
    /// The log end offset and then the high watermark, as [`ReplicaReading::Offsets`].
    LeaderOffsets,
    /// A [`ReplicaReading::Position`].
    Position,
    /// Where this leader epoch ends in the log, as [`ReplicaReading::EpochEnd`].
    EpochEnd(LeaderEpoch),
}

impl ReplicaQuery {
    pub(super) fn is_for_election(self) -> bool {
        matches!(self, Self::Position | Self::EpochEnd(_))
    }
}

/// A replica's response to a [`ReplicaQuery`]. A replica that returns an error has no reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaReading {
    /// The offsets of a leader or a follower.
    Offsets {
        /// The partition's leader epoch as the broker knows it.
        leader_epoch: LeaderEpoch,
        /// The log end offset.
        end: Offset,
        /// The high watermark, if it was requested and the leader reports it.
        high_watermark: Option<Offset>,
    },
    /// Where the log of a leaderless partition ends.
    Position {
        /// The partition's leader epoch as the broker knows it.
        leader_epoch: LeaderEpoch,
        /// The end offset, and the epoch of the last record.
        position: LogPosition,
    },
    /// The log's largest epoch that does not exceed the requested one, and its end offset.
    EpochEnd(Option<EpochEnd>),
}

/// Why a [`ReplicaProbe`] failed as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ProbeFailure {
    /// The broker has no usable listener, rejects the credentials, denies access to a topic, does
    /// not support a request, or cannot be shown to be the registered broker.
    #[error("{0}")]
    Denied(String),
    /// The connection failed, as it does while a broker is starting.
    #[error("{0}")]
    Disconnected(String),
    /// The broker accepted the connection, but did not respond.
    #[error("the broker did not respond within {} s", ReplicaProbe::TIMEOUT.as_secs())]
    TimedOut,
}
