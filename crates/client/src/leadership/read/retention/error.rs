//! Why logs were not compared.

use std::fmt::Display;

use crate::{BrokerId, ClientError, ErrorCode, ItemError, TopicPartition};

/// The reason why a comparison has no result. The variants are in ascending order of severity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum LogError {
    /// The user lacks a permission, the broker a request, or a lookup cannot have a result. A
    /// healthy cluster can be like that.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Failed(String),
}

/// The error of a request that a comparison sends.
pub(crate) trait Cause: Display {
    /// Whether the same request would fail on a healthy broker too.
    fn is_denial(&self) -> bool;
}

impl LogError {
    pub(super) fn new(what: impl Display, cause: &impl Cause) -> Self {
        let text = format!("{what}: {cause}");
        if cause.is_denial() {
            Self::Denied(text)
        } else {
            Self::Failed(text)
        }
    }

    /// Returns the error of lookups on `broker` that cannot reach the oldest records of `first`,
    /// and of `more` other partitions.
    pub(super) fn inconclusive(broker: BrokerId, first: &TopicPartition, more: usize) -> Self {
        let partitions = match more {
            0 => first.to_string(),
            _ => format!("{first} and {more} more"),
        };
        Self::Denied(format!(
            "no lookup by timestamp finds the oldest records of {partitions} on broker {broker}, \
             because an emptied or deleted segment hides them"
        ))
    }

    /// Returns the error of a `broker` that gets no request.
    pub(crate) fn faulty(broker: BrokerId) -> Self {
        Self::Failed(format!(
            "failed to read the logs on broker {broker}: it is fenced or faulty"
        ))
    }
}

impl Cause for ClientError {
    fn is_denial(&self) -> bool {
        matches!(self, Self::NotAuthorized { .. } | Self::Unsupported { .. })
    }
}

impl Cause for ItemError {
    fn is_denial(&self) -> bool {
        self.code == ErrorCode::TOPIC_AUTHORIZATION_FAILED
    }
}
