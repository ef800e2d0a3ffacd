//! The steps of "Backups" in `docs/nodes/quorum-recovery.md`, for a quorum with one voter.

use std::fs;

use klamm_client::ProducerRecord;
use klamm_log::CleanShutdown;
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
    let producer = cluster.producer().await;
    let record = ProducerRecord::new(TOPIC).value(value);
    producer.send(record).await.unwrap().await.unwrap();
    producer.close().await;
}

async fn lose_controller_disk(cluster: &mut Cluster) {
    cluster.kill(CONTROLLER).await;
    fs::remove_dir_all(cluster.path(CONTROLLER)).unwrap();
}

/// Restores the backup while all nodes are stopped, and then starts them.
async fn restore(cluster: &mut Cluster, backup: &TempDir, brokers: &[i32]) {
    copy_dir(backup.path(), &cluster.path(CONTROLLER));
    fs::remove_file(cluster.metadata_dir(CONTROLLER).join("voter-checkpoint")).unwrap();

    for &id in brokers {
        fs::remove_dir_all(cluster.metadata_dir(id)).unwrap();
        let marker = cluster.path(id).join(CleanShutdown::FILE_NAME);
        if marker.exists() {
            fs::remove_file(marker).unwrap();
        }
    }

    cluster.start(CONTROLLER).await;
    for &id in brokers {
        cluster.start(id).await;
    }
}

/// With its clean shutdown file, broker 2 would be elected, and broker 1 would truncate `second`.
#[tokio::test(flavor = "multi_thread")]
async fn restore_keeps_the_records_that_a_broker_missed_after_the_backup() {
    let (mut cluster, backup) = start(&[1, 2]).await;
    cluster.stop(2).await;
    produce(&cluster, "second").await;
    lose_controller_disk(&mut cluster).await;
    cluster.kill(1).await;

    restore(&mut cluster, &backup, &[2, 1]).await;

    cluster.wait_for(1, TOPIC, has_isr_size(2)).await;
    produce(&cluster, "third").await;
    let values = consume(cluster.client_config(), TOPIC, 0, 2).await;
    assert_eq!(values, ["first", "second", "third"]);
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
    let values = consume(cluster.client_config(), TOPIC, 0, 1).await;
    assert_eq!(values, ["first"]);
}
