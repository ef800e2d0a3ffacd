//! Quorums of several controllers, on real sockets and directories.

pub(crate) mod fixture;

use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
use klamm_server::format::InitialQuorum;

use fixture::{Quorum, call, describe_quorum, set_config};

async fn wait_for_registrations(quorum: &Quorum, count: usize) {
    let request = DescribeClusterRequest {
        endpoint_type: 2,
        ..Default::default()
    };
    quorum
        .until(&request, |response| response.brokers.len() == count)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_does_not_wait_for_the_fetch_timeout() {
    let mut quorum = Quorum::new(3);
    quorum.set("controller.quorum.fetch.timeout.ms", "3600000");
    quorum.start_static(3).await;
    wait_for_registrations(&quorum, 3).await;
    for is_graceful in [false, true, false] {
        quorum.write().await;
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
    for _ in 0..10 {
        quorum.write().await;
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
