//! Snapshot creation, snapshot fetches and log prefix deletion.

use klamm_metadata::{Image, Record};
use klamm_testkit::eventually;

use crate::fixture::requests::{ControllerClient, topic};
use crate::fixture::{CONTROLLER, Cluster, file_names};

/// A controller with frequent snapshots and minimal retention.
fn prepare() -> Cluster {
    let mut cluster = Cluster::controller();
    cluster.set("metadata.log.max.record.bytes.between.snapshots", "2000");
    cluster.set("metadata.max.retention.bytes", "0");
    cluster.set("internal.metadata.log.segment.bytes", "2048");
    cluster
}

fn checkpoints(cluster: &Cluster) -> Vec<String> {
    let files = file_names(&cluster.metadata_dir(CONTROLLER)).into_iter();
    files.filter(|name| name.ends_with(".checkpoint")).collect()
}

#[tokio::test]
async fn observer_with_an_empty_metadata_log_fetches_a_snapshot() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    let _broker = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    for id in 0..50 {
        client
            .create(&topic(&format!("topic-{id}"), &[&[1], &[1]]))
            .await;
    }
    eventually("a snapshot", async || checkpoints(&cluster).len() > 1).await;
    let mut observer = cluster.observer().await;
    observer
        .fetch_until_image("all topics", |image| image.topics().len() == 50)
        .await;
    assert!(observer.has_snapshot);
    assert_eq!(observer.partition("topic-49", 1).leader().0, 1);
}

#[tokio::test]
async fn large_snapshot_is_fetched_completely() {
    // The segments of `prepare` are smaller than these batches.
    let mut cluster = Cluster::controller();
    cluster.set("metadata.log.max.record.bytes.between.snapshots", "2000");
    cluster.start(CONTROLLER).await;
    let _broker = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    for name in ["a", "b", "c"] {
        client.create(&topic(name, &[&[1][..]; 9_000])).await;
    }
    let dir = cluster.metadata_dir(CONTROLLER);
    let is_large = |name: &String| dir.join(name).metadata().is_ok_and(|it| it.len() > 1 << 20);
    let has_large_snapshot = async || checkpoints(&cluster).iter().any(is_large);
    eventually("a large snapshot", has_large_snapshot).await;
    let mut observer = cluster.observer().await;
    let is_complete = |image: &Image| image.topics().partition_count() == 27_000;
    observer.fetch_until_image("all topics", is_complete).await;
    assert!(observer.has_snapshot);
}

#[tokio::test]
async fn metadata_log_segments_covered_by_a_snapshot_are_deleted() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    let _broker = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    let first = "00000000000000000000.log".to_owned();
    let mut id = 0;
    while file_names(&cluster.metadata_dir(CONTROLLER)).contains(&first) {
        client.create(&topic(&format!("topic-{id}"), &[&[1]])).await;
        id += 1;
        assert!(
            id < 10_000,
            "the first metadata log segment was never deleted"
        );
    }
    let bootstrap = "00000000000000000000-0000000000.checkpoint".to_owned();
    assert!(checkpoints(&cluster).contains(&bootstrap));
    let mut before = cluster.observer().await;
    before
        .fetch_until_image("all topics", |image| image.topics().len() == id)
        .await;
    let records: Vec<Record> = before.image().snapshot().collect();
    cluster.stop(CONTROLLER).await;

    // A restart recovers the same state from the snapshot.
    cluster.start(CONTROLLER).await;
    let mut after = cluster.observer().await;
    after
        .fetch_until_image("all topics", |image| image.topics().len() == id)
        .await;
    let is_stable = |record: &Record| !matches!(record, Record::RegisterController(_));
    let after: Vec<Record> = after.image().snapshot().filter(is_stable).collect();
    let records: Vec<Record> = records.into_iter().filter(is_stable).collect();
    assert_eq!(after, records);
}

#[tokio::test]
async fn snapshot_is_written_after_the_max_snapshot_interval() {
    let mut cluster = Cluster::controller();
    cluster.set("metadata.log.max.snapshot.interval.ms", "1");
    cluster.start(CONTROLLER).await;
    eventually("a snapshot", async || checkpoints(&cluster).len() > 1).await;
    cluster.stop(CONTROLLER).await;
}
