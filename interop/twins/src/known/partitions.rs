//! Differences in partition change records.

use klamm_metadata::{Image, Partition};
use klamm_protocol::BrokerId;
use serde_json::{Map, Value};

use super::{KnownDifference, TopicPartition, ids, number, partition_change, partition_change_mut};
use crate::history::Outcome;

pub(super) const OFFLINE_NAMED: &str =
    "a replica is assigned to an offline directory: two change records";
pub(super) const OFFLINE_COUNTS: &str =
    "a replica is assigned to an offline directory: it is first treated as online";
pub(super) const REMOVED_ELIGIBLE: &str =
    "a reassignment completes below min ISR: removed replicas join the ELR";

const ELR: &str = "eligibleLeaderReplicas";

/// An assignment to an offline directory is one change record in klamm, and two in Apache Kafka.
pub(super) fn names_offline(apache: &mut Outcome, klamm: &Outcome) -> Vec<KnownDifference> {
    let mut met = Vec::new();
    for record in &klamm.records {
        let Some(change) = partition_change(record) else {
            continue;
        };
        let place = TopicPartition::of(change);
        let is_part = |other: &Value| {
            let other = partition_change(other).filter(|other| TopicPartition::of(other) == place);
            other.is_some_and(|other| {
                other
                    .iter()
                    .all(|(key, value)| change.get(key) == Some(value))
            })
        };
        let parts: Vec<&Value> = apache.records.iter().filter(|part| is_part(part)).collect();
        let fields = parts
            .iter()
            .filter_map(|part| partition_change(part))
            .flatten();
        let all: Map<String, Value> = fields
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        if parts.len() == 2 && all == *change {
            apache.records.retain(|record| !is_part(record));
            apache.records.push(record.clone());
            met.push(place.known_difference(OFFLINE_NAMED));
        }
    }
    met
}

/// In Apache Kafka, a replica that is assigned to an offline directory can be the leader, be in the
/// ISR or complete a reassignment, because the controller checks the directory only afterwards. In
/// klamm it is never the leader, and is in the ISR only as its sole member.
pub(super) fn counts_offline(
    before: &Image,
    after: &Image,
    apache: &mut Outcome,
    klamm: &mut Outcome,
) -> Vec<KnownDifference> {
    let reporter = BrokerId(number(&apache.exchange.request["brokerId"]));
    let is_meant = |place: &TopicPartition| {
        let is = place.partition(after);
        let directory = is.and_then(|is| is.directory(reporter));
        let reported = before.cluster().broker(reporter).zip(directory);
        let is_offline = reported.is_some_and(|(broker, id)| !broker.has_online_dir(id));
        // The last in-sync replica stays in the ISR, but is not the leader.
        let is_out = is.is_some_and(|is| {
            is.leader() != reporter && (!is.isr().contains(&reporter) || is.isr().len() == 1)
        });
        is_offline && is_out
    };
    let of = |outcome: &Outcome, place: &TopicPartition| {
        let its = |record: &&Value| TopicPartition::of_change(record).as_ref() == Some(place);
        outcome
            .records
            .iter()
            .filter(its)
            .cloned()
            .collect::<Vec<_>>()
    };
    let reported = klamm.records.iter().filter_map(TopicPartition::of_change);
    let met: Vec<TopicPartition> = reported
        .filter(|place| is_meant(place) && of(apache, place) != of(klamm, place))
        .collect();
    for outcome in [apache, klamm] {
        let is_its = |record: &Value| {
            TopicPartition::of_change(record).is_some_and(|its| met.contains(&its))
        };
        outcome.records.retain(|record| !is_its(record));
    }
    met.iter()
        .map(|place| place.known_difference(OFFLINE_COUNTS))
        .collect()
}

/// Removes brokers that are no longer replicas from the ELR in Apache Kafka's change records.
pub(super) fn eligible(
    before: &Image,
    after: &Image,
    apache: &mut Outcome,
    klamm: &Outcome,
) -> Vec<KnownDifference> {
    let mut met = Vec::new();
    for record in &mut apache.records {
        let Some(change) = partition_change_mut(record) else {
            continue;
        };
        let place = TopicPartition::of(change);
        let (Some(was), Some(is)) = (place.partition(before), place.partition(after)) else {
            continue;
        };
        let none = Map::new();
        let own = place.change(&klamm.records).unwrap_or(&none);
        let what = without_removed(change, own, was, is);
        met.extend(what.map(|what| place.known_difference(what)));
    }
    met
}

fn without_removed(
    change: &mut Map<String, Value>,
    own: &Map<String, Value>,
    was: &Partition,
    is: &Partition,
) -> Option<&'static str> {
    let elr = match (change.get(ELR), own.get(ELR)) {
        (Some(elr), _) => ids(elr),
        (None, Some(_)) => was.elr().to_vec(),
        (None, None) => return None,
    };
    let kept: Vec<i32> = elr
        .iter()
        .filter(|id| is.replicas().contains(id))
        .map(|id| id.0)
        .collect();
    if kept.len() == elr.len() || !own.contains_key("replicas") {
        return None;
    }
    match kept.is_empty() && !own.contains_key(ELR) {
        true => change.remove(ELR),
        false => change.insert(ELR.into(), kept.into()),
    };
    Some(REMOVED_ELIGIBLE)
}
