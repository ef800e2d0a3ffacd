//! A consumer that follows either the eager classic protocol or KIP-848.

use std::time::Duration;

use fastrand::Rng;
use klamm_group::{Request, Response};
use klamm_protocol::data::clients::consumer_protocol_assignment::TopicPartition;
use klamm_protocol::data::clients::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use klamm_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, RequestTopicPartitions,
};
use klamm_protocol::messages::heartbeat::HeartbeatRequest;
use klamm_protocol::messages::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use klamm_protocol::messages::leave_group::LeaveGroupRequest;
use klamm_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use klamm_protocol::{Bytes, ErrorCode, SmallString};

use super::offsets::{Commit, Ledger};
use super::{GROUP, Message, PARTITIONS, SESSION_TIMEOUT, TOPIC, TOPIC_ID};

/// The consumers' rebalance timeout. It exceeds the session timeout, so that a rebalance never
/// removes a consumer whose session is still valid.
const REBALANCE_TIMEOUT_MS: i32 = 8_000;

#[derive(Debug, Default)]
pub(super) struct Consumer {
    pub(super) owned: Vec<i32>,
    pub(super) paused_until: Duration,
    is_classic: bool,
    instance_id: Option<SmallString>,
    member_id: SmallString,
    /// The generation or member epoch.
    epoch: i32,
    phase: Phase,
    last_sent: Duration,
    /// The send time of the last successful heartbeat, plus the session timeout.
    session_deadline: Duration,
    commit: Option<Commit>,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Joining,
    Syncing(Vec<SyncGroupRequestAssignment>),
    Consuming,
}

impl Consumer {
    pub(super) fn new(index: usize, start: Duration, rng: &mut Rng) -> Self {
        let is_classic = rng.u32(..3) > 0;
        let member_id = (!is_classic).then(|| rng.u64(..).to_string().into());
        Self {
            paused_until: start,
            is_classic,
            instance_id: (index % 2 == 1).then(|| format!("instance-{index}").into()),
            member_id: member_id.unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Checks the consumer's session deadline. Once the deadline passes, the coordinator may have
    /// expired the session, so the consumer gives up its partitions and rejoins.
    pub(super) fn check_session(&mut self, now: Duration) {
        if matches!(self.phase, Phase::Consuming) && now >= self.session_deadline {
            self.rejoin();
        }
    }

    fn rejoin(&mut self) {
        self.owned.clear();
        self.phase = Phase::Joining;
    }

    /// Returns the next request.
    pub(super) fn poll(
        &mut self,
        now: Duration,
        ledger: &mut Ledger,
        rng: &mut Rng,
    ) -> Option<Message> {
        if now < self.paused_until {
            return None;
        }
        self.last_sent = now;
        // Commits alternate with heartbeats.
        let partition = rng.choice(&self.owned).filter(|_| self.commit.is_none());
        self.commit = partition.map(|partition| ledger.issue(*partition));
        Some(match (&mut self.phase, self.commit) {
            (_, Some(commit)) => self.offset_commit(commit),
            (Phase::Joining, _) if self.is_classic => self.join_group(),
            (Phase::Joining, _) => self.consumer_heartbeat(0),
            (Phase::Syncing(assignments), _) => {
                let assignments = std::mem::take(assignments);
                // A consumer rejoins after a failed SyncGroup instead of repeating it.
                self.phase = Phase::Joining;
                self.sync_group(assignments)
            }
            (Phase::Consuming, _) if self.is_classic => self.heartbeat(),
            (Phase::Consuming, _) => self.consumer_heartbeat(self.epoch),
        })
    }

    pub(super) fn receive(
        &mut self,
        response: Response,
        now: Duration,
        ledger: &mut Ledger,
    ) -> Result<(), String> {
        match response {
            Response::OffsetCommit(it) => {
                if let (0, Some(commit)) = (it.topics[0].partitions[0].error_code, self.commit) {
                    ledger.acknowledge(commit);
                }
            }
            Response::JoinGroup(it) if it.error_code == ErrorCode::MEMBER_ID_REQUIRED.0 => {
                self.member_id = it.member_id;
            }
            Response::JoinGroup(it) if self.succeeded(it.error_code)? => {
                self.phase = Phase::Syncing(assign(&it));
                (self.member_id, self.epoch) = (it.member_id, it.generation_id);
            }
            Response::SyncGroup(it) if self.succeeded(it.error_code)? => {
                self.owned = decode_assignment(&it.assignment)?;
                self.phase = Phase::Consuming;
            }
            Response::Heartbeat(it) => drop(self.succeeded(it.error_code)?),
            Response::ConsumerGroupHeartbeat(it) if self.succeeded(it.error_code)? => {
                let topics = it
                    .assignment
                    .ok_or("a full heartbeat returned no assignment")?
                    .topic_partitions;
                self.owned = topics.into_iter().flat_map(|it| it.partitions).collect();
                (self.epoch, self.phase) = (it.member_epoch, Phase::Consuming);
            }
            _ => {}
        }
        self.check_session(now);
        Ok(())
    }

    /// Handles a response's error code, and returns whether the request succeeded. Success renews
    /// the consumer's session, an expected error makes it rejoin the group, and any other error
    /// fails the run.
    fn succeeded(&mut self, error_code: i16) -> Result<bool, String> {
        match ErrorCode(error_code) {
            ErrorCode::NONE => {
                self.session_deadline = self.last_sent + SESSION_TIMEOUT;
                return Ok(true);
            }
            // A failover can restore a static member's previous id, as in Apache Kafka.
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_INSTANCE_ID if self.is_classic => {
                self.member_id = SmallString::new();
            }
            ErrorCode::REBALANCE_IN_PROGRESS
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::UNRELEASED_INSTANCE_ID => {}
            error => return Err(format!("unexpected {error} for {self:?}")),
        }
        self.rejoin();
        Ok(false)
    }

    /// The request that the consumer sends when it shuts down gracefully.
    pub(super) fn leave(&self) -> Option<Message> {
        let request = LeaveGroupRequest {
            group_id: GROUP.into(),
            member_id: self.member_id.clone(),
            ..Default::default()
        };
        match (self.is_classic, &self.instance_id) {
            (true, None) => Some(Message::call(Request::LeaveGroup(request), 2)),
            (true, Some(_)) => None,
            (false, None) => Some(self.consumer_heartbeat(-1)),
            (false, Some(_)) => Some(self.consumer_heartbeat(-2)),
        }
    }

    fn join_group(&self) -> Message {
        let subscription = ConsumerProtocolSubscription {
            topics: vec![TOPIC.into()],
            ..Default::default()
        };
        let request = JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: SESSION_TIMEOUT.as_millis() as i32,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "roundrobin".into(),
                metadata: embed(&subscription),
                ..Default::default()
            }],
            ..Default::default()
        };
        Message::call(Request::JoinGroup(request), 9)
    }

    fn sync_group(&self, assignments: Vec<SyncGroupRequestAssignment>) -> Message {
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: self.epoch,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
            assignments,
            ..Default::default()
        };
        Message::call(Request::SyncGroup(request), 4)
    }

    fn heartbeat(&self) -> Message {
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: self.epoch,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
            ..Default::default()
        };
        Message::call(Request::Heartbeat(request), 4)
    }

    fn consumer_heartbeat(&self, member_epoch: i32) -> Message {
        let owned = (!self.owned.is_empty()).then(|| RequestTopicPartitions {
            topic_id: TOPIC_ID,
            partitions: self.owned[..].into(),
            ..Default::default()
        });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.member_id.clone(),
            member_epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            topic_partitions: Some(Vec::from_iter(owned)),
            ..Default::default()
        };
        Message::call(Request::ConsumerGroupHeartbeat(request), 1)
    }

    fn offset_commit(&self, (partition_index, committed_offset): Commit) -> Message {
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions: vec![OffsetCommitRequestPartition {
                    partition_index,
                    committed_offset,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        Message::call(Request::OffsetCommit(request), 9)
    }
}

/// Assigns the partitions round-robin to the members in a JoinGroup response. Only the group leader
/// receives the member list, so the result is empty for other members.
fn assign(response: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
    let members = response
        .members
        .iter()
        .filter(|_| !response.skip_assignment);
    let assignments = members.zip(0..).map(|(member, first)| {
        let partitions = (first..PARTITIONS as i32).step_by(response.members.len());
        let topic = TopicPartition {
            topic: TOPIC.into(),
            partitions: partitions.collect(),
        };
        SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: embed(&ConsumerProtocolAssignment {
                assigned_partitions: vec![topic],
                user_data: None,
            }),
            ..Default::default()
        }
    });
    assignments.collect()
}

/// Encodes a message of the embedded consumer protocol in version 0.
fn embed(message: &impl klamm_protocol::Message) -> Bytes {
    let body = klamm_protocol::encode(message, 0).expect("only version 0 fields are set");
    [&[0, 0], &body[..]].concat().into()
}

fn decode_assignment(bytes: &Bytes) -> Result<Vec<i32>, String> {
    let body = bytes.slice(bytes.len().min(2)..);
    let decoded = klamm_protocol::decode::<ConsumerProtocolAssignment>(&body, 0);
    let topics = decoded
        .map_err(|error| format!("invalid assignment: {error}"))?
        .value
        .assigned_partitions;
    Ok(topics.into_iter().flat_map(|it| it.partitions).collect())
}
