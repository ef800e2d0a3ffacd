//! Failovers and voter changes across several nodes. KAFKA-n names the same case in Apache Kafka.

use klamm_protocol::{BrokerId, ErrorCode};

use super::network::Network;
use super::support::*;
use super::voter_changes::{addition, removal, static_voters};
use crate::*;

fn remove(id: i32) -> Request {
    Request::RemoveRaftVoter(removal(id))
}

fn has_leader(network: &Network) -> bool {
    network.leader().is_some()
}

fn wait_for_voters(network: &mut Network, voters: impl IntoIterator<Item = Voter>) {
    let voters: VoterSet = voters.into_iter().collect();
    network.until(|network| {
        has_leader(network) && network.nodes.values().all(|raft| *raft.voters() == voters)
    });
}

/// Asserts that a new leader commits within `limit` milliseconds, and that an observer finds it.
#[track_caller]
fn assert_failover(limit: u64, fail: fn(&mut Network, i32)) {
    for (seed, count) in (0..20).zip([3, 5].into_iter().cycle()) {
        let mut network = Network::new(count, &formatted(1..=count), seed);
        network.start(9, settings(9), Start::default());
        network.run(100 + seed * 23);
        let old = network.leader().unwrap();
        fail(&mut network, old);
        let elapsed = network.until(has_leader);
        assert!(
            elapsed <= limit,
            "seed {seed}: leader failover took {elapsed} ms"
        );
        let new = network.leader().map(BrokerId);
        let elapsed = elapsed + network.until(|network| network.nodes[&9].leader() == new);
        assert!(
            elapsed <= limit + 30,
            "seed {seed}: observer took {elapsed} ms to find the new leader"
        );
    }
}

#[test]
fn killed_leader_is_replaced_without_waiting_for_the_fetch_timeout() {
    assert_failover(50, Network::kill);
}

#[test]
fn resigned_leader_is_replaced_immediately() {
    assert_failover(20, |network, id| {
        let (epoch, now) = (network.node(id).epoch(), network.now);
        network.node(id).resign(epoch, now);
    });
}

/// KAFKA-20514: the observer must not stay with the unreachable leader.
#[test]
fn unresponsive_leader_is_replaced_after_the_fetch_timeout() {
    assert_failover(2_050, |network, id| {
        network.frozen.insert(id);
    });
}

#[test]
fn follower_that_cannot_reach_a_healthy_leader_causes_no_leader_change() {
    for count in [3, 5] {
        let mut network = Network::dynamic(count);
        let leader = network.leader().unwrap();
        let (follower, epoch) = (leader % count + 1, network.node(leader).epoch());
        network.refused.insert((follower, leader));
        network.run(10_000);
        network.refused.clear();
        assert!(network.until(|network| network.nodes[&follower].is_caught_up()) < 600);
        assert_eq!(network.node(leader).epoch(), epoch);
    }
}

#[test]
fn raft_elections_back_off_if_every_voter_advertises_an_unreachable_address() {
    let mut network = Network::default();
    for id in 1..=3 {
        let mut settings = settings(id);
        settings.endpoints = Endpoints::one(LISTENER, endpoint(id + 10));
        settings.seed = id as u64;
        network.start(id, settings, static_voters(1..=3));
    }
    network.run(10_000);
    let before = network.node(1).epoch().0;
    network.run(20_000);
    // One election per fetch timeout.
    let elections = network.node(1).epoch().0 - before;
    assert!(elections <= 11, "too many elections in 20 s: {elections}");
    let (_, last) = network.diagnostics.last().unwrap();
    assert!(
        last.to_string().contains(" at host-1"),
        "diagnostic must name the unreachable address: {last}"
    );
}

#[test]
fn successive_leader_failovers_are_not_delayed_by_election_backoff() {
    let mut network = Network::dynamic(3);
    for _ in 0..6 {
        let (old, now) = (network.leader().unwrap(), network.now);
        let links = (1..=3).flat_map(|id| [(id, old), (old, id)]);
        network.refused.extend(links);
        let old = network.node(old);
        old.resign(old.epoch(), now);
        assert!(network.until(has_leader) <= 50);
        network.refused.clear();
        network.run(3_000);
    }
    assert_eq!(network.diagnostics, []);
}

/// KAFKA-15489, and KAFKA-19605 for the busy loop.
#[test]
fn raft_nodes_retry_requests_with_backoff_after_the_quorum_loses_its_majority() {
    let mut network = Network::dynamic(2);
    network.start(9, settings(9), Start::default());
    network.kill(3 - network.leader().unwrap());
    assert!(network.until(|network| !has_leader(network)) <= 3_000);
    let before = network.requests;
    network.run(10_000);
    // Five pairs of sender and receiver, and a backoff of 20 ms.
    assert!(network.requests - before <= 5 * 10_000 / 20);
}

/// KAFKA-19354.
#[test]
fn observer_reconnects_to_a_leader_that_is_not_a_bootstrap_server() {
    let mut network = Network::new(3, &static_voters(1..=3), 0);
    let leader = network.leader().unwrap();
    let mut observer = settings(9);
    observer.bootstrap = vec![endpoint(leader % 3 + 1)];
    network.start(9, observer, Start::default());
    network.refused.insert((9, leader));
    network.run(5_000);
    network.refused.clear();
    network.until(|network| network.nodes[&9].is_caught_up());
}

#[test]
fn observer_finds_the_new_leader_when_its_bootstrap_server_is_down() {
    let mut network = Network::dynamic(3);
    let leader = network.leader().unwrap();
    let mut observer = settings(9);
    observer.bootstrap = vec![endpoint(leader)];
    network.start(9, observer, Start::default());
    network.run(100);
    network.kill(leader);
    network.until(has_leader);
    network.until(|network| network.nodes[&9].leader() == network.leader().map(BrokerId));
}

#[test]
fn restarted_observer_follows_a_leader_that_is_missing_from_its_voter_set() {
    let mut network = Network::dynamic(1);
    let election = Some(ElectionState {
        epoch: network.node(1).epoch(),
        leader: Some(BrokerId(1)),
        voted: None,
    });
    network.start(
        9,
        settings(9),
        Start {
            election,
            ..Start::default()
        },
    );
    network.until(|network| network.nodes[&9].is_caught_up());
}

/// KAFKA-16535.
#[test]
fn add_raft_voter_fails_if_the_endpoint_is_unreachable_or_belongs_to_another_node() {
    let mut network = Network::dynamic(1);
    for id in 5..=7 {
        network.start(id, settings(id), Start::default());
    }
    network.run(100);
    network.frozen.insert(7);
    for (host, result) in [
        ("host-6", ErrorCode::INVALID_REQUEST),
        ("host-7", ErrorCode::REQUEST_TIMED_OUT),
        ("host-8", ErrorCode::REQUEST_TIMED_OUT),
        ("host-5", ErrorCode::NONE),
    ] {
        let mut request = addition();
        request.listeners[0].host = host.into();
        assert_eq!(network.change(Request::AddRaftVoter(request)), result);
        // The commit needs the new voter, so it has the record before the response is sent.
        assert_eq!(network.node(5).is_voter(), result.is_ok());
    }
}

/// KAFKA-16530, KAFKA-16537 and KAFKA-17608.
#[test]
fn removed_leader_commits_its_removal_and_becomes_an_observer() {
    let mut network = Network::dynamic(3);
    for remaining in [2, 1] {
        let leader = network.leader().unwrap();
        assert_eq!(network.change(remove(leader)), ErrorCode::NONE);
        assert!(network.until(|network| network.nodes[&leader].is_caught_up()) < 100);
        assert_eq!(network.node(leader).state(), "observer");
        assert_eq!(network.node(leader).voters().len(), remaining);
    }
    assert_eq!(network.incidents, [""; 0]);
}

#[test]
fn remove_raft_voter_for_the_leader_completes_even_if_the_leader_resigns_before_commit() {
    let mut network = Network::dynamic(2);
    let leader = network.leader().unwrap();
    network.frozen.insert(3 - leader);
    network.submit(leader, remove(leader));
    network.until(|network| !network.nodes[&leader].is_leader());
    network.frozen.clear();
    wait_for_voters(&mut network, [voter(3 - leader)]);
}

fn joining(settings: Settings) -> Settings {
    Settings {
        auto_join: true,
        ..settings
    }
}

/// KAFKA-19078, and KAFKA-19850 for the removal.
#[test]
fn auto_join_does_not_add_a_removed_voter_again() {
    let mut network = Network::dynamic(1);
    for id in [2, 3] {
        network.start(id, joining(settings(id)), Start::default());
    }
    wait_for_voters(&mut network, [1, 2, 3].map(voter));
    network.run(100);
    assert_eq!(network.change(remove(3)), ErrorCode::NONE);
    network.run(5_000);
    assert!(!network.node(3).is_voter());
}

#[test]
fn auto_join_replaces_a_voter_with_the_same_node_id_only_after_that_voter_stops() {
    // One of the three is the leader.
    for id in 1..=3 {
        let mut network = Network::dynamic(3);
        let duplicate = Settings {
            id: BrokerId(id),
            ..settings(5)
        };
        let key = duplicate.replica();
        network.start(5, joining(duplicate), Start::default());
        network.run(10_000);
        // A new leader has no record of earlier fetches.
        let (leader, now) = (network.leader().unwrap(), network.now);
        let leader = network.node(leader);
        leader.resign(leader.epoch(), now);
        network.run(10_000);
        assert!(
            network.node(id).is_voter(),
            "running voter {id} must not be replaced"
        );

        network.kill(id);
        let others = (1..=3).filter(|other| *other != id).map(voter);
        wait_for_voters(&mut network, others.chain([Voter { key, ..voter(5) }]));
    }
}

#[test]
fn voter_with_a_replaced_disk_cannot_vote_until_its_directory_id_is_updated() {
    let mut network = Network::dynamic(3);
    network.kill(1);
    network.frozen.insert(2);
    let mut emptied = settings(1);
    emptied.directory = directory(11);
    let key = emptied.replica();
    network.start(1, joining(emptied), Start::default());
    network.run(10_000);
    assert_eq!(network.leader(), None);
    assert!(
        network
            .incidents
            .concat()
            .contains("if its disk was replaced")
    );
    network.frozen.clear();
    wait_for_voters(
        &mut network,
        [Voter { key, ..voter(1) }, voter(2), voter(3)],
    );
}

#[test]
fn node_with_another_cluster_id_cannot_fetch_records() {
    let mut network = Network::new(2, &formatted(1..=3), 0);
    let leader = network.leader().unwrap();
    let mut stranger = settings(3);
    stranger.cluster_id = "another".into();
    network.start(3, stranger, formatted(1..=3));
    network.run(5_000);
    assert_eq!(network.leader(), Some(leader));
    assert_eq!(network.node(3).log().end().0, 0);
    assert!(
        network
            .incidents
            .concat()
            .contains("belongs to another cluster")
    );
    let progress = network.nodes[&leader].voter_progress(network.now);
    let progress: Vec<_> = progress
        .iter()
        .map(|voter| (voter.lag, voter.is_caught_up))
        .collect();
    assert_eq!(progress, [(0, true), (0, true), (3, false)]);
}

/// KAFKA-17030: the leader cannot reach the voter, so the voter must find the leader.
#[test]
fn voter_with_a_new_address_updates_its_endpoint_in_the_voter_set() {
    let mut network = Network::new(2, &formatted(1..=3), 0);
    let endpoints = Endpoints::one(LISTENER, endpoint(7));
    let mut moved = settings(3);
    moved.endpoints = endpoints.clone();
    network.start(7, moved, formatted(1..=3));
    let moved = Voter {
        endpoints,
        ..voter(3)
    };
    wait_for_voters(&mut network, [voter(1), voter(2), moved]);
}

#[test]
fn kraft_version_upgrade_uses_the_directory_ids_that_voters_reported() {
    let mut network = Network::new(3, &static_voters(1..=3), 0);
    let now = network.now;
    let leader = network.node(network.leader().unwrap());
    leader
        .upgrade(leader.epoch(), KRaftVersion::DYNAMIC, now)
        .unwrap();
    wait_for_voters(&mut network, [1, 2, 3].map(voter));
}

#[test]
fn kraft_version_upgrade_is_rejected_if_a_voter_fetches_with_a_changed_directory_id() {
    let mut network = Network::new(3, &static_voters(1..=3), 0);
    let (leader, now) = (network.leader().unwrap(), network.now);
    let follower = leader % 3 + 1;
    let leader = network.node(leader);
    let epoch = leader.epoch();
    assert!(leader.check_upgrade(epoch, KRaftVersion::DYNAMIC).is_ok());

    // Apache Kafka fetches for a while before it sends UpdateRaftVoter.
    let mut request = fetch(follower, epoch.0, (epoch.0, 1));
    request.topics[0].partitions[0].replica_directory_id = directory(9);
    let inbound = Inbound {
        id: AnswerId(0),
        listener: LISTENER.into(),
        version: 17,
        request: Request::Fetch(request),
    };
    leader.handle_request(inbound, now);
    assert_eq!(
        leader.check_upgrade(epoch, KRaftVersion::DYNAMIC),
        Err(UpgradeError::UnknownDirectories)
    );
}
