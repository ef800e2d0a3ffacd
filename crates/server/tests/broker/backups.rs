//! The steps of "Backups" in `docs/nodes/quorum-recovery.md`, for a quorum with one voter.

use std::fs;
use std::path::Path;

use klamm_client::ProducerRecord;
use klamm_log::CleanShutdown;
use klamm_metadata::Image;
use klamm_protocol::BrokerId;
use tempfile::TempDir;

use crate::fixture::clients::{assigned_topic, consume, create_topic, has_isr_size};
use crate::fixture::{CONTROLLER, Cluster, copy_dir, file_names};

const TOPIC: &str = "orders";

/// Starts a cluster whose topic has the record `first`, and backs up its controller.
async fn start(brokers: &[i32]) -> (Cluster, TempDir) {
    let mut cluster = Cluster::dedicated();
    cluster.tolerate_slow_brokers();
    cluster.set("broker.session.timeout.ms", "4000");
    cluster.set("broker.heartbeat.interval.ms", "200");
    cluster.set("klamm.unclean.recovery.timeout.ms", "3600000");
    cluster.add(CONTROLLER).await;
    for &id in brokers {
        cluster.add(id).await;
    }

    create_topic(&cluster.admin(1).await, assigned_topic(TOPIC, brokers)).await;
    produce(&cluster, "first").await;

    let backup = tempfile::tempdir().unwrap();
    cluster.stop(CONTROLLER).await;
    copy_dir(cluster.path(CONTROLLER), backup.path());
    cluster.start(CONTROLLER).await;

    (cluster, backup)
}

async fn produce(cluster: &Cluster, value: &'static str) {
    assert!(try_produce(cluster, value).await, "{value} was rejected");
}

/// Returns whether the record was acknowledged.
async fn try_produce(cluster: &Cluster, value: &'static str) -> bool {
    let producer = cluster.producer().await;
    let record = ProducerRecord::new(TOPIC).value(value);
    let result = producer.send(record).await.unwrap().await;
    producer.close().await;
    result.is_ok()
}

async fn restart(cluster: &mut Cluster, id: i32) {
    cluster.stop(id).await;
    cluster.start(id).await;
}

async fn assert_values(cluster: &Cluster, expected: &[&str]) {
    let values = consume(cluster.client_config(), TOPIC, 0, expected.len()).await;
    assert_eq!(values, expected);
}

fn remove_if_present(file: &Path) {
    if file.exists() {
        fs::remove_file(file).unwrap();
    }
}

async fn lose_controller_disk(cluster: &mut Cluster) {
    cluster.kill(CONTROLLER).await;
    fs::remove_dir_all(cluster.path(CONTROLLER)).unwrap();
}

/// Restores a backup, which may be outdated, while all nodes are stopped, and then starts them.
async fn restore(cluster: &mut Cluster, backup: &TempDir, brokers: &[i32]) {
    for &id in brokers {
        remove_if_present(&cluster.path(id).join(CleanShutdown::FILE_NAME));
    }
    restore_current(cluster, backup, brokers).await;
}

/// Like [`restore`], for a copy that has the current ISRs.
async fn restore_current(cluster: &mut Cluster, copy: &TempDir, brokers: &[i32]) {
    copy_dir(copy.path(), &cluster.path(CONTROLLER));
    remove_if_present(&cluster.metadata_dir(CONTROLLER).join("voter-checkpoint"));

    for &id in brokers {
        fs::remove_dir_all(cluster.metadata_dir(id)).unwrap();
    }

    cluster.start(CONTROLLER).await;
    for &id in brokers {
        cluster.start(id).await;
    }
}

/// With its clean shutdown file, broker 2 would be elected, and broker 1 would truncate `second`.
#[tokio::test(flavor = "multi_thread")]
async fn restore_keeps_the_records_that_a_broker_missed_after_the_backup() {
    for start_order in [[2, 1], [1, 2]] {
        let (mut cluster, backup) = start(&[1, 2]).await;
        cluster.stop(2).await;
        produce(&cluster, "second").await;
        lose_controller_disk(&mut cluster).await;
        cluster.kill(1).await;

        restore(&mut cluster, &backup, &start_order).await;

        cluster.wait_for(1, TOPIC, has_isr_size(2)).await;
        produce(&cluster, "third").await;
        assert_values(&cluster, &["first", "second", "third"]).await;
    }
}

/// With the id of an earlier producer, a record would be acknowledged and dropped as a duplicate.
#[tokio::test(flavor = "multi_thread")]
async fn restored_controller_does_not_reuse_the_producer_ids_of_the_lost_metadata() {
    let (mut cluster, backup) = start(&[1]).await;

    // After each restart, the broker requests a block of ids that the backup does not contain.
    for value in ["second", "third", "fourth"] {
        lose_controller_disk(&mut cluster).await;
        cluster.kill(1).await;
        restore(&mut cluster, &backup, &[1]).await;
        produce(&cluster, value).await;
    }

    assert_values(&cluster, &["first", "second", "third", "fourth"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_from_the_metadata_log_of_a_broker_keeps_later_leader_epochs_and_topics() {
    let (mut cluster, backup) = start(&[1, 2]).await;
    for id in [1, 2, 1, 2] {
        restart(&mut cluster, id).await;
        cluster.wait_for(id, TOPIC, has_isr_size(2)).await;
    }
    cluster.stop(2).await;
    produce(&cluster, "second").await;
    create_topic(&cluster.admin(1).await, assigned_topic("later", &[1])).await;
    lose_controller_disk(&mut cluster).await;
    cluster.kill(1).await;

    let log = backup.path().join("__cluster_metadata-0");
    fs::remove_dir_all(&log).unwrap();
    copy_dir(cluster.metadata_dir(1), &log);
    restore_current(&mut cluster, &backup, &[2, 1]).await;

    cluster.wait_for(1, "later", has_isr_size(1)).await;
    cluster.wait_for(1, TOPIC, has_isr_size(2)).await;
    produce(&cluster, "third").await;
    assert_values(&cluster, &["first", "second", "third"]).await;
}

/// A log with a decreasing leader epoch could not be opened again.
#[tokio::test(flavor = "multi_thread")]
async fn leader_rejects_records_until_the_restored_epoch_has_reached_that_of_its_log() {
    let (mut cluster, backup) = start(&[1]).await;
    for _ in 0..3 {
        restart(&mut cluster, 1).await;
    }
    produce(&cluster, "second").await;
    lose_controller_disk(&mut cluster).await;
    cluster.kill(1).await;

    restore(&mut cluster, &backup, &[1]).await;
    assert!(!try_produce(&cluster, "rejected").await);

    for _ in 0..3 {
        restart(&mut cluster, 1).await;
    }
    produce(&cluster, "third").await;
    assert_values(&cluster, &["first", "second", "third"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_that_stops_before_it_has_caught_up_renames_no_log() {
    // The broker cannot fetch from an emptied controller, which is in an earlier epoch.
    let (mut cluster, _) = start(&[1]).await;
    restart(&mut cluster, 1).await;
    lose_controller_disk(&mut cluster).await;
    cluster.kill(1).await;
    cluster.add(CONTROLLER).await;

    let mut observer = cluster.observer().await;
    let epoch = |image: &Image| Some(image.cluster().broker(BrokerId(1))?.epoch);

    // A rename would race with the end of the shutdown.
    for _ in 0..10 {
        let previous = epoch(observer.image());
        cluster.spawn(1).await;
        observer
            .fetch_until_image("a new registration", |image| epoch(image) != previous)
            .await;
        cluster.stop(1).await;

        let names = file_names(&cluster.path(1));
        assert!(names.contains(&format!("{TOPIC}-0")), "{names:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_of_an_emptied_controller_names_lost_metadata_and_its_stray_log_is_recoverable() {
    let (mut cluster, backup) = start(&[1]).await;
    lose_controller_disk(&mut cluster).await;
    cluster.add(CONTROLLER).await;

    let error = cluster.failure(1).await;
    assert!(error.contains("has lost its metadata"), "{error}");
    assert!(error.contains("quorum-recovery.md"), "{error}");

    // The broker joins the empty cluster, which does not know its partition.
    fs::remove_dir_all(cluster.metadata_dir(1)).unwrap();
    cluster.start(1).await;
    cluster.stop(1).await;
    lose_controller_disk(&mut cluster).await;

    let dir = cluster.path(1);
    let names = file_names(&dir);
    let stray = names.iter().find(|name| name.ends_with("-stray")).unwrap();
    let (partition, _) = stray.rsplit_once('.').unwrap();
    fs::rename(dir.join(stray), dir.join(partition)).unwrap();
    restore(&mut cluster, &backup, &[1]).await;

    cluster.wait_for(1, TOPIC, has_isr_size(1)).await;
    assert_values(&cluster, &["first"]).await;
}
