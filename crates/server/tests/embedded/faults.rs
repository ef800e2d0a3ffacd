//! Paused brokers, network partitions and stalled disks.

use std::net::SocketAddr;

use klamm_client::{
    Admin, BrokerId, ClientConfig, ErrorCode, Producer, ProducerOptions, ProducerRecord,
    ServerAddress,
};
use klamm_protocol::PartitionIndex;
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_server::{ElectionError, EmbeddedCluster, EmbeddedError};
use klamm_testkit::{Client, TIMEOUT, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{TOPIC, clients, create, produce};
use crate::fixture::clients::{client_config, consume, has_isr_size, has_other_leader, wait_for};

const CONTROLLER: BrokerId = EmbeddedCluster::CONTROLLER;
/// The last version of Produce that identifies topics by name.
const LAST_NAMED_VERSION: i16 = 12;

/// Starts three brokers with short timeouts; returns the cluster, a client and the partition
/// leader.
async fn start() -> (EmbeddedCluster, Admin, BrokerId) {
    let cluster = EmbeddedCluster::builder()
        .property("replica.lag.time.max.ms", "2000")
        .property("broker.session.timeout.ms", "5000")
        .property("broker.heartbeat.interval.ms", "500");
    let cluster = cluster.start().await.unwrap();
    let admin = Admin::connect(clients(&cluster)).await.unwrap();
    create(&admin).await;
    let leader = wait_for(&admin, TOPIC, has_isr_size(3)).await[0]
        .leader
        .unwrap();
    (cluster, admin, leader)
}

fn others(cluster: &EmbeddedCluster, id: BrokerId) -> Vec<(BrokerId, SocketAddr)> {
    let running = cluster.brokers().filter(|(other, _)| *other != id);
    running
        .map(|(other, address)| (other, address.unwrap()))
        .collect()
}

/// A client configuration with only these bootstrap servers.
fn clients_of(brokers: &[(BrokerId, SocketAddr)]) -> ClientConfig {
    let servers = brokers.iter().map(|(_, address)| address.to_string());
    let servers = servers.collect::<Vec<_>>().join(",");
    client_config(ServerAddress::parse_list(&servers).unwrap())
}

async fn connect(cluster: &EmbeddedCluster, id: BrokerId) -> Client {
    let mut brokers = cluster.brokers();
    let address = brokers.find_map(|(other, address)| address.filter(|_| other == id));
    Client::connect(&address.unwrap().to_string().parse().unwrap()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn network_partitioned_follower_leaves_the_isr_and_rejoins_once_reconnected() {
    let (mut cluster, admin, leader) = start().await;
    let (follower, _) = others(&cluster, leader)[0];
    produce(&cluster, &["before"]).await;
    cluster.part(follower, leader).unwrap();
    // A caught-up follower stays in sync even if unreachable. It misses this record, which is
    // acknowledged once the ISR shrinks.
    produce(&cluster, &["during"]).await;
    wait_for(&admin, TOPIC, has_isr_size(2)).await;
    cluster.heal(leader, follower).unwrap();
    wait_for(&admin, TOPIC, has_isr_size(3)).await;
    assert_eq!(
        consume(clients(&cluster), TOPIC, 0, 2).await,
        ["before", "during"]
    );
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_broker_does_not_respond_until_resumed() {
    let (mut cluster, _, leader) = start().await;
    let (follower, _) = others(&cluster, leader)[0];
    let rest = others(&cluster, follower);
    let admin = Admin::connect(clients_of(&rest)).await.unwrap();
    let connection = connect(&cluster, follower).await;
    let request = ApiVersionsRequest::default();
    connection.call_version(0, &request).await;
    cluster.pause_broker(follower).unwrap();
    let pending = tokio::spawn(async move { connection.call_version(0, &request).await });
    wait_for(&admin, TOPIC, has_isr_size(2)).await;
    assert!(!pending.is_finished());
    cluster.resume_broker(follower).unwrap();
    pending.await.unwrap();
    wait_for(&admin, TOPIC, has_isr_size(3)).await;
    // A paused broker can be killed and restarted.
    cluster.pause_broker(follower).unwrap();
    cluster.kill_broker(follower).await.unwrap();
    cluster.start_broker(follower).await.unwrap();
    wait_for(&admin, TOPIC, has_isr_size(3)).await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_killed_while_paused_does_not_respond_to_pending_requests() {
    /// ApiVersions v0 without a client id.
    const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255];
    let builder = EmbeddedCluster::builder().brokers(1).skip_fsync();
    let mut cluster = builder.start().await.unwrap();
    let (id, address) = cluster.brokers().next().unwrap();
    // A response would race with the kill.
    for _ in 0..10 {
        cluster.pause_broker(id).unwrap();
        let mut stream = TcpStream::connect(address.unwrap()).await.unwrap();
        stream.write_all(&REQUEST).await.unwrap();
        cluster.kill_broker(id).await.unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap_or(0), 0);
        cluster.start_broker(id).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_cluster_reports_stale_metadata_while_brokers_lag_the_controller() {
    let builder = EmbeddedCluster::builder().brokers(1);
    let builder = builder.property("broker.session.timeout.ms", "1000");
    let builder = builder.property("broker.heartbeat.interval.ms", "100");
    let mut cluster = builder.start().await.unwrap();
    cluster.isolate(CONTROLLER).unwrap();
    assert!(!cluster.receives_metadata());
    // The controller fences the broker.
    eventually("a missed record", async || {
        !cluster.is_metadata_current().await
    })
    .await;
    cluster.reconnect(CONTROLLER).unwrap();
    eventually("the record", async || cluster.is_metadata_current().await).await;
}

/// A deposed leader must not acknowledge an acks=all write.
#[tokio::test(flavor = "multi_thread")]
async fn deposed_leader_does_not_acknowledge_an_acks_all_write() {
    let (mut cluster, _, leader) = start().await;
    let rest = others(&cluster, leader);
    produce(&cluster, &["before"]).await;
    let connection = connect(&cluster, leader).await;
    for id in rest.iter().map(|(id, _)| *id).chain([CONTROLLER]) {
        cluster.part(leader, id).unwrap();
    }
    let stale = tokio::spawn(async move {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        let record = NewRecord {
            value: Some(b"stale"),
            timestamp: -1,
            ..NewRecord::default()
        };
        batch.append(&record).unwrap();
        let data = PartitionProduceData {
            records: Some(batch.finish().unwrap().into_bytes()),
            ..PartitionProduceData::default()
        };
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: TIMEOUT.as_millis() as i32,
            topic_data: vec![TopicProduceData {
                name: TOPIC.into(),
                partition_data: vec![data],
                ..TopicProduceData::default()
            }],
            ..ProduceRequest::default()
        };
        let response = connection.call_version(LAST_NAMED_VERSION, &request).await;
        ErrorCode(response.responses[0].partition_responses[0].error_code)
    });
    let admin = Admin::connect(clients_of(&rest)).await.unwrap();
    wait_for(&admin, TOPIC, has_other_leader(leader)).await;
    let options = ProducerOptions::default();
    let producer = Producer::connect(clients_of(&rest), options).await.unwrap();
    let record = ProducerRecord::new(TOPIC).partition(0).value("after");
    producer.send(record).await.unwrap().await.unwrap();
    producer.close().await;
    cluster.heal_all();
    // The stale leader learns of its successor.
    assert_ne!(stale.await.unwrap(), ErrorCode::NONE);
    wait_for(&admin, TOPIC, has_isr_size(3)).await;
    assert_eq!(
        consume(clients(&cluster), TOPIC, 0, 2).await,
        ["before", "after"]
    );
    cluster.stop().await.unwrap();
}

/// The size of a replica's only log segment.
fn log_bytes(cluster: &EmbeddedCluster, id: BrokerId) -> u64 {
    let segment = format!("broker-{id}/{TOPIC}-0/{:020}.log", 0);
    cluster.dir().join(segment).metadata().unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_with_a_stalled_disk_appends_nothing_but_applies_metadata() {
    let (mut cluster, admin, leader) = start().await;
    let stalled = others(&cluster, leader)[0];
    let follower = stalled.0;
    produce(&cluster, &["before"]).await;
    let before = log_bytes(&cluster, follower);
    cluster.stall_disk(follower).unwrap();
    produce(&cluster, &["during"]).await;
    let own_view = Admin::connect(clients_of(&[stalled])).await.unwrap();
    wait_for(&own_view, TOPIC, has_isr_size(2)).await;
    assert_eq!(log_bytes(&cluster, follower), before);
    cluster.resume_disk(follower).unwrap();
    wait_for(&admin, TOPIC, has_isr_size(3)).await;
    assert_eq!(log_bytes(&cluster, follower), log_bytes(&cluster, leader));
    // A restart ends a stall, and a stall does not delay a shutdown.
    cluster.stall_disk(follower).unwrap();
    cluster.stop_broker(follower).await.unwrap();
    cluster.start_broker(follower).await.unwrap();
    assert!(!cluster.is_disk_stalled(follower));
    cluster.stall_disk(leader).unwrap();
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_blocked_by_a_stalled_leader_disk_succeeds_after_leader_failover() {
    let (mut cluster, _, leader) = start().await;
    let options = ProducerOptions::default();
    let producer = Producer::connect(clients(&cluster), options).await.unwrap();
    let record = |value| ProducerRecord::new(TOPIC).partition(0).value(value);
    producer
        .send(record("before"))
        .await
        .unwrap()
        .await
        .unwrap();
    let before = log_bytes(&cluster, leader);
    cluster.stall_disk(leader).unwrap();
    let pending = tokio::spawn(producer.send(record("during")).await.unwrap());
    // Reads and metadata changes continue.
    assert_eq!(consume(clients(&cluster), TOPIC, 0, 1).await, ["before"]);
    cluster.create_topic("other", 1, Some(3)).await.unwrap();
    assert!(!pending.is_finished());
    cluster.kill_broker(leader).await.unwrap();
    assert_eq!(log_bytes(&cluster, leader), before);
    pending.await.unwrap().unwrap();
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn reconnected_broker_regains_leadership_by_preferred_election_after_a_network_partition() {
    let (mut cluster, _, leader) = start().await;
    let metadata = cluster.metadata();
    let current_leader = || {
        let image = metadata.latest();
        let topic = image.topics().by_name(TOPIC).unwrap();
        topic.partition(PartitionIndex(0)).unwrap().leader()
    };
    let result = |code| [((TOPIC.to_owned(), PartitionIndex(0)), code)].into();
    cluster.isolate(leader).unwrap();
    eventually("a new leader", async || current_leader() != leader).await;
    // Neither call uses or waits for the isolated broker.
    cluster.create_topic("other", 1, Some(1)).await.unwrap();
    assert_eq!(
        cluster.elect_preferred_leaders().await.unwrap(),
        result(ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE)
    );
    cluster.reconnect(leader).unwrap();
    let has_rejoined = async || {
        let image = metadata.latest();
        image.topics().with_in_isr(leader).next().is_some()
    };
    eventually("a full ISR", has_rejoined).await;
    let elected = cluster.elect_preferred_leaders().await.unwrap();
    assert_eq!(elected, result(ErrorCode::NONE));
    assert_eq!(current_leader(), leader);
    cluster.isolate(CONTROLLER).unwrap();
    let refused = cluster.elect_unclean_leaders().await;
    assert!(matches!(refused, Err(ElectionError::Unavailable(_))));
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn fault_injection_rejects_an_unknown_or_stopped_node() {
    let builder = EmbeddedCluster::builder().brokers(1);
    let mut cluster = builder.start().await.unwrap();
    let (one, two) = (BrokerId(1), BrokerId(2));
    let unknown =
        |result: Result<(), EmbeddedError>| matches!(result, Err(EmbeddedError::Unknown(_)));
    assert!(unknown(cluster.pause_broker(two)));
    assert!(unknown(cluster.resume_broker(CONTROLLER)));
    assert!(unknown(cluster.stall_disk(CONTROLLER)));
    assert!(unknown(cluster.isolate(two)));
    assert!(unknown(cluster.part(one, two)));
    assert!(unknown(cluster.heal(two, CONTROLLER)));
    assert!(matches!(
        cluster.part(one, one),
        Err(EmbeddedError::Itself(_))
    ));
    cluster.kill_broker(one).await.unwrap();
    assert!(matches!(
        cluster.pause_broker(one),
        Err(EmbeddedError::RunsNot(_))
    ));
    cluster.stop().await.unwrap();
}
