//! Classic groups, in which all members rejoin for a rebalance and one of them assigns partitions.
//!
//! A classic group is stored as a single record when a rebalance completes. A new coordinator
//! therefore resumes from the last stable generation. Members that were removed after that
//! generation reappear until their sessions time out.

mod join;
mod member;
mod rebalance;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::data::group_coordinator::GroupMetadataValue;
use klamm_protocol::data::group_coordinator::group_metadata_value::MemberMetadata;
use klamm_protocol::messages::heartbeat::HeartbeatRequest;
use klamm_protocol::{ErrorCode, SmallString};

use crate::consumer_protocol;
use crate::members::{Members, most_voted};
use crate::offsets::commit::Committer;
use crate::record::{CLASSIC_GROUP, Key};
use crate::scope::Scope;
pub(crate) use join::{join_error, requires_member_id};
pub(crate) use member::{Member, Protocol, common_protocols, protocols_of, rebalance_timeout_ms};

/// The version of GroupMetadataValue that Kafka writes.
const RECORD_VERSION: i16 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum State {
    #[default]
    Empty,
    /// Waiting for the members' JoinGroup requests.
    PreparingRebalance {
        deadline: Duration,
        /// The initial rebalance delay, if the group was empty when the rebalance began. The join
        /// phase then lasts until the deadline, even if all known members have joined.
        initial_delay: Option<InitialDelay>,
    },
    /// Waiting for the leader's SyncGroup request.
    CompletingRebalance,
    Stable,
}

/// The state of the `group.initial.rebalance.delay.ms` wait in a previously empty group. The wait
/// is repeated for as long as new members keep joining.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InitialDelay {
    /// The end of the rebalance timeout, beyond which the delay is not extended.
    limit: Duration,
    has_new_member: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ClassicGroup {
    pub(crate) state: State,
    /// The wall-clock time of the last state change.
    pub(crate) state_timestamp: Option<i64>,
    pub(crate) generation: i32,
    /// The group's protocol type, such as `consumer`. Empty until the first member joins.
    pub(crate) protocol_type: SmallString,
    /// The protocol, usually an assignor name, that was selected for this generation.
    pub(crate) protocol: Option<SmallString>,
    pub(crate) leader: SmallString,
    pub(crate) members: Members<Member>,
    /// The member ids that the coordinator issued in MEMBER_ID_REQUIRED responses. Each maps to the
    /// deadline by which the client must join with that id.
    pub(crate) pending: BTreeMap<SmallString, Duration>,
}

impl ClassicGroup {
    pub(crate) fn from_record(value: GroupMetadataValue) -> Self {
        let mut members = Members::<Member>::default();
        for stored in value.members {
            let member = Member {
                instance_id: stored.group_instance_id,
                client_id: stored.client_id,
                client_host: stored.client_host,
                session_timeout_ms: stored.session_timeout,
                rebalance_timeout_ms: match stored.rebalance_timeout {
                    -1 => stored.session_timeout,
                    timeout => timeout,
                },
                protocols: vec![Protocol {
                    name: value.protocol.clone().unwrap_or_default(),
                    metadata: stored.subscription,
                    ..Default::default()
                }],
                assignment: stored.assignment,
                ..Default::default()
            };
            members.insert(stored.member_id, member);
        }
        let has_timestamp = value.current_state_timestamp != -1 && !value.protocol_type.is_empty();
        Self {
            state: if members.is_empty() {
                State::Empty
            } else {
                State::Stable
            },
            state_timestamp: has_timestamp.then_some(value.current_state_timestamp),
            generation: value.generation,
            protocol_type: value.protocol_type,
            protocol: value.protocol,
            leader: value.leader.unwrap_or_default(),
            members,
            pending: BTreeMap::new(),
        }
    }

    pub(crate) fn store(&self, scope: &mut Scope<'_>) {
        let members = self.members.iter().map(|(id, member)| MemberMetadata {
            member_id: id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: member.metadata(self.protocol.as_ref()),
            assignment: member.assignment.clone(),
            ..Default::default()
        });
        let value = GroupMetadataValue {
            protocol_type: self.protocol_type.clone(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: (!self.members.is_empty()).then(|| self.leader.clone()),
            current_state_timestamp: self.state_timestamp.unwrap_or(-1),
            members: members.collect(),
            ..Default::default()
        };
        scope.write(Key::Group(CLASSIC_GROUP), RECORD_VERSION, &value);
    }

    /// Deletes the classic group by writing its tombstone. If the group still has members, their
    /// pending requests fail. That happens only during an upgrade to a consumer group.
    pub(crate) fn delete(&mut self, scope: &mut Scope<'_>) {
        for (id, member) in self.members.iter_mut() {
            member.fail_requests(id, ErrorCode::REBALANCE_IN_PROGRESS, scope);
        }
        scope.delete(Key::Group(CLASSIC_GROUP));
    }

    /// Starts the members' sessions, and shrinks a group that exceeds `group.max.size`.
    pub(crate) fn activate(&mut self, scope: &mut Scope<'_>) {
        for member in self.members.values_mut() {
            member.renew_session(scope);
        }
        if self.members.len() > scope.settings.classic_max_size {
            self.rebalance(scope);
        }
    }

    pub(crate) fn state_name(&self) -> &'static str {
        match self.state {
            State::Empty => "Empty",
            State::PreparingRebalance { .. } => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }

    pub(crate) fn is_pending(&self, member_id: &SmallString) -> bool {
        self.pending.contains_key(member_id)
    }

    /// Whether the members are consumers rather than, for example, Connect workers.
    pub(crate) fn has_consumers(&self) -> bool {
        self.protocol_type == consumer_protocol::TYPE
    }

    pub(crate) fn subscribed_topics(&self) -> Option<BTreeSet<SmallString>> {
        if !self.has_consumers() && !self.members.is_empty() {
            return None;
        }
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            let metadata = member.metadata(self.protocol.as_ref());
            topics.extend(consumer_protocol::decode_topics(&metadata)?);
        }
        Some(topics)
    }

    /// Selects, among the protocols that all members support, the one that most of them prefer.
    pub(crate) fn select_protocol(&self) -> Option<SmallString> {
        let candidates = common_protocols(self.members.values().map(|it| &it.protocols[..]));
        let votes = self.members.values().filter_map(|member| {
            let mut names = member.protocols.iter().map(|protocol| &protocol.name);
            names.find(|name| candidates.contains(name))
        });
        most_voted(votes).cloned()
    }

    pub(crate) fn heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        scope: &mut Scope<'_>,
    ) -> Result<(), ErrorCode> {
        let instance_id = request.group_instance_id.as_ref();
        self.validate(&request.member_id, instance_id, request.generation_id)?;
        self.members
            .existing(&request.member_id)
            .renew_session(scope);
        match self.state {
            State::PreparingRebalance { .. } => Err(ErrorCode::REBALANCE_IN_PROGRESS),
            _ => Ok(()),
        }
    }

    /// Checks that an offset commit comes from a member of the current generation. A
    /// non-transactional commit also counts as a heartbeat.
    pub(crate) fn admit_commit(
        &mut self,
        committer: &Committer<'_>,
        scope: &mut Scope<'_>,
    ) -> Result<(), ErrorCode> {
        self.validate(committer.member_id, committer.instance_id, committer.epoch)?;
        if committer.producer.is_none() {
            if self.state == State::CompletingRebalance {
                return Err(ErrorCode::REBALANCE_IN_PROGRESS);
            }
            self.members
                .existing(committer.member_id)
                .renew_session(scope);
        }
        Ok(())
    }

    /// Checks that a request comes from a member of the current generation.
    fn validate(
        &self,
        member_id: &SmallString,
        instance_id: Option<&SmallString>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        self.members.find(member_id, instance_id)?;
        if generation != self.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        Ok(())
    }
}
