//! Crashes, shutdowns and elections neither lose nor duplicate acknowledged records.

use klamm_client::{
    ElectLeadersOptions, ElectionScope, ElectionType, NewTopic, PartitionDescription,
};
use klamm_log::{CleanShutdown, OsDir};

use super::load::{Load, check};
use crate::fixture::Cluster;
use crate::fixture::clients::{create_topic, has_isr_size};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 6;

/// Starts a cluster with a topic that has a replica on every broker.
async fn start(brokers: i16) -> Cluster {
    let cluster = Cluster::start_dedicated(brokers.into()).await;
    let mut topic = NewTopic::new(TOPIC, PARTITIONS, brokers);
    if brokers > 2 {
        topic
            .configs
            .extend([("min.insync.replicas".into(), "2".into())]);
    }
    create_topic(&cluster.admin(1).await, topic).await;
    cluster
        .wait_for(1, TOPIC, has_isr_size(brokers as usize))
        .await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn every_acknowledged_record_is_consumed_exactly_once() {
    let cluster = start(1).await;
    let mut load = Load::start(cluster.client_config(), TOPIC, PARTITIONS).await;
    load.wait_for_acks(600).await;
    let sent = load.stop().await;
    assert!(
        sent.unknown.is_empty(),
        "deliveries failed: {:?}",
        sent.unknown
    );
    check(cluster.client_config(), TOPIC, PARTITIONS, &sent).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_survive_a_broker_crash() {
    let mut cluster = start(3).await;
    let mut load = Load::start(cluster.client_config(), TOPIC, PARTITIONS).await;
    load.wait_for_acks(300).await;
    for _ in 0..2 {
        let killed = cluster.partition(1, TOPIC).await.unwrap().leader.unwrap().0;
        let survivor = killed % 3 + 1;
        cluster.kill(killed).await;
        let has_failed_over = |partition: &PartitionDescription| {
            partition.leader.is_some_and(|leader| leader.0 != killed)
                && partition.isr.iter().all(|id| id.0 != killed)
        };
        cluster.wait_for(survivor, TOPIC, has_failed_over).await;
        load.wait_for_acks(300).await;
        cluster.start(killed).await;
        cluster.wait_for(survivor, TOPIC, has_isr_size(3)).await;
        load.wait_for_acks(300).await;
        // Use the broker that just restarted.
        let admin = cluster.admin(killed).await;
        let elected = admin.elect_leaders(
            ElectionType::Preferred,
            ElectionScope::All,
            ElectLeadersOptions::default(),
        );
        elected.partitions().await.unwrap();
        let is_preferred = PartitionDescription::is_led_by_preferred;
        cluster.wait_for(survivor, TOPIC, is_preferred).await;
        load.wait_for_acks(300).await;
    }
    let sent = load.stop().await;
    check(cluster.client_config(), TOPIC, PARTITIONS, &sent).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_broker_restart_loses_no_records_and_fails_no_produce() {
    let mut cluster = start(3).await;
    let mut load = Load::start(cluster.client_config(), TOPIC, PARTITIONS).await;
    load.wait_for_acks(300).await;
    for id in [1, 2, 3] {
        cluster.stop(id).await;
        let root = OsDir::open(&cluster.path(id)).unwrap();
        let marker = CleanShutdown::read(&*root).unwrap();
        assert!(marker.is_some_and(|marker| marker.broker_epoch.is_some()));
        load.wait_for_acks(100).await;
        cluster.start(id).await;
        cluster.wait_for(id, TOPIC, has_isr_size(3)).await;
    }
    let sent = load.stop().await;
    // No delivery failed.
    assert!(
        sent.unknown.is_empty(),
        "deliveries failed: {:?}",
        sent.unknown
    );
    check(cluster.client_config(), TOPIC, PARTITIONS, &sent).await;
    cluster.stop_all().await;
}

/// Acknowledged records are recovered from disk when all brokers crash together.
#[tokio::test(flavor = "multi_thread")]
async fn records_survive_a_crash_of_all_brokers() {
    let mut cluster = start(3).await;
    let mut load = Load::start(cluster.client_config(), TOPIC, PARTITIONS).await;
    load.wait_for_acks(600).await;
    let sent = load.stop().await;
    for id in [1, 2, 3] {
        cluster.kill(id).await;
    }
    for id in [1, 2, 3] {
        cluster.start(id).await;
    }
    cluster.wait_for(1, TOPIC, has_isr_size(3)).await;
    check(cluster.client_config(), TOPIC, PARTITIONS, &sent).await;
    cluster.stop_all().await;
}
