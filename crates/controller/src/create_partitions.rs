//! The CreatePartitions handler.
//!
//! A topic with mixed replication factors gets that of partition 0. Apache Kafka uses that of an
//! arbitrary partition.

use std::collections::BTreeSet;

use klamm_metadata::{Place, Record, Replicas, Topic};
use klamm_protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};
use klamm_protocol::{ErrorCode, PartitionIndex};

use crate::assignment::{check_size, chosen, created, placed, repeated};
use crate::refusal::Refusal;
use crate::{Decision, MutationQuota, View};

#[cfg(test)]
mod tests;

/// A request to add partitions to topics (KIP-195).
#[derive(Clone, Copy)]
pub struct CreatePartitions<'a> {
    /// The request.
    pub request: &'a CreatePartitionsRequest,
    /// Whether the client may alter the named topic.
    pub may_alter: &'a dyn Fn(&str) -> bool,
}

impl CreatePartitions<'_> {
    /// Adds the requested partitions. Each topic is validated independently, and the records for
    /// all valid topics are applied atomically.
    ///
    /// Each valid topic's new partitions are charged to `quota`. `random` receives the topic's name,
    /// so that a topic's placement can be independent of the others in the request.
    pub fn decide(
        &self,
        view: &View<'_>,
        quota: &mut MutationQuota,
        mut random: impl FnMut(&str, usize) -> usize,
    ) -> Decision<CreatePartitionsResponse> {
        let topics = &self.request.topics;
        let repeated = repeated(topics.iter().map(|topic| &*topic.name));
        let mut answered = BTreeSet::new();
        let mut results = Vec::with_capacity(topics.len());
        let mut records = Vec::new();
        for requested in topics.iter().filter(|topic| answered.insert(&*topic.name)) {
            let mut random = |len| random(&requested.name, len);
            let added = match repeated.contains(&*requested.name) {
                true => Err(Refusal::new(
                    ErrorCode::INVALID_REQUEST,
                    "duplicate topic name",
                )),
                false => self.add(view, requested, quota, &mut random, &mut records),
            };
            let refusal = added.err();
            results.push(CreatePartitionsTopicResult {
                name: requested.name.clone(),
                error_code: refusal.as_ref().map_or(0, |refusal| refusal.code.0),
                error_message: refusal.map(|refusal| (&*refusal.text).into()),
                ..Default::default()
            });
        }
        if self.request.validate_only {
            records.clear();
        }
        let mut decision = Decision::answer(CreatePartitionsResponse {
            throttle_time_ms: quota.throttle_time_ms(),
            results,
            ..Default::default()
        });
        decision.records = records;
        decision.atomic = true;
        decision
    }

    fn add(
        &self,
        view: &View<'_>,
        requested: &CreatePartitionsTopic,
        quota: &mut MutationQuota,
        random: &mut impl FnMut(usize) -> usize,
        records: &mut Vec<Record>,
    ) -> Result<(), Refusal> {
        let name = &*requested.name;
        if !(self.may_alter)(name) {
            let text = "not authorized to alter the topic";
            return Err(Refusal::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, text));
        }
        let topic = view.image().topics().by_name(name).ok_or_else(|| {
            let text = format!("topic {name} does not exist");
            Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, text)
        })?;
        let first = topic.partition_count();
        let wanted = usize::try_from(requested.count).unwrap_or(0);
        let Some(more) = wanted.checked_sub(first).filter(|more| *more > 0) else {
            let text = format!(
                "topic {name} has {first} partitions; the new count ({}) must be greater",
                requested.count
            );
            return Err(Refusal::new(ErrorCode::INVALID_PARTITIONS, text));
        };
        check_size(view, records.len(), more)?;
        let assignment = assignment(view, topic, requested, more, random)?;
        let mut added = Vec::with_capacity(more);
        for (index, replicas) in (first..).zip(assignment) {
            let place = Place {
                topic: topic.id(),
                index: PartitionIndex(index as i32),
            };
            let partition = created(view, place, &replicas).ok_or_else(|| {
                let code = match requested.assignments {
                    Some(_) => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
                    None => ErrorCode::INVALID_REPLICATION_FACTOR,
                };
                Refusal::new(code, format!("no replica of partition {index} is active"))
            })?;
            added.push(partition.into());
        }
        quota.charge(more)?;
        records.append(&mut added);
        Ok(())
    }
}

/// Assigns replicas to the new partitions, using the replication factor of partition 0.
fn assignment(
    view: &View<'_>,
    topic: &Topic,
    requested: &CreatePartitionsTopic,
    more: usize,
    random: &mut impl FnMut(usize) -> usize,
) -> Result<Vec<Replicas>, Refusal> {
    let factor = topic
        .partitions()
        .next()
        .map_or(0, |(_, first)| first.replicas().len());
    let Some(assignments) = &requested.assignments else {
        return placed(view, more, factor as i32, random);
    };
    if assignments.len() != more {
        let count = assignments.len();
        let text = format!("expected one assignment per new partition ({more}), got {count}");
        return Err(Refusal::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, text));
    }
    let chosen = assignments
        .iter()
        .map(|one| chosen(view, &one.broker_ids, Some(factor)));
    chosen.collect()
}
