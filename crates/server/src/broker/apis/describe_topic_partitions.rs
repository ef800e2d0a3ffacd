//! DescribeTopicPartitions, with pagination.

use std::collections::BTreeMap;

use klamm_controller::is_topic_name;
use klamm_metadata::{Operation, Partition, ResourceType, Topic, is_internal_topic};
use klamm_protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic, ResponseCursor,
};
use klamm_protocol::{BrokerId, ErrorCode, PartitionIndex, SmallString};

use super::call::{Call, Handler, Outcome};
use super::cluster_view::ClusterView;
use crate::rpc::Access;

/// The most partitions in a response: Kafka's default `max.request.partition.size.limit`.
const MAX_PARTITIONS: usize = 2_000;

impl Handler for DescribeTopicPartitionsRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let published = call.broker.published();
        let view = ClusterView {
            image: &published.image,
            listener: &call.origin.listener,
        };
        let first = match &self.cursor {
            Some(cursor) if cursor.partition_index < 0 => {
                let refused = |name: &SmallString| unknown(name, ErrorCode::INVALID_REQUEST);
                let topics = self.topics.iter().map(|topic| refused(&topic.name));
                return Ok(DescribeTopicPartitionsResponse {
                    topics: topics.collect(),
                    ..DescribeTopicPartitionsResponse::default()
                });
            }
            Some(cursor) => (cursor.topic_name.clone(), cursor.partition_index),
            None => (SmallString::default(), 0),
        };
        let limit = usize::try_from(self.response_partition_limit).unwrap_or(0);
        let access = call.access();
        let mut denied = Vec::new();
        let mut page = Page {
            access: &access,
            view,
            left: limit.clamp(1, MAX_PARTITIONS),
            response: DescribeTopicPartitionsResponse::default(),
        };
        // Topics are sorted and deduplicated, so that a cursor identifies a position.
        for (name, topic) in wanted(&self, view) {
            if *name < *first.0 {
                continue;
            }
            if self.topics.is_empty() {
                if !access.allows_quietly(Operation::Describe, ResourceType::Topic, &name) {
                    continue;
                }
            } else if !access.allows(Operation::Describe, ResourceType::Topic, &name) {
                denied.push(DescribeTopicPartitionsResponseTopic {
                    is_internal: false,
                    ..unknown(&name, ErrorCode::TOPIC_AUTHORIZATION_FAILED)
                });
                continue;
            }
            let from = if *name == *first.0 { first.1 } else { 0 };
            if !page.add(&name, topic, from) {
                break;
            }
        }
        page.response.topics.extend(denied);
        Ok(page.response)
    }
}

fn wanted<'a>(
    request: &DescribeTopicPartitionsRequest,
    view: ClusterView<'a>,
) -> BTreeMap<SmallString, Option<&'a Topic>> {
    let topics = view.image.topics();
    if request.topics.is_empty() {
        let all = topics.iter_by_name();
        return all
            .map(|topic| (topic.name().into(), Some(topic)))
            .collect();
    }
    let requested = request.topics.iter();
    requested
        .map(|requested| (requested.name.clone(), topics.by_name(&requested.name)))
        .collect()
}

/// One page of a DescribeTopicPartitions response under construction. `left` is the number of
/// partitions that can still be added.
struct Page<'a> {
    access: &'a Access<'a>,
    view: ClusterView<'a>,
    left: usize,
    response: DescribeTopicPartitionsResponse,
}

impl Page<'_> {
    /// Adds a topic's partitions, starting at index `from`, to this page of the response. Returns
    /// whether to continue with the next topic.
    fn add(&mut self, name: &SmallString, topic: Option<&Topic>, from: i32) -> bool {
        if self.left == 0 {
            self.response.next_cursor = Some(cursor(name, from));
            return false;
        }
        let operations = self.access.operations(ResourceType::Topic, name);
        let Some(topic) = topic else {
            let error = match is_topic_name(name) {
                true => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                false => ErrorCode::INVALID_TOPIC_EXCEPTION,
            };
            self.response
                .topics
                .push(DescribeTopicPartitionsResponseTopic {
                    // Authorization does not depend on whether the topic exists.
                    topic_authorized_operations: operations,
                    ..unknown(name, error)
                });
            return true;
        };
        let partitions = topic.partitions().filter(|(index, _)| index.0 >= from);
        let partitions: Vec<_> = partitions
            .take(self.left)
            .map(|(index, partition)| self.partition(index, partition))
            .collect();
        self.left -= partitions.len();
        let next = from.saturating_add(partitions.len() as i32);
        self.response
            .topics
            .push(DescribeTopicPartitionsResponseTopic {
                name: Some(name.clone()),
                topic_id: topic.id(),
                is_internal: is_internal_topic(topic.name()),
                partitions,
                topic_authorized_operations: operations,
                ..DescribeTopicPartitionsResponseTopic::default()
            });
        let is_complete = usize::try_from(next).is_ok_and(|next| next >= topic.partition_count());
        if !is_complete {
            self.response.next_cursor = Some(cursor(name, next));
        }
        is_complete
    }

    fn partition(
        &self,
        index: PartitionIndex,
        partition: &Partition,
    ) -> DescribeTopicPartitionsResponsePartition {
        // As in Apache Kafka, a leaderless partition is an error in Metadata but not here.
        let leader = self.view.leader(partition, true);
        DescribeTopicPartitionsResponsePartition {
            partition_index: index.0,
            leader_id: leader.unwrap_or(BrokerId::NONE).0,
            leader_epoch: partition.leader_epoch().0,
            replica_nodes: partition.replicas().to_wire(),
            isr_nodes: partition.isr().to_wire(),
            eligible_leader_replicas: Some(partition.elr().to_wire()),
            last_known_elr: Some(partition.last_known_elr().to_wire()),
            offline_replicas: self.view.offline(partition),
            ..DescribeTopicPartitionsResponsePartition::default()
        }
    }
}

fn unknown(name: &SmallString, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: error.0,
        name: Some(name.clone()),
        is_internal: is_internal_topic(name),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn cursor(topic: &SmallString, partition: i32) -> ResponseCursor {
    ResponseCursor {
        topic_name: topic.clone(),
        partition_index: partition,
        ..ResponseCursor::default()
    }
}
