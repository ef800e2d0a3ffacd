//! The record of a request that a client fault has hit.

use std::fmt;

use klamm_protocol::{ApiKey, PartitionIndex};

use crate::rpc::RequestLabel;

/// The most targets that are recorded for one request.
const MAX_TARGETS: usize = 100;

/// A request that a client fault has hit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FaultHit {
    /// The request's API.
    pub api: ApiKey,
    /// The client id in the request's header; empty if it has none.
    pub client_id: String,
    /// The first 100 targets of the request that the fault selected. A cut records none.
    pub targets: Vec<FaultTarget>,
}

/// One group, topic or partition of a request. A field is `None` if the API does not carry it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FaultTarget {
    /// The consumer group.
    pub group: Option<String>,
    /// The topic's name, even if the request identifies it by id.
    pub topic: Option<String>,
    /// The partition of that topic.
    pub partition: Option<PartitionIndex>,
}

impl FaultHit {
    pub(super) fn new(request: &RequestLabel, targets: &[FaultTarget]) -> Self {
        let named = targets.iter().filter(|it| **it != FaultTarget::default());
        Self {
            api: request.api,
            client_id: request.client_id.to_string(),
            targets: named.take(MAX_TARGETS).cloned().collect(),
        }
    }
}

/// Formats a target such as `orders-0`, or `group billing: orders-0`.
impl fmt::Display for FaultTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.group, &self.topic) {
            (Some(group), Some(topic)) => write!(f, "group {group}: {topic}")?,
            (Some(group), None) => write!(f, "group {group}")?,
            (None, topic) => f.write_str(topic.as_deref().unwrap_or("unknown topic"))?,
        }
        self.partition.map_or(Ok(()), |it| write!(f, "-{}", it.0))
    }
}
