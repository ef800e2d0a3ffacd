//! Starting, cancelling and listing partition reassignments (KIP-455).
//!
//! A repeated partition gets INVALID_REQUEST. Apache Kafka applies both entries to the original
//! state.
//!
//! If a cancellation removes the last known leader, only the remaining replicas can be elected.
//! Kafka may elect the removed one.
//!
//! A reassignment that replaces another follows the second request, whereas Kafka merges their
//! changes. A cancellation leaves an empty ISR empty. Kafka refuses it, or with unclean elections
//! enabled adds the first replica to the ISR, even if that is offline.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{LeaderRecoveryState, Partition, Place, Replicas, Topic};
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use klamm_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use klamm_protocol::{BrokerId, ErrorCode, PartitionIndex};

use crate::assignment::chosen;
use crate::create_topics::MAX_NAME_LEN;
use crate::refusal::Refusal;
use crate::{Decision, ElectionKind, Reason, View, WantedChange};

#[cfg(test)]
mod tests;

/// Starts, replaces or cancels the reassignment of each partition independently. The caller must
/// check ALTER on the cluster.
pub fn alter_partition_reassignments(
    view: &View<'_>,
    request: &AlterPartitionReassignmentsRequest,
) -> Decision<AlterPartitionReassignmentsResponse> {
    let mut decision = Decision::answer(AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        // The schema default is an empty string, not null.
        error_message: None,
        ..Default::default()
    });
    let mut seen = BTreeSet::new();
    for requested in &request.topics {
        let topic = view.image().topics().by_name(&requested.name);
        let partitions = requested.partitions.iter().map(|partition| {
            let index = PartitionIndex(partition.partition_index);
            let altered = match topic {
                _ if !seen.insert((&*requested.name, index)) => {
                    let text = format!("partition {index} is listed more than once");
                    Err(Refusal::new(ErrorCode::INVALID_REQUEST, text))
                }
                Some(topic) => alter(view, topic, partition, request, &mut decision),
                None => {
                    // Every partition's error repeats the name, which can be 32 KiB long.
                    let text = format!("topic {:.MAX_NAME_LEN$} does not exist", &*requested.name);
                    Err(Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, text))
                }
            };
            let refusal = altered.err();
            ReassignablePartitionResponse {
                partition_index: index.0,
                error_code: refusal.as_ref().map_or(0, |refusal| refusal.code.0),
                error_message: refusal.map(|refusal| (&*refusal.text).into()),
                ..Default::default()
            }
        });
        let partitions = partitions.collect();
        decision.response.responses.push(ReassignableTopicResponse {
            name: requested.name.clone(),
            partitions,
            ..Default::default()
        });
    }
    decision
}

fn alter<R>(
    view: &View<'_>,
    topic: &Topic,
    requested: &ReassignablePartition,
    request: &AlterPartitionReassignmentsRequest,
    decision: &mut Decision<R>,
) -> Result<(), Refusal> {
    let place = Place {
        topic: topic.id(),
        index: PartitionIndex(requested.partition_index),
    };
    let partition = topic.partition(place.index).ok_or_else(|| {
        let text = format!("topic {} has no partition {}", topic.name(), place.index);
        Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, text)
    })?;
    let wanted = match &requested.replicas {
        None => cancelled(view, topic, place, partition)?,
        Some(target) => {
            let target = chosen(view, target, None)?;
            if !request.allow_replication_factor_change {
                check_factor(partition, &target)?;
            }
            begun(view, topic, place, partition, &target)
        }
    };
    // A cancellation can remove the last known leader, which must then not be elected.
    let is_removed = |broker| requested.replicas.is_none() && partition.adding().contains(&broker);
    let change = wanted.build(
        |broker| view.is_live(partition, broker) && !is_removed(broker),
        |broker| view.default_dir(broker),
    );
    if let Some(change) = change {
        decision.change(place, partition, change, Reason::Reassignment);
    }
    Ok(())
}

/// Builds the partition change that starts a reassignment. The new replica list is `target`
/// followed by the replicas being removed.
///
/// A replica in `target` counts as added unless it is an original replica. If another reassignment
/// is in progress, the original replicas are those from before that reassignment.
fn begun<'a>(
    view: &View<'_>,
    topic: &Topic,
    place: Place,
    partition: &'a Partition,
    target: &Replicas,
) -> WantedChange<'a> {
    let sorted = |brokers: Replicas| {
        let mut brokers = brokers.to_vec();
        brokers.sort_unstable();
        brokers.into_iter().collect::<Replicas>()
    };
    let original = original(partition);
    let adding = sorted(target.filtered(|broker| !original.contains(&broker)));
    let removing = sorted(
        partition
            .replicas()
            .filtered(|broker| !target.contains(&broker)),
    );
    let replicas: Replicas = target.iter().chain(removing.iter()).copied().collect();
    let kind = match view.automatic(topic, partition) {
        ElectionKind::Unclean => ElectionKind::Online,
        kind => kind,
    };
    let rules = view.rules(topic, kind);
    WantedChange::new(place, partition, rules).assignment(replicas, removing, adding)
}

/// Cancels a reassignment by reverting to the original replicas. If the ISR contains only added
/// replicas, reverting may lose records. In that case the topic must allow unclean elections, or
/// the cancellation fails.
fn cancelled<'a>(
    view: &View<'_>,
    topic: &Topic,
    place: Place,
    partition: &'a Partition,
) -> Result<WantedChange<'a>, Refusal> {
    if !partition.is_reassigning() {
        let text = "the partition is not being reassigned";
        return Err(Refusal::new(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, text));
    }
    let replicas = original(partition);
    let isr = partition
        .isr()
        .filtered(|broker| replicas.contains(&broker));
    let unclean = view.allows_unclean_elections(topic);
    let kind = view.automatic(topic, partition);
    let wanted = WantedChange::new(place, partition, view.rules(topic, kind));
    let first = replicas.first().copied();
    let loses_records = isr.is_empty() && !partition.isr().is_empty();
    let wanted = wanted.assignment(replicas, Replicas::NONE, Replicas::NONE);
    match first {
        _ if !loses_records => Ok(wanted.isr(isr)),
        Some(first) if unclean => Ok(wanted
            .isr(first.into())
            .recovery(LeaderRecoveryState::Recovering)),
        _ => {
            let text = "only replicas that the reassignment adds are in sync; cancelling requires \
                        an unclean election, which the topic does not allow";
            Err(Refusal::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, text))
        }
    }
}

/// The replicas before the reassignment.
fn original(partition: &Partition) -> Replicas {
    let adding = partition.adding();
    partition
        .replicas()
        .filtered(|broker| !adding.contains(&broker))
}

fn check_factor(partition: &Partition, target: &Replicas) -> Result<(), Refusal> {
    let stays = |broker: BrokerId| !partition.removing().contains(&broker);
    let (now, then) = (partition.replicas().filtered(stays).len(), target.len());
    if now == then {
        return Ok(());
    }
    let text = format!("the replication factor would change from {now} to {then}");
    Err(Refusal::new(ErrorCode::INVALID_REPLICATION_FACTOR, text))
}

/// Lists the ongoing reassignments of the requested partitions, or of all if the list is null.
pub fn list_partition_reassignments(
    view: &View<'_>,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let topics = view.image().topics();
    let mut listed: BTreeMap<&str, Vec<OngoingPartitionReassignment>> = BTreeMap::new();
    match &request.topics {
        None => {
            for (place, partition) in topics.reassigning() {
                if let Some(topic) = topics.by_id(place.topic) {
                    let ongoing = ongoing(place.index, partition);
                    listed.entry(topic.name()).or_default().push(ongoing);
                }
            }
        }
        Some(requested) => {
            for requested in requested {
                let Some(topic) = topics.by_name(&requested.name) else {
                    continue;
                };
                let named = requested
                    .partition_indexes
                    .iter()
                    .copied()
                    .map(PartitionIndex);
                let found = named.filter_map(|index| Some((index, topic.partition(index)?)));
                let found = found.filter(|(_, partition)| partition.is_reassigning());
                for (index, partition) in found {
                    listed
                        .entry(topic.name())
                        .or_default()
                        .push(ongoing(index, partition));
                }
            }
        }
    }
    let topics = listed
        .into_iter()
        .map(|(name, partitions)| OngoingTopicReassignment {
            name: name.into(),
            partitions,
            ..Default::default()
        });
    ListPartitionReassignmentsResponse {
        error_message: None,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn ongoing(index: PartitionIndex, partition: &Partition) -> OngoingPartitionReassignment {
    OngoingPartitionReassignment {
        partition_index: index.0,
        replicas: partition.replicas().to_wire(),
        adding_replicas: partition.adding().to_wire(),
        removing_replicas: partition.removing().to_wire(),
        ..Default::default()
    }
}
