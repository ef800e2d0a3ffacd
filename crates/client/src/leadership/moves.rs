//! Moves leadership. A `plan` and an `election` decide what to change, and run on either loop:
//! `batched` or `paced`.

pub(super) mod batched;
pub(super) mod election;
pub(super) mod epochs;
pub(super) mod execution;
pub(super) mod health;
mod paced;
pub(super) mod pacing;
pub(super) mod plan;
pub(super) mod reorder;
pub(super) mod request;
mod screening;

use klamm_plan::{Cluster, Partition};

use crate::TopicPartition;

pub(super) fn find<'a>(cluster: &'a Cluster, id: &TopicPartition) -> Option<&'a Partition> {
    cluster.partition(&id.topic, id.partition.0)
}
