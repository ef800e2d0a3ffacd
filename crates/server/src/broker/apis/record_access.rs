//! Authorization for Produce and the other APIs that access partition data. Fetch is authorized
//! elsewhere, because an incremental Fetch does not list all the topics in its fetch session.
//!
//! A topic is authorized before it is looked up, so a denial does not reveal whether it exists.

use klamm_metadata::{Image, Operation, ResourceType};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsTopicResult,
};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsTopic, ListOffsetsTopicResponse,
};
use klamm_protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderTopicResult,
};
use klamm_protocol::messages::produce::{
    PartitionProduceResponse, ProduceRequest, TopicProduceData, TopicProduceResponse,
};
use klamm_protocol::records::BatchHeader;

use crate::rpc::Access;

const DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;

/// A request whose topics are authorized separately.
pub(super) trait PerTopic {
    type TopicResponse;

    /// Removes the topics that the client is not authorized for, and returns their responses.
    fn remove_denied(&mut self, access: &Access<'_>) -> Vec<Self::TopicResponse>;
}

impl PerTopic for ProduceRequest {
    type TopicResponse = TopicProduceResponse;

    fn remove_denied(&mut self, access: &Access<'_>) -> Vec<TopicProduceResponse> {
        let mut denied = Vec::new();
        let Access::Enforced(.., image) = access else {
            return denied;
        };
        let may_write = |kind, name: &str| access.allows(Operation::Write, kind, name);
        let id = self.transactional_id.as_deref();
        let is_transaction_denied = has_transactional_batch(self)
            && !id.is_some_and(|id| may_write(ResourceType::TransactionalId, id));
        self.topic_data.retain(|topic| {
            let error = match topic_name(topic, image) {
                _ if is_transaction_denied => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                // The replicas may have newer metadata, so an unknown id must not reach them.
                None => ErrorCode::UNKNOWN_TOPIC_ID,
                Some(name) if may_write(ResourceType::Topic, name) => return true,
                Some(_) => DENIED,
            };
            denied.push(produce_error(topic, error));
            false
        });
        denied
    }
}

/// Whether a Produce request contains a transactional batch. Only the first batch of each partition
/// is checked, because partition data with more than one batch is rejected later anyway.
fn has_transactional_batch(request: &ProduceRequest) -> bool {
    let partitions = request.topic_data.iter().flat_map(|it| &it.partition_data);
    partitions
        .filter_map(|partition| partition.records.as_ref()?.first_chunk())
        .any(|header| {
            BatchHeader::from_bytes(header)
                .attributes
                .is_transactional()
        })
}

/// Returns the name of a topic in a Produce request. If the request identifies the topic by id, the
/// name is looked up in `image`.
fn topic_name<'a>(topic: &'a TopicProduceData, image: &'a Image) -> Option<&'a str> {
    match topic.topic_id.is_zero() {
        true => Some(&topic.name),
        false => Some(image.topics().by_id(topic.topic_id)?.name()),
    }
}

pub(super) fn produce_error(topic: &TopicProduceData, error: ErrorCode) -> TopicProduceResponse {
    let partitions = topic.partition_data.iter();
    let partitions = partitions.map(|partition| PartitionProduceResponse {
        index: partition.index,
        error_code: error.0,
        base_offset: -1,
        ..Default::default()
    });
    TopicProduceResponse {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partition_responses: partitions.collect(),
        ..Default::default()
    }
}

impl PerTopic for ListOffsetsRequest {
    type TopicResponse = ListOffsetsTopicResponse;

    fn remove_denied(&mut self, access: &Access<'_>) -> Vec<ListOffsetsTopicResponse> {
        let denied = self.topics.extract_if(.., |topic| {
            !access.allows(Operation::Describe, ResourceType::Topic, &topic.name)
        });
        denied.map(|it| list_offsets_error(&it, DENIED)).collect()
    }
}

pub(super) fn list_offsets_error(
    topic: &ListOffsetsTopic,
    error: ErrorCode,
) -> ListOffsetsTopicResponse {
    let partitions = topic.partitions.iter();
    let partitions = partitions.map(|partition| ListOffsetsPartitionResponse {
        partition_index: partition.partition_index,
        error_code: error.0,
        ..Default::default()
    });
    ListOffsetsTopicResponse {
        name: topic.name.clone(),
        partitions: partitions.collect(),
        ..Default::default()
    }
}

impl PerTopic for OffsetForLeaderEpochRequest {
    type TopicResponse = OffsetForLeaderTopicResult;

    fn remove_denied(&mut self, access: &Access<'_>) -> Vec<OffsetForLeaderTopicResult> {
        if access.allows_on_cluster_quietly(Operation::ClusterAction) {
            return Vec::new();
        }
        let denied = self.topics.extract_if(.., |topic| {
            !access.allows(Operation::Describe, ResourceType::Topic, &topic.topic)
        });
        let responses = denied.map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| EpochEndOffset {
                partition: partition.partition,
                error_code: DENIED.0,
                ..Default::default()
            });
            OffsetForLeaderTopicResult {
                topic: topic.topic,
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        responses.collect()
    }
}

impl PerTopic for DeleteRecordsRequest {
    type TopicResponse = DeleteRecordsTopicResult;

    fn remove_denied(&mut self, access: &Access<'_>) -> Vec<DeleteRecordsTopicResult> {
        let denied = self.topics.extract_if(.., |topic| {
            !access.allows(Operation::Delete, ResourceType::Topic, &topic.name)
        });
        let responses = denied.map(|topic| {
            let partitions = topic.partitions.iter();
            let partitions = partitions.map(|partition| DeleteRecordsPartitionResult {
                partition_index: partition.partition_index,
                low_watermark: -1,
                error_code: DENIED.0,
                ..Default::default()
            });
            DeleteRecordsTopicResult {
                name: topic.name,
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        responses.collect()
    }
}

/// Authorizes InitProducerId for a transactional producer, or for an idempotent one if there is no
/// transactional id.
pub(super) fn authorize_producer(
    access: &Access<'_>,
    transactional_id: Option<&str>,
) -> Result<(), ErrorCode> {
    match transactional_id {
        Some(id) if access.allows(Operation::Write, ResourceType::TransactionalId, id) => Ok(()),
        Some(_) => Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
        None if access.may_write_any_topic() => Ok(()),
        None if access.allows_on_cluster(Operation::IdempotentWrite) => Ok(()),
        None => Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
    }
}
