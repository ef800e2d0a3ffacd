//! Voters that cannot vote, separate quorums, and brokers that wait for a former controller.

use klamm_client::ServerAddress;
use klamm_client::leadership::plan::Cause;
use klamm_client::leadership::plan::VoterFaultKind::{Firewalled, WrongAddress};
use klamm_client::leadership::{separate_quorums, unreachable_voters, voter_faults};
use klamm_net::testing::{FakeNetwork, FakeServer};
use klamm_protocol::Uuid;
use klamm_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use klamm_protocol::messages::describe_quorum::Listener;

use super::check::check;
use super::*;
use crate::support::connect_to_controllers;

fn controller(host: &str) -> ServerAddress {
    ServerAddress::new(host, 9093)
}

/// Voters 7 to 9 advertise these hosts. `closed` refuses connections, `silent` drops them, and
/// `broker` is no controller.
fn with_voters(hosts: [&str; 3]) -> Cluster {
    let cluster = healthy(&modern(), 1);
    let server = FakeServer::offering(&[(ApiKey::VOTE, VersionRange::new(0, 0))]);

    let mut nodes = Vec::new();
    for (node_id, host) in (7..).zip(hosts) {
        if host.starts_with("silent") {
            cluster.network.swallow(&controller(host));
        } else if host.starts_with("broker") {
            let broker = FakeServer::offering(&[(ApiKey::METADATA, VersionRange::new(0, 0))]);
            cluster.network.add(&controller(host), &broker);
        } else if !host.starts_with("closed") {
            cluster.network.add(&controller(host), &server);
        }

        let listener = Listener {
            name: "CONTROLLER".into(),
            host: host.into(),
            port: 9093,
            ..Default::default()
        };
        nodes.push(Node {
            node_id,
            listeners: vec![listener],
            ..Default::default()
        });
    }
    set_quorum_with_endpoints(&cluster, &[], &nodes);
    cluster
}

#[tokio::test(start_paused = true)]
async fn stop_names_the_voters_that_it_needs_and_that_may_not_vote() {
    for (hosts, stopping, named, proven) in [
        (["a", "b", "c"], 7, &[][..], &[][..]),
        (["a", "b", "closed"], 7, &[9], &[9]),
        (["a", "b", "closed"], 9, &[], &[9]),
        (["a", "b", "broker"], 7, &[9], &[9]),
        (["a", "b", "silent"], 7, &[9], &[]),
        (["a", "b", "a"], 7, &[9], &[9]),
        (["a", "b", "a"], 9, &[], &[9]),
        (["a", "b", "localhost"], 7, &[9], &[9]),
        (["closed-1", "closed-2", "silent"], 7, &[], &[]),
        (["closed-1", "closed-2", "broker"], 7, &[], &[]),
    ] {
        let admin = with_voters(hosts).admin().await;
        let unverified = unreachable_voters(&admin, &[BrokerId(stopping)].into(), |_| true).await;
        let unverified: Vec<_> = unverified.iter().filter_map(|item| item.broker).collect();
        assert_eq!(unverified, ids(named), "{hosts:?}");

        let quorum = admin.describe_quorum().await.unwrap();
        let mut faults = voter_faults(&admin, &quorum, None).await;
        faults.retain(|_, fault| fault.is_proven());
        assert_eq!(Vec::from_iter(faults.into_keys()), ids(proven), "{hosts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn check_fails_for_a_refusing_voter_only_while_most_voters_work() {
    for (hosts, fails) in [
        (["a", "b", "c"], false),
        (["a", "b", "closed"], true),
        (["a", "b", "silent"], false),
        (["a", "closed-2", "closed-3"], false),
        (["closed-1", "closed-2", "closed-3"], false),
    ] {
        let admin = with_voters(hosts).admin().await;
        let expected = Vec::from_iter(fails.then_some(Cause::BrokenVoter(BrokerId(9))));

        for stop in [None, Some(BrokerId(7))] {
            let outcome = check(&admin, |options| options.stop.extend(stop)).await;
            assert_eq!(outcome.passed, !fails, "{hosts:?} {stop:?}");

            let problems = outcome.assessment.problems.into_iter();
            assert_eq!(Vec::from_iter(problems.map(|(cause, _)| cause)), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn refusing_voter_may_stop_and_its_listener_can_be_excluded() {
    let admin = with_voters(["a", "b", "closed"]).admin().await;
    let repair = check(&admin, |options| options.stop.extend([BrokerId(9)])).await;
    assert!(repair.passed);

    let refused = check(&admin, |options| options.stop.extend([BrokerId(7)])).await;
    let overrides = refused.accepted_by.unwrap();
    assert_eq!(overrides.listeners, ["CONTROLLER".to_owned()].into());

    let accepted = check(&admin, |options| {
        options.stop.insert(BrokerId(7));
        options.overrides = overrides;
    });
    assert!(accepted.await.passed);
}

#[tokio::test(start_paused = true)]
async fn wrong_address_of_a_new_voter_is_found_behind_a_firewall() {
    let admin = with_voters(["silent-1", "silent-2", "silent-3"])
        .admin()
        .await;
    let quorum = admin.describe_quorum().await.unwrap();

    for (host, kind) in [
        ("localhost", WrongAddress),
        ("silent-2", WrongAddress),
        ("closed", Firewalled),
    ] {
        let endpoints = [("CONTROLLER".into(), controller(host))].into();
        let faults = voter_faults(&admin, &quorum, Some((BrokerId(10), &endpoints))).await;
        assert_eq!(faults[&BrokerId(10)].kind, kind, "{host}");
    }
}

/// A controller that leads these voters, each with a directory id, or that follows if there is none.
fn leader_of(voters: &'static [(i32, u8)]) -> FakeServer {
    let server = FakeServer::offering(&modern());
    server.on(|_, _: DescribeClusterRequest| Reply::Answer(DescribeClusterResponse::default()));
    server.on(move |_, _: DescribeQuorumRequest| {
        let state = |&(replica_id, directory): &(i32, u8)| ReplicaState {
            replica_id,
            replica_directory_id: Uuid::from_bytes([directory; 16]),
            ..Default::default()
        };
        let log = ResponsePartitionData {
            error_code: match voters {
                [] => ErrorCode::NOT_LEADER_OR_FOLLOWER.0,
                _ => 0,
            },
            current_voters: voters.iter().map(state).collect(),
            ..Default::default()
        };
        Reply::Answer(DescribeQuorumResponse {
            topics: vec![ResponseTopicData {
                partitions: vec![log],
                ..Default::default()
            }],
            ..Default::default()
        })
    });
    server
}

#[tokio::test(start_paused = true)]
async fn only_quorums_without_a_common_voter_are_separate() {
    for (second, leaders) in [
        (&[][..], 0),
        (&[(2, 2), (3, 3)], 0),
        (&[(3, 3)], 2),
        (&[(2, 9)], 2),
    ] {
        let network = FakeNetwork::new();
        network.add(&controller("a"), &leader_of(&[(1, 1), (2, 2)]));
        network.add(&controller("b"), &leader_of(second));
        network.swallow(&controller("c"));

        let admin = connect_to_controllers(&network, "a:9093,b:9093,c:9093").await;
        let separate = separate_quorums(&admin.unwrap()).await;
        assert_eq!(separate.len(), leaders, "{second:?}");
    }
}

/// Five brokers, of which all but those in `forwarding` wait for a silent former controller.
fn with_silent_controller(forwarding: &[usize]) -> Cluster {
    let cluster = Cluster::new(5);
    cluster.add_topic("t", [1]);
    set_quorum(&cluster, &[]);

    for (id, server) in (1..).zip(&cluster.brokers) {
        set_end_offset(&cluster, id, || 10);
        set_logs(&cluster, id, &["t"]);
        set_min_isr(&cluster, id, Ok("1"));

        if forwarding.contains(&id) {
            server.on(|_, _: ListPartitionReassignmentsRequest| Reply::Answer(Default::default()));
        } else {
            server.on(|_, _: ListPartitionReassignmentsRequest| Reply::Silence);
            server.on(|_, _: DescribeQuorumRequest| Reply::Silence);
        }
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn one_forwarding_broker_proves_the_quorum() {
    for seed in 0..40 {
        fastrand::seed(seed);
        let view = view(&with_silent_controller(&[4])).await;
        assert_eq!(view.check_health().verdict(), Verdict::Safe, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn check_without_a_quorum_starts_the_forwarding_timeout_of_every_broker() {
    let cluster = with_silent_controller(&[]);
    let view = view(&cluster).await;

    assert!(matches!(view.controllers, Controllers::Unavailable(_)));
    assert_eq!(statuses(&view), [Responding; 5]);
    for server in &cluster.brokers {
        assert_ne!(server.versions_of(ApiKey::DESCRIBE_QUORUM).len(), 0);
    }
}
