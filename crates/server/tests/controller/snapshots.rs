//! Snapshot creation, snapshot fetches and log prefix deletion.

use klamm_metadata::Record;

use crate::support::admin::topic;
use crate::support::{Broker, Follower, NodeDir, until};

/// A controller with frequent snapshots and minimal retention.
fn home() -> NodeDir {
    let mut home = NodeDir::new();
    home.set("metadata.log.max.record.bytes.between.snapshots", "2000");
    home.set("metadata.max.retention.bytes", "0");
    home.set("internal.metadata.log.segment.bytes", "2048");
    home
}

fn checkpoints(home: &NodeDir) -> Vec<String> {
    let files = home.files().into_iter();
    files.filter(|name| name.ends_with(".checkpoint")).collect()
}

#[tokio::test]
async fn empty_follower_fetches_a_snapshot() {
    let home = home();
    let controller = home.start().await;
    let _broker = Broker::started(&controller, 1).await;
    let client = controller.connect().await;
    for id in 0..50 {
        client
            .create(&topic(&format!("topic-{id}"), &[&[1], &[1]]))
            .await;
    }
    until("a snapshot is there", async || checkpoints(&home).len() > 1).await;
    let mut observer = Follower::new(&controller, -1).await;
    observer
        .until("all topics", |image| image.topics().len() == 50)
        .await;
    assert!(observer.took_snapshot);
    assert_eq!(observer.partition("topic-49", 1).leader().0, 1);
}

#[tokio::test]
async fn log_before_a_snapshot_is_deleted() {
    let home = home();
    let controller = home.start().await;
    let _broker = Broker::started(&controller, 1).await;
    let client = controller.connect().await;
    let first = "00000000000000000000.log".to_owned();
    let mut id = 0;
    while home.files().contains(&first) {
        client.create(&topic(&format!("topic-{id}"), &[&[1]])).await;
        id += 1;
        assert!(id < 10_000, "the log is never trimmed");
    }
    let bootstrap = "00000000000000000000-0000000000.checkpoint".to_owned();
    assert!(checkpoints(&home).contains(&bootstrap));
    let mut before = Follower::new(&controller, -1).await;
    before
        .until("all topics", |image| image.topics().len() == id)
        .await;
    let records: Vec<Record> = before.image().snapshot().collect();
    controller.stop().await;

    // A restart recovers the same state from the snapshot.
    let controller = home.start().await;
    let mut after = Follower::new(&controller, -1).await;
    after
        .until("all topics", |image| image.topics().len() == id)
        .await;
    let same = |record: &Record| !matches!(record, Record::RegisterController(_));
    let after: Vec<Record> = after.image().snapshot().filter(same).collect();
    let records: Vec<Record> = records.into_iter().filter(same).collect();
    assert_eq!(after, records);
}

#[tokio::test]
async fn snapshot_is_written_after_the_interval() {
    let mut home = NodeDir::new();
    home.set("metadata.log.max.snapshot.interval.ms", "1");
    let controller = home.start().await;
    until("a snapshot is there", async || checkpoints(&home).len() > 1).await;
    controller.stop().await;
}
