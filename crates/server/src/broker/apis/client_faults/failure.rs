//! The error responses of [`ClientFault::FailRequests`](super::ClientFault::FailRequests).

use klamm_group::{GroupCall, Request as GroupRequest, Response as GroupResponse};
use klamm_protocol::messages::*;
use klamm_protocol::records::NO_PRODUCER_EPOCH;
use klamm_protocol::{ErrorCode, PartitionIndex, Uuid};

use super::FaultSelector;
use super::errors::{self, SESSION_ERRORS};
use super::split::Split;
use crate::broker::apis::call::Call;
use crate::broker::apis::find_coordinator::{not_found, requested_keys, to_response};
use crate::broker::apis::groups::{failed_offset_fetch, membership};
use crate::broker::apis::metadata::describe;
use crate::broker::apis::record_access::{list_offsets_error, produce_error};
use crate::rpc::ErrorResponse;

/// An error to inject into a request.
pub(super) struct Injection<'a> {
    pub(super) call: &'a Call,
    pub(super) selector: &'a FaultSelector,
    pub(super) error: ErrorCode,
}

/// A request that a fault can fail.
pub(super) trait Fail: Split {
    /// Builds the error response, without any effect on the broker. Returns `None` if Apache Kafka
    /// would not fail this request with the error.
    fn fail(&self, with: &Injection<'_>) -> impl Future<Output = Option<Self::Response>> + Send;

    /// A response that makes the client repeat the request in a form that can be failed.
    fn reset(&self, _: &Injection<'_>) -> Option<Self::Response> {
        None
    }

    /// Without a response, the client learns of a failure because its connection closes.
    fn has_response(&self) -> bool {
        true
    }
}

impl Injection<'_> {
    /// Whether the selector matches a topic, which has either a name or an id in a request.
    pub(super) fn selects_topic(&self, name: &str, id: Uuid) -> bool {
        let image = self.call.broker.published().image;
        let name = image.topics().by_id(id).map_or(name, |topic| topic.name());
        self.selector.matches_topic(Some(name))
    }

    fn fail_group_request<T>(&self, request: GroupRequest) -> Option<T>
    where
        Option<T>: From<GroupResponse>,
    {
        let version = self.call.version;
        let error = errors::for_group_request(&request, version, self.error)?;
        GroupCall::new(request, version)
            .error_response(error)
            .into()
    }
}

impl Fail for produce::ProduceRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        let error = errors::for_produce(self, with.call.version, with.error)?;
        let topics = self.topic_data.iter();
        Some(Self::Response {
            responses: topics.map(|topic| produce_error(topic, error)).collect(),
            ..Default::default()
        })
    }

    fn has_response(&self) -> bool {
        self.acks != 0
    }
}

impl Fail for fetch::FetchRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        let error = errors::for_fetch(self, with.call.version, with.error)?;
        if SESSION_ERRORS.contains(&error) {
            return Some(session_error(error));
        }
        // Old versions have the error in each partition, where it is wanted here in all versions.
        let mut response = self.error_response(0, error, None);
        response.error_code = ErrorCode::NONE.0;
        for (topic, requested) in response.responses.iter_mut().zip(&self.topics) {
            topic.topic_id = requested.topic_id;
        }
        Some(response)
    }

    /// An incremental request omits partitions, so the client must first list them all.
    fn reset(&self, with: &Injection<'_>) -> Option<Self::Response> {
        let error = errors::for_fetch(self, with.call.version, with.error)?;
        (self.session_epoch > 0 && !SESSION_ERRORS.contains(&error))
            .then(|| session_error(ErrorCode::FETCH_SESSION_ID_NOT_FOUND))
    }
}

fn session_error(error: ErrorCode) -> fetch::FetchResponse {
    fetch::FetchResponse {
        error_code: error.0,
        ..Default::default()
    }
}

impl Fail for list_offsets::ListOffsetsRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        let error = errors::for_list_offsets(self, with.call.version, with.error)?;
        let topics = self.topics.iter();
        Some(Self::Response {
            topics: topics.map(|it| list_offsets_error(it, error)).collect(),
            ..Default::default()
        })
    }
}

impl Fail for metadata::MetadataRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        let error = errors::for_metadata(self, with.error)?;
        let mut response = describe(self, with.call, false);
        // This error concerns a partition, and the others a topic.
        if error == ErrorCode::LEADER_NOT_AVAILABLE {
            let (selector, topics) = (with.selector, response.topics.iter_mut());
            let mut selected = topics
                .filter(|it| selector.matches_topic(it.name.as_deref()))
                .flat_map(|it| &mut it.partitions)
                .filter(|it| selector.matches_partition(Some(PartitionIndex(it.partition_index))))
                .peekable();
            selected.peek()?;
            for partition in selected {
                partition.error_code = error.0;
                partition.leader_id = -1;
            }
        } else {
            // A failed topic reveals only the name or the id by which it was requested.
            let topic = |topic: &metadata::MetadataRequestTopic| metadata::MetadataResponseTopic {
                error_code: error.0,
                name: topic.name.clone().filter(|_| topic.topic_id.is_zero()),
                topic_id: topic.topic_id,
                ..Default::default()
            };
            response.topics = self.topics.iter().flatten().map(topic).collect();
        }
        Some(response)
    }
}

impl Fail for find_coordinator::FindCoordinatorRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        let error = errors::for_find_coordinator(self.key_type, with.error)?;
        let keys = requested_keys(self.clone(), with.call.version).into_iter();
        let coordinators = keys.map(|key| not_found(key, error)).collect();
        Some(to_response(coordinators, with.call.version))
    }
}

impl Fail for join_group::JoinGroupRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        let mut response: Self::Response =
            with.fail_group_request(GroupRequest::JoinGroup(self.clone()))?;
        // From version 7, a missing protocol name is null instead of empty.
        response.protocol_name.take_if(|_| with.call.version >= 7);
        Some(response)
    }
}

impl Fail for sync_group::SyncGroupRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        with.fail_group_request(GroupRequest::SyncGroup(self.clone()))
    }
}

impl Fail for heartbeat::HeartbeatRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        with.fail_group_request(GroupRequest::Heartbeat(self.clone()))
    }
}

impl Fail for consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        with.fail_group_request(GroupRequest::ConsumerGroupHeartbeat(self.clone()))
    }
}

impl Fail for txn_offset_commit::TxnOffsetCommitRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        with.fail_group_request(GroupRequest::TxnOffsetCommit(self.clone()))
    }
}

impl Fail for offset_commit::OffsetCommitRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        let membership = membership(with.call, &self.group_id, &self.member_id).await;
        let error = errors::for_offset_commit(self, with.call.version, membership, with.error)?;
        let call = GroupCall::new(GroupRequest::OffsetCommit(self.clone()), with.call.version);
        call.error_response(error).into()
    }
}

impl Fail for offset_fetch::OffsetFetchRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        Some(failed_offset_fetch(
            self.clone(),
            with.call.version,
            with.error,
        ))
    }
}

impl Fail for init_producer_id::InitProducerIdRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        Some(Self::Response {
            error_code: errors::for_init_producer_id(self, with.call.version, with.error)?.0,
            producer_epoch: NO_PRODUCER_EPOCH,
            ..Default::default()
        })
    }
}

impl Fail for end_txn::EndTxnRequest {
    async fn fail(&self, with: &Injection<'_>) -> Option<Self::Response> {
        Some(Self::Response {
            error_code: errors::for_end_txn(with.call.version, with.error).0,
            ..Default::default()
        })
    }
}
