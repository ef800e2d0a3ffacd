use klamm_protocol::data::metadata::PartitionChangeRecord;
use klamm_protocol::messages::alter_partition_reassignments::ReassignableTopic;
use klamm_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsTopics;

use super::*;
use crate::testing::Fixture;

/// A request with target replicas per partition; `None` cancels.
fn request(topic: &str, targets: &[(i32, Option<&[i32]>)]) -> AlterPartitionReassignmentsRequest {
    let partitions = targets
        .iter()
        .map(|(index, replicas)| ReassignablePartition {
            partition_index: *index,
            replicas: replicas.map(Into::into),
            ..Default::default()
        });
    AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: topic.into(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn codes(decision: &Decision<AlterPartitionReassignmentsResponse>) -> Vec<ErrorCode> {
    assert_eq!(decision.response.error_code, 0);
    let partitions = decision
        .response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    partitions
        .map(|partition| ErrorCode(partition.error_code))
        .collect()
}

fn move_to(fixture: &mut Fixture, target: Option<&[i32]>) -> ErrorCode {
    let decision = alter_partition_reassignments(&fixture.view(), &request("t", &[(0, target)]));
    fixture.apply_decision(&decision);
    codes(&decision)[0]
}

/// Replicas, to be added, to be removed, ISR, leader.
fn state(fixture: &Fixture) -> (Vec<i32>, Vec<i32>, Vec<i32>, Vec<i32>, i32) {
    let p = fixture.partition("t", 0);
    let ids = |replicas: &Replicas| replicas.to_wire().to_vec();
    (
        ids(p.replicas()),
        ids(p.adding()),
        ids(p.removing()),
        ids(p.isr()),
        p.leader().0,
    )
}

fn cluster() -> Fixture {
    let mut fixture = Fixture::new(6);
    fixture.topic("t", &[&[1, 2, 3], &[1]]);
    fixture
}

fn isr(fixture: &mut Fixture, isr: &[i32]) {
    let leader = isr[0];
    let change = PartitionChangeRecord {
        isr: Some(isr.into()),
        leader,
        ..Default::default()
    };
    fixture.change("t", 0, change);
}

#[test]
fn reassignment_starts_with_the_union_of_old_and_new_replicas() {
    let mut fixture = cluster();
    assert_eq!(move_to(&mut fixture, Some(&[5, 4, 2])), ErrorCode::NONE);
    let moving = (
        vec![5, 4, 2, 1, 3],
        vec![4, 5],
        vec![1, 3],
        vec![1, 2, 3],
        1,
    );
    assert_eq!(state(&fixture), moving);
    // No replica is removed yet, so the leader epoch is unchanged.
    assert_eq!(fixture.partition("t", 0).leader_epoch().0, 0);
    // Repeating the request is a no-op.
    let again =
        alter_partition_reassignments(&fixture.view(), &request("t", &[(0, Some(&[5, 4, 2]))]));
    assert_eq!(
        (codes(&again), again.records.len()),
        (vec![ErrorCode::NONE], 0)
    );
}

#[test]
fn reassignment_without_new_replicas_completes_immediately() {
    let mut fixture = cluster();
    // Reordering changes the preferred leader but not the current one.
    assert_eq!(move_to(&mut fixture, Some(&[3, 1, 2])), ErrorCode::NONE);
    assert_eq!(
        state(&fixture),
        (vec![3, 1, 2], vec![], vec![], vec![1, 2, 3], 1)
    );
    assert_eq!(move_to(&mut fixture, Some(&[2, 3])), ErrorCode::NONE);
    assert_eq!(state(&fixture), (vec![2, 3], vec![], vec![], vec![2, 3], 2));
    assert_eq!(fixture.partition("t", 0).leader_epoch().0, 1);
}

#[test]
fn new_reassignment_replaces_the_ongoing_one() {
    let mut fixture = cluster();
    move_to(&mut fixture, Some(&[4, 2, 3]));
    move_to(&mut fixture, Some(&[4, 5, 3]));
    let moving = (
        vec![4, 5, 3, 1, 2],
        vec![4, 5],
        vec![1, 2],
        vec![1, 2, 3],
        1,
    );
    assert_eq!(state(&fixture), moving);
    // A replica that the new target includes again is no longer being removed.
    move_to(&mut fixture, Some(&[1, 2, 3, 4]));
    let moving = (vec![1, 2, 3, 4, 5], vec![4], vec![5], vec![1, 2, 3], 1);
    assert_eq!(state(&fixture), moving);
}

#[test]
fn cancelling_a_reassignment_restores_the_original_replicas() {
    let mut fixture = cluster();
    assert_eq!(
        move_to(&mut fixture, None),
        ErrorCode::NO_REASSIGNMENT_IN_PROGRESS
    );
    move_to(&mut fixture, Some(&[4, 5, 6]));
    isr(&mut fixture, &[4, 2]);
    assert_eq!(move_to(&mut fixture, None), ErrorCode::NONE);
    assert_eq!(state(&fixture), (vec![1, 2, 3], vec![], vec![], vec![2], 2));
}

#[test]
fn cancelling_a_reassignment_needs_unclean_election_if_no_original_replica_is_in_the_isr() {
    let mut fixture = cluster();
    move_to(&mut fixture, Some(&[4, 5, 6]));
    isr(&mut fixture, &[4, 5]);
    assert_eq!(
        move_to(&mut fixture, None),
        ErrorCode::INVALID_REPLICA_ASSIGNMENT
    );
    fixture.config(2, "t", "unclean.leader.election.enable", "true");
    assert_eq!(move_to(&mut fixture, None), ErrorCode::NONE);
    assert_eq!(state(&fixture), (vec![1, 2, 3], vec![], vec![], vec![1], 1));
    assert_eq!(
        fixture.partition("t", 0).recovery(),
        LeaderRecoveryState::Recovering
    );
}

#[test]
fn reassignment_of_a_leaderless_partition_can_be_cancelled() {
    let mut fixture = cluster();
    move_to(&mut fixture, Some(&[4, 5, 6]));
    fixture.change(
        "t",
        0,
        PartitionChangeRecord {
            isr: Some(Default::default()),
            leader: -1,
            eligible_leader_replicas: Some([3][..].into()),
            last_known_elr: Some([3][..].into()),
            ..Default::default()
        },
    );
    fixture.fence(3, true);
    assert_eq!(move_to(&mut fixture, None), ErrorCode::NONE);
    assert_eq!(state(&fixture), (vec![1, 2, 3], vec![], vec![], vec![], -1));
    assert_eq!(fixture.partition("t", 0).elr()[..], [BrokerId(3)]);
}

#[test]
fn alter_partition_reassignments_rejects_invalid_entries_and_applies_the_valid_ones() {
    let fixture = cluster();
    let targets: &[(i32, Option<&[i32]>)] = &[
        (0, Some(&[])),
        (9, Some(&[1])),
        (1, Some(&[2])),
        (1, Some(&[3])),
        (-1, None),
    ];
    let decision = alter_partition_reassignments(&fixture.view(), &request("t", targets));
    let expected = [
        ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::NONE,
        ErrorCode::INVALID_REQUEST,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ];
    assert_eq!(codes(&decision), expected);
    assert_eq!(decision.records.len(), 1);
    for wrong in [&[1, 1][..], &[7]] {
        let requested = request("t", &[(0, Some(wrong))]);
        let decision = alter_partition_reassignments(&fixture.view(), &requested);
        assert_eq!(codes(&decision), [ErrorCode::INVALID_REPLICA_ASSIGNMENT]);
    }
    let unknown = alter_partition_reassignments(&fixture.view(), &request("no", &[(0, None)]));
    assert_eq!(codes(&unknown), [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]);
}

#[test]
fn reassignment_cannot_change_the_replication_factor_if_the_request_disallows_it() {
    let mut fixture = cluster();
    let held = |fixture: &Fixture, target: &[i32]| {
        let requested = AlterPartitionReassignmentsRequest {
            allow_replication_factor_change: false,
            ..request("t", &[(0, Some(target))])
        };
        codes(&alter_partition_reassignments(&fixture.view(), &requested))[0]
    };
    assert_eq!(
        held(&fixture, &[4, 5]),
        ErrorCode::INVALID_REPLICATION_FACTOR
    );
    assert_eq!(held(&fixture, &[4, 5, 6]), ErrorCode::NONE);
    // During a reassignment, the target determines the replication factor.
    move_to(&mut fixture, Some(&[4, 5]));
    assert_eq!(
        held(&fixture, &[4, 5, 6]),
        ErrorCode::INVALID_REPLICATION_FACTOR
    );
    assert_eq!(held(&fixture, &[5, 6]), ErrorCode::NONE);
}

#[test]
fn ongoing_reassignments_are_listed() {
    let mut fixture = cluster();
    fixture.topic("u", &[&[1]]);
    move_to(&mut fixture, Some(&[4, 2, 3]));
    let list = |topics: Option<&[(&str, &[i32])]>| {
        let topics = topics.map(|topics| {
            let topic = |(name, indexes): &(&str, &[i32])| ListPartitionReassignmentsTopics {
                name: (*name).into(),
                partition_indexes: (*indexes).into(),
                ..Default::default()
            };
            topics.iter().map(topic).collect()
        });
        let request = ListPartitionReassignmentsRequest {
            topics,
            ..Default::default()
        };
        list_partition_reassignments(&fixture.view(), &request).topics
    };
    let all = list(None);
    assert_eq!(all.len(), 1);
    assert_eq!((&*all[0].name, all[0].partitions.len()), ("t", 1));
    let partition = &all[0].partitions[0];
    assert_eq!(partition.replicas[..], [4, 2, 3, 1]);
    assert_eq!(partition.adding_replicas[..], [4]);
    assert_eq!(partition.removing_replicas[..], [1]);
    assert_eq!(
        list(Some(&[("t", &[0, 1, 7, -1]), ("u", &[0]), ("no", &[0])])),
        all
    );
    assert_eq!(list(Some(&[("t", &[1])])), []);
    assert_eq!(list(Some(&[])), []);
}

#[test]
fn successful_reassignment_responses_have_a_null_error_message() {
    let fixture = cluster();
    let moved = alter_partition_reassignments(&fixture.view(), &request("t", &[]));
    assert_eq!(moved.response.error_message, None);
    let all = ListPartitionReassignmentsRequest::default();
    let listed = list_partition_reassignments(&fixture.view(), &all);
    assert_eq!(listed.error_message, None);
}

#[test]
fn cancelled_reassignment_does_not_elect_an_adding_replica_that_was_the_last_known_leader() {
    let mut fixture = cluster();
    assert_eq!(move_to(&mut fixture, Some(&[4, 5])), ErrorCode::NONE);
    let offline = PartitionChangeRecord {
        leader: -1,
        isr: Some(Default::default()),
        last_known_elr: Some([4][..].into()),
        ..Default::default()
    };
    fixture.change("t", 0, offline);
    assert_eq!(move_to(&mut fixture, None), ErrorCode::NONE);
    assert_eq!(state(&fixture), (vec![1, 2, 3], vec![], vec![], vec![], -1));
}

#[test]
fn reassignment_error_does_not_echo_an_overlong_topic_name() {
    let request = request(&"t".repeat(30_000), &[(0, None)]);
    let decision = alter_partition_reassignments(&cluster().view(), &request);
    let result = &decision.response.responses[0].partitions[0];
    assert!(result.error_message.as_ref().unwrap().len() < 300);
}
