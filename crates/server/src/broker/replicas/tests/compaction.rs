//! The log cleaner.

use std::fs;

use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_testkit::eventually;

use super::clients::{fetch, produce, values};
use super::cluster::{Cluster, TOPIC};

/// Every batch rolls a segment, and every closed segment is compacted.
const EAGER: &str =
    "log.cleanup.policy=compact\nlog.cleaner.backoff.ms=5\nlog.cleaner.max.compaction.lag.ms=1\n";

/// Produces one batch for each key, with its offset as the value.
async fn produce_keys(cluster: &Cluster, keys: &[u8]) {
    cluster.hosts(1, 0).await;
    for (offset, key) in (0..).zip(keys.chunks(1)) {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        let value = format!("{offset}");
        batch
            .append(&NewRecord {
                timestamp: 10 * (offset + 1),
                key: Some(key),
                value: Some(value.as_bytes()),
                headers: &[],
            })
            .unwrap();
        let response = produce(
            cluster.replicas(1),
            0,
            -1,
            batch.finish().unwrap().into_bytes(),
        )
        .await;
        assert_eq!(response.base_offset, offset);
    }
}

async fn await_checkpoint(cluster: &Cluster, id: i32, expected: &str) {
    let file = cluster.dir(id).join("cleaner-offset-checkpoint");
    eventually("the cleaner checkpoint", async || {
        fs::read_to_string(&file)
            .ok()
            .filter(|text| text == expected)
    })
    .await;
}

#[tokio::test]
async fn follower_replicates_a_compacted_log() {
    let mut cluster = Cluster::start(2, EAGER).await;
    cluster.stop(2).await;
    cluster.create(&[&[1, 2]]);
    cluster.controller.elect(0, 1, &[1]);
    produce_keys(&cluster, b"abaacaz").await;
    let checkpoint = format!("0\n1\n{TOPIC} 0 6\n");
    await_checkpoint(&cluster, 1, &checkpoint).await;
    cluster.start_broker(2).await;
    await_checkpoint(&cluster, 2, &checkpoint).await;
    for id in [1, 2] {
        assert_eq!(
            values(&fetch(cluster.replicas(id), 0, 0).await),
            ["1", "4", "5"]
        );
    }
}

#[tokio::test]
async fn recreated_topic_does_not_inherit_the_old_topics_cleaner_offset_checkpoint() {
    let mut cluster = Cluster::start(1, EAGER).await;
    cluster.stop(1).await;
    fs::write(
        cluster.dir(1).join("cleaner-offset-checkpoint"),
        format!("0\n1\n{TOPIC} 0 2\n"),
    )
    .unwrap();
    cluster.start_broker(1).await;
    cluster.create(&[&[1]]);
    await_checkpoint(&cluster, 1, "0\n0\n").await;
}

async fn start_throttled_pass() -> Cluster {
    let properties = format!("{EAGER}log.cleaner.io.max.bytes.per.second=0.001");
    let cluster = Cluster::start(1, &properties).await;
    cluster.create(&[&[1]]);
    produce_keys(&cluster, b"aaz").await;
    // An unthrottled cleaner would normally finish within this time.
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    assert_eq!(values(&fetch(cluster.replicas(1), 0, 0).await), ["0"]);
    cluster
}

#[tokio::test]
async fn shutdown_cancels_a_throttled_log_compaction() {
    let mut cluster = start_throttled_pass().await;
    cluster.stop(1).await;
    assert!(!cluster.dir(1).join("cleaner-offset-checkpoint").exists());
}

#[test]
fn dropping_the_tokio_runtime_cancels_a_throttled_log_compaction() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let cluster = runtime.block_on(start_throttled_pass());
    // This waits for the blocking pool.
    drop(runtime);
    assert!(!cluster.dir(1).join("cleaner-offset-checkpoint").exists());
}
