//! Logs whose start offset has advanced: recreation, truncation and recovery.

use klamm_log::{OffsetCheckpoint, OsDir, PartitionMetadata};
use klamm_protocol::Uuid;
use klamm_testkit::eventually;

use super::clients::{batch, batch_from, fetch, produce, values};
use super::cluster::Cluster;
use super::offsets::delete;
use super::removal::{rejoin, with_lagging_follower};
use crate::broker::replicas::log_dir::CHECKPOINTS;
use crate::broker::replicas::periodic;

const NEW: [&str; 4] = ["w", "x", "y", "z"];
const NO_PERIODIC_CHECKPOINTS: &str = "\
    replica.high.watermark.checkpoint.interval.ms=3600000\n\
    log.flush.start.offset.checkpoint.interval.ms=3600000\n";

/// A stopped broker whose log has offset 2 only, as its checkpoints record.
async fn with_checkpoints() -> Cluster {
    let mut cluster = Cluster::start(1, NO_PERIODIC_CHECKPOINTS).await;
    cluster.create(&[&[1]]);
    cluster.hosts(1, 0).await;
    write(&cluster, 1, &["a", "b", "c"]).await;
    assert_eq!(delete(cluster.replicas(1), 0, 2).await, Ok(2));
    cluster.stop(1).await;
    assert_eq!(checkpointed(&cluster, 1), [3, 2, 3]);
    cluster
}

/// The checkpointed recovery point, log start offset and high watermark.
fn checkpointed(cluster: &Cluster, id: i32) -> [i64; 3] {
    let root = OsDir::open(cluster.dir(id)).unwrap();
    CHECKPOINTS.map(|checkpoint| {
        let entries = checkpoint.read(&*root).unwrap();
        entries.first().map_or(0, |entry| entry.offset.0)
    })
}

async fn write(cluster: &Cluster, leader: i32, values: &[&str]) {
    for value in values {
        let response = produce(cluster.replicas(leader), 0, -1, batch(&[value])).await;
        assert_eq!(response.error_code, 0);
    }
}

async fn start(cluster: &mut Cluster, id: i32) {
    cluster.start_broker(id).await;
    cluster.hosts(id, 0).await;
}

async fn crash_and_restart(cluster: &mut Cluster, id: i32) {
    cluster.kill(id).await;
    start(cluster, id).await;
}

async fn recreate_topic(cluster: &Cluster) {
    cluster.remove_topic();
    let is_removed = async || cluster.replicas(1).0.all_hosted().is_empty().then_some(());
    eventually("the replica's removal", is_removed).await;
    cluster.create(&[&[1]]);
    cluster.hosts(1, 0).await;
}

async fn assert_new_records_survive_a_crash(cluster: &mut Cluster) {
    assert_eq!(checkpointed(cluster, 1), [0, 0, 0]);
    write(cluster, 1, &NEW).await;
    crash_and_restart(cluster, 1).await;
    assert_eq!(values(&fetch(cluster.replicas(1), 0, 0).await), NEW);
}

#[tokio::test]
async fn recreated_topic_inherits_no_checkpointed_offsets() {
    let mut cluster = with_checkpoints().await;
    start(&mut cluster, 1).await;
    recreate_topic(&cluster).await;
    assert_new_records_survive_a_crash(&mut cluster).await;
}

#[tokio::test]
async fn topic_recreated_while_the_broker_was_down_inherits_no_checkpointed_offsets() {
    let mut cluster = with_checkpoints().await;
    let topic_id = Uuid::from_bytes([9; 16]);
    let log = OsDir::open(&cluster.dir(1).join("orders-0")).unwrap();
    PartitionMetadata { topic_id }.write(&*log).unwrap();
    start(&mut cluster, 1).await;
    assert_new_records_survive_a_crash(&mut cluster).await;
}

#[tokio::test]
async fn new_topic_does_not_reuse_a_leftover_partition_directory() {
    let mut cluster = with_checkpoints().await;
    let (log, hidden) = (cluster.dir(1).join("orders-0"), cluster.dir(1).join("old"));
    cluster.remove_topic();
    std::fs::rename(&log, &hidden).unwrap();
    cluster.start_broker(1).await;
    std::fs::rename(&hidden, &log).unwrap();
    cluster.create(&[&[1]]);
    cluster.hosts(1, 0).await;
    assert_new_records_survive_a_crash(&mut cluster).await;
}

/// The log start offset can be checkpointed before the records below it are flushed.
#[tokio::test]
async fn log_recovery_lowers_checkpointed_offsets_beyond_the_log_end() {
    let mut cluster = with_checkpoints().await;
    start(&mut cluster, 1).await;
    cluster.kill(1).await;
    let dir = cluster.dir(1);
    std::fs::remove_file(dir.join(OffsetCheckpoint::RecoveryPoint.file_name())).unwrap();
    std::fs::write(dir.join("orders-0/00000000000000000000.log"), b"").unwrap();
    start(&mut cluster, 1).await;
    assert_new_records_survive_a_crash(&mut cluster).await;
}

#[tokio::test]
async fn follower_refetches_below_its_log_start_offset_after_an_unclean_election() {
    // Broker 1 has 0 to 2, and deletes some or all of them. The new leader's log may grow past
    // that offset before broker 1 returns.
    for (log_start, written_before) in [(2, 0), (2, 4), (3, 0), (3, 1), (3, 4)] {
        let mut cluster = with_lagging_follower().await;
        let deleted = delete(cluster.replicas(1), 0, log_start).await;
        assert_eq!(deleted, Ok(log_start));
        cluster.stop(1).await;
        cluster.controller.elect(0, 2, &[2]);
        start(&mut cluster, 2).await;
        write(&cluster, 2, &NEW[..written_before]).await;
        rejoin(&mut cluster, 1).await;
        cluster.hosts(2, 0).await;
        write(&cluster, 2, &NEW[written_before..]).await;

        cluster.kill(2).await;
        cluster.controller.elect(0, 1, &[1]);
        crash_and_restart(&mut cluster, 1).await;
        let records = values(&fetch(cluster.replicas(1), 0, 1).await);
        assert_eq!(
            records, NEW,
            "wrong records (log start offset {log_start}, {written_before} written before rejoin)"
        );
    }
}

#[tokio::test]
async fn truncation_lowers_the_checkpointed_high_watermark() {
    let mut cluster = with_lagging_follower().await;
    cluster.stop(1).await;
    assert_eq!(checkpointed(&cluster, 1), [3, 0, 3]);
    cluster.controller.elect(0, 2, &[2]);
    cluster.start_broker(2).await;
    rejoin(&mut cluster, 1).await;
    assert_eq!(checkpointed(&cluster, 1), [1, 0, 1]);
}

#[tokio::test]
async fn duplicate_batch_is_detected_after_all_records_are_deleted_and_the_broker_crashes() {
    for by_retention in [false, true] {
        let mut cluster = Cluster::start(2, "log.retention.bytes=0").await;
        cluster.create(&[&[1, 2]]);
        cluster.hosts(1, 0).await;
        let records = batch_from(7, 0, 0, &["a"]);
        produce(cluster.replicas(1), 0, -1, records.clone()).await;
        match by_retention {
            true => periodic::retain(&cluster.replicas(1).0),
            false => assert_eq!(delete(cluster.replicas(1), 0, 1).await, Ok(1)),
        }
        for id in [1, 2] {
            let segment = cluster.dir(id).join("orders-0/00000000000000000000.log");
            let is_empty = async || (!segment.exists()).then_some(());
            eventually("an empty log", is_empty).await;
        }
        for id in [1, 2] {
            cluster.kill(id).await;
        }
        for id in [1, 2] {
            cluster.controller.elect(0, id, &[id]);
            start(&mut cluster, id).await;
            let retry = produce(cluster.replicas(id), 0, 1, records.clone()).await;
            assert_eq!(
                (retry.error_code, retry.base_offset),
                (0, 0),
                "broker {id} should deduplicate the retried batch"
            );
            cluster.kill(id).await;
        }
    }
}
