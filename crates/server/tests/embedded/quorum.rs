//! Quorums of several controllers, on real sockets and directories.

use std::slice;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::add_raft_voter::{AddRaftVoterRequest, Listener};
use klamm_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
use klamm_protocol::messages::describe_quorum::ReplicaState;
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use klamm_protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use klamm_server::format::InitialQuorum;
use klamm_testkit::{call, describe_quorum_request, eventually};

use crate::fixture::requests::{call_until, call_with_retries, set_config};
use crate::fixture::{Cluster, Role};

async fn wait_for_registrations(cluster: &Cluster, count: usize) {
    let request = DescribeClusterRequest {
        endpoint_type: 2,
        ..Default::default()
    };
    cluster
        .call_controllers(&request, |response| response.brokers.len() == count)
        .await;
}

async fn log_start(cluster: &Cluster, id: i32) -> i64 {
    let request = FetchRequest {
        topics: vec![FetchTopic {
            topic_id: klamm_raft::METADATA_TOPIC_ID,
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = call(&cluster.controller_address(id), &request).await;
    response.responses[0].partitions[0].log_start_offset
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_failover_does_not_wait_for_the_fetch_timeout() {
    let mut cluster = Cluster::quorum(Role::Controller, 3);
    cluster.set("controller.quorum.fetch.timeout.ms", "3600000");
    cluster.start_static(3).await;
    wait_for_registrations(&cluster, 3).await;
    for is_graceful in [false, true, false] {
        let leader = cluster.wait_for_voters(3).await.leader_id;
        if is_graceful {
            cluster.stop(leader).await;
        } else {
            cluster.kill(leader).await;
        }
        cluster.commit_write().await;
        cluster.spawn(leader).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn five_voter_quorum_commits_writes_after_two_successive_leaders_are_killed() {
    let mut cluster = Cluster::quorum(Role::Controller, 5);
    cluster.start_dynamic(5).await;
    cluster.commit_write().await;
    for _ in 0..2 {
        cluster.kill(cluster.quorum_leader().await).await;
        cluster.commit_write().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_controller_catches_up_from_a_snapshot_and_becomes_the_active_controller() {
    let mut cluster = Cluster::quorum(Role::Controller, 3);
    cluster.set("metadata.log.max.record.bytes.between.snapshots", "1");
    cluster.set("metadata.max.retention.bytes", "1");
    cluster.start_dynamic(3).await;
    cluster.commit_write().await;
    cluster.kill(1).await;
    cluster.commit_write().await;
    let missed = cluster.quorum_status(|_| true).await.high_watermark;
    for id in [2, 3] {
        eventually("the log to be trimmed", async || {
            let is_trimmed = log_start(&cluster, id).await >= missed;
            if !is_trimmed {
                cluster.commit_write().await;
            }
            is_trimmed
        })
        .await;
    }
    cluster.spawn(1).await;
    cluster.wait_for_voters(3).await;
    // Node 3 misses a write, so only node 1 can succeed node 2.
    cluster.kill(3).await;
    cluster.commit_write().await;
    cluster.kill(2).await;
    cluster.spawn(3).await;
    cluster.commit_write().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_forward_requests_to_the_new_active_controller_after_a_failover() {
    let mut cluster = Cluster::quorum(Role::Combined, 3);
    cluster.start_dynamic(3).await;
    cluster.format(4);
    cluster.spawn(4).await;
    cluster.ready().await;
    let leader = cluster.quorum_leader().await;
    cluster.kill(leader).await;
    for id in cluster.nodes.keys() {
        let broker = cluster.broker_address(*id);
        let response = call(&broker, &describe_quorum_request()).await;
        let status = &response.topics[0].partitions[0];
        assert_eq!(status.error_code, 0);
        assert_ne!(status.leader_id, leader);
        let response = call(&broker, &set_config("min.insync.replicas")).await;
        assert_eq!(response.responses[0].error_code, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn static_quorum_from_an_old_release_can_change_voters_after_a_kraft_version_upgrade() {
    let mut cluster = Cluster::quorum(Role::Controller, 3);
    cluster.roles.insert(1, Role::Combined);
    cluster.set_static_voters([1]);
    super::released::copy_fixture_to("static", &cluster.path(1));
    cluster.spawn(1).await;
    cluster.ready().await;
    cluster.commit_write().await;
    let upgrade = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: "kraft.version".into(),
            max_version_level: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    let broker = cluster.broker_address(1);
    assert_eq!(call(&broker, &upgrade).await.error_code, 0);

    cluster.set("controller.quorum.voters", "");
    for id in [2, 3] {
        cluster.start_observer(id).await;
        let is_new = |observer: &ReplicaState| observer.replica_id == id;
        let status = cluster
            .quorum_status(|it| it.observers.iter().any(is_new))
            .await;
        let observer = status.observers.into_iter().find(is_new).unwrap();
        let addition = AddRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: observer.replica_directory_id,
            listeners: vec![Listener {
                name: "CONTROLLER".into(),
                host: "127.0.0.1".into(),
                port: cluster.controller_address(id).port(),
                ..Default::default()
            }],
            ..Default::default()
        };
        // After a leader change, a retry may find that the first attempt has taken effect.
        let code = call_with_retries(&broker, &addition, |it| it.error_code).await;
        let is_retry = code == ErrorCode::DUPLICATE_VOTER
            && cluster.quorum_status(|_| true).await.leader_epoch > status.leader_epoch;
        assert!(code.is_ok() || is_retry, "AddRaftVoter failed with {code}");
    }

    let status = cluster.wait_for_voters(3).await;
    let removal = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: 1,
        voter_directory_id: status.current_voters[0].replica_directory_id,
        ..Default::default()
    };
    let code = call_with_retries(&broker, &removal, |it| it.error_code).await;
    // The broker resends the request if the leader changes before it has the response.
    assert!(
        code.is_ok() || code == ErrorCode::VOTER_NOT_FOUND,
        "RemoveRaftVoter failed with {code}"
    );

    // On an overloaded host, the election after the removal can outlast a forwarded request.
    let request = describe_quorum_request();
    let response = call_until(slice::from_ref(&broker), &request, |response| {
        ErrorCode(response.error_code) != ErrorCode::REQUEST_TIMED_OUT
    })
    .await;
    let voters = response.topics[0].partitions[0].current_voters.iter();
    assert_eq!(
        Vec::from_iter(voters.map(|it| it.replica_id)),
        [2, 3],
        "{response:?}"
    );
    cluster.kill(1).await;
    cluster.commit_write().await;
}

#[tokio::test]
async fn voter_change_interrupted_by_leadership_loss_is_logged_with_its_principal() {
    let log = tempfile::NamedTempFile::new().unwrap();
    // With a single dispatcher, tracing lets other tests' threads disable a call site for good.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let format = tracing_subscriber::fmt().with_ansi(false);
    let _guard =
        tracing::subscriber::set_default(format.with_writer(log.reopen().unwrap()).finish());

    let mut cluster = Cluster::quorum(Role::Controller, 3);
    cluster.start_dynamic(3).await;
    cluster.wait_for_voters(3).await;
    cluster.kill(3).await;
    let warning = eventually("the warning", async || {
        // The remaining voters, the leader and controller 3, cannot commit this removal.
        let status = cluster.quorum_status(|_| true).await;
        let mut voters = status.current_voters.iter();
        let follower = voters.find(|it| ![status.leader_id, 3].contains(&it.replica_id))?;
        let removal = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: follower.replica_id,
            voter_directory_id: follower.replica_directory_id,
            ..Default::default()
        };
        call(&cluster.controller_address(status.leader_id), &removal).await;
        let log = std::fs::read_to_string(log.path()).unwrap();
        let line = log.lines().find(|line| line.contains("klamm::admin"));
        line.map(str::to_owned)
    })
    .await;
    for text in [
        "WARN",
        "may not take effect: removed voter",
        "User:ANONYMOUS",
    ] {
        assert!(
            warning.contains(text),
            "the warning must name the uncommitted voter removal and its principal: {warning}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_with_a_wiped_disk_must_rejoin_the_quorum_instead_of_starting_standalone() {
    let mut cluster = Cluster::quorum(Role::Controller, 3);
    cluster.start_dynamic(3).await;
    let before = cluster.wait_for_voters(3).await;
    let id = before.leader_id;
    cluster.kill(id).await;
    std::fs::remove_dir_all(cluster.path(id)).unwrap();
    cluster.format_with(id, InitialQuorum::Standalone);
    // The startup check ignores controllers that do not respond in time.
    cluster.set("controller.quorum.request.timeout.ms", "60000");
    let error = cluster.try_spawn(id).await.unwrap_err();
    assert!(
        error.to_string().contains("--no-initial-controllers"),
        "the error must suggest --no-initial-controllers: {error}"
    );

    std::fs::remove_dir_all(cluster.path(id)).unwrap();
    cluster.set("controller.quorum.auto.join.enable", "true");
    cluster.start_observer(id).await;
    let lost = before.current_voters[id as usize - 1].replica_directory_id;
    cluster
        .quorum_status(|status| {
            status
                .current_voters
                .iter()
                .all(|voter| voter.replica_directory_id != lost)
        })
        .await;
    cluster.wait_for_voters(3).await;
    cluster.kill(id % 3 + 1).await;
    cluster.commit_write().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn second_process_with_the_node_id_of_a_running_voter_does_not_start() {
    let mut cluster = Cluster::quorum(Role::Controller, 3);
    // The startup check needs two timely responses from the same epoch.
    cluster.set("controller.quorum.request.timeout.ms", "60000");
    cluster.set("controller.quorum.fetch.timeout.ms", "3600000");
    cluster.start_static(2).await;
    cluster.commit_write().await;
    cluster.set("node.id", "2");
    cluster.format_with(3, InitialQuorum::Unsaid);
    let error = cluster.try_spawn(3).await.unwrap_err();
    assert!(
        error.to_string().contains("voter 2 is already running"),
        "the error must say that the voter is already running: {error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn create_topics_times_out_when_the_controller_quorum_has_lost_its_majority() {
    let mut cluster = Cluster::quorum(Role::Combined, 2);
    // The leader must not resign before the request times out.
    cluster.set("controller.quorum.fetch.timeout.ms", "3600000");
    cluster.start_dynamic(2).await;
    cluster.ready().await;
    let leader = cluster.quorum_leader().await;
    let broker = cluster.broker_address(leader);
    let all_topics = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    // A broker is ready once it is unfenced, which its own metadata shows a little later.
    call_until(slice::from_ref(&broker), &all_topics, |it| {
        !it.brokers.is_empty()
    })
    .await;
    cluster.kill(3 - leader).await;
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: "orders".into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }],
        timeout_ms: 50,
        ..Default::default()
    };
    let response = call(&broker, &request).await;
    assert_eq!(
        response.topics[0].error_code,
        ErrorCode::REQUEST_TIMED_OUT.0
    );
    let metadata = call(&broker, &all_topics).await;
    assert!(metadata.topics.is_empty() && !metadata.brokers.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_controller_serves_non_super_users_once_it_has_caught_up() {
    let mut cluster = Cluster::quorum(Role::Controller, 2);
    cluster.enable_authorizer();
    cluster.set("allow.everyone.if.no.acl.found", "true");
    cluster.start_observer(2).await;
    let request = describe_quorum_request();
    let response = call(&cluster.controller_address(2), &request).await;
    assert_eq!(ErrorCode(response.error_code), ErrorCode::NOT_CONTROLLER);

    cluster.start_dynamic(1).await;
    // Poll only the standby.
    let leader = cluster.take(1);
    cluster
        .call_controllers(&request, |response| response.error_code == 0)
        .await;
    leader.kill().await;
    assert_eq!(
        call(&cluster.controller_address(2), &request)
            .await
            .error_code,
        0
    );
}
