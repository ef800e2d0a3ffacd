//! Quorums of several controllers, on real sockets and directories.

pub(crate) mod fixture;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::add_raft_voter::{AddRaftVoterRequest, Listener};
use klamm_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
use klamm_protocol::messages::describe_quorum::ReplicaState;
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use klamm_protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use klamm_server::ServerNode;
use klamm_server::format::InitialQuorum;

use fixture::{Quorum, call, call_with_retries, describe_quorum, set_config};

async fn wait_for_registrations(quorum: &Quorum, count: usize) {
    let request = DescribeClusterRequest {
        endpoint_type: 2,
        ..Default::default()
    };
    quorum
        .until(&request, |response| response.brokers.len() == count)
        .await;
}

async fn log_start(quorum: &Quorum, id: i32) -> i64 {
    let request = FetchRequest {
        topics: vec![FetchTopic {
            topic_id: klamm_raft::METADATA_TOPIC_ID,
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = call(&quorum.address(id), &request).await;
    response.responses[0].partitions[0].log_start_offset
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_does_not_wait_for_the_fetch_timeout() {
    let mut quorum = Quorum::new(3);
    quorum.set("controller.quorum.fetch.timeout.ms", "3600000");
    quorum.start_static(3).await;
    wait_for_registrations(&quorum, 3).await;
    for is_graceful in [false, true, false] {
        let leader = quorum.caught_up(3).await.leader_id;
        match is_graceful {
            true => quorum.stop(leader).await,
            false => quorum.kill(leader).await,
        }
        quorum.write().await;
        quorum.start(leader).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn five_voters_survive_two_failures() {
    let mut quorum = Quorum::new(5);
    quorum.start_dynamic(5).await;
    quorum.write().await;
    for _ in 0..2 {
        quorum.kill(quorum.leader().await).await;
        quorum.write().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_catches_up_from_a_snapshot_and_takes_over() {
    let mut quorum = Quorum::new(3);
    quorum.set("metadata.log.max.record.bytes.between.snapshots", "1");
    quorum.set("metadata.max.retention.bytes", "1");
    quorum.start_dynamic(3).await;
    quorum.write().await;
    quorum.kill(1).await;
    quorum.write().await;
    let missed = quorum.status(|_| true).await.high_watermark;
    let started = std::time::Instant::now();
    for id in [2, 3] {
        while log_start(&quorum, id).await < missed {
            assert!(
                started.elapsed() < crate::PATIENCE,
                "the log is not trimmed"
            );
            quorum.write().await;
        }
    }
    quorum.start(1).await;
    quorum.caught_up(3).await;
    // Node 3 misses a write, so only node 1 can succeed node 2.
    quorum.kill(3).await;
    quorum.write().await;
    quorum.kill(2).await;
    quorum.start(3).await;
    quorum.write().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn combined_and_dedicated_brokers_follow_a_failover() {
    let mut quorum = Quorum::new(3);
    quorum.roles = "broker,controller";
    quorum.start_dynamic(3).await;
    quorum.roles = "broker";
    quorum.format(4, InitialQuorum::Unsaid);
    quorum.start(4).await;
    quorum.ready().await;
    let leader = quorum.leader().await;
    quorum.kill(leader).await;
    for id in quorum.nodes.keys() {
        let broker = quorum.broker_address(*id);
        let response = call(&broker, &describe_quorum()).await;
        let status = &response.topics[0].partitions[0];
        assert_eq!(status.error_code, 0);
        assert_ne!(status.leader_id, leader);
        let response = call(&broker, &set_config("min.insync.replicas")).await;
        assert_eq!(response.responses[0].error_code, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn static_voter_of_format_1_is_upgraded_joined_by_two_others_and_removed() {
    let mut quorum = Quorum::new(3);
    quorum.roles = "broker,controller";
    quorum.set(
        "controller.quorum.voters",
        &format!("1@{}", quorum.address(1)),
    );
    crate::released::copy_fixture_to("static", &quorum.path(1));
    quorum.start(1).await;
    quorum.ready().await;
    quorum.write().await;
    let upgrade = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: "kraft.version".into(),
            max_version_level: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    let broker = quorum.broker_address(1);
    assert_eq!(call(&broker, &upgrade).await.error_code, 0);

    quorum.roles = "controller";
    quorum.set("controller.quorum.voters", "");
    for id in [2, 3] {
        quorum.start_observer(id).await;
        let is_new = |observer: &ReplicaState| observer.replica_id == id;
        let status = quorum.status(|it| it.observers.iter().any(is_new)).await;
        let observer = status.observers.into_iter().find(is_new).unwrap();
        let addition = AddRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: observer.replica_directory_id,
            listeners: vec![Listener {
                name: "CONTROLLER".into(),
                host: "127.0.0.1".into(),
                port: quorum.address(id).port(),
                ..Default::default()
            }],
            ..Default::default()
        };
        // After a leader change, a retry may find that the first attempt has taken effect.
        let code = call_with_retries(&broker, &addition, |it| it.error_code).await;
        let is_retry = code == ErrorCode::DUPLICATE_VOTER
            && quorum.status(|_| true).await.leader_epoch > status.leader_epoch;
        assert!(code.is_ok() || is_retry, "{code}");
    }

    let status = quorum.caught_up(3).await;
    let removal = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: 1,
        voter_directory_id: status.current_voters[0].replica_directory_id,
        ..Default::default()
    };
    let code = call_with_retries(&broker, &removal, |it| it.error_code).await;
    // The broker resends the request if the leader changes before it has the response.
    assert!(code.is_ok() || code == ErrorCode::VOTER_NOT_FOUND, "{code}");
    let response = call(&broker, &describe_quorum()).await;
    let voters = response.topics[0].partitions[0].current_voters.iter();
    assert_eq!(Vec::from_iter(voters.map(|it| it.replica_id)), [2, 3]);
    quorum.kill(1).await;
    quorum.write().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn emptied_leader_rejoins_but_cannot_start_a_second_quorum() {
    let mut quorum = Quorum::new(3);
    quorum.start_dynamic(3).await;
    let before = quorum.caught_up(3).await;
    let id = before.leader_id;
    quorum.kill(id).await;
    std::fs::remove_dir_all(quorum.path(id)).unwrap();
    quorum.format(id, InitialQuorum::Standalone);
    // The startup check ignores controllers that do not respond in time.
    quorum.set("controller.quorum.request.timeout.ms", "60000");
    let error = ServerNode::start(quorum.settings(id)).await.unwrap_err();
    assert!(
        error.to_string().contains("--no-initial-controllers"),
        "{error}"
    );

    std::fs::remove_dir_all(quorum.path(id)).unwrap();
    quorum.set("controller.quorum.auto.join.enable", "true");
    quorum.start_observer(id).await;
    let lost = before.current_voters[id as usize - 1].replica_directory_id;
    quorum
        .status(|status| {
            status
                .current_voters
                .iter()
                .all(|voter| voter.replica_directory_id != lost)
        })
        .await;
    quorum.caught_up(3).await;
    quorum.kill(id % 3 + 1).await;
    quorum.write().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn second_process_with_a_voters_id_does_not_start() {
    let mut quorum = Quorum::new(3);
    // The startup check needs two timely responses from the same epoch.
    quorum.set("controller.quorum.request.timeout.ms", "60000");
    quorum.set("controller.quorum.fetch.timeout.ms", "3600000");
    quorum.start_static(2).await;
    quorum.write().await;
    quorum.set("node.id", "2");
    quorum.format(3, InitialQuorum::Unsaid);
    let error = ServerNode::start(quorum.settings(3)).await.unwrap_err();
    assert!(
        error.to_string().contains("voter 2 is already running"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_writes_time_out_and_brokers_keep_serving() {
    let mut quorum = Quorum::new(2);
    quorum.roles = "broker,controller";
    // The leader must not resign before the request times out.
    quorum.set("controller.quorum.fetch.timeout.ms", "3600000");
    quorum.start_dynamic(2).await;
    quorum.ready().await;
    let leader = quorum.leader().await;
    let broker = quorum.broker_address(leader);
    let all_topics = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    // A broker is ready once it is unfenced, which its own metadata shows a little later.
    let listed = async { while call(&broker, &all_topics).await.brokers.is_empty() {} };
    tokio::time::timeout(crate::PATIENCE, listed).await.unwrap();
    quorum.kill(3 - leader).await;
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
async fn standby_serves_ordinary_users_once_it_has_caught_up() {
    let mut quorum = Quorum::new(2);
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    quorum.set("authorizer.class.name", authorizer);
    quorum.set("allow.everyone.if.no.acl.found", "true");
    quorum.start_observer(2).await;
    let request = describe_quorum();
    let response = call(&quorum.address(2), &request).await;
    assert_eq!(ErrorCode(response.error_code), ErrorCode::NOT_CONTROLLER);

    quorum.start_dynamic(1).await;
    // Poll only the standby.
    let leader = quorum.nodes.remove(&1).unwrap();
    quorum
        .until(&request, |response| response.error_code == 0)
        .await;
    leader.kill().await;
    assert_eq!(call(&quorum.address(2), &request).await.error_code, 0);
}
