//! Stalled and slow disks.

use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, RequestPartitionData, RequestTopicData,
};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch};

use super::network::Network;
use super::support::*;
use crate::*;

const HUNG: u64 = u64::MAX;

fn epochs(network: &Network) -> Vec<LeaderEpoch> {
    network.nodes.values().map(Raft::epoch).collect()
}

/// Repairs all disks, and waits until every node has the whole log.
#[track_caller]
fn assert_recovers(network: &mut Network) {
    network.flush_ms.clear();
    network.until(|network| {
        let mut nodes = network.nodes.values();
        network.leader().is_some() && nodes.all(|raft| raft.is_leader() || raft.is_caught_up())
    });
    assert!(!network.nodes.values().any(Raft::is_disk_stalled));
}

/// A sole voter with an unflushed append.
fn waiting_for_flush() -> World {
    let mut world = World::new([1]);
    world.elected();
    let appended = world.raft.append(LeaderEpoch(1), batch(3, 1), world.now);
    appended.unwrap();
    world
}

#[test]
fn leader_with_a_stalled_disk_is_replaced_and_rejoins_as_a_follower() {
    for count in [3, 5] {
        let mut network = Network::dynamic(count);
        let old = network.leader().unwrap();
        let epoch = network.node(old).epoch();
        network.flush_ms.insert(old, HUNG);
        network.run_with_appends(3_500);
        let new = network.leader().unwrap();
        assert_ne!(new, old);

        let settled = epochs(&network);
        network.run_with_appends(20_000);
        assert_eq!(
            (epochs(&network), network.node(old).epoch()),
            (settled, epoch)
        );
        let epoch_of_new = network.node(new).epoch();
        assert_recovers(&mut network);
        assert_eq!(network.node(new).epoch(), epoch_of_new);
        assert!(
            matches!(
                network.diagnostics[..],
                [
                    (_, Diagnostic::DiskStalled { .. }),
                    (_, Diagnostic::ResignedForStall { .. }),
                    (_, Diagnostic::DiskRecovered { .. }),
                ]
            ),
            "expected disk stall, resignation and recovery diagnostics, got {:?}",
            network.diagnostics
        );
        assert_eq!(network.incidents, [""; 0]);
    }
}

#[test]
fn leader_with_a_stalled_disk_does_not_resign_if_the_other_voters_are_not_a_majority() {
    for count in 1..=3 {
        let mut network = Network::dynamic(count);
        let leader = network.leader().unwrap();
        let before = network.node(leader).epoch();
        network.flush_ms.insert(leader, HUNG);
        network.run_with_appends(500);
        if count == 3 {
            network.kill(leader % 3 + 1);
        }
        network.run_with_appends(20_000);
        let raft = &network.nodes[&leader];
        assert!(
            raft.is_leader() && raft.is_disk_stalled(),
            "{count} voters: the leader must detect its disk stall and remain leader"
        );
        let mut progress = raft.voter_progress(network.now).into_iter();
        assert!(progress.any(|voter| voter.id == BrokerId(leader) && !voter.is_caught_up));
        assert_recovers(&mut network);
        assert_eq!(network.node(leader).epoch(), before);
    }
}

#[test]
fn disk_stall_on_every_voter_does_not_bump_the_epoch() {
    let mut network = Network::dynamic(3);
    let before = epochs(&network);
    network.flush_ms.extend((1..=3).map(|id| (id, HUNG)));
    network.run_with_appends(30_000);
    assert!(network.nodes.values().all(Raft::is_disk_stalled));
    assert_eq!(epochs(&network), before);
    assert_recovers(&mut network);
}

#[test]
fn no_election_starts_if_every_voter_flushes_slower_than_the_fetch_timeout() {
    let mut network = Network::dynamic(3);
    let before = epochs(&network);
    network.flush_ms.extend((1..=3).map(|id| (id, 2_400)));
    network.run_with_appends(30_000);
    assert_eq!(epochs(&network), before);
}

#[test]
fn slow_disk_on_the_leader_causes_at_most_one_election() {
    for (flush_ms, elections) in [(2_500, 0), (3_500, 1), (8_000, 1)] {
        let mut network = Network::dynamic(3);
        let leader = network.leader().unwrap();
        let before = network.node(leader).epoch().0;
        network.flush_ms.insert(leader, flush_ms);
        network.run_with_appends(60_000);
        let after = epochs(&network).into_iter().max().unwrap().0;
        assert_eq!(
            after - before,
            elections,
            "wrong number of elections with flushes of {flush_ms} ms"
        );
    }
}

#[test]
fn follower_with_a_stalled_disk_neither_starts_elections_nor_votes() {
    let mut network = Network::dynamic(5);
    let leader = network.leader().unwrap();
    let (stalled, epoch) = (leader % 5 + 1, network.node(leader).epoch());
    network.flush_ms.insert(stalled, HUNG);
    network.run_with_appends(3_500);
    network.kill(leader);
    network.until(|network| network.leader().is_some());
    network.run(10_000);
    assert_eq!(network.node(stalled).epoch(), epoch);
    assert_eq!(network.node(stalled).deadline(), None);
    assert_recovers(&mut network);
}

#[test]
fn node_with_a_stalled_disk_rejects_votes_and_persists_nothing() {
    let mut world = waiting_for_flush();
    for _ in 0..3 {
        world.wait_for_deadline();
    }
    let outputs = world.request(2, Request::Vote(vote(9, (8, 99), false)));
    assert_eq!(
        outputs.len(),
        1,
        "node with a stalled disk must respond without persisting anything: {outputs:?}"
    );
    let error = ErrorCode(expect_vote_response(outputs).error_code);
    assert_eq!(error, ErrorCode::BROKER_NOT_AVAILABLE);
}

#[test]
fn process_pause_during_a_flush_is_not_mistaken_for_a_stalled_disk() {
    let mut world = waiting_for_flush();
    world.wait(60_000);
    assert!(!world.raft.is_disk_stalled());
}

#[test]
fn describe_quorum_does_not_report_the_leader_as_caught_up_while_its_fsync_hangs() {
    let mut world = waiting_for_flush();
    let appended_ms = world.now.timestamp_ms;
    let request = Request::DescribeQuorum(DescribeQuorumRequest {
        topics: vec![RequestTopicData {
            topic_name: METADATA_TOPIC.into(),
            partitions: vec![RequestPartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    });
    for (fetched, caught_up) in [(600, 600), (1_200, 0), (1_800, 0)] {
        world.wait(600);
        let answer = answers(world.request(2, request.clone())).remove(0);
        let Response::DescribeQuorum(response) = answer.response else {
            panic!("expected a DescribeQuorum response, got {answer:?}");
        };
        let leader = &response.topics[0].partitions[0].current_voters[0];
        assert_eq!(leader.last_fetch_timestamp - appended_ms, fetched);
        assert_eq!(leader.last_caught_up_timestamp - appended_ms, caught_up);
    }
}
