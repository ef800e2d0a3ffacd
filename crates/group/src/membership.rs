//! Dispatches membership requests by group type. Converts a group between the classic and consumer
//! types when the protocols of its members require it.
//!
//! Unlike in Apache Kafka, if a static classic member replaces the last member that uses the
//! consumer protocol, the downgrade waits until the group is stable.

use std::collections::BTreeSet;

use klamm_coordinator::{Record, ReplayError, RequestId};
use klamm_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use klamm_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use klamm_protocol::messages::join_group::JoinGroupRequest;
use klamm_protocol::messages::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberResponse,
};
use klamm_protocol::messages::sync_group::SyncGroupRequest;
use klamm_protocol::{ErrorCode, SmallString};

use crate::call::Rejection;
use crate::classic::{ClassicGroup, State};
use crate::consumer::{ConsumerGroup, JOIN_EPOCH, LEAVE_EPOCH, validate_heartbeat};
use crate::record::{CLASSIC_GROUP, GROUP_EPOCH, Key, SHARE_GROUP, STREAMS_GROUP};
use crate::scope::{Scope, millis};
use crate::{GroupCall, migration};

/// A group's type and members.
#[derive(Debug, Default)]
pub(crate) enum Membership {
    /// The group does not exist.
    #[default]
    None,
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
    /// A share or streams group written by Apache Kafka. Its id stays reserved and its offsets do
    /// not expire, so that an Apache Kafka broker can load it again.
    Unsupported,
}

impl Membership {
    /// Replays a group metadata record. Compaction may have removed any of the group's earlier
    /// records, so a record with a value creates a group of the matching type if necessary. A
    /// tombstone for a different group type is ignored.
    pub(crate) fn replay(&mut self, key: Key, record: &Record) -> Result<(), ReplayError> {
        match (key, &mut *self, &record.value) {
            (Key::Group(CLASSIC_GROUP), Self::Classic(_), None)
            | (Key::Group(GROUP_EPOCH), Self::Consumer(_), None)
            | (Key::Group(SHARE_GROUP | STREAMS_GROUP), Self::Unsupported, None) => {
                *self = Self::None;
            }
            (Key::Group(CLASSIC_GROUP), ..) => {
                if let Some(value) = record.decode_value()? {
                    *self = Self::Classic(ClassicGroup::from_record(value));
                }
            }
            (Key::Group(SHARE_GROUP | STREAMS_GROUP), _, Some(_)) => *self = Self::Unsupported,
            (key, Self::Consumer(group), _) => group.replay(key, record)?,
            (key, _, Some(_)) => {
                let mut group = ConsumerGroup::new();
                group.replay(key, record)?;
                *self = Self::Consumer(group);
            }
            (_, _, None) => {}
        }
        Ok(())
    }

    /// Whether the group is known to have no members.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::None => true,
            Self::Classic(group) => group.state == State::Empty,
            Self::Consumer(group) => group.members.is_empty(),
            Self::Unsupported => false,
        }
    }

    /// The topics that the members consume, or `None` if their subscriptions are opaque.
    pub(crate) fn subscribed_topics(&self) -> Option<BTreeSet<SmallString>> {
        match self {
            Self::Classic(group) => group.subscribed_topics(),
            Self::Consumer(group) => Some(group.subscribed_topics().into_iter().cloned().collect()),
            Self::None | Self::Unsupported => None,
        }
    }

    /// Builds the error message for a request whose group does not exist or has the wrong type.
    pub(crate) fn mismatch(&self, scope: &Scope<'_>) -> String {
        let reason = match self {
            Self::None => "does not exist",
            Self::Classic(_) => "is a classic group",
            Self::Consumer(_) => "is a consumer group",
            Self::Unsupported => "is a share or streams group, which klamm does not coordinate",
        };
        format!("group {:.500} {reason}", scope.group_id.as_str())
    }

    pub(crate) fn not_found(&self, scope: &Scope<'_>) -> Rejection {
        Rejection::new(ErrorCode::GROUP_ID_NOT_FOUND, self.mismatch(scope))
    }

    /// Deletes the group's metadata, but not its offsets.
    pub(crate) fn delete(&mut self, scope: &mut Scope<'_>) {
        match self {
            Self::Classic(group) => group.delete(scope),
            Self::Consumer(group) => group.delete(scope),
            Self::None | Self::Unsupported => return,
        }
        *self = Self::None;
    }

    pub(crate) fn join(
        &mut self,
        id: RequestId,
        request: &JoinGroupRequest,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> Result<(), ErrorCode> {
        let allowed = scope.settings.min_session_timeout..=scope.settings.max_session_timeout;
        if !allowed.contains(&millis(request.session_timeout_ms)) {
            return Err(ErrorCode::INVALID_SESSION_TIMEOUT);
        }
        match self {
            Self::Classic(group) => group.join(id, request, call, scope),
            Self::Consumer(group) if !group.members.is_empty() => {
                let mut response = group.classic_join(request, call, scope)?;
                // A static member may have replaced the last member that used the new protocol.
                // The downgrade then waits for the JoinGroup request that makes the group stable.
                if ErrorCode(response.error_code).is_ok() && group.is_stable() {
                    self.downgrade(&BTreeSet::new(), scope);
                }
                // A classic group accepts SyncGroup only with the protocol that it selected.
                if let Self::Classic(group) = self {
                    response.protocol_name.clone_from(&group.protocol);
                }
                scope.respond(id, response);
                Ok(())
            }
            Self::Unsupported => Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
            _ if !request.member_id.is_empty() => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            _ => {
                self.delete(scope);
                let group = ClassicGroup::default();
                group.store(scope);
                *self = Self::Classic(group);
                self.join(id, request, call, scope)
            }
        }
    }

    pub(crate) fn sync(
        &mut self,
        id: RequestId,
        request: &SyncGroupRequest,
        scope: &mut Scope<'_>,
    ) -> Result<(), ErrorCode> {
        match self {
            Self::Classic(group) => group.sync(id, request, scope),
            Self::Consumer(group) => {
                let response = group.classic_sync(request, scope)?;
                scope.respond(id, response);
                Ok(())
            }
            Self::None | Self::Unsupported => Err(ErrorCode::UNKNOWN_MEMBER_ID),
        }
    }

    pub(crate) fn heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> Result<HeartbeatResponse, ErrorCode> {
        match self {
            Self::Classic(group) => group.heartbeat(request, scope)?,
            Self::Consumer(group) => group.classic_heartbeat(request, call, scope)?,
            Self::None | Self::Unsupported => return Err(ErrorCode::UNKNOWN_MEMBER_ID),
        }
        Ok(HeartbeatResponse::default())
    }

    pub(crate) fn leave(
        &mut self,
        request: &LeaveGroupRequest,
        version: i16,
        scope: &mut Scope<'_>,
    ) -> Result<LeaveGroupResponse, ErrorCode> {
        let mut leaving = BTreeSet::new();
        if version < 3 {
            leaving.insert(self.find_leaving(&request.member_id, None)?);
        }
        let members = request.members.iter().map(|member| {
            let found = self.find_leaving(&member.member_id, member.group_instance_id.as_ref());
            MemberResponse {
                member_id: member.member_id.clone(),
                group_instance_id: member.group_instance_id.clone(),
                error_code: found
                    .map(|id| leaving.insert(id))
                    .err()
                    .unwrap_or_default()
                    .0,
                ..Default::default()
            }
        });
        let members = members.collect();
        self.remove_members(&leaving, scope);
        Ok(LeaveGroupResponse {
            members,
            ..Default::default()
        })
    }

    /// Returns the id of the member that an entry of a LeaveGroup request refers to. An admin
    /// client identifies a static member only by its instance id, and leaves `member_id` empty.
    fn find_leaving(
        &self,
        member_id: &SmallString,
        instance_id: Option<&SmallString>,
    ) -> Result<SmallString, ErrorCode> {
        let found = match (self, instance_id) {
            (Self::Classic(group), Some(id)) if member_id.is_empty() => group.members.id_of(id),
            (Self::Consumer(group), Some(id)) if member_id.is_empty() => group.members.id_of(id),
            (Self::Classic(group), _) if group.is_pending(member_id) => Some(member_id),
            (Self::Classic(group), _) => group
                .members
                .find(member_id, instance_id)
                .map(|_| Some(member_id))?,
            (Self::Consumer(group), _) => group
                .members
                .find(member_id, instance_id)
                .map(|_| Some(member_id))?,
            (Self::None | Self::Unsupported, _) => None,
        };
        found.cloned().ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    pub(crate) fn consumer_heartbeat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> Result<ConsumerGroupHeartbeatResponse, Rejection> {
        validate_heartbeat(request, call, scope.settings)?;
        if request.member_epoch == JOIN_EPOCH {
            self.upgrade(request.instance_id.as_ref(), scope)?;
        }
        let Self::Consumer(group) = self else {
            return Err(self.not_found(scope));
        };
        if request.member_epoch >= JOIN_EPOCH {
            return group.heartbeat(request, call, scope);
        }
        let member_id = &request.member_id;
        group
            .members
            .find(member_id, request.instance_id.as_ref())?;
        match request.member_epoch {
            LEAVE_EPOCH => self.remove_members(&[member_id.clone()].into(), scope),
            _ => group.release_instance_id(member_id, scope),
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id.clone()),
            member_epoch: request.member_epoch,
            ..Default::default()
        })
    }

    /// Removes the members whose session or rebalance has timed out.
    pub(crate) fn expire_members(&mut self, scope: &mut Scope<'_>) {
        match self {
            Self::Classic(group) => group.expire_members(scope),
            Self::Consumer(group) => {
                let expired = group.members.ids_where(|member| member.is_expired(scope));
                self.remove_members(&expired, scope);
            }
            Self::None | Self::Unsupported => {}
        }
    }

    fn remove_members(&mut self, leaving: &BTreeSet<SmallString>, scope: &mut Scope<'_>) {
        if leaving.is_empty() {
            return;
        }
        self.downgrade(leaving, scope);
        match self {
            Self::Classic(group) => group.remove_members(leaving, scope),
            Self::Consumer(group) => group.remove_members(leaving, scope),
            Self::None | Self::Unsupported => {}
        }
    }

    /// Creates a consumer group, or converts a classic group into one, for a joining member.
    fn upgrade(
        &mut self,
        instance_id: Option<&SmallString>,
        scope: &mut Scope<'_>,
    ) -> Result<(), Rejection> {
        let mut group = match self {
            Self::Classic(group) if group.state != State::Empty => {
                migration::upgrade(group, scope)?
            }
            Self::Classic(_) | Self::None => ConsumerGroup::new(),
            Self::Consumer(_) | Self::Unsupported => return Ok(()),
        };
        if instance_id.is_none_or(|it| group.members.id_of(it).is_none()) {
            group.check_capacity(scope)?;
        }
        self.delete(scope);
        group.store(scope);
        group.activate(scope);
        *self = Self::Consumer(group);
        Ok(())
    }

    /// Converts a consumer group into a classic group if only classic members will remain, and if
    /// the conversion fits in one batch.
    fn downgrade(&mut self, leaving: &BTreeSet<SmallString>, scope: &mut Scope<'_>) {
        if let Self::Consumer(previous) = self
            && let Some(mut group) = migration::downgrade(previous, leaving, scope)
            && scope.write_if_fits(|scope| {
                previous.delete(scope);
                group.store(scope);
            })
        {
            group.activate(scope);
            group.remove_members(&[migration::PLACEHOLDER.into()].into(), scope);
            *self = Self::Classic(group);
        }
    }
}
