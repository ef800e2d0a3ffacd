//! Differences in adding partitions to a topic with mixed replication factors.

use klamm_metadata::{Image, Topic};
use klamm_protocol::ErrorCode;
use serde_json::Value;

use super::KnownDifference;
use crate::history::Outcome;

pub(super) const FACTOR: &str =
    "partitions are added to a topic with mixed replication factors: arbitrary factor";

/// Removes the results that only one side rejected because each side took the replication factor
/// from a different partition.
pub(super) fn factor(
    before: &Image,
    apache: &mut Outcome,
    klamm: &mut Outcome,
) -> Vec<KnownDifference> {
    let mut met = Vec::new();
    let request = apache.exchange.request.clone();
    for requested in request["topics"].as_array().into_iter().flatten() {
        let name = requested["name"].as_str().unwrap_or_default();
        let Some(topic) = before.topics().by_name(name) else {
            continue;
        };
        let counts = counts(requested);
        let first = counts_of(topic).next();
        let is_klamms = counts.iter().all(|count| Some(*count) == first);
        let is_anothers = counts_of(topic).any(|other| counts.iter().all(|count| *count == other));
        let codes = [&*apache, klamm].map(|outcome| code(outcome, name));
        let refused = Some(ErrorCode::INVALID_REPLICA_ASSIGNMENT.0.into());
        let done = Some(ErrorCode::NONE.0.into());
        let is_met = match codes {
            [apaches, klamms] if apaches == refused && klamms == done => {
                is_klamms && counts_of(topic).any(|other| Some(other) != first)
            }
            [apaches, klamms] if apaches == done && klamms == refused => !is_klamms && is_anothers,
            _ => false,
        };
        if is_met {
            remove_topic(name, apache);
            remove_topic(name, klamm);
            let topic = Some(name.to_owned());
            met.push(KnownDifference {
                what: FACTOR,
                topic,
            });
        }
    }
    met
}

/// Returns the replica count of each new partition.
fn counts(requested: &Value) -> Vec<usize> {
    let assignments = requested["assignments"].as_array().into_iter().flatten();
    let ids = assignments.filter_map(|assignment| assignment["brokerIds"].as_array());
    ids.map(Vec::len).collect()
}

/// Returns the replica count of each existing partition.
fn counts_of(topic: &Topic) -> impl Iterator<Item = usize> {
    topic
        .partitions()
        .map(|(_, partition)| partition.replicas().len())
}

fn code(outcome: &Outcome, topic: &str) -> Option<Value> {
    let mut results = outcome.response["results"].as_array()?.iter();
    let result = results.find(|result| result["name"] == topic)?;
    Some(result["errorCode"].clone())
}

/// Removes a topic's result and new partition records from an outcome.
fn remove_topic(topic: &str, outcome: &mut Outcome) {
    let id = format!("<id of {topic}>");
    outcome.records.retain(|record| {
        let mut kinds = record.as_object().into_iter().flatten();
        !kinds.any(|(kind, fields)| kind.starts_with("PartitionRecord ") && fields["topicId"] == id)
    });
    if let Some(results) = outcome.response["results"].as_array_mut() {
        results.retain(|result| result["name"] != topic);
    }
}
