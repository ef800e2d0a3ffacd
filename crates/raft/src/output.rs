//! Outputs and errors of the state machine.

use bytes::Bytes;
use klamm_protocol::{ApiKey, BrokerId, ErrorCode, LeaderEpoch, Offset};
use thiserror::Error;

use crate::{
    AnswerId, ControlError, ElectionState, Node, OffsetAndEpoch, Request, RequestId, Response,
};

/// The placeholder node id of the first bootstrap server. The next servers get -3, -4 and so on.
pub(crate) const FIRST_BOOTSTRAP_ID: i32 = -2;

/// An action for the caller to perform. Outputs must be processed in order.
#[derive(Debug)]
pub enum Output {
    /// Write the `quorum-state` file. It must be durable before any later output is processed.
    Persist(ElectionState),
    /// Append these batches to the log, and call [`Raft::flushed`](crate::Raft::flushed) once they
    /// are durable. Later outputs need not wait for the flush.
    Append(Append),
    /// Truncate the log to this offset.
    Truncate(Offset),
    /// Send a request and pass the result to
    /// [`Raft::handle_response`](crate::Raft::handle_response).
    Send(Send),
    /// Respond to an inbound request.
    Answer(Answer),
    /// Write a snapshot chunk fetched from the leader. A chunk at position 0 starts a new download
    /// and discards any partial one.
    WriteSnapshot(SnapshotPart),
    /// Finalize and fsync the downloaded snapshot, then replace the log with an empty one that
    /// starts at the snapshot's end offset. The next input must be
    /// [`Raft::snapshot_installed`](crate::Raft::snapshot_installed).
    InstallSnapshot(OffsetAndEpoch),
    /// Records before this offset are committed.
    HighWatermark(Offset),
    /// The epoch or its known leader changed.
    Leadership(Leadership),
    /// A non-fatal problem that the caller should log.
    Incident(Incident),
}

/// Batches to append, with offsets and epochs already assigned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The id to pass to `Raft::flushed` once this append is durable.
    pub id: AppendId,
    /// The first record's offset, equal to the previous log end offset.
    pub base: Offset,
    /// The log end offset after the append.
    pub end: Offset,
    /// The encoded record batches, concatenated.
    pub batches: Bytes,
}

/// A monotonically increasing id for an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AppendId(pub u64);

/// A request to send.
#[derive(Clone, Debug, PartialEq)]
pub struct Send {
    /// The id to pass to `Raft::handle_response` with the result of this request.
    pub id: RequestId,
    /// The destination.
    pub to: Node,
    /// The request, to be sent in the highest version that both nodes support.
    pub request: Request,
}

/// The response to an inbound request.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    /// The id of the inbound request.
    pub id: AnswerId,
    /// The response, without record data.
    pub response: Response,
    /// The log or snapshot range that the caller must read and attach to the response, if any.
    pub read: Option<Read>,
}

/// A range of the log or of a snapshot that the caller must read and attach to a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// Complete log batches, for a Fetch response.
    Log {
        /// The fetch offset. Reading starts at the batch that contains it.
        from: Offset,
        /// The size limit in bytes. The first batch is read even if it is larger.
        max_bytes: u32,
    },
    /// Snapshot bytes, for a FetchSnapshot response.
    Snapshot {
        /// The snapshot id.
        id: OffsetAndEpoch,
        /// The byte position to read from.
        position: u64,
        /// The size limit in bytes.
        max_bytes: u32,
    },
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPart {
    /// The snapshot id.
    pub id: OffsetAndEpoch,
    /// The chunk's byte position in the snapshot. Chunks arrive in order.
    pub position: u64,
    /// The chunk's data.
    pub bytes: Bytes,
}

/// An error from registering a snapshot, or from deleting the log prefix that a snapshot covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SnapshotError {
    /// The snapshot includes uncommitted records.
    #[error("snapshot {0} ends beyond the high watermark")]
    NotCommitted(OffsetAndEpoch),
    /// The snapshot's offset and epoch do not match the log.
    #[error("snapshot {0} does not match an offset and epoch in the log")]
    NoPlace(OffsetAndEpoch),
    /// The snapshot does not exist, so the log cannot be trimmed to it.
    #[error("snapshot {0} does not exist")]
    Unknown(OffsetAndEpoch),
}

/// An epoch and its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The epoch's leader, if known.
    pub leader: Option<BrokerId>,
    /// The first offset of this epoch, or `None` if this node is not the leader. Once the high
    /// watermark passes this offset, the new leader has seen all committed records.
    pub start: Option<Offset>,
}

/// A peer's protocol violation, or another event that an operator should see.
#[derive(Debug, Error)]
pub enum Incident {
    /// Two different leaders were reported for one epoch.
    #[error(
        "conflicting metadata quorum leaders in epoch {epoch}: reported {said:?}, known {known:?}; \
         check that every node has a unique node.id"
    )]
    InconsistentLeader {
        /// The epoch for which two different leaders were reported.
        epoch: LeaderEpoch,
        /// The leader known to this node.
        known: Option<BrokerId>,
        /// The leader reported by the peer.
        said: Option<BrokerId>,
    },
    /// The leader's log diverges from the local log below the high watermark. This node refuses to
    /// truncate, because that would remove committed records.
    #[error(
        "the log of leader {leader} (epoch {epoch}) diverges from the local log below the high \
         watermark {high_watermark} (the leader's epoch {} ends at offset {}): a voter has lost \
         committed records; do not restart this node, and see \"Backups\" in \
         docs/nodes/quorum-recovery.md",
        to.epoch, to.offset
    )]
    CommittedRecordsDiverge {
        /// The leader.
        leader: BrokerId,
        /// The leader's epoch.
        epoch: LeaderEpoch,
        /// The diverging epoch and its end offset.
        to: OffsetAndEpoch,
        /// The local high watermark.
        high_watermark: Offset,
    },
    /// A leader sent records that do not continue the log.
    #[error("leader {leader} sent records that cannot be appended: {reason}")]
    BadRecords {
        /// The leader.
        leader: BrokerId,
        /// The validation error.
        reason: AppendError,
    },
    /// A response contained an unexpected error code.
    #[error("{} responded to {api} with {error}{}", name(*.node), advice(*.error))]
    UnexpectedError {
        /// The responding node.
        node: BrokerId,
        /// The API of the request.
        api: ApiKey,
        /// The error.
        error: ErrorCode,
    },
    /// A response does not match its request or lacks required fields.
    #[error("{} sent a malformed or mismatched response", name(*.node))]
    Malformed {
        /// The responding node.
        node: BrokerId,
    },
    /// The leader resigns because a majority of voters did not fetch in time.
    #[error("resigning as leader of epoch {epoch}: a majority of voters did not fetch in time")]
    QuorumLost {
        /// The epoch in which the leader resigns.
        epoch: LeaderEpoch,
    },
}

/// Describes a peer for log messages.
fn name(node: BrokerId) -> String {
    match i64::from(FIRST_BOOTSTRAP_ID) - i64::from(node.0) {
        index @ 0.. => format!("bootstrap server {}", index + 1),
        _ => format!("node {node}"),
    }
}

/// A troubleshooting hint for the error, or an empty string.
fn advice(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::INCONSISTENT_CLUSTER_ID => {
            "; it belongs to another cluster: check controller.quorum.bootstrap.servers (or \
             controller.quorum.voters), and the cluster.id in meta.properties"
        }
        ErrorCode::INVALID_VOTER_KEY => {
            "; its node.id or directory.id differs from the voter's: if its disk was replaced, \
             remove the voter and add it again"
        }
        _ => "",
    }
}

/// An error appending records.
#[derive(Debug, Error)]
pub enum AppendError {
    /// This node is not the leader of the epoch.
    #[error("not the leader of epoch {0}")]
    NotLeader(LeaderEpoch),
    /// A batch does not start where the log ends.
    #[error("batch base offset {base} does not match log end offset {end}")]
    Gap {
        /// The batch's first offset.
        base: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// A batch's leader epoch is invalid at this position in the log.
    #[error("batch at offset {base} has unexpected leader epoch {epoch}")]
    Epoch {
        /// The batch's first offset.
        base: Offset,
        /// The batch's leader epoch.
        epoch: LeaderEpoch,
    },
    /// A batch has a magic value that the metadata log does not support.
    #[error("unsupported record batch magic {0}")]
    Format(i8),
    /// The caller tried to append KRaft control records.
    #[error("only the Raft layer may append control records")]
    Control,
    /// The data contains no complete batch.
    #[error("no complete record batch")]
    Empty,
    /// The batch is corrupt.
    #[error(transparent)]
    Damaged(#[from] ControlError),
}

impl From<klamm_protocol::records::RecordsError> for AppendError {
    fn from(error: klamm_protocol::records::RecordsError) -> Self {
        Self::Damaged(error.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_divergence_message_includes_the_epoch_and_offset() {
        let incident = Incident::CommittedRecordsDiverge {
            leader: BrokerId(1),
            epoch: LeaderEpoch(7),
            to: OffsetAndEpoch {
                epoch: LeaderEpoch(6),
                offset: Offset(361),
            },
            high_watermark: Offset(371),
        };
        let expected = "high watermark 371 (the leader's epoch 6 ends at offset 361)";
        assert!(
            incident.to_string().contains(expected),
            "message must include the high watermark, epoch and offset: {incident}"
        );
    }

    #[test]
    fn message_for_an_unexpected_raft_error_code_names_the_peer_and_suggests_a_fix() {
        let said = |node, error| {
            let api = ApiKey::FETCH;
            let node = BrokerId(node);
            Incident::UnexpectedError { node, api, error }.to_string()
        };
        let other = said(-3, ErrorCode::INCONSISTENT_CLUSTER_ID);
        assert!(
            other.starts_with("bootstrap server 2 responded to Fetch (1) with "),
            "message must name the bootstrap server: {other}"
        );
        assert!(
            other.contains("check controller.quorum.bootstrap.servers"),
            "message must name the config to check: {other}"
        );
        let unknown = said(100, ErrorCode::UNKNOWN_SERVER_ERROR);
        assert_eq!(
            unknown,
            "node 100 responded to Fetch (1) with UNKNOWN_SERVER_ERROR (-1)"
        );
    }
}
