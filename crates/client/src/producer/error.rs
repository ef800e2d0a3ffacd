//! Producer errors.

use std::time::Duration;

use klamm_net::{ServerAddress, seconds};
use klamm_protocol::records::BuildError;
use klamm_protocol::{ErrorCode, SmallString};
use thiserror::Error;

use crate::{ClientError, ItemError, TopicPartition};

/// Why a record was not sent, or is not known to be written.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ProduceError {
    /// Connecting failed, or a Metadata, InitProducerId or Produce request failed as a whole.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The options are invalid or conflict with each other.
    #[error("invalid producer options: {0}")]
    Options(&'static str),
    /// The record is larger than `max.request.size`.
    #[error("a record of {bytes} bytes is more than max.request.size ({limit}); raise it")]
    TooLarge {
        /// The record's size in bytes, including estimated overhead.
        bytes: usize,
        /// The value of `max.request.size`.
        limit: usize,
    },
    /// The record cannot be put into a batch.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// Waiting for buffer space timed out.
    #[error(
        "the buffer of {limit} bytes (buffer.memory) stayed full for {} (max.block.ms): brokers \
         acknowledge records more slowly than they are produced",
        seconds(*.after)
    )]
    BufferFull {
        /// The buffer size in bytes (`buffer.memory`).
        limit: usize,
        /// How long `send` waited (`max.block.ms`).
        after: Duration,
    },
    /// Waiting for topic metadata or a producer id timed out.
    #[error(
        "{topic}: not ready after {} (max.block.ms): {}",
        seconds(*.after),
        .cause.as_ref().map_or_else(|| "no broker responded".to_owned(), ToString::to_string)
    )]
    NotReady {
        /// The record's topic.
        topic: SmallString,
        /// How long `send` waited (`max.block.ms`).
        after: Duration,
        /// The most recent error.
        cause: Option<Box<ProduceError>>,
    },
    /// The topic's metadata has an error, such as TOPIC_AUTHORIZATION_FAILED.
    #[error("{topic}: {error}")]
    Topic {
        /// The record's topic.
        topic: SmallString,
        /// The broker's error for the topic.
        error: ItemError,
    },
    /// The partition does not exist.
    #[error("{partition}: no such partition; the topic has {count} partitions")]
    NoPartition {
        /// The partition that the record names.
        partition: TopicPartition,
        /// The topic's partition count.
        count: i32,
    },
    /// The leader refused the record's batch.
    #[error(
        "{partition}: {server} returned {code}{}",
        .message.as_ref().map_or_else(String::new, |text| format!(": {text}"))
    )]
    Refused {
        /// The partition.
        partition: TopicPartition,
        /// The leader.
        server: ServerAddress,
        /// The error code.
        code: ErrorCode,
        /// The server's error message.
        message: Option<SmallString>,
    },
    /// The record was not acknowledged in time.
    #[error("{}", expired_text(self))]
    Expired {
        /// The partition.
        partition: TopicPartition,
        /// The timeout that expired (`delivery.timeout.ms`).
        after: Duration,
        /// The number of send attempts.
        attempts: u32,
        /// The most recent error.
        last: Option<Box<ProduceError>>,
        /// Whether the record may have been written despite the timeout.
        outcome_unknown: bool,
    },
    /// A retry was rejected, but an earlier attempt may have written the record.
    #[error("{0}; an earlier attempt may have written the record")]
    Uncertain(Box<ProduceError>),
    /// The producer was closed or dropped before the record was acknowledged.
    #[error("the producer was closed before the record was acknowledged")]
    Closed,
}

impl ProduceError {
    /// The error code, if a server returned one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Client(error) => error.code(),
            Self::Topic { error, .. } => Some(error.code),
            Self::Refused { code, .. } => Some(*code),
            Self::NotReady { cause, .. } => cause.as_ref()?.code(),
            Self::Expired { last, .. } => last.as_ref()?.code(),
            Self::Uncertain(error) => error.code(),
            _ => None,
        }
    }

    /// Whether the record may have been written although this error says it failed.
    pub fn is_outcome_unknown(&self) -> bool {
        match self {
            Self::Expired {
                outcome_unknown, ..
            } => *outcome_unknown,
            Self::Uncertain(_) | Self::Closed => true,
            _ => false,
        }
    }
}

fn expired_text(error: &ProduceError) -> String {
    let ProduceError::Expired {
        partition,
        after,
        attempts,
        last,
        outcome_unknown,
    } = error
    else {
        return String::new();
    };
    let after = seconds(*after);
    let last = match last {
        Some(last) => format!("; last error: {last}"),
        None if *attempts == 0 => {
            "; the partition is leaderless or its leader is too slow".to_owned()
        }
        None => String::new(),
    };
    let unknown = match outcome_unknown {
        true => "; whether it was written is unknown",
        false => "",
    };
    format!(
        "{partition}: not acknowledged within {after} (delivery.timeout.ms), sent {attempts} \
         times{last}{unknown}"
    )
}
