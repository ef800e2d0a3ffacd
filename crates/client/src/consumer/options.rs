//! Consumer configuration and errors.

use std::time::Duration;

use klamm_net::ServerAddress;
use klamm_protocol::records::RecordsError;
use klamm_protocol::{ErrorCode, Offset};
use thiserror::Error;

use crate::{ClientError, TopicPartition};

/// Which records of transactions a consumer sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IsolationLevel {
    /// `read_uncommitted`: all records up to the high watermark, including those of open and
    /// aborted transactions.
    #[default]
    ReadUncommitted,
    /// `read_committed`: committed and non-transactional records, up to the last stable offset
    /// (KIP-98).
    ReadCommitted,
}

impl IsolationLevel {
    pub(super) fn wire(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

/// The policy for a position that is missing or out of range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetReset {
    /// `earliest`: the beginning of the log.
    Earliest,
    /// `latest`: the end of the log.
    #[default]
    Latest,
    /// `none`: stop reading the partition until the caller seeks.
    None,
}

/// The target of a seek.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeekTo {
    /// The given absolute offset.
    Offset(Offset),
    /// The log start offset.
    Beginning,
    /// The end of the log: the offset after the last record that the consumer may read.
    End,
    /// The first record with this timestamp or a later one, in milliseconds since the Unix epoch.
    /// If there is no such record, the end of the log.
    Timestamp(i64),
}

/// Consumer configuration. Names and defaults follow Apache Kafka 4.4.0.
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// `isolation.level`: controls whether records of open and aborted transactions are returned.
    pub isolation: IsolationLevel,
    /// `auto.offset.reset`: where to start in a newly assigned partition, and where to continue if
    /// the offset is out of range.
    pub offset_reset: OffsetReset,
    /// `fetch.min.bytes`: the amount of data that a broker waits for before responding.
    pub fetch_min_bytes: i32,
    /// `fetch.max.wait.ms`: the maximum time that a broker waits for data.
    pub fetch_max_wait: Duration,
    /// `fetch.max.bytes`: the maximum response size. The consumer holds up to two responses per
    /// broker: one being processed and one prefetched.
    pub fetch_max_bytes: i32,
    /// `max.partition.fetch.bytes`: the maximum data per partition in a response. A larger batch is
    /// returned on its own.
    pub max_partition_fetch_bytes: i32,
    /// `check.crcs`: whether to verify batch checksums.
    pub check_crcs: bool,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            isolation: IsolationLevel::default(),
            offset_reset: OffsetReset::default(),
            fetch_min_bytes: 1,
            fetch_max_wait: Duration::from_millis(500),
            fetch_max_bytes: 50 << 20,
            max_partition_fetch_bytes: 1 << 20,
            check_crcs: true,
        }
    }
}

/// A consumer error. The caller may call `poll` again to continue with the unaffected partitions.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ConsumeError {
    /// The consumer failed to connect or is not authorized, or a broker does not support a required
    /// API.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The partition is not assigned.
    #[error("{0} is not assigned to this consumer; assign it first")]
    NotAssigned(TopicPartition),
    /// The position is out of range and `auto.offset.reset` is `none`.
    #[error("{partition}: offset {offset} is out of range; seek to a valid offset")]
    OutOfRange {
        /// The affected partition. The consumer stops fetching it until `seek` is called.
        partition: TopicPartition,
        /// The offset that is out of range.
        offset: Offset,
    },
    /// Records already consumed were truncated from the log, after an unclean election or a disk
    /// loss (KIP-320).
    #[error(
        "{partition}: the log was truncated below offset {position}, which this consumer had \
         read to{}",
        .diverges_at.map(|at| format!("; it diverges at offset {at}")).unwrap_or_default()
    )]
    Truncated {
        /// The truncated partition. If `auto.offset.reset` is `none`, consumption stops until a
        /// seek. Otherwise it resumes at `diverges_at`, or resets the offset if that is unknown.
        partition: TopicPartition,
        /// The position before the truncation.
        position: Offset,
        /// The first divergent offset, if known.
        diverges_at: Option<Offset>,
    },
    /// A record batch cannot be decoded or has a wrong checksum.
    #[error("{partition}: at offset {offset}: {error}")]
    Corrupt {
        /// The affected partition. The consumer stops fetching it until `seek` is called.
        partition: TopicPartition,
        /// The consumer's offset in the partition.
        offset: Offset,
        /// The decoding error.
        error: RecordsError,
    },
    /// The leader returned a non-retriable error for the partition.
    #[error("{partition}: {server} returned {code}")]
    Refused {
        /// The affected partition. The consumer stops fetching it until `seek` is called.
        partition: TopicPartition,
        /// The leader.
        server: ServerAddress,
        /// The error code.
        code: ErrorCode,
    },
}
