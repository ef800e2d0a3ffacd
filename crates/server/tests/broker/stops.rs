use klamm_client::PartitionDescription;
use klamm_protocol::BrokerId;

use crate::cluster::{Cluster, PATIENCE, exists};

/// A stopping broker moves its leadership away and writes clean shutdown files.
#[tokio::test(flavor = "multi_thread")]
async fn controlled_shutdown_moves_leadership() {
    let mut cluster = Cluster::of(2).await;
    cluster.create(1, "t", &[1, 2]).await;
    let whole = |p: &PartitionDescription| p.isr.len() == 2;
    cluster.until(2, "t", "both are in sync", whole).await;
    let mark = cluster.path(1).join(".kafka_cleanshutdown");
    assert!(!exists(&mark));
    cluster.stop(1).await;
    assert!(exists(&mark));
    let partition = cluster.partition(2, "t").await.expect("it is there");
    assert_eq!(partition.leader, Some(BrokerId(2)));
    assert_eq!(partition.isr, [BrokerId(2)]);
    cluster.start(1).await;
    assert!(!exists(&mark));
    cluster.until(2, "t", "it is in sync again", whole).await;
}

/// Other brokers acknowledge the new leaders immediately, although their next heartbeat is 15
/// minutes away.
#[tokio::test(flavor = "multi_thread")]
async fn shutdown_does_not_wait_for_scheduled_heartbeats() {
    let mut cluster = Cluster::of(0).await;
    cluster.stop_controller().await;
    cluster.set("broker.session.timeout.ms", "2000000");
    cluster.set("broker.heartbeat.interval.ms", "900000");
    cluster.start_controller().await;
    cluster.set("klamm.controlled.shutdown.timeout.ms", "800000");
    for id in 1..=3 {
        cluster.add(id).await;
    }
    cluster.create(1, "t", &[1, 2, 3]).await;
    let stopped = tokio::time::timeout(PATIENCE, cluster.stop(1)).await;
    stopped.expect("the others know");
    let partition = cluster.partition(3, "t").await.expect("it is there");
    assert_eq!(partition.leader, Some(BrokerId(2)));
    assert!(!partition.isr.contains(&BrokerId(1)), "{partition:?}");
}

/// A crash leaves no clean shutdown file, and the directories are reusable immediately.
#[tokio::test(flavor = "multi_thread")]
async fn crash_leaves_no_clean_shutdown_file() {
    let mut cluster = Cluster::of(1).await;
    cluster.create(1, "t", &[1]).await;
    cluster.kill(1).await;
    assert!(!exists(&cluster.path(1).join(".kafka_cleanshutdown")));
    cluster.start(1).await;
    let led = |p: &PartitionDescription| p.leader == Some(BrokerId(1));
    cluster.until(1, "t", "it leads again", led).await;
    // The last broker stops even though no other can take over.
    cluster.stop(1).await;
}

/// A broker that never reached a controller stops, too.
#[tokio::test(flavor = "multi_thread")]
async fn broker_stops_without_a_controller() {
    let mut cluster = Cluster::of(0).await;
    cluster.stop_controller().await;
    cluster.prepare(1);
    let node = cluster.begin(1).await;
    node.stop().await.expect("it stops well");
}
