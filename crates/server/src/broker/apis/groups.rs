//! The group APIs: authorizes each request and passes it to the group's coordinator.

mod admin;
mod offsets;

use std::sync::Arc;

use bytes::Bytes;
use klamm_group::{GroupCall, Request, Response, TopicAuthorizer};
use klamm_metadata::{Feature, Operation, ResourceType};
use klamm_protocol::messages::{
    consumer_group_describe, consumer_group_heartbeat, heartbeat, join_group, leave_group,
    offset_commit, offset_delete, sync_group,
};
use klamm_protocol::{ApiKey, ErrorCode, SmallString};

use super::call::Call;
use super::find_coordinator::wait_if_missing;
use crate::rpc::{Authorization, Route, decode, respond};
use crate::settings::OFFSETS_TOPIC;
pub(super) use offsets::failed_offset_fetch;

/// An API that group coordinators serve.
pub(super) trait GroupApi: klamm_protocol::Request {
    fn handle(self, caller: &Caller) -> impl Future<Output = Self::Response> + Send;
}

/// Builds the route of a group API.
pub(super) const fn route<R: GroupApi>() -> Route<Call> {
    Route::new::<R>(Authorization::InHandler, |call, frame| {
        // Groups retain strings from the request, which must not pin the connection's read buffer.
        let frame = Bytes::copy_from_slice(&frame);
        Box::pin(async move {
            let (header, request) = decode::<R>(&frame)?;
            // ListGroups goes to every broker, without a FindCoordinator request before it.
            if R::KEY != ApiKey::LIST_GROUPS {
                wait_if_missing(&call, OFFSETS_TOPIC).await;
            }
            let client_id = header.client_id.clone().unwrap_or_default();
            respond::<R>(&header, &request.handle(&Caller { call, client_id }).await)
        })
    })
}

/// Implements `GroupApi` for requests that concern a single group. Each request is authorized and
/// then passed unchanged to that group's coordinator.
macro_rules! single_group_apis {
    ($($variant:ident($request:ty) requires $operation:ident,)*) => {$(
        impl GroupApi for $request {
            async fn handle(self, caller: &Caller) -> Self::Response {
                body(caller.send(Operation::$operation, Request::$variant(self)).await)
            }
        }
    )*};
}

single_group_apis! {
    Heartbeat(heartbeat::HeartbeatRequest) requires Read,
    LeaveGroup(leave_group::LeaveGroupRequest) requires Read,
    ConsumerGroupHeartbeat(consumer_group_heartbeat::ConsumerGroupHeartbeatRequest) requires Read,
    OffsetCommit(offset_commit::OffsetCommitRequest) requires Read,
    OffsetDelete(offset_delete::OffsetDeleteRequest) requires Delete,
}

impl GroupApi for join_group::JoinGroupRequest {
    async fn handle(self, caller: &Caller) -> Self::Response {
        let response = caller.send(Operation::Read, Request::JoinGroup(self));
        let mut response: Self::Response = body(response.await);
        // From version 7, a missing protocol name is null instead of empty.
        if caller.call.version >= 7 {
            response.protocol_name.take_if(|name| name.is_empty());
        }
        response
    }
}

impl GroupApi for sync_group::SyncGroupRequest {
    async fn handle(self, caller: &Caller) -> Self::Response {
        let (group, is_leader) = (self.group_id.clone(), !self.assignments.is_empty());
        let response = caller.send(Operation::Read, Request::SyncGroup(self));
        let response: Self::Response = body(response.await);
        // The response has no error message, and the coordinator does not log.
        if is_leader && response.error_code == ErrorCode::UNKNOWN_SERVER_ERROR.0 {
            tracing::warn!(
                group = group.as_str(),
                "group metadata is too large to store; increase max.message.bytes of \
                 __consumer_offsets"
            );
        }
        response
    }
}

/// The protocols of a group and of one of its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Membership {
    /// The group is a classic group, or does not exist.
    ClassicGroup,
    /// A member of a consumer group (KIP-848) that uses the classic protocol.
    ClassicMember,
    /// A member of a consumer group that uses the consumer protocol.
    ConsumerMember,
}

/// Looks up a member's protocol. Returns `None` if the client cannot describe the group on this
/// broker, or a consumer group has no such member.
pub(super) async fn membership(call: &Call, group: &str, member: &str) -> Option<Membership> {
    let request = consumer_group_describe::ConsumerGroupDescribeRequest {
        group_ids: vec![group.into()],
        ..Default::default()
    };
    let caller = Caller {
        call: call.clone(),
        client_id: SmallString::default(),
    };
    let group = request.handle(&caller).await.groups.pop()?;
    if let ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION =
        ErrorCode(group.error_code)
    {
        return Some(Membership::ClassicGroup);
    }
    let mut members = group.members.iter();
    let member = members.find(|it| it.member_id.as_str() == member)?;
    Some(match member.member_type {
        0 => Membership::ClassicMember,
        _ => Membership::ConsumerMember,
    })
}

/// The context of a group request.
pub(super) struct Caller {
    call: Call,
    client_id: SmallString,
}

impl Caller {
    /// Checks that the client is authorized for `operation` on the request's group, then sends the
    /// request to the group's coordinator.
    async fn send(&self, operation: Operation, request: Request) -> Response {
        let call = self.group_call(request);
        let send = async {
            self.admit(operation, &call.request)?;
            let groups = &self.call.broker.groups;
            groups
                .call(call.request.group_id(), Arc::clone(&call))
                .await
        };
        send.await.unwrap_or_else(|error| failed(&call, error))
    }

    fn group_call(&self, request: Request) -> Arc<GroupCall> {
        let mut call = GroupCall::new(request, self.call.version);
        call.client_id = self.client_id.clone();
        call.client_host = format!("/{}", self.call.origin.client.host).into();
        if self.call.access().is_enforced() {
            call.authorizer = Some(Box::new(self.call.clone()));
        }
        Arc::new(call)
    }

    /// Checks that the API is enabled, that the client is authorized for `operation` on the group,
    /// and that the group id is valid. These checks apply even if this broker is not the group's
    /// coordinator.
    fn admit(&self, operation: Operation, request: &Request) -> Result<(), ErrorCode> {
        if let Request::ConsumerGroupHeartbeat(_) | Request::ConsumerGroupDescribe(_) = request {
            let image = self.call.broker.published().image;
            if image.features().level(Feature::GROUP_VERSION) < 1 {
                return Err(ErrorCode::UNSUPPORTED_VERSION);
            }
        }
        if !self
            .call
            .access()
            .allows(operation, ResourceType::Group, request.group_id())
        {
            return Err(ErrorCode::GROUP_AUTHORIZATION_FAILED);
        }
        request.validate_group_id()
    }
}

impl TopicAuthorizer for Call {
    fn allows(&self, operation: Operation, topic: &str) -> bool {
        self.access().allows(operation, ResourceType::Topic, topic)
    }

    fn is_visible(&self, topic: &str) -> bool {
        self.access()
            .allows_quietly(Operation::Describe, ResourceType::Topic, topic)
    }
}

/// Builds an error response, using only the error codes that clients expect from the API.
fn failed(call: &GroupCall, error: ErrorCode) -> Response {
    call.error_response(match (error, &call.request) {
        (ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE, _) => {
            ErrorCode::UNKNOWN_SERVER_ERROR
        }
        (ErrorCode::COORDINATOR_NOT_AVAILABLE, Request::OffsetFetch { .. }) => {
            ErrorCode::NOT_COORDINATOR
        }
        // Sessions start only once the load completes, so the member can carry on.
        (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, Request::Heartbeat(_)) => ErrorCode::NONE,
        (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, Request::SyncGroup(_)) => {
            ErrorCode::REBALANCE_IN_PROGRESS
        }
        (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, Request::TxnOffsetCommit(_))
            if call.version < 2 =>
        {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        _ => error,
    })
}

/// Extracts the message from a coordinator's response.
fn body<T>(response: Response) -> T
where
    Option<T>: From<Response>,
{
    Option::from(response).expect("a response has the same variant as its request")
}

/// Drops repeated group ids, which would otherwise multiply the size of the response.
fn distinct(mut group_ids: Vec<SmallString>) -> Vec<SmallString> {
    let mut seen = std::collections::BTreeSet::new();
    group_ids.retain(|id| seen.insert(id.clone()));
    group_ids
}
