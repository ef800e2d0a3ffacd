//! A member of a classic group.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_coordinator::RequestId;
use klamm_protocol::data::group_coordinator::consumer_group_member_metadata_value::ClassicProtocol;
use klamm_protocol::messages::join_group::JoinGroupRequest;
use klamm_protocol::messages::sync_group::SyncGroupResponse;
use klamm_protocol::{Bytes, ErrorCode, SmallString};

use super::join_error;
use crate::members::InstanceId;
use crate::scope::{Scope, millis};

/// A protocol name and the member's metadata for it.
pub(crate) type Protocol = ClassicProtocol;

#[derive(Debug, Default)]
pub(crate) struct Member {
    pub(crate) instance_id: Option<SmallString>,
    pub(crate) client_id: SmallString,
    pub(crate) client_host: SmallString,
    pub(crate) session_timeout_ms: i32,
    pub(crate) rebalance_timeout_ms: i32,
    /// The supported protocols in order of preference.
    pub(crate) protocols: Vec<Protocol>,
    /// The assignment from the last completed rebalance.
    pub(crate) assignment: Bytes,
    /// The JoinGroup request that waits for the other members.
    pub(crate) awaiting_join: Option<RequestId>,
    /// The SyncGroup request that waits for the leader.
    pub(crate) awaiting_sync: Option<RequestId>,
    pub(crate) session_deadline: Duration,
    /// The time at which a new member is removed if its first JoinGroup has not completed. This
    /// cleans up after a client that timed out and joined again under another member id.
    pub(crate) first_join_deadline: Option<Duration>,
    /// The deadline for sending SyncGroup in the current generation.
    pub(crate) sync_deadline: Option<Duration>,
}

impl InstanceId for Member {
    fn instance_id(&self) -> Option<&SmallString> {
        self.instance_id.as_ref()
    }
}

impl Member {
    /// The member's JoinGroup metadata for `protocol`. Falls back to the metadata of its preferred
    /// protocol, because a member that awaits a rebalance may not support the group's current one.
    pub(crate) fn metadata(&self, protocol: Option<&SmallString>) -> Bytes {
        let found = self.protocols.iter().find(|it| Some(&it.name) == protocol);
        let found = found.or(self.protocols.first());
        found.map(|it| it.metadata.clone()).unwrap_or_default()
    }

    pub(super) fn renew_session(&mut self, scope: &mut Scope<'_>) {
        self.session_deadline = scope.start_timer(millis(self.session_timeout_ms));
    }

    pub(super) fn is_expired(&self, scope: &mut Scope<'_>) -> bool {
        // A member cannot send heartbeats while its connection waits for a response.
        let is_waiting = self.awaiting_join.is_some() || self.awaiting_sync.is_some();
        let session = (!is_waiting).then_some(self.session_deadline);
        let deadlines = [session, self.first_join_deadline, self.sync_deadline];
        deadlines.into_iter().flatten().any(|at| scope.is_due(at))
    }

    /// Fails the member's deferred JoinGroup or SyncGroup request.
    pub(super) fn fail_requests(
        &mut self,
        member_id: &SmallString,
        error: ErrorCode,
        scope: &mut Scope<'_>,
    ) {
        if let Some(id) = self.awaiting_join.take() {
            scope.respond(id, join_error(member_id.clone(), error));
        }
        self.fail_sync(error, scope);
    }

    pub(super) fn fail_sync(&mut self, error: ErrorCode, scope: &mut Scope<'_>) {
        if let Some(id) = self.awaiting_sync.take() {
            let response = SyncGroupResponse {
                error_code: error.0,
                ..Default::default()
            };
            scope.respond(id, response);
            self.renew_session(scope);
        }
    }
}

pub(crate) fn protocols_of(request: &JoinGroupRequest) -> Vec<Protocol> {
    let protocols = request.protocols.iter().map(|protocol| Protocol {
        name: protocol.name.clone(),
        // A view would keep the connection's read buffer alive.
        metadata: Bytes::copy_from_slice(&protocol.metadata),
        ..Default::default()
    });
    protocols.collect()
}

/// Returns a JoinGroup request's rebalance timeout. Version 0 has no such field, so its session
/// timeout is used.
pub(crate) fn rebalance_timeout_ms(request: &JoinGroupRequest, version: i16) -> i32 {
    match version {
        0 => request.session_timeout_ms,
        _ => request.rebalance_timeout_ms,
    }
}

/// The names of the protocols that occur in every list.
pub(crate) fn common_protocols<'a>(
    lists: impl Iterator<Item = &'a [Protocol]>,
) -> BTreeSet<&'a SmallString> {
    let names = lists.map(|list| BTreeSet::from_iter(list.iter().map(|it| &it.name)));
    names.reduce(|a, b| &a & &b).unwrap_or_default()
}
