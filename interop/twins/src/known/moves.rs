//! Differences in partition reassignments.

use std::collections::BTreeSet;

use klamm_metadata::{Image, LeaderRecoveryState, Partition};
use klamm_protocol::{BrokerId, ErrorCode};
use serde_json::Value;

use super::{KnownDifference, TopicPartition, ids, number};
use crate::history::Outcome;

pub(super) const REPLACED: &str = "a reassignment replaces another: their changes are merged";
pub(super) const CANCELLED: &str = "a reassignment is cancelled with an empty ISR: rejected";
pub(super) const FIRST_COUNTS: &str =
    "a reassignment is cancelled uncleanly with an empty ISR: the first replica joins it";

/// Checks each partition whose reassignment was requested or cancelled.
pub(super) fn moves(
    before: &Image,
    after: &Image,
    apache: &mut Outcome,
    klamm: &mut Outcome,
) -> Vec<KnownDifference> {
    let mut met = Vec::new();
    let request = apache.exchange.request.clone();
    for topic in request["topics"].as_array().into_iter().flatten() {
        for requested in topic["partitions"].as_array().into_iter().flatten() {
            let place = TopicPartition {
                topic: topic["name"].as_str().unwrap_or_default().to_owned(),
                index: number(&requested["partitionIndex"]),
            };
            let (Some(was), Some(is)) = (place.partition(before), place.partition(after)) else {
                continue;
            };
            let replicas = requested["replicas"].as_array();
            let target = replicas.map(|_| ids(&requested["replicas"]));
            let what = match target {
                _ if !was.is_reassigning() || !differs(&place, apache, klamm) => None,
                Some(target) => is_replaced(&place, was, &target, is, apache).then_some(REPLACED),
                None if is_refused(&place, was, is, apache, klamm) => Some(CANCELLED),
                None if is_first_counted(&place, was, is, apache) => Some(FIRST_COUNTS),
                None => None,
            };
            if let Some(what) = what {
                for outcome in [&mut *apache, &mut *klamm] {
                    let records = &mut outcome.records;
                    records.retain(|record| {
                        TopicPartition::of_change(record).as_ref() != Some(&place)
                    });
                }
                met.push(place.known_difference(what));
            }
        }
    }
    met
}

fn differs(place: &TopicPartition, apache: &Outcome, klamm: &Outcome) -> bool {
    place.change(&apache.records) != place.change(&klamm.records)
}

fn set(ids: &[BrokerId]) -> BTreeSet<BrokerId> {
    ids.iter().copied().collect()
}

/// Whether each side replaced the reassignment in its expected way. klamm moves to the target, and
/// keeps a replica that the first reassignment added as an adding replica if the second also
/// includes it. Apache Kafka's controller computes the adding and removing replicas by comparing
/// the target with all current replicas, including those that are still being added.
fn is_replaced(
    place: &TopicPartition,
    was: &Partition,
    target: &[BrokerId],
    is: &Partition,
    apache: &Outcome,
) -> bool {
    let (wanted, all) = (set(target), set(was.replicas()));
    let first = &all - &set(was.adding());
    let is_done = !is.is_reassigning() && is.replicas()[..] == *target;
    let is_begun = set(is.replicas()) == &wanted | &all
        && set(is.adding()) == &wanted - &first
        && set(is.removing()) == &all - &wanted;
    let names = |outcome: &Outcome, field: &str| {
        let change = place.change(&outcome.records);
        let list = change.and_then(|change| change.get(field));
        list.map(|list| set(&ids(list)))
    };
    // A reassignment that completes immediately has no adding or removing replicas.
    let is_apaches =
        |field, wanted: BTreeSet<BrokerId>, was: &[BrokerId]| match names(apache, field) {
            Some(named) => named.is_empty() || named == wanted,
            None => wanted.is_empty() || wanted == set(was),
        };
    (is_done || is_begun)
        && is_apaches("addingReplicas", &wanted - &all, was.adding())
        && is_apaches("removingReplicas", &all - &wanted, was.removing())
}

/// Whether Apache Kafka's controller rejected a cancellation that klamm accepted. If so, replaces
/// its result with klamm's.
fn is_refused(
    place: &TopicPartition,
    was: &Partition,
    is: &Partition,
    apache: &mut Outcome,
    klamm: &mut Outcome,
) -> bool {
    let is_cancelled = was.isr().is_empty() && is.isr().is_empty() && !is.is_reassigning();
    let is_changed = apache
        .records
        .iter()
        .any(|record| TopicPartition::of_change(record).as_ref() == Some(place));
    let results = partition_result(place, apache).zip(partition_result(place, klamm));
    let Some((refused, done)) = results.filter(|_| is_cancelled && !is_changed) else {
        return false;
    };
    let is_refused = refused["errorCode"] == ErrorCode::INVALID_REPLICA_ASSIGNMENT.0
        && done["errorCode"] == ErrorCode::NONE.0;
    if is_refused {
        *refused = done.clone();
    }
    is_refused
}

/// Whether Apache Kafka's controller put the first replica in the ISR, while klamm left the ISR
/// empty, or elected a leader that is from the ELR or is marked as recovering.
fn is_first_counted(
    place: &TopicPartition,
    was: &Partition,
    is: &Partition,
    apache: &Outcome,
) -> bool {
    let change = place.change(&apache.records);
    let isr = change.and_then(|change| change.get("isr")).map(ids);
    let leader = is.leader();
    let is_sound = match leader == BrokerId::NONE {
        true => is.isr().is_empty(),
        false => was.elr().contains(&leader) || is.recovery() == LeaderRecoveryState::Recovering,
    };
    let is_cancelled = was.isr().is_empty() && !is.is_reassigning();
    is_cancelled && is_sound && isr.as_deref() == is.replicas().get(..1)
}

/// Returns a partition's result in an outcome's response.
fn partition_result<'a>(place: &TopicPartition, outcome: &'a mut Outcome) -> Option<&'a mut Value> {
    let topics = outcome.response["responses"].as_array_mut()?.iter_mut();
    let topics = topics.filter(|topic| topic["name"] == *place.topic);
    let mut partitions = topics
        .filter_map(|topic| topic["partitions"].as_array_mut())
        .flatten();
    partitions.find(|it| number(&it["partitionIndex"]) == place.index)
}
