//! Metadata updates and shutdown while a large topic's replicas are being created.

use klamm_protocol::ErrorCode;
use klamm_testkit::eventually;

use super::clients::{batch, produce};
use super::cluster::{Cluster, TOPIC, place};

const PARTITIONS: usize = 100;

/// A broker that has created only the first batch of a large topic's replicas, as followers.
async fn with_backlog() -> Cluster {
    let cluster = Cluster::start(2, "").await;
    cluster.create(&[&[2, 1][..]; PARTITIONS]);
    let replicas = cluster.replicas(1);
    eventually("a backlog", async || replicas.has_backlog().then_some(())).await;
    replicas.create_from_backlog().await;
    cluster
}

/// Creates the remaining replicas, and returns the number of the topic's logs on disk.
async fn finish_backlog(cluster: &Cluster) -> usize {
    while cluster.replicas(1).has_backlog() {
        cluster.replicas(1).create_from_backlog().await;
    }
    let exists = |index: &usize| cluster.dir(1).join(format!("{TOPIC}-{index}")).exists();
    (0..PARTITIONS).filter(exists).count()
}

#[tokio::test]
async fn new_leader_accepts_produce_while_other_replicas_are_still_queued_for_creation() {
    let cluster = with_backlog().await;
    let replicas = cluster.replicas(1);
    // Partition 0 has its replica already, and partition 99 is last in the backlog.
    for index in [0, 99] {
        cluster.controller.elect(index, 1, &[1]);
        cluster.hosts(1, index).await;
        let response = produce(replicas, index, -1, batch(&["x"])).await;
        assert_eq!(ErrorCode(response.error_code), ErrorCode::NONE);
    }
    assert!(replicas.0.hosted(place(98)).is_none());
    assert_eq!(finish_backlog(&cluster).await, PARTITIONS);
    assert_eq!(
        produce(replicas, 99, -1, batch(&["y"])).await.base_offset,
        1
    );
}

#[tokio::test]
async fn topic_deleted_during_replica_creation_leaves_no_logs() {
    let cluster = with_backlog().await;
    cluster.remove_topic();
    let shared = &cluster.replicas(1).0;
    eventually("the deletion", async || {
        shared.all_hosted().is_empty().then_some(())
    })
    .await;
    assert_eq!(finish_backlog(&cluster).await, 0);
}

#[tokio::test]
async fn broker_shutdown_cancels_the_creation_of_queued_replicas() {
    let cluster = with_backlog().await;
    let created = cluster.replicas(1).0.all_hosted().len();
    cluster.replicas(1).clone().close().await;
    assert!(created < PARTITIONS);
    assert_eq!(finish_backlog(&cluster).await, created);
}
