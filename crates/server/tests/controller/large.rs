//! Large requests, and those that produce more records than fit in one batch.

use klamm_metadata::Image;
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use klamm_protocol::{BrokerId, ErrorCode, Uuid};

use crate::fixture::requests::{ControllerClient, topic};
use crate::fixture::{CONTROLLER, Cluster};

/// Twice as many as Apache Kafka elects for a request.
const TOPICS: [&str; 4] = ["a", "b", "c", "d"];
const TOPIC_PARTITIONS: i32 = 5_000;

#[tokio::test]
async fn one_elect_leaders_request_handles_20_000_partitions() {
    let mut cluster = Cluster::controller();
    cluster.start(CONTROLLER).await;
    let _one = cluster.scripted_broker(1).await;
    let _two = cluster.scripted_broker(2).await;
    let client = cluster.connect(CONTROLLER).await;
    for name in TOPICS {
        let replicas = vec![&[1, 2][..]; TOPIC_PARTITIONS as usize];
        client.create(&topic(name, &replicas)).await;
        client.reassign(name, TOPIC_PARTITIONS, &[2, 1]).await;
    }

    let listed = |name: &&str| TopicPartitions {
        topic: (*name).into(),
        partitions: (0..TOPIC_PARTITIONS).collect(),
        ..TopicPartitions::default()
    };
    let request = ElectLeadersRequest {
        topic_partitions: Some(TOPICS.iter().map(listed).collect()),
        timeout_ms: 3_600_000,
        ..ElectLeadersRequest::default()
    };
    let response = client.call(&request).await;
    assert_eq!(ErrorCode(response.error_code), ErrorCode::NONE);
    let results = response.replica_election_results.iter();
    let results = results.flat_map(|topic| &topic.partition_result);
    let elected = results.filter(|result| result.error_code == 0);
    assert_eq!(elected.count(), TOPICS.len() * TOPIC_PARTITIONS as usize);
    cluster.stop(CONTROLLER).await;

    // The acknowledged elections survive a restart.
    cluster.start(CONTROLLER).await;
    let mut observer = cluster.observer().await;
    let has_preferred_leaders = |image: &Image| {
        let partitions = image.topics().led_by(BrokerId(2));
        partitions.count() == TOPICS.len() * TOPIC_PARTITIONS as usize
    };
    observer
        .fetch_until_image("the preferred leaders", has_preferred_leaders)
        .await;
}

#[tokio::test]
async fn oversized_broker_heartbeat_request_closes_the_connection() {
    let cluster = Cluster::start_controller().await;
    let client = cluster.connect(CONTROLLER).await;
    let with_dirs = |count| BrokerHeartbeatRequest {
        offline_log_dirs: vec![Uuid::ZERO; count],
        ..BrokerHeartbeatRequest::default()
    };
    assert!(client.try_call_version(1, &with_dirs(4_000)).await.is_ok());
    assert!(client.try_call_version(1, &with_dirs(5_000)).await.is_err());
}
