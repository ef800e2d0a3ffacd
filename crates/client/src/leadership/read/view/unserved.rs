//! Finds the leaders and in-sync followers that do not serve their partitions.
//!
//! A KRaft broker publishes a metadata change before it applies it, and keeps running if that
//! fails, for example because of a leftover log directory. All brokers then agree on a leader and a
//! full ISR, but clients receive NOT_LEADER_OR_FOLLOWER.

use std::collections::BTreeMap;

use klamm_plan::{Unverified, View};
use klamm_protocol::{BrokerId, ErrorCode};

use super::brokers::Brokers;
use super::liveness::failure_reason;
use crate::leadership::Poller;
use crate::{Admin, PartitionError, ReplicaOffsetKind, TopicPartition};

/// Partitions by broker.
pub(super) type Replicas = BTreeMap<BrokerId, Vec<TopicPartition>>;

/// Returns the `suspects` whose brokers reject requests for the whole evidence timeout, and the
/// brokers for which a failed read has left that open.
pub(super) async fn confirm(
    admin: &Admin,
    view: &View,
    suspects: &Replicas,
) -> (Replicas, Vec<Unverified>) {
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
            [led, followed]
        }
    });

    let mut rejected = Replicas::new();
    let mut unverified = Vec::new();
    for (id, results) in polls.join_all().await {
        for result in results {
            match result {
                Ok(partitions) if partitions.is_empty() => {}
                Ok(partitions) => rejected.entry(id).or_default().extend(partitions),
                Err(reason) => {
                    let subject = format!("that broker {id} serves its partitions");
                    unverified.push(Unverified::new(Some(id), subject, reason));
                }
            }
        }
    }
    (rejected, unverified)
}

/// Returns the `partitions` that `broker` rejects until its timeout. Fails with the reason if it
/// rejects none, but some could not be read.
async fn poll(
    broker: &Admin,
    id: BrokerId,
    mut partitions: Vec<TopicPartition>,
    kind: ReplicaOffsetKind,
) -> Result<Vec<TopicPartition>, String> {
    let timeout = broker.deadline(None).total();
    let mut poller = Poller::new(timeout);
    let mut errors = BTreeMap::new();

    while !partitions.is_empty() && poller.tick().await {
        let results = broker
            .replica_offsets(id, &partitions, kind, timeout)
            .await
            .map_err(|error| failure_reason(&error))?;

        errors = results
            .into_iter()
            .filter_map(|(name, result)| Some((name, result.err()?)))
            .filter(|(_, error)| is_rejection(error) || is_failed_read(error))
            .collect();
        partitions = errors.keys().cloned().collect();
    }

    partitions.retain(|name| errors.get(name).is_some_and(is_rejection));
    match errors.first_key_value() {
        Some((name, error)) if partitions.is_empty() => Err(describe_failed_read(name, error)),
        _ => Ok(partitions),
    }
}

/// Whether a partition's error in a ListOffsets response says nothing about that partition. The
/// other errors report a leader change or a deletion.
pub(super) fn is_failed_read(error: &PartitionError) -> bool {
    !matches!(
        error.code,
        ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::LEADER_NOT_AVAILABLE
            | ErrorCode::OFFSET_NOT_AVAILABLE
            | ErrorCode::REPLICA_NOT_AVAILABLE
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    )
}

pub(super) fn describe_failed_read(partition: &TopicPartition, error: &PartitionError) -> String {
    format!("failed to read the offsets of {partition}: {error}")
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
