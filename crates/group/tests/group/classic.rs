//! Classic groups.

use std::time::Duration;

use klamm_coordinator::RequestId;
use klamm_group::Request;
use klamm_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use klamm_protocol::messages::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use klamm_protocol::messages::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberIdentity,
};
use klamm_protocol::messages::sync_group::{
    SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use klamm_protocol::{Bytes, ErrorCode};

use crate::harness::{GROUP, Harness};

/// A version 0 subscription to `orders`.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x06orders\xff\xff\xff\xff";
/// A version 0 assignment of `orders-3`.
pub(crate) const ASSIGNMENT: &[u8] =
    b"\0\0\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\x03\xff\xff\xff\xff";

pub(crate) fn join(member_id: &str, protocols: &[&str]) -> JoinGroupRequest {
    let protocols = protocols.iter().map(|&name| JoinGroupRequestProtocol {
        name: name.into(),
        metadata: SUBSCRIPTION.into(),
        ..Default::default()
    });
    JoinGroupRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        protocol_type: "consumer".into(),
        protocols: protocols.collect(),
        ..Default::default()
    }
}

pub(crate) fn static_join(member_id: &str, instance_id: &str) -> Request {
    Request::JoinGroup(JoinGroupRequest {
        group_instance_id: Some(instance_id.into()),
        ..join(member_id, &["range"])
    })
}

impl Harness {
    /// Joins in version 3, which does not require a member id.
    pub(crate) fn join(&mut self, member_id: &str) -> RequestId {
        self.send(Request::JoinGroup(join(member_id, &["range"])), 3)
    }

    fn joined(&self, id: RequestId) -> Option<JoinGroupResponse> {
        self.response(id)
    }

    fn sync(&mut self, member: &JoinGroupResponse, assignment: &'static [u8]) -> RequestId {
        let assignments = member.members.iter().map(|it| SyncGroupRequestAssignment {
            member_id: it.member_id.clone(),
            assignment: assignment.into(),
            ..Default::default()
        });
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: member.generation_id,
            member_id: member.member_id.clone(),
            assignments: assignments.collect(),
            ..Default::default()
        };
        self.send(Request::SyncGroup(request), 4)
    }

    fn synced(&self, id: RequestId) -> Option<Result<Bytes, ErrorCode>> {
        let response: SyncGroupResponse = self.response(id)?;
        Some(
            ErrorCode(response.error_code)
                .ok()
                .and(Ok(response.assignment)),
        )
    }

    pub(crate) fn heartbeat(&mut self, member: &JoinGroupResponse) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: member.generation_id,
            member_id: member.member_id.clone(),
            ..Default::default()
        };
        let response: HeartbeatResponse = self.call(Request::Heartbeat(request), 4);
        ErrorCode(response.error_code)
    }

    /// Creates a stable classic group with one member.
    pub(crate) fn stable_member(&mut self, assignment: &'static [u8]) -> JoinGroupResponse {
        let member = self.call(Request::JoinGroup(join("", &["range"])), 3);
        self.sync(&member, assignment);
        member
    }

    /// Keeps a member's session alive for a multiple of five seconds.
    pub(crate) fn heartbeat_for(&mut self, member: &JoinGroupResponse, seconds: u64) {
        for _ in 0..seconds / 5 {
            self.heartbeat(member);
            self.sleep(5);
        }
    }

    /// Returns the leader and the follower of a group that waits for SyncGroup.
    fn joined_pair(&mut self) -> [JoinGroupResponse; 2] {
        let first = self.stable_member(b"");
        let follower = self.join("");
        assert_eq!(self.joined(follower), None);
        assert_eq!(self.heartbeat(&first), ErrorCode::REBALANCE_IN_PROGRESS);
        let leader = self.join(&first.member_id);
        assert_eq!(self.heartbeat(&first), ErrorCode::ILLEGAL_GENERATION);
        [leader, follower].map(|id| self.joined(id).unwrap())
    }
}

#[test]
fn sync_group_returns_the_leaders_assignment_even_after_a_coordinator_reload() {
    let mut h = Harness::new();
    let [leader, follower] = h.joined_pair();
    assert_eq!((leader.members.len(), follower.members.len()), (2, 0));
    let waiting = h.sync(&follower, b"");
    assert_eq!(h.synced(waiting), None);
    h.sync(&leader, b"work");
    h.reload();
    for id in [waiting, h.sync(&follower, b"")] {
        assert_eq!(h.synced(id), Some(Ok("work".into())));
    }
}

#[test]
fn group_leader_that_never_syncs_is_removed_after_the_rebalance_timeout() {
    let mut h = Harness::new();
    let [leader, follower] = h.joined_pair();
    let waiting = h.sync(&follower, b"");
    h.heartbeat_for(&leader, 15);
    assert_eq!(h.synced(waiting), None);
    h.heartbeat_for(&leader, 5);
    assert_eq!(
        h.synced(waiting),
        Some(Err(ErrorCode::REBALANCE_IN_PROGRESS))
    );
    assert_eq!(h.heartbeat(&leader), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn member_that_never_rejoins_is_removed_after_the_rebalance_timeout() {
    let mut h = Harness::new();
    let stuck = h.stable_member(b"");
    let waiting = h.join("");
    h.heartbeat_for(&stuck, 15);
    assert_eq!(h.joined(waiting), None);
    h.heartbeat_for(&stuck, 5);
    assert_eq!(h.joined(waiting).unwrap().members.len(), 1);
}

#[test]
fn rebalance_waits_for_a_pending_member_only_until_its_session_timeout() {
    let mut h = Harness::new();
    let leader = h.stable_member(b"");
    let pending: JoinGroupResponse = h.call(Request::JoinGroup(join("", &["range"])), 4);
    assert_eq!(pending.error_code, ErrorCode::MEMBER_ID_REQUIRED.0);
    let [superseded, retry] = [(); 2].map(|()| h.join(&leader.member_id));
    assert_eq!(
        h.joined(superseded).unwrap().error_code,
        ErrorCode::REBALANCE_IN_PROGRESS.0
    );
    assert_eq!(h.joined(retry), None);
    h.sleep(10);
    assert_eq!(h.joined(retry).unwrap().generation_id, 2);
}

#[test]
fn initial_rebalance_delay_is_extended_when_more_members_join() {
    let mut h = Harness::with(|it| it.initial_rebalance_delay = Duration::from_secs(3));
    let preferences = [&["a", "b"][..], &["c", "b", "a"], &["b", "a"]];
    let [first, ..] = preferences.map(|it| h.send(Request::JoinGroup(join("", it)), 3));
    h.sleep(5);
    assert_eq!(h.joined(first), None);
    h.sleep(1);
    assert_eq!(h.joined(first).unwrap().protocol_name, Some("b".into()));
}

#[test]
fn restarted_static_member_keeps_its_assignment_and_fences_its_old_id() {
    for version in [5, 9] {
        let mut h = Harness::with(|it| it.classic_max_size = 1);
        let old: JoinGroupResponse = h.call(static_join("", "pod"), version);
        h.sync(&old, b"work");
        let new: JoinGroupResponse = h.call(static_join("", "pod"), version);
        assert_eq!(new.generation_id, old.generation_id);
        assert_eq!(
            [new.skip_assignment, new.leader == new.member_id],
            [version == 9; 2]
        );
        h.reload();
        let sync = h.sync(&new, b"ignored");
        assert_eq!(h.synced(sync), Some(Ok("work".into())));
        let fenced: JoinGroupResponse = h.call(static_join(&old.member_id, "pod"), version);
        assert_eq!(fenced.error_code, ErrorCode::FENCED_INSTANCE_ID.0);
    }
}

#[test]
fn leave_group_removes_a_static_member_by_group_instance_id() {
    let mut h = Harness::new();
    h.send(static_join("", "pod"), 9);
    let members = ["other", "pod"].map(|id| MemberIdentity {
        group_instance_id: Some(id.into()),
        ..Default::default()
    });
    let request = LeaveGroupRequest {
        group_id: GROUP.into(),
        members: members.into(),
        ..Default::default()
    };
    let left: LeaveGroupResponse = h.call(Request::LeaveGroup(request), 5);
    let errors = Vec::from_iter(left.members.iter().map(|it| ErrorCode(it.error_code)));
    assert_eq!(errors, [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::NONE]);
    assert_eq!(h.groups(), ["classic Empty"]);
}

#[test]
fn group_instance_id_of_maximum_length_survives_a_coordinator_reload() {
    let mut h = Harness::new();
    let member = h.call(static_join("", &"x".repeat(32_767)), 9);
    h.sync(&member, b"");
    h.reload();
    assert_eq!(h.heartbeat(&member), ErrorCode::NONE);
}

#[test]
fn rejected_join_group_requests_do_not_trigger_a_rebalance() {
    let check = |max_size, error, edit: fn(&mut JoinGroupRequest)| {
        let mut h = Harness::with(|it| it.classic_max_size = max_size);
        h.stable_member(b"");
        let mut request = join("", &["range"]);
        edit(&mut request);
        let response: JoinGroupResponse = h.call(Request::JoinGroup(request), 3);
        assert_eq!(ErrorCode(response.error_code), error);
        assert_eq!(h.groups(), ["classic Stable"]);
    };
    let (timeout, protocol) = (
        ErrorCode::INVALID_SESSION_TIMEOUT,
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
    );
    check(1, ErrorCode::GROUP_MAX_SIZE_REACHED, |_| {});
    check(2, ErrorCode::INVALID_GROUP_ID, |it| it.group_id = "".into());
    check(2, ErrorCode::UNKNOWN_MEMBER_ID, |it| {
        it.member_id = "x".into()
    });
    check(2, timeout, |it| it.session_timeout_ms = 5_999);
    check(2, timeout, |it| it.session_timeout_ms = 1_800_001);
    check(2, protocol, |it| it.protocol_type = "connect".into());
    check(2, protocol, |it| it.protocols[0].name = "sticky".into());
    check(2, protocol, |it| it.protocols.clear());
}

#[test]
fn oversized_assignment_fails_sync_group_for_all_members_and_restarts_the_rebalance() {
    let mut h = Harness::with(|it| it.max_batch_bytes = 1_000);
    let [leader, follower] = h.joined_pair();
    for id in [h.sync(&follower, b""), h.sync(&leader, &[0; 500])] {
        assert_eq!(h.synced(id), Some(Err(ErrorCode::UNKNOWN_SERVER_ERROR)));
    }
    assert_eq!(h.groups(), ["classic PreparingRebalance"]);
}

#[test]
fn sync_group_fails_for_a_static_member_that_rejoins_with_oversized_metadata() {
    let mut h = Harness::with(|it| it.max_batch_bytes = 1_000);
    let old = h.call(static_join("", "pod"), 9);
    h.sync(&old, b"");
    let mut request = join("", &["range"]);
    request.group_instance_id = Some("pod".into());
    request.protocols[0].metadata = vec![0; 1_000].into();
    let new = h.call(Request::JoinGroup(request), 9);
    let sync = h.sync(&new, b"");
    assert_eq!(h.synced(sync), Some(Err(ErrorCode::UNKNOWN_SERVER_ERROR)));
}
