//! Replication errors and their Kafka error codes.

use klamm_protocol::records::RecordsError;
use klamm_protocol::{ErrorCode, LeaderEpoch, Offset};
use thiserror::Error;

use crate::ProducerId;

/// The reason a replica rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ReplicaError {
    /// The replica's log directory has failed.
    #[error("the log directory of this replica has failed")]
    Offline,
    /// The request's leader epoch is older than the replica's.
    #[error("leader epoch {asked} is older than the current epoch {current}")]
    FencedLeaderEpoch {
        /// The request's epoch.
        asked: LeaderEpoch,
        /// This replica's epoch.
        current: LeaderEpoch,
    },
    /// The request's leader epoch is newer than the replica's.
    #[error("leader epoch {asked} is newer than the current epoch {current}")]
    UnknownLeaderEpoch {
        /// The request's epoch.
        asked: LeaderEpoch,
        /// This replica's epoch.
        current: LeaderEpoch,
    },
    /// This replica is not the leader.
    #[error("this replica is not the partition leader")]
    NotLeader,
    /// The fetching broker is not a known replica of the partition.
    #[error("the fetching broker is not a known replica in leader epoch {0}")]
    UnknownReplica(LeaderEpoch),
    /// The fetching broker's epoch belongs to an earlier incarnation.
    #[error("the fetch request has a stale broker epoch")]
    StaleBrokerEpoch,
    /// The offset is outside the log, or the reader's last fetched epoch is unknown.
    #[error("offset {asked} is outside the log's range of {start} to {end}")]
    OffsetOutOfRange {
        /// The requested offset.
        asked: Offset,
        /// The log start offset.
        start: Offset,
        /// The end of the readable range.
        end: Offset,
    },
    /// A new leader's high watermark has not yet reached the start of its epoch.
    #[error("the high watermark has not reached the start of leader epoch {0} yet")]
    OffsetNotAvailable(LeaderEpoch),
}

impl From<ReplicaError> for ErrorCode {
    fn from(error: ReplicaError) -> Self {
        match error {
            ReplicaError::Offline => Self::KAFKA_STORAGE_ERROR,
            ReplicaError::FencedLeaderEpoch { .. } => Self::FENCED_LEADER_EPOCH,
            ReplicaError::UnknownLeaderEpoch { .. } | ReplicaError::UnknownReplica(_) => {
                Self::UNKNOWN_LEADER_EPOCH
            }
            ReplicaError::NotLeader | ReplicaError::StaleBrokerEpoch => {
                Self::NOT_LEADER_OR_FOLLOWER
            }
            ReplicaError::OffsetOutOfRange { .. } => Self::OFFSET_OUT_OF_RANGE,
            ReplicaError::OffsetNotAvailable(_) => Self::OFFSET_NOT_AVAILABLE,
        }
    }
}

/// The reason a produced batch fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProduceError {
    /// The replica cannot accept writes, because it is offline or not the leader.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    /// acks=all, and too few replicas are in sync.
    #[error("{in_sync} replicas are in sync, min.insync.replicas is {needed}")]
    NotEnoughReplicas {
        /// The ISR size.
        in_sync: usize,
        /// The required ISR size.
        needed: usize,
    },
    /// The batch was appended, and then too many replicas fell out of sync.
    #[error("the batch was appended, but the ISR is now smaller than min.insync.replicas")]
    NotEnoughReplicasAfterAppend,
    /// The producer has been fenced by a newer producer epoch.
    #[error("epoch {epoch} of producer {producer} is older than {current}, the last one seen")]
    InvalidProducerEpoch {
        /// The producer id.
        producer: ProducerId,
        /// The batch's epoch.
        epoch: i16,
        /// The latest known producer epoch.
        current: i16,
    },
    /// The batch's sequence number does not follow the producer's previous batch.
    #[error("sequence {sequence} of producer {producer} does not follow {last}")]
    OutOfOrderSequence {
        /// The producer id.
        producer: ProducerId,
        /// The batch's first sequence number.
        sequence: i32,
        /// The last appended sequence number, or -1 if there is none in this epoch.
        last: i32,
    },
    /// The batch is not transactional, but its producer has an open transaction.
    #[error("producer {0} sent a non-transactional batch during an open transaction")]
    InvalidTransactionState(ProducerId),
    /// The batch's offset range is invalid.
    #[error("the batch has an invalid offset range")]
    Offsets,
}

impl From<ProduceError> for ErrorCode {
    fn from(error: ProduceError) -> Self {
        match error {
            ProduceError::Replica(error) => error.into(),
            ProduceError::NotEnoughReplicas { .. } => Self::NOT_ENOUGH_REPLICAS,
            ProduceError::NotEnoughReplicasAfterAppend => Self::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
            ProduceError::InvalidProducerEpoch { .. } => Self::INVALID_PRODUCER_EPOCH,
            ProduceError::OutOfOrderSequence { .. } => Self::OUT_OF_ORDER_SEQUENCE_NUMBER,
            ProduceError::InvalidTransactionState(_) => Self::INVALID_TXN_STATE,
            ProduceError::Offsets => Self::INVALID_RECORD,
        }
    }
}

/// The reason a leader rejects a batch or a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The batch fails a check that does not involve the transaction coordinator.
    #[error(transparent)]
    Produce(#[from] ProduceError),
    /// The batch would start a transaction in this partition, but the transaction coordinator has
    /// not verified that transaction, or has already ended it (KIP-890).
    #[error("the batch of producer {0} is not part of an ongoing transaction")]
    Unverified(ProducerId),
    /// The marker comes from a transaction coordinator that has been replaced.
    #[error("coordinator epoch {epoch} is older than {current}, the last one seen")]
    CoordinatorFenced {
        /// The marker's coordinator epoch.
        epoch: i32,
        /// The coordinator epoch of the producer's previous marker.
        current: i32,
    },
}

impl From<AppendError> for ErrorCode {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Produce(error) => error.into(),
            AppendError::Unverified(_) => Self::INVALID_TXN_STATE,
            AppendError::CoordinatorFenced { .. } => Self::TRANSACTION_COORDINATOR_FENCED,
        }
    }
}

/// The reason a follower rejects fetched records.
#[derive(Debug, Error)]
pub enum FetchedError {
    /// A batch is corrupt.
    #[error(transparent)]
    Damaged(#[from] RecordsError),
    /// A batch starts before the end of the preceding records, or has an invalid offset range.
    #[error("batch offsets {base} to {last} do not follow log end offset {end}")]
    Gap {
        /// The batch's first offset.
        base: Offset,
        /// The batch's last offset.
        last: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// A batch's leader epoch is older than that of the previous batch.
    #[error("the batch at offset {base} has epoch {epoch}, older than the previous epoch {before}")]
    Epoch {
        /// The batch's first offset.
        base: Offset,
        /// The batch's leader epoch.
        epoch: LeaderEpoch,
        /// The previous batch's epoch.
        before: LeaderEpoch,
    },
    /// A batch has message format v0 or v1, which klamm does not replicate. Holds the magic byte.
    #[error(
        "the leader's log contains message format v{0}, and klamm replicates only v2; keep this \
         partition on Apache Kafka brokers until the old messages are deleted"
    )]
    Format(i8),
}
