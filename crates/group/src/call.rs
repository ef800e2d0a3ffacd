//! The requests and responses of the group coordinator.

use std::fmt;

use klamm_metadata::Operation;
use klamm_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use klamm_protocol::messages::delete_groups::DeletableGroupResult;
use klamm_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use klamm_protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use klamm_protocol::messages::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use klamm_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use klamm_protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use klamm_protocol::messages::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
use klamm_protocol::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchResponseGroup};
use klamm_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use klamm_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use klamm_protocol::messages::{consumer_group_describe, describe_groups};
use klamm_protocol::{ErrorCode, SmallString};

use crate::offsets::{commit, fetch};

/// A request and the client that sent it.
#[derive(Debug)]
#[non_exhaustive]
pub struct GroupCall {
    /// The request. Its strings must respect the protocol's limit of 32,767 bytes.
    pub request: Request,
    /// The API version of the request.
    pub version: i16,
    /// The client id from the request header.
    pub client_id: SmallString,
    /// The client's address as Kafka reports it, such as `/127.0.0.1`.
    pub client_host: SmallString,
    /// The client's permissions. `None` allows access to every topic.
    pub authorizer: Option<Box<dyn TopicAuthorizer>>,
}

/// One client's permissions on topics.
pub trait TopicAuthorizer: fmt::Debug + Send + Sync {
    /// Authorizes an operation on a topic that the client requested.
    fn allows(&self, operation: Operation, topic: &str) -> bool;

    /// Whether the client may describe a topic that it did not request. A denial only hides the
    /// topic, so it should not be logged.
    fn is_visible(&self, topic: &str) -> bool;
}

/// A request to a group coordinator. If a client's request covers several groups, the broker splits
/// it into one `Request` per group.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Request {
    /// Joins a rebalance. The response waits for the other members.
    JoinGroup(JoinGroupRequest),
    /// Fetches a member's assignment. The response waits for the group leader.
    SyncGroup(SyncGroupRequest),
    /// Renews the session of a member that uses the classic protocol.
    Heartbeat(HeartbeatRequest),
    /// Removes members from a group.
    LeaveGroup(LeaveGroupRequest),
    /// Joins or leaves a consumer group, or renews a session and reconciles the assignment.
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    /// Commits offsets.
    OffsetCommit(OffsetCommitRequest),
    /// Writes offsets that take effect when the producer's transaction commits.
    TxnOffsetCommit(TxnOffsetCommitRequest),
    /// Reads the committed offsets of one group.
    OffsetFetch {
        /// The group and partitions, in the layout of version 8 and later.
        group: OffsetFetchRequestGroup,
        /// Whether partitions with an open transaction fail with UNSTABLE_OFFSET_COMMIT.
        require_stable: bool,
    },
    /// Deletes committed offsets.
    OffsetDelete(OffsetDeleteRequest),
    /// Lists the groups in the coordinator's partition.
    ListGroups(ListGroupsRequest),
    /// Describes the classic group with this id.
    DescribeGroup(SmallString),
    /// Describes the consumer group with this id.
    ConsumerGroupDescribe(SmallString),
    /// Deletes the empty group with this id, and its offsets.
    DeleteGroup(SmallString),
}

macro_rules! responses {
    ($($name:ident($body:ty),)*) => {
        /// The response to the [`Request`] variant of the same name.
        #[derive(Clone, Debug, PartialEq)]
        #[non_exhaustive]
        pub enum Response {
            $(#[doc = concat!("The response to [`Request::", stringify!($name), "`].")]
            $name($body),)*
        }

        $(impl From<$body> for Response {
            fn from(body: $body) -> Self {
                Self::$name(body)
            }
        }

        impl From<Response> for Option<$body> {
            fn from(response: Response) -> Self {
                match response {
                    Response::$name(body) => Some(body),
                    _ => None,
                }
            }
        })*
    };
}

responses! {
    JoinGroup(JoinGroupResponse),
    SyncGroup(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    LeaveGroup(LeaveGroupResponse),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    OffsetCommit(OffsetCommitResponse),
    TxnOffsetCommit(TxnOffsetCommitResponse),
    OffsetFetch(OffsetFetchResponseGroup),
    OffsetDelete(OffsetDeleteResponse),
    ListGroups(ListGroupsResponse),
    DescribeGroup(describe_groups::DescribedGroup),
    ConsumerGroupDescribe(consumer_group_describe::DescribedGroup),
    DeleteGroup(DeletableGroupResult),
}

impl Request {
    /// Returns the request's group id, or an empty string for ListGroups. The id determines which
    /// coordinator handles the request.
    pub fn group_id(&self) -> &str {
        match self {
            Self::JoinGroup(request) => &request.group_id,
            Self::SyncGroup(request) => &request.group_id,
            Self::Heartbeat(request) => &request.group_id,
            Self::LeaveGroup(request) => &request.group_id,
            Self::ConsumerGroupHeartbeat(request) => &request.group_id,
            Self::OffsetCommit(request) => &request.group_id,
            Self::TxnOffsetCommit(request) => &request.group_id,
            Self::OffsetFetch { group, .. } => &group.group_id,
            Self::OffsetDelete(request) => &request.group_id,
            Self::ListGroups(_) => "",
            Self::DescribeGroup(id) | Self::ConsumerGroupDescribe(id) | Self::DeleteGroup(id) => id,
        }
    }

    /// Fails if the group id is empty. As in Kafka, OffsetCommit, OffsetFetch, DescribeGroups and
    /// DeleteGroups still accept an empty id, for compatibility with old clients.
    pub fn validate_group_id(&self) -> Result<(), ErrorCode> {
        match self {
            Self::ConsumerGroupHeartbeat(request) if request.group_id.trim().is_empty() => {
                Err(ErrorCode::INVALID_REQUEST)
            }
            Self::OffsetCommit(_)
            | Self::OffsetFetch { .. }
            | Self::ListGroups(_)
            | Self::DescribeGroup(_)
            | Self::DeleteGroup(_) => Ok(()),
            _ if self.group_id().is_empty() => Err(ErrorCode::INVALID_GROUP_ID),
            _ => Ok(()),
        }
    }
}

impl GroupCall {
    /// Creates a call from an anonymous client that may access every topic.
    pub fn new(request: Request, version: i16) -> Self {
        Self {
            request,
            version,
            client_id: SmallString::new(),
            client_host: SmallString::new(),
            authorizer: None,
        }
    }

    /// Builds the response that fails the whole request with `error`.
    pub fn error_response(&self, error: ErrorCode) -> Response {
        self.reject(error.into())
    }

    pub(crate) fn reject(&self, Rejection { code, message }: Rejection) -> Response {
        use consumer_group_describe::DescribedGroup as DescribedConsumerGroup;
        use describe_groups::DescribedGroup;
        macro_rules! failed {
            ($body:ident $(, $field:ident: $value:expr)*) => {
                $body { error_code: code.0, $($field: $value,)* ..Default::default() }.into()
            };
        }
        match &self.request {
            Request::JoinGroup(request) => {
                failed!(JoinGroupResponse, member_id: request.member_id.clone())
            }
            Request::SyncGroup(_) => failed!(SyncGroupResponse),
            Request::Heartbeat(_) => failed!(HeartbeatResponse),
            Request::LeaveGroup(_) => failed!(LeaveGroupResponse),
            Request::ConsumerGroupHeartbeat(_) => {
                failed!(ConsumerGroupHeartbeatResponse, error_message: message)
            }
            Request::OffsetCommit(request) => commit::response(request, || code).into(),
            Request::TxnOffsetCommit(request) => commit::txn_response(request, || code).into(),
            Request::OffsetFetch { group, .. } => fetch::failed(group, self.version, code).into(),
            Request::OffsetDelete(_) => failed!(OffsetDeleteResponse),
            Request::ListGroups(_) => failed!(ListGroupsResponse),
            Request::DescribeGroup(id) => failed!(DescribedGroup, group_id: id.clone()),
            Request::ConsumerGroupDescribe(id) => {
                failed!(DescribedConsumerGroup, group_id: id.clone(), error_message: message)
            }
            Request::DeleteGroup(id) => {
                failed!(DeletableGroupResult, group_id: id.clone(), error_message: message)
            }
        }
    }

    pub(crate) fn authorize(&self, operation: Operation, topic: &str) -> Result<(), ErrorCode> {
        match &self.authorizer {
            Some(it) if !it.allows(operation, topic) => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            _ => Ok(()),
        }
    }

    pub(crate) fn is_visible(&self, topic: &str) -> bool {
        (self.authorizer.as_ref()).is_none_or(|it| it.is_visible(topic))
    }
}

/// An error code, with a message for the responses that can carry one.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) code: ErrorCode,
    message: Option<SmallString>,
}

impl Rejection {
    pub(crate) fn new(code: ErrorCode, message: impl fmt::Display) -> Self {
        // A message that quotes the request could exceed the protocol's limit on strings.
        let message = Some(format!("{:.1000}", message.to_string()).into());
        Self { code, message }
    }
}

impl From<ErrorCode> for Rejection {
    fn from(code: ErrorCode) -> Self {
        let message = None;
        Self { code, message }
    }
}
