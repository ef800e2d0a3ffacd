//! Voter set changes and `kraft.version` upgrades.

use klamm_protocol::messages::add_raft_voter::{self, AddRaftVoterRequest};
use klamm_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use klamm_protocol::messages::update_raft_voter::{
    self, UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset, Uuid};

use super::support::*;
use crate::*;

/// A start state with static voters only.
pub(super) fn static_voters(voters: impl IntoIterator<Item = i32>) -> Start {
    let voters = voters.into_iter().map(|id| Voter {
        key: ReplicaKey::new(BrokerId(id), Uuid::ZERO),
        ..voter(id)
    });
    Start {
        static_voters: voters.collect(),
        ..Start::default()
    }
}

fn leader() -> World {
    let mut world = World::new([1]);
    world.elected();
    world
}

/// A request to add node 5 as a voter.
pub(super) fn addition() -> AddRaftVoterRequest {
    AddRaftVoterRequest {
        cluster_id: Some("a cluster".into()),
        voter_id: 5,
        voter_directory_id: directory(5),
        listeners: vec![add_raft_voter::Listener {
            name: LISTENER.into(),
            host: "host-5".into(),
            port: 9093,
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub(super) fn removal(id: i32) -> RemoveRaftVoterRequest {
    RemoveRaftVoterRequest {
        cluster_id: Some("a cluster".into()),
        voter_id: id,
        voter_directory_id: directory(id),
        ..Default::default()
    }
}

/// A request to update node 1's endpoint.
fn update(port: u16) -> UpdateRaftVoterRequest {
    let mut request = UpdateRaftVoterRequest {
        cluster_id: Some("a cluster".into()),
        current_leader_epoch: 1,
        voter_id: 1,
        voter_directory_id: directory(1),
        listeners: vec![update_raft_voter::Listener {
            name: LISTENER.into(),
            host: "host-1".into(),
            port,
            ..Default::default()
        }],
        ..Default::default()
    };
    request.k_raft_version_feature.max_supported_version = 1;
    request
}

fn add(world: &mut World, request: AddRaftVoterRequest) -> ErrorCode {
    let outputs = world.request(1, Request::AddRaftVoter(request));
    match &answers(outputs)[0].response {
        Response::AddRaftVoter(response) => {
            assert_eq!(response.error_code != 0, response.error_message.is_some());
            ErrorCode(response.error_code)
        }
        response => panic!("expected an AddRaftVoter response, got {response:?}"),
    }
}

fn remove(world: &mut World, request: RemoveRaftVoterRequest) -> ErrorCode {
    let outputs = world.request(0, Request::RemoveRaftVoter(request));
    match &answers(outputs)[0].response {
        Response::RemoveRaftVoter(response) => ErrorCode(response.error_code),
        response => panic!("expected a RemoveRaftVoter response, got {response:?}"),
    }
}

fn updated(outputs: Vec<Output>) -> UpdateRaftVoterResponse {
    match answers(outputs).remove(0).response {
        Response::UpdateRaftVoter(response) => response,
        response => panic!("expected an UpdateRaftVoter response, got {response:?}"),
    }
}

#[test]
fn invalid_add_raft_voter_requests_are_rejected() {
    let mut world = leader();
    let mut refused = |change: fn(&mut AddRaftVoterRequest)| {
        let mut request = addition();
        change(&mut request);
        add(&mut world, request)
    };
    let other = |r: &mut AddRaftVoterRequest| r.cluster_id = Some("another".into());
    assert_eq!(refused(other), ErrorCode::INCONSISTENT_CLUSTER_ID);
    let invalid = ErrorCode::INVALID_REQUEST;
    assert_eq!(refused(|r| r.voter_id = -1), invalid);
    assert_eq!(refused(|r| r.voter_directory_id = Uuid::ZERO), invalid);
    assert_eq!(refused(|r| r.listeners[0].name = "ELSE".into()), invalid);
    assert_eq!(refused(|r| r.voter_id = 1), ErrorCode::DUPLICATE_VOTER);
    assert_eq!(refused(|_| {}), ErrorCode::REQUEST_TIMED_OUT);
    // An observer that has stopped fetching is no longer caught up.
    world.request(17, Request::Fetch(fetch(5, 1, (1, 3))));
    world.wait(2_000);
    assert_eq!(add(&mut world, addition()), ErrorCode::REQUEST_TIMED_OUT);
    assert_eq!(world.raft.voters().len(), 1);
}

#[test]
fn invalid_remove_raft_voter_requests_are_rejected() {
    let mut world = leader();
    let mut stranger = removal(1);
    stranger.voter_directory_id = directory(9);
    assert_eq!(remove(&mut world, stranger), ErrorCode::VOTER_NOT_FOUND);
    assert_eq!(remove(&mut world, removal(5)), ErrorCode::VOTER_NOT_FOUND);
    let mut nobody = removal(1);
    nobody.voter_directory_id = Uuid::ZERO;
    assert_eq!(remove(&mut world, nobody), ErrorCode::INVALID_REQUEST);
    assert_eq!(remove(&mut world, removal(1)), ErrorCode::INVALID_REQUEST);
    assert_eq!(world.raft.voters().len(), 1);
}

#[test]
fn static_quorum_rejects_add_raft_voter_and_remove_raft_voter() {
    let mut world = World::start(settings(1), static_voters([1]));
    world.elected();
    let unsupported = ErrorCode::UNSUPPORTED_VERSION;
    assert_eq!(add(&mut world, addition()), unsupported);
    assert_eq!(remove(&mut world, removal(1)), unsupported);
    let end = world.raft.log().end();
    let outputs = world.request(0, Request::UpdateRaftVoter(update(9)));
    assert_eq!(updated(outputs).error_code, 0);
    assert_eq!(world.raft.log().end(), end);
}

#[test]
fn voter_changes_require_a_leader_that_has_committed_in_its_epoch() {
    let mut world = World::new([1]);
    world.outputs();
    assert!(world.raft.is_leader());
    let waits = ErrorCode::REQUEST_TIMED_OUT;
    assert_eq!(add(&mut world, addition()), waits);
    assert_eq!(remove(&mut world, removal(5)), waits);
    let outputs = world.request(0, Request::UpdateRaftVoter(update(9)));
    assert_eq!(ErrorCode(updated(outputs).error_code), waits);
    let epoch = world.raft.epoch();
    let error = world.raft.upgrade(epoch, KRaftVersion::DYNAMIC, world.now);
    assert_eq!(error, Err(UpgradeError::NotLeader(epoch)));

    let mut follower = World::new([1, 2, 3]);
    follower.follow(4);
    let elsewhere = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    assert_eq!(add(&mut follower, addition()), elsewhere);
    assert_eq!(remove(&mut follower, removal(1)), elsewhere);
    let mut request = update(9);
    request.current_leader_epoch = 4;
    let response = updated(follower.request(0, Request::UpdateRaftVoter(request)));
    assert_eq!(ErrorCode(response.error_code), elsewhere);
    assert_eq!(response.current_leader.leader_id, 2);
}

#[test]
fn update_raft_voter_responds_only_after_the_new_voter_set_is_committed() {
    let mut world = leader();
    // An unchanged voter is not written again.
    let outputs = world.request(0, Request::UpdateRaftVoter(update(9093)));
    assert_eq!(world.raft.log().end(), Offset(3));
    let response = updated(outputs);
    assert_eq!(response.error_code, 0);
    let leader = response.current_leader;
    assert_eq!((leader.leader_id, leader.leader_epoch), (1, 1));
    assert_eq!((&*leader.host, leader.port), ("host-1", 9093));

    let appended = world.request(0, Request::UpdateRaftVoter(update(9)));
    assert_eq!(world.raft.log().end(), Offset(4));
    let known = world.raft.voters().voter(BrokerId(1)).unwrap();
    assert_eq!(known.endpoints.endpoint(LISTENER).unwrap().port, 9);
    let another = world.request(0, Request::UpdateRaftVoter(update(8)));
    let code = ErrorCode(updated(another).error_code);
    assert_eq!(code, ErrorCode::REQUEST_TIMED_OUT);
    assert_eq!(remove(&mut world, removal(5)), ErrorCode::REQUEST_TIMED_OUT);
    assert!(answers(world.wait(10)).is_empty());
    let outputs = world.flush(&appended);
    assert_eq!(updated(outputs).error_code, 0);
    assert_eq!(remove(&mut world, removal(5)), ErrorCode::VOTER_NOT_FOUND);
}

#[test]
fn pending_update_raft_voter_request_fails_when_the_leader_resigns() {
    let mut world = leader();
    world.request(0, Request::UpdateRaftVoter(update(9)));
    world.raft.resign(LeaderEpoch(1), world.now);
    let outputs = world.outputs();
    let code = ErrorCode(updated(outputs).error_code);
    assert_eq!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
}

#[test]
fn invalid_update_raft_voter_requests_are_rejected() {
    let mut world = leader();
    let mut refused = |change: fn(&mut UpdateRaftVoterRequest)| {
        let mut request = update(9);
        change(&mut request);
        let outputs = world.request(0, Request::UpdateRaftVoter(request));
        ErrorCode(updated(outputs).error_code)
    };
    let other = |r: &mut UpdateRaftVoterRequest| r.cluster_id = Some("another".into());
    assert_eq!(refused(other), ErrorCode::INCONSISTENT_CLUSTER_ID);
    let stale = |r: &mut UpdateRaftVoterRequest| r.current_leader_epoch = 0;
    assert_eq!(refused(stale), ErrorCode::FENCED_LEADER_EPOCH);
    let early = |r: &mut UpdateRaftVoterRequest| r.current_leader_epoch = 2;
    assert_eq!(refused(early), ErrorCode::UNKNOWN_LEADER_EPOCH);
    let invalid = ErrorCode::INVALID_REQUEST;
    assert_eq!(refused(|r| r.voter_id = -1), invalid);
    assert_eq!(refused(|r| r.voter_directory_id = Uuid::ZERO), invalid);
    assert_eq!(refused(|r| r.listeners.clear()), invalid);
    let levels: [fn(&mut UpdateRaftVoterRequest); 3] = [
        |r| r.k_raft_version_feature.min_supported_version = -1,
        |r| r.k_raft_version_feature.min_supported_version = 2,
        |r| r.k_raft_version_feature.max_supported_version = 0,
    ];
    for change in levels {
        assert_eq!(refused(change), invalid);
    }
    assert_eq!(refused(|r| r.voter_id = 5), ErrorCode::VOTER_NOT_FOUND);
    assert_eq!(world.raft.log().end(), Offset(3));
}

#[test]
fn kraft_version_upgrade_writes_the_voter_set_to_the_log() {
    let mut world = World::start(settings(1), static_voters([1]));
    world.elected();
    let (epoch, end) = (world.raft.epoch(), world.raft.log().end());
    let unknown = KRaftVersion(2);
    let error = world.raft.upgrade(epoch, unknown, world.now);
    assert_eq!(error, Err(UpgradeError::Unsupported(unknown)));
    let checked = world.raft.check_upgrade(epoch, KRaftVersion::DYNAMIC);
    assert_eq!(checked, Ok(()));
    assert_eq!(world.raft.kraft_version(), KRaftVersion::STATIC);
    let raised = world.raft.upgrade(epoch, KRaftVersion::DYNAMIC, world.now);
    assert_eq!(raised, Ok(Offset(end.0 + 2)));
    assert_eq!(world.raft.kraft_version(), KRaftVersion::DYNAMIC);
    assert_eq!(world.raft.voters(), &[voter(1)].into_iter().collect());
    let outputs = world.outputs();
    world.flush(&outputs);
    assert_eq!(world.raft.high_watermark(), Some(Offset(end.0 + 2)));
    // Repeating the upgrade is a no-op.
    let again = world.raft.upgrade(epoch, KRaftVersion::DYNAMIC, world.now);
    assert_eq!(again, Ok(Offset(end.0 + 2)));
    assert_eq!(remove(&mut world, removal(5)), ErrorCode::VOTER_NOT_FOUND);
}

#[test]
fn kraft_version_upgrade_fails_while_voter_directory_ids_are_unknown() {
    let mut world = World::start(settings(1), static_voters([1, 2, 3]));
    world.elected();
    let epoch = world.raft.epoch();
    world.request(17, Request::Fetch(fetch(2, epoch.0, (epoch.0, 1))));
    assert_eq!(world.raft.high_watermark(), Some(Offset(1)));
    let error = world.raft.upgrade(epoch, KRaftVersion::DYNAMIC, world.now);
    assert_eq!(error, Err(UpgradeError::UnknownDirectories));
    assert_eq!(world.raft.log().end(), Offset(1));
}
