//! OffsetFetch and TxnOffsetCommit.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_coordinator::Producer;
use klamm_group::{GroupCall, Request};
use klamm_metadata::{Operation, ResourceType};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponseTopic,
};
use klamm_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use super::{Caller, GroupApi, body, failed};
use crate::broker::apis::record_access::authorize_producer;
use crate::rpc::Access;

/// The first OffsetFetch version that can name several groups.
const BATCHED: i16 = 8;

impl GroupApi for TxnOffsetCommitRequest {
    async fn handle(self, caller: &Caller) -> Self::Response {
        let transactional_id = self.transactional_id.clone();
        let producer = Producer {
            id: self.producer_id,
            epoch: self.producer_epoch,
        };
        let call = caller.group_call(Request::TxnOffsetCommit(self));
        let access = caller.call.access();
        let admitted = authorize_producer(&access, Some(&transactional_id))
            .and_then(|()| caller.admit(Operation::Read, &call.request));
        if let Err(error) = admitted {
            return body(failed(&call, error));
        }
        let commit = async {
            let (broker, group_id) = (&caller.call.broker, call.request.group_id());
            let shard = broker.groups.shard_for(group_id)?;
            let guard = broker
                .transactions
                .verify_offset_commit(&transactional_id, producer, group_id, call.version)
                .await?;
            shard.submit(Arc::clone(&call), guard).await.await
        };
        match commit.await {
            Ok(response) => body(response),
            Err(error) => with_topic_denials(body(failed(&call, error)), &access),
        }
    }
}

/// Sets TOPIC_AUTHORIZATION_FAILED in a TxnOffsetCommit response for each topic that the client may
/// not read. Used when the request fails before it reaches the group coordinator, which normally
/// authorizes the topics.
fn with_topic_denials(
    mut response: TxnOffsetCommitResponse,
    access: &Access<'_>,
) -> TxnOffsetCommitResponse {
    let Access::Enforced(.., image) = access else {
        return response;
    };
    for topic in &mut response.topics {
        let name = match topic.topic_id.is_zero() {
            true => Some(&*topic.name),
            false => image.topics().by_id(topic.topic_id).map(|it| it.name()),
        };
        if name.is_some_and(|name| !access.allows(Operation::Read, ResourceType::Topic, name)) {
            for partition in &mut topic.partitions {
                partition.error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
            }
        }
    }
    response
}

impl GroupApi for OffsetFetchRequest {
    async fn handle(self, caller: &Caller) -> Self::Response {
        let require_stable = self.require_stable;
        let fetch = |group| {
            caller.send(
                Operation::Describe,
                Request::OffsetFetch {
                    group,
                    require_stable,
                },
            )
        };
        if caller.call.version < BATCHED {
            return to_legacy_response(body(fetch(from_legacy_request(self)).await));
        }
        let mut response = OffsetFetchResponse::default();
        // Repeating a group must not multiply the size of the response.
        let mut seen = BTreeSet::new();
        for group in self.groups {
            if seen.insert(group.group_id.clone()) {
                response.groups.push(body(fetch(group).await));
            }
        }
        response
    }
}

/// Builds the response that fails every group of an OffsetFetch request.
pub(crate) fn failed_offset_fetch(
    request: OffsetFetchRequest,
    version: i16,
    error: ErrorCode,
) -> OffsetFetchResponse {
    let require_stable = request.require_stable;
    let fail = |group| -> OffsetFetchResponseGroup {
        let request = Request::OffsetFetch {
            group,
            require_stable,
        };
        body(GroupCall::new(request, version).error_response(error))
    };
    if version < BATCHED {
        return to_legacy_response(fail(from_legacy_request(request)));
    }
    OffsetFetchResponse {
        groups: request.groups.into_iter().map(fail).collect(),
        ..Default::default()
    }
}

/// Converts an OffsetFetch request of versions 1 to 7, which names a single group, to the per-group
/// entry that later versions use.
fn from_legacy_request(request: OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let convert = |topic: OffsetFetchRequestTopic| OffsetFetchRequestTopics {
        name: topic.name,
        partition_indexes: topic.partition_indexes,
        ..Default::default()
    };
    OffsetFetchRequestGroup {
        group_id: request.group_id,
        topics: request
            .topics
            .map(|topics| topics.into_iter().map(convert).collect()),
        ..Default::default()
    }
}

fn to_legacy_response(group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let topics = group.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter();
        let partitions = partitions.map(|partition| OffsetFetchResponsePartition {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            metadata: partition.metadata,
            error_code: partition.error_code,
            ..Default::default()
        });
        OffsetFetchResponseTopic {
            name: topic.name,
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: group.error_code,
        ..Default::default()
    }
}
