//! Sends group requests, and records the responses in a form that can be compared.

use std::fmt::Debug;

use klamm_harness::{Wire, full_metadata_request};
use klamm_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use klamm_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use klamm_protocol::messages::delete_groups::DeleteGroupsRequest;
use klamm_protocol::messages::describe_groups::DescribeGroupsRequest;
use klamm_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use klamm_protocol::messages::heartbeat::HeartbeatRequest;
use klamm_protocol::messages::join_group::*;
use klamm_protocol::messages::leave_group::*;
use klamm_protocol::messages::list_groups::ListGroupsRequest;
use klamm_protocol::messages::offset_commit::*;
use klamm_protocol::messages::offset_delete::*;
use klamm_protocol::messages::offset_fetch::*;
use klamm_protocol::messages::sync_group::*;
use klamm_protocol::{ErrorCode, Request, SmallString, Uuid};

/// A topic with one partition, so that all assignors agree.
pub(super) const TOPIC: &str = "t";
const GROUP: &str = "group";
/// A version 0 subscription to the topic.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
/// A version 0 assignment of its partition.
const ASSIGNMENT: &[u8] = b"\0\0\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0\xff\xff\xff\xff";

pub(super) struct Client {
    pub(super) wire: Wire,
    /// Each API is called in the supported version that is closest to this one.
    pub(super) version: i16,
    pub(super) transcript: Vec<String>,
    generated_ids: Vec<SmallString>,
}

impl Client {
    pub(super) fn new(wire: Wire) -> Self {
        Self {
            wire,
            version: super::MAX_VERSION,
            transcript: Vec::new(),
            generated_ids: Vec::new(),
        }
    }

    /// Requests a preferred leader election. Returns whether the broker serves the group.
    pub(super) fn try_to_become_coordinator(&mut self, offsets_topic: &str) -> bool {
        let topic = TopicPartitions {
            topic: offsets_topic.into(),
            partitions: vec![0].into(),
            ..Default::default()
        };
        let election = self.call(&ElectLeadersRequest {
            topic_partitions: Some(vec![topic]),
            ..Default::default()
        });
        let result = &election.replica_election_results[0].partition_result[0];
        result.error_code == ErrorCode::ELECTION_NOT_NEEDED.0 && self.advance_high_watermark()
    }

    /// Creates and deletes another group. Returns whether both writes succeeded.
    ///
    /// Apache Kafka's coordinator misses a high watermark update that arrives just as it finishes
    /// loading. Until the next update, its reads are stale and stable offset fetches time out.
    fn advance_high_watermark(&mut self) -> bool {
        let commit = OffsetCommitRequest {
            group_id: "temporary".into(),
            topics: vec![OffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions: vec![OffsetCommitRequestPartition::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        let delete = DeleteGroupsRequest {
            groups_names: vec![commit.group_id.clone()],
            ..Default::default()
        };
        self.wire.call(8, &commit).topics[0].partitions[0].error_code == 0
            && self.call(&delete).results[0].error_code == 0
    }

    pub(super) fn join(&mut self, instance_id: Option<&str>) -> JoinGroupResponse {
        let mut request = JoinGroupRequest {
            group_id: GROUP.into(),
            group_instance_id: instance_id.map(Into::into),
            session_timeout_ms: 300_000,
            rebalance_timeout_ms: 300_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "range".into(),
                metadata: SUBSCRIPTION.into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        loop {
            let response = self.call(&request);
            self.generated_ids.push(response.member_id.clone());
            self.record(&response);
            if response.error_code != ErrorCode::MEMBER_ID_REQUIRED.0 {
                assert_eq!(response.error_code, 0);
                return response;
            }
            request.member_id = response.member_id;
        }
    }

    pub(super) fn sync(&mut self, member: &JoinGroupResponse) {
        self.exchange(&SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: member.generation_id,
            member_id: member.member_id.clone(),
            protocol_type: member.protocol_type.clone().or(Some("consumer".into())),
            protocol_name: member.protocol_name.clone(),
            assignments: vec![SyncGroupRequestAssignment {
                member_id: member.member_id.clone(),
                assignment: ASSIGNMENT.into(),
                ..Default::default()
            }],
            ..Default::default()
        });
    }

    pub(super) fn heartbeat(&mut self, member_id: &str, generation_id: i32) {
        self.exchange(&HeartbeatRequest {
            group_id: GROUP.into(),
            member_id: member_id.into(),
            generation_id,
            ..Default::default()
        });
    }

    pub(super) fn leave(&mut self, member_id: &str) {
        let mut request = LeaveGroupRequest {
            group_id: GROUP.into(),
            ..Default::default()
        };
        match self.version {
            ..3 => request.member_id = member_id.into(),
            _ => request.members.push(MemberIdentity {
                member_id: member_id.into(),
                ..Default::default()
            }),
        }
        self.exchange(&request);
    }

    /// Returns the member's new epoch.
    pub(super) fn consumer_heartbeat(&mut self, id: &str, instance_id: &str, epoch: i32) -> i32 {
        let response = self.exchange(&ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: id.into(),
            member_epoch: epoch,
            instance_id: Some(instance_id.into()),
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        });
        response.member_epoch
    }

    pub(super) fn commit(&mut self, member_id: &str, epoch: i32) {
        let topic = OffsetCommitRequestTopic {
            name: TOPIC.into(),
            topic_id: self.topic_id(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: self.transcript.len() as i64,
                committed_leader_epoch: 3,
                committed_metadata: Some("note".into()),
                ..Default::default()
            }],
            ..Default::default()
        };
        self.exchange(&OffsetCommitRequest {
            group_id: GROUP.into(),
            member_id: member_id.into(),
            generation_id_or_member_epoch: epoch,
            topics: vec![topic],
            ..Default::default()
        });
    }

    pub(super) fn delete_offsets(&mut self) {
        let topic = OffsetDeleteRequestTopic {
            name: TOPIC.into(),
            partitions: vec![OffsetDeleteRequestPartition::default()],
        };
        self.exchange(&OffsetDeleteRequest {
            group_id: GROUP.into(),
            topics: vec![topic],
        });
    }

    pub(super) fn delete_group(&mut self) {
        self.exchange(&DeleteGroupsRequest {
            groups_names: vec![GROUP.into()],
            ..Default::default()
        });
    }

    /// Records and returns everything that the coordinator reports about the group.
    pub(super) fn describe(&mut self) -> Vec<String> {
        // Waits until Apache Kafka's reads reflect its latest write.
        self.wire.call(
            7,
            &OffsetFetchRequest {
                require_stable: true,
                ..Default::default()
            },
        );
        let start = self.transcript.len();
        self.fetch_offsets();
        self.exchange(&ListGroupsRequest::default());
        self.exchange(&DescribeGroupsRequest {
            groups: vec![GROUP.into()],
            include_authorized_operations: self.version >= 3,
            ..Default::default()
        });
        let mut described = self.call(&ConsumerGroupDescribeRequest {
            group_ids: vec![GROUP.into()],
            include_authorized_operations: true,
            ..Default::default()
        });
        described.groups[0]
            .members
            .sort_by_key(|it| it.instance_id.clone());
        self.record(&described);
        self.transcript[start..].to_vec()
    }

    fn fetch_offsets(&mut self) {
        let mut request = OffsetFetchRequest::default();
        let (name, partition_indexes) = (TOPIC.into(), vec![0, 1].into());
        if self.version < 8 {
            request.group_id = GROUP.into();
            request.topics = Some(vec![OffsetFetchRequestTopic {
                name,
                partition_indexes,
                ..Default::default()
            }]);
        } else {
            let topic = OffsetFetchRequestTopics {
                name,
                topic_id: self.topic_id(),
                partition_indexes,
                ..Default::default()
            };
            request.groups.push(OffsetFetchRequestGroup {
                group_id: GROUP.into(),
                topics: Some(vec![topic]),
                ..Default::default()
            });
        }
        self.exchange(&request);
    }

    fn topic_id(&mut self) -> Uuid {
        let all = full_metadata_request();
        let mut topics = self.wire.call(12, &all).topics.into_iter();
        topics
            .find(|it| it.name == Some(TOPIC.into()))
            .unwrap()
            .topic_id
    }

    fn exchange<R: Request>(&mut self, request: &R) -> R::Response {
        let response = self.call(request);
        self.record(&response);
        response
    }

    fn call<R: Request>(&mut self, request: &R) -> R::Response {
        self.wire
            .call(self.version.clamp(R::STABLE.min, R::STABLE.max), request)
    }

    /// Records a response without its error message and generated member ids.
    fn record(&mut self, response: &dyn Debug) {
        let mut text = format!("v{} {response:?}", self.version);
        if let Some((before, message)) = text.split_once("error_message: Some(\"") {
            let (_, after) = message.split_once("\")").unwrap();
            text = format!("{before}error_message: None{after}");
        }
        for id in &self.generated_ids {
            text = text.replace(id.as_str(), "generated");
        }
        self.transcript.push(text);
    }
}
