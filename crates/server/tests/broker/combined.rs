//! Nodes that are controller and broker in one process.

use std::ops::Range;

use klamm_client::{PartitionDescription, ProducerRecord};
use klamm_protocol::BrokerId;
use klamm_server::{ServerFatal, StartError};

use crate::cluster::{COMBINED, Cluster, exists};
use crate::http::get;

const TOPIC: &str = "orders";

/// Writes these numbers to the topic's only partition; each is acknowledged.
async fn produce(cluster: &Cluster, numbers: Range<usize>) {
    let producer = cluster.producer().await;
    let mut deliveries = Vec::new();
    for number in numbers {
        let record = ProducerRecord::new(TOPIC).partition(0);
        let sent = producer.send(record.value(number.to_string())).await;
        deliveries.push(sent.expect("there is room"));
    }
    for delivery in deliveries {
        delivery.await.expect("it is acknowledged");
    }
    producer.close().await;
}

/// Asserts that the topic's only partition contains these numbers in order.
async fn has(cluster: &Cluster, count: usize) {
    let expected: Vec<String> = (0..count).map(|number| number.to_string()).collect();
    assert_eq!(cluster.consume(TOPIC, count).await, expected);
}

fn led_by(id: i32) -> impl Fn(&PartitionDescription) -> bool {
    move |partition| partition.leader == Some(BrokerId(id))
}

fn in_sync(count: usize) -> impl Fn(&PartitionDescription) -> bool {
    move |partition| partition.isr.len() == count
}

/// Configures the node's metadata and data directories.
fn put(cluster: &mut Cluster, metadata: &str, logs: [&str; 2]) {
    let path = |name: &str| cluster.path(COMBINED).join(name).display().to_string();
    let (metadata, logs) = (path(metadata), logs.map(path).join(","));
    cluster.set("metadata.log.dir", &metadata);
    cluster.set("log.dirs", &logs);
}

/// A single node recovers from a shutdown and a crash, with any directory layout.
#[tokio::test(flavor = "multi_thread")]
async fn one_node_is_a_cluster() {
    let one = |_: &mut Cluster| {};
    let apart = |cluster: &mut Cluster| put(cluster, "metadata", ["a", "b"]);
    let second = |cluster: &mut Cluster| put(cluster, "b", ["a", "b"]);
    let layouts: [&dyn Fn(&mut Cluster); 3] = [&one, &apart, &second];
    for layout in layouts {
        let mut cluster = Cluster::new();
        layout(&mut cluster);
        cluster.prepare_combined();
        cluster.start_combined().await;
        cluster.create(COMBINED, TOPIC, &[COMBINED]).await;
        produce(&cluster, 0..10).await;
        has(&cluster, 10).await;

        cluster.stop(COMBINED).await;
        cluster.start_combined().await;
        cluster
            .until(COMBINED, TOPIC, "it leads again", led_by(COMBINED))
            .await;
        produce(&cluster, 10..20).await;

        cluster.kill(COMBINED).await;
        cluster.start_combined().await;
        cluster
            .until(COMBINED, TOPIC, "it leads again", led_by(COMBINED))
            .await;
        has(&cluster, 20).await;
        cluster.create(COMBINED, "another", &[COMBINED]).await;
        cluster.stop(COMBINED).await;
    }
}

/// The broker completes controlled shutdown while its controller is still running.
#[tokio::test(flavor = "multi_thread")]
async fn broker_shuts_down_before_its_controller() {
    let mut cluster = Cluster::combined(2).await;
    cluster.create(2, TOPIC, &[COMBINED, 2]).await;
    cluster
        .until(2, TOPIC, "both are in sync", in_sync(2))
        .await;
    let mark = cluster.path(COMBINED).join(".kafka_cleanshutdown");
    assert!(!exists(&mark));
    cluster.stop(COMBINED).await;
    assert!(exists(&mark));
    // The controller is down, so leadership must have moved earlier.
    let partition = cluster.partition(2, TOPIC).await.expect("it is there");
    assert_eq!(partition.leader, Some(BrokerId(2)));
    assert_eq!(partition.isr, [BrokerId(2)]);
    cluster.start_combined().await;
    cluster
        .until(2, TOPIC, "it is in sync again", in_sync(2))
        .await;
}

/// Dedicated brokers can join, and records survive the failure of any node.
#[tokio::test(flavor = "multi_thread")]
async fn combined_and_dedicated_brokers_fail_over() {
    let mut cluster = Cluster::combined(3).await;
    cluster.create(COMBINED, TOPIC, &[COMBINED, 2, 3]).await;
    cluster.until(3, TOPIC, "all are in sync", in_sync(3)).await;
    produce(&cluster, 0..20).await;
    cluster.kill(2).await;
    cluster.until(3, TOPIC, "2 is out", in_sync(2)).await;
    produce(&cluster, 20..40).await;
    cluster.start(2).await;
    cluster
        .until(2, TOPIC, "all are in sync again", in_sync(3))
        .await;
    // Kill the node that is both partition leader and controller.
    cluster.kill(COMBINED).await;
    cluster.start_combined().await;
    cluster
        .until(2, TOPIC, "all are in sync again", in_sync(3))
        .await;
    produce(&cluster, 40..60).await;
    has(&cluster, 60).await;
    for id in [3, 2, COMBINED] {
        cluster.stop(id).await;
    }
}

/// The broker loads the controller's snapshot once the log prefix is deleted.
#[tokio::test(flavor = "multi_thread")]
async fn shared_metadata_log_is_trimmed() {
    let mut cluster = Cluster::new();
    cluster.set("metadata.log.max.record.bytes.between.snapshots", "1000");
    cluster.set("metadata.max.retention.bytes", "0");
    cluster.set("internal.metadata.log.segment.bytes", "1024");
    cluster.prepare_combined();
    cluster.start_combined().await;
    let first = cluster
        .path(COMBINED)
        .join("__cluster_metadata-0/00000000000000000000.log");
    let mut topics = Vec::new();
    while exists(&first) {
        let topic = format!("topic-{}", topics.len());
        cluster.create(COMBINED, &topic, &[COMBINED]).await;
        topics.push(topic);
        assert!(topics.len() < 1_000, "the log is never trimmed");
    }
    for is_crash in [false, true] {
        match is_crash {
            false => cluster.stop(COMBINED).await,
            true => cluster.kill(COMBINED).await,
        }
        cluster.start_combined().await;
        for topic in &topics {
            cluster
                .until(COMBINED, topic, "it is led", led_by(COMBINED))
                .await;
        }
    }
}

/// A metadata disk failure stops both roles.
#[tokio::test(flavor = "multi_thread")]
async fn disk_failure_stops_the_node() {
    let mut cluster = Cluster::new();
    let metadata = cluster.path(0);
    cluster.set("metadata.log.dir", &metadata.display().to_string());
    // Force frequent writes and an early segment roll.
    cluster.set("metadata.max.idle.interval.ms", "1");
    cluster.set("internal.metadata.log.segment.bytes", "1024");
    cluster.prepare_combined();
    cluster.start_combined().await;
    std::fs::rename(&metadata, cluster.path(99)).expect("it can be moved");
    let failed = cluster.combined_node().failed().await;
    assert!(
        matches!(failed, Err(ServerFatal::Controller(_))),
        "{failed:?}"
    );
    cluster.kill(COMBINED).await;
}

/// Only one node at a time can use a directory.
#[tokio::test(flavor = "multi_thread")]
async fn directory_is_locked() {
    let cluster = Cluster::combined(1).await;
    let second = cluster.begin_combined().await.err();
    assert!(matches!(second, Some(StartError::Lock(_))), "{second:?}");
}

/// Health, readiness and metrics of both roles are at one address.
#[tokio::test(flavor = "multi_thread")]
async fn one_http_endpoint_covers_both_roles() {
    let mut cluster = Cluster::new();
    cluster.set("klamm.http.listener", "127.0.0.1:0");
    cluster.prepare_combined();
    cluster.start_combined().await;
    let address = cluster.http_address(COMBINED);
    let ready = get(address, "/readyz").await;
    assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");
    assert!(ready.ends_with("active\n"), "{ready}");
    let metrics = get(address, "/metrics").await;
    for sample in ["_activecontrollercount 1\n", "_brokerstate 3\n"] {
        assert!(metrics.contains(sample), "{metrics}");
    }
    for listener in ["CONTROLLER", "PLAINTEXT"] {
        let sample = format!("klamm_connections{{listener=\"{listener}\"}}");
        assert!(metrics.contains(&sample), "{metrics}");
    }
    cluster.stop(COMBINED).await;
}
