//! Moves leadership. A `plan` and an `election` decide what to change, and run on either loop:
//! `batched` or `paced`. A `handover` has its own, and shares only the rounds of `paced`. This module
//! uses `admission`, which must not use it in turn.

pub(super) mod batched;
pub(super) mod demotion;
pub(super) mod drain;
pub(super) mod election;
pub(super) mod epochs;
pub(super) mod evacuation;
pub(super) mod execution;
pub(super) mod handover;
pub(super) mod health;
mod paced;
pub(super) mod plan;
mod screening;

use klamm_plan::{Cluster, Move, Partition};

pub use self::paced::estimate_paced_time;
use crate::TopicPartition;

pub(super) type LeaderChange = klamm_plan::pacing::LeaderChange<TopicPartition>;

pub(super) fn find<'a>(cluster: &'a Cluster, id: &TopicPartition) -> Option<&'a Partition> {
    cluster.partition(&id.topic, id.partition.0)
}

fn name_of(change: &Move) -> TopicPartition {
    TopicPartition::new(change.topic.clone(), change.partition)
}
