//! A group's life cycle: replay, request dispatch, retention and deletion.

use std::time::Duration;

use klamm_coordinator::{Record, ReplayError, RequestId};
use klamm_protocol::ErrorCode;
use klamm_protocol::data::group_coordinator::OffsetCommitValue;
use klamm_protocol::messages::delete_groups::DeletableGroupResult;

use crate::call::Rejection;
use crate::classic::{ClassicGroup, State};
use crate::membership::Membership;
use crate::offsets::Offsets;
use crate::record::Key;
use crate::scope::Scope;
use crate::{GroupCall, Request, Response};

/// The state stored under one group id.
#[derive(Debug, Default)]
pub(crate) struct Group {
    pub(crate) membership: Membership,
    pub(crate) offsets: Offsets,
    /// When the group next checks its timeouts. No deadline in the group is earlier.
    pub(crate) wakeup: Option<Duration>,
}

impl Group {
    pub(crate) fn exists(&self) -> bool {
        !matches!(self.membership, Membership::None)
    }

    pub(crate) fn replay(
        &mut self,
        key: Key,
        record: &Record,
        transaction: Option<i64>,
    ) -> Result<(), ReplayError> {
        match key {
            Key::Offset(topic, index) => match record.decode_value()? {
                Some(value) => self.offsets.insert((topic, index), value, transaction),
                None => self.offsets.remove(&(topic, index)),
            },
            key => self.membership.replay(key, record)?,
        }
        self.create_for_offsets();
        Ok(())
    }

    /// Creates a simple group if this group id has offsets but no group metadata. A simple group is
    /// a classic group without a protocol type, whose consumers assign partitions themselves.
    pub(crate) fn create_for_offsets(&mut self) {
        if !self.exists() && !self.offsets.is_empty() {
            self.membership = Membership::Classic(ClassicGroup::default());
        }
    }

    pub(crate) fn activate(&mut self, scope: &mut Scope<'_>) {
        self.offsets.activate(scope);
        match &mut self.membership {
            Membership::Classic(group) => group.activate(scope),
            Membership::Consumer(group) => group.activate(scope),
            Membership::None | Membership::Unsupported => {}
        }
    }

    /// Handles a request. On success the response has been sent or deferred.
    pub(crate) fn handle(
        &mut self,
        id: RequestId,
        call: &GroupCall,
        scope: &mut Scope<'_>,
    ) -> Result<(), Rejection> {
        call.request.validate_group_id()?;
        let members = &mut self.membership;
        let response: Response = match &call.request {
            Request::JoinGroup(request) => return Ok(members.join(id, request, call, scope)?),
            Request::SyncGroup(request)
                if call.version >= 5
                    && (request.protocol_type.is_none() || request.protocol_name.is_none()) =>
            {
                return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL.into());
            }
            Request::SyncGroup(request) => return Ok(members.sync(id, request, scope)?),
            Request::Heartbeat(request) => members.heartbeat(request, call, scope)?.into(),
            Request::LeaveGroup(request) => members.leave(request, call.version, scope)?.into(),
            Request::ConsumerGroupHeartbeat(request) => {
                members.consumer_heartbeat(request, call, scope)?.into()
            }
            Request::OffsetCommit(request) => self.commit(request, call, scope).into(),
            Request::TxnOffsetCommit(request) => self.txn_commit(request, call, scope).into(),
            Request::OffsetFetch {
                group,
                require_stable,
            } => self.fetch(group, *require_stable, call, scope)?.into(),
            Request::OffsetDelete(request) => self.delete_offsets(request, call, scope)?.into(),
            Request::DescribeGroup(_) => members.describe_classic(call.version, scope).into(),
            Request::ConsumerGroupDescribe(_) => members.describe_consumer(call, scope)?.into(),
            Request::DeleteGroup(_) => self.delete(scope)?.into(),
            Request::ListGroups(_) => unreachable!("ListGroups is not routed to a group"),
        };
        scope.respond(id, response);
        Ok(())
    }

    fn delete(&mut self, scope: &mut Scope<'_>) -> Result<DeletableGroupResult, Rejection> {
        if matches!(self.membership, Membership::None | Membership::Unsupported) {
            return Err(self.membership.not_found(scope));
        }
        if !self.membership.is_empty() {
            return Err(ErrorCode::NON_EMPTY_GROUP.into());
        }
        self.offsets.delete(self.offsets.select(|_, _| true), scope);
        self.membership.delete(scope);
        Ok(DeletableGroupResult {
            group_id: scope.group_id.clone(),
            ..Default::default()
        })
    }

    /// Deletes expired offsets, and then the group if it has neither members nor offsets.
    pub(crate) fn apply_retention(&mut self, scope: &mut Scope<'_>) {
        let empty_since = match &self.membership {
            Membership::Classic(group) => match group.state {
                State::Empty => group.state_timestamp,
                State::Stable => None,
                State::PreparingRebalance { .. } | State::CompletingRebalance => return,
            },
            _ => None,
        };
        let Some(subscribed) = self.membership.subscribed_topics() else {
            return;
        };
        let retention_ms = scope.settings.offsets_retention.as_millis() as i64;
        let expires_at = |offset: &OffsetCommitValue| match offset.expire_timestamp {
            -1 => (empty_since.unwrap_or(offset.commit_timestamp)).saturating_add(retention_ms),
            requested => requested,
        };
        let expired = self.offsets.select(|partition, offset| {
            expires_at(offset) <= scope.now_ms
                && !subscribed.contains(&partition.0)
                && !self.offsets.is_pending(partition)
        });
        self.offsets.delete(expired, scope);
        if self.membership.is_empty() && self.offsets.is_empty() {
            self.membership.delete(scope);
        }
    }
}
