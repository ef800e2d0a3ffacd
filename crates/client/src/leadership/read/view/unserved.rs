//! Finds the partitions that their leaders do not serve.
//!
//! A KRaft broker publishes a metadata change before it applies it, and keeps running if that fails,
//! for example because of a leftover log directory. All brokers then agree on a leader and a full
//! ISR, but clients receive NOT_LEADER_OR_FOLLOWER.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::View;
use klamm_protocol::{BrokerId, ErrorCode};

use super::brokers::Brokers;
use crate::leadership::Poller;
use crate::{Admin, PartitionError, ReplicaOffsetKind, TopicPartition};

/// Partitions by their leader.
pub(super) type Led = BTreeMap<BrokerId, Vec<TopicPartition>>;

/// Returns the `suspects` whose leaders reject a consumer's requests for the whole evidence timeout.
pub(super) async fn confirm(admin: &Admin, view: &View, suspects: &Led) -> Led {
    let is_suspect = |id| view.is_usable(id) && suspects.contains_key(&id);
    let brokers = Brokers::of(admin, &view.cluster, is_suspect);
    let polls =
        brokers.spawn(|id, broker| poll(broker, id, suspects[&id].clone(), brokers.timeout));
    let rejected = polls.join_all().await.into_iter();
    rejected.filter(|(_, it)| !it.is_empty()).collect()
}

async fn poll(
    broker: Admin,
    id: BrokerId,
    mut partitions: Vec<TopicPartition>,
    timeout: Duration,
) -> Vec<TopicPartition> {
    let mut poller = Poller::new(timeout);
    loop {
        let results =
            broker.replica_offsets(id, &partitions, ReplicaOffsetKind::HighWatermark, timeout);
        // Other tests find a broker that does not respond.
        let mut results = results.await.unwrap_or_default();
        results.retain(|_, result| result.as_ref().is_err_and(is_rejection));
        partitions = results.into_keys().collect();
        if partitions.is_empty() || !poller.tick().await {
            return partitions;
        }
    }
}

pub(super) fn is_rejection(error: &PartitionError) -> bool {
    error.code == ErrorCode::NOT_LEADER_OR_FOLLOWER
}

/// Records the `rejected` partitions in `view`, unless an election since `before` explains them.
pub(super) fn record(rejected: Led, before: &View, view: &mut View) {
    for (id, partitions) in rejected {
        for TopicPartition { topic, partition } in partitions {
            let leadership = |view: &View| {
                let state = view.cluster.partition(&topic, partition.0)?;
                Some((state.leader, state.leader_epoch))
            };
            if leadership(before) == leadership(view)
                && let Some(broker) = view.brokers.get_mut(&id)
            {
                broker.unserved.insert((topic, partition.0));
            }
        }
    }
}
