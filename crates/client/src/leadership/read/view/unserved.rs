//! Finds the leaders and in-sync followers that do not serve their partitions.
//!
//! A KRaft broker publishes a metadata change before it applies it, and keeps running if that
//! fails, for example because of a leftover log directory. All brokers then agree on a leader and a
//! full ISR, but clients receive NOT_LEADER_OR_FOLLOWER.

use std::collections::BTreeMap;

use klamm_plan::View;
use klamm_protocol::{BrokerId, ErrorCode};

use super::brokers::Brokers;
use crate::leadership::Poller;
use crate::{Admin, PartitionError, ReplicaOffsetKind, TopicPartition};

/// Partitions by broker.
pub(super) type Replicas = BTreeMap<BrokerId, Vec<TopicPartition>>;

/// Returns the `suspects` whose brokers reject requests for the whole evidence timeout.
pub(super) async fn confirm(admin: &Admin, view: &View, suspects: &Replicas) -> Replicas {
    let is_suspect = |id| view.is_usable(id) && suspects.contains_key(&id);
    let brokers = Brokers::of(admin, &view.cluster, is_suspect);

    let polls = brokers.spawn(|id, broker| {
        let is_led = |name: &TopicPartition| {
            let partition = view.cluster.partition(&name.topic, name.partition.0);
            partition.is_some_and(|partition| partition.leader == Some(id))
        };
        let (led, followed) = suspects[&id].iter().cloned().partition(is_led);

        async move {
            // A leader receives a consumer's request, because it may still act as a follower.
            let (led, followed) = tokio::join!(
                poll(&broker, id, led, ReplicaOffsetKind::HighWatermark),
                poll(&broker, id, followed, ReplicaOffsetKind::LogEnd),
            );
            [led, followed].concat()
        }
    });

    polls
        .join_all()
        .await
        .into_iter()
        .filter(|(_, rejected)| !rejected.is_empty())
        .collect()
}

/// Returns the `partitions` for which `broker` rejects every request until its timeout.
async fn poll(
    broker: &Admin,
    id: BrokerId,
    mut partitions: Vec<TopicPartition>,
    kind: ReplicaOffsetKind,
) -> Vec<TopicPartition> {
    let timeout = broker.deadline(None).total();
    let mut poller = Poller::new(timeout);

    while !partitions.is_empty() && poller.tick().await {
        // Other tests find a broker that does not respond.
        let mut results = broker
            .replica_offsets(id, &partitions, kind, timeout)
            .await
            .unwrap_or_default();

        results.retain(|_, result| result.as_ref().is_err_and(is_rejection));
        partitions = results.into_keys().collect();
    }

    partitions
}

pub(super) fn is_rejection(error: &PartitionError) -> bool {
    error.code == ErrorCode::NOT_LEADER_OR_FOLLOWER
}

/// Records the `rejected` partitions in `view`, unless a change since `before` explains them.
pub(super) fn record(rejected: Replicas, before: &View, view: &mut View) {
    for (id, partitions) in rejected {
        for TopicPartition { topic, partition } in partitions {
            let leadership = |view: &View| {
                let state = view.cluster.partition(&topic, partition.0)?;
                Some((state.leader, state.leader_epoch, state.isr.contains(&id)))
            };

            if leadership(before) == leadership(view)
                && let Some(broker) = view.brokers.get_mut(&id)
            {
                broker.unserved.insert((topic, partition.0));
            }
        }
    }
}
