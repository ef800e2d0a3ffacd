//! Nodes that are controller and broker in one process.

use std::ops::Range;

use klamm_client::ProducerRecord;
use klamm_protocol::BrokerId;
use klamm_server::{ServerFatal, StartError};

use crate::fixture::clients::{consume, has_isr_size, has_leader};
use crate::fixture::http::http_get;
use crate::fixture::{COMBINED, Cluster};

const TOPIC: &str = "orders";

/// Produces these numbers to the topic's only partition and waits for the acknowledgements.
async fn produce(cluster: &Cluster, numbers: Range<usize>) {
    let producer = cluster.producer().await;
    let mut deliveries = Vec::new();
    for number in numbers {
        let record = ProducerRecord::new(TOPIC).partition(0);
        let sent = producer.send(record.value(number.to_string())).await;
        deliveries.push(sent.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    producer.close().await;
}

/// Asserts that the topic's only partition contains these numbers in order.
async fn assert_records(cluster: &Cluster, count: usize) {
    let expected: Vec<String> = (0..count).map(|number| number.to_string()).collect();
    assert_eq!(
        consume(cluster.client_config(), TOPIC, 0, count).await,
        expected
    );
}

/// Configures the node's metadata and data directories.
fn set_dirs(cluster: &mut Cluster, metadata: &str, logs: [&str; 2]) {
    let path = |name: &str| cluster.path(COMBINED).join(name).display().to_string();
    let (metadata, logs) = (path(metadata), logs.map(path).join(","));
    cluster.set("metadata.log.dir", &metadata);
    cluster.set("log.dirs", &logs);
}

/// A single node recovers from a shutdown and a crash, with any directory layout.
#[tokio::test(flavor = "multi_thread")]
async fn combined_node_keeps_records_across_restarts_with_any_log_directory_layout() {
    let single = |_: &mut Cluster| {};
    let separate = |cluster: &mut Cluster| set_dirs(cluster, "metadata", ["a", "b"]);
    let shared = |cluster: &mut Cluster| set_dirs(cluster, "b", ["a", "b"]);
    let layouts: [&dyn Fn(&mut Cluster); 3] = [&single, &separate, &shared];
    for layout in layouts {
        let mut cluster = Cluster::combined();
        layout(&mut cluster);
        cluster.add(COMBINED).await;
        cluster.create(COMBINED, TOPIC, &[COMBINED]).await;
        produce(&cluster, 0..10).await;
        assert_records(&cluster, 10).await;

        cluster.stop(COMBINED).await;
        cluster.start(COMBINED).await;
        cluster
            .wait_for(COMBINED, TOPIC, has_leader(COMBINED))
            .await;
        produce(&cluster, 10..20).await;

        cluster.kill(COMBINED).await;
        cluster.start(COMBINED).await;
        cluster
            .wait_for(COMBINED, TOPIC, has_leader(COMBINED))
            .await;
        assert_records(&cluster, 20).await;
        cluster.create(COMBINED, "another", &[COMBINED]).await;
        cluster.stop(COMBINED).await;
    }
}

/// The broker completes controlled shutdown while its controller is still running.
#[tokio::test(flavor = "multi_thread")]
async fn combined_node_shuts_down_its_broker_before_its_controller() {
    let mut cluster = Cluster::start_combined(2).await;
    cluster.create(2, TOPIC, &[COMBINED, 2]).await;
    cluster.wait_for(2, TOPIC, has_isr_size(2)).await;
    let marker = cluster.path(COMBINED).join(".kafka_cleanshutdown");
    assert!(!marker.exists());
    cluster.stop(COMBINED).await;
    assert!(marker.exists());
    // The controller is down, so leadership must have moved earlier.
    let partition = cluster.partition(2, TOPIC).await.unwrap();
    assert_eq!(partition.leader, Some(BrokerId(2)));
    assert_eq!(partition.isr, [BrokerId(2)]);
    cluster.start(COMBINED).await;
    cluster.wait_for(2, TOPIC, has_isr_size(2)).await;
}

/// Dedicated brokers can join, and records survive the failure of any node.
#[tokio::test(flavor = "multi_thread")]
async fn records_survive_crashes_of_a_combined_node_and_a_broker_only_node() {
    let mut cluster = Cluster::start_combined(3).await;
    cluster.create(COMBINED, TOPIC, &[COMBINED, 2, 3]).await;
    cluster.wait_for(3, TOPIC, has_isr_size(3)).await;
    produce(&cluster, 0..20).await;
    cluster.kill(2).await;
    cluster.wait_for(3, TOPIC, has_isr_size(2)).await;
    produce(&cluster, 20..40).await;
    cluster.start(2).await;
    cluster.wait_for(2, TOPIC, has_isr_size(3)).await;
    // Kill the node that is both partition leader and controller.
    cluster.kill(COMBINED).await;
    cluster.start(COMBINED).await;
    cluster.wait_for(2, TOPIC, has_isr_size(3)).await;
    produce(&cluster, 40..60).await;
    assert_records(&cluster, 60).await;
    for id in [3, 2, COMBINED] {
        cluster.stop(id).await;
    }
}

/// The broker loads the controller's snapshot once the log prefix is deleted.
#[tokio::test(flavor = "multi_thread")]
async fn combined_node_restarts_after_its_metadata_log_prefix_is_deleted() {
    let mut cluster = Cluster::combined();
    cluster.set("metadata.log.max.record.bytes.between.snapshots", "1000");
    cluster.set("metadata.max.retention.bytes", "0");
    cluster.set("internal.metadata.log.segment.bytes", "1024");
    cluster.add(COMBINED).await;
    let first = cluster
        .metadata_dir(COMBINED)
        .join("00000000000000000000.log");
    let mut topics = Vec::new();
    while first.exists() {
        let topic = format!("topic-{}", topics.len());
        cluster.create(COMBINED, &topic, &[COMBINED]).await;
        topics.push(topic);
        assert!(
            topics.len() < 1_000,
            "the first metadata log segment was never deleted"
        );
    }
    for is_crash in [false, true] {
        if is_crash {
            cluster.kill(COMBINED).await;
        } else {
            cluster.stop(COMBINED).await;
        }
        cluster.start(COMBINED).await;
        for topic in &topics {
            cluster
                .wait_for(COMBINED, topic, has_leader(COMBINED))
                .await;
        }
    }
}

/// A metadata disk failure stops both roles.
#[tokio::test(flavor = "multi_thread")]
async fn metadata_disk_failure_stops_a_combined_node() {
    let mut cluster = Cluster::combined();
    let metadata = cluster.path(0);
    cluster.set("metadata.log.dir", &metadata.display().to_string());
    // Force frequent writes and an early segment roll.
    cluster.set("metadata.max.idle.interval.ms", "1");
    cluster.set("internal.metadata.log.segment.bytes", "1024");
    cluster.add(COMBINED).await;
    std::fs::rename(&metadata, cluster.path(99)).unwrap();
    let mut node = cluster.take(COMBINED);
    let failed = node.failed().await;
    assert!(
        matches!(failed, Err(ServerFatal::Controller(_))),
        "expected a fatal controller error, got {failed:?}"
    );
    node.kill().await;
}

/// Only one node at a time can use a directory.
#[tokio::test(flavor = "multi_thread")]
async fn second_node_cannot_start_on_a_locked_log_directory() {
    let cluster = Cluster::start_combined(1).await;
    let second = cluster.try_spawn(COMBINED).await.err();
    assert!(
        matches!(second, Some(StartError::Lock(_))),
        "startup must fail while the log directory is locked: {second:?}"
    );
}

/// Health, readiness and metrics of both roles are at one address.
#[tokio::test(flavor = "multi_thread")]
async fn combined_node_serves_broker_and_controller_metrics_on_one_http_endpoint() {
    let mut cluster = Cluster::combined();
    cluster.set("klamm.http.listener", "127.0.0.1:0");
    cluster.add(COMBINED).await;
    let address = cluster.http_address(COMBINED);
    assert_eq!(http_get(address, "/readyz").await, (200, "active\n".into()));
    let (_, metrics) = http_get(address, "/metrics").await;
    for sample in ["_activecontrollercount 1\n", "_brokerstate 3\n"] {
        assert!(
            metrics.contains(sample),
            "an expected broker or controller metric is missing: {metrics}"
        );
    }
    for listener in ["CONTROLLER", "PLAINTEXT"] {
        let sample = format!("klamm_connections{{listener=\"{listener}\"}}");
        assert!(
            metrics.contains(&sample),
            "each listener must have a connection count metric: {metrics}"
        );
    }
    cluster.stop(COMBINED).await;
}
