//! Every truncation and deletion is logged.

use std::future::Future;

use expect_test::expect;
use klamm_testkit::eventually;
use tracing::Dispatch;
use tracing::dispatcher::{set_default, with_default};
use tracing::subscriber::NoSubscriber;

use super::clients::{batch, produce};
use super::cluster::Cluster;
use super::offsets::{at, delete};
use crate::broker::replicas::periodic;

/// Runs a scenario and returns the lines that it logs about removed records.
fn logged_removals(scenario: impl Future<Output = ()>) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    // With a single dispatcher, tracing lets other tests' threads disable a call site for good.
    let _second = Dispatch::new(NoSubscriber::new());
    let format = tracing_subscriber::fmt()
        .without_time()
        .with_target(false)
        .with_ansi(false);
    let dispatch = Dispatch::from(format.with_writer(file.reopen().unwrap()));
    let for_threads = dispatch.clone();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .on_thread_start(move || std::mem::forget(set_default(&for_threads)))
        .build()
        .unwrap();
    with_default(&dispatch, || runtime.block_on(scenario));
    let log = std::fs::read_to_string(file.path()).unwrap();
    let lines = log.split_inclusive('\n').map(str::trim_start);
    lines.filter(|line| line.contains(" to=")).collect()
}

/// Broker 1 leads and has offsets 0 to 2. Broker 2 is stopped and has only offset 0.
pub(super) async fn with_lagging_follower() -> Cluster {
    let mut cluster = Cluster::start(2, "").await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;
    produce(cluster.replicas(1), 0, -1, batch(&["a"])).await;
    cluster.stop(2).await;
    cluster.fence(2);
    cluster.controller.elect(0, 1, &[1]);
    cluster.hosts(1, 0).await;
    produce(cluster.replicas(1), 0, -1, batch(&["b", "c"])).await;
    cluster
}

pub(super) async fn rejoin(cluster: &mut Cluster, id: i32) {
    cluster.start_broker(id).await;
    let is_in_sync = async || cluster.controller.isr(0).contains(&id).then_some(());
    eventually("the broker to rejoin the ISR", is_in_sync).await;
}

#[test]
fn truncation_after_an_unclean_election_is_logged() {
    let log = logged_removals(async {
        let mut cluster = with_lagging_follower().await;
        cluster.kill(1).await;
        cluster.controller.elect(0, 2, &[2]);
        cluster.start_broker(2).await;
        rejoin(&mut cluster, 1).await;
    });
    expect![[r#"
        WARN truncated log partition=orders-0 from=3 to=1 reason="diverged from the leader"
    "#]]
    .assert_eq(&log);
}

#[test]
fn records_removed_by_delete_records_are_logged_on_the_leader_and_the_follower() {
    let log = logged_removals(async {
        let mut cluster = with_lagging_follower().await;
        assert_eq!(delete(cluster.replicas(1), 0, 3).await, Ok(3));
        rejoin(&mut cluster, 2).await;
        produce(cluster.replicas(1), 0, -1, batch(&["d", "e"])).await;
        assert_eq!(delete(cluster.replicas(1), 0, 4).await, Ok(4));
    });
    expect![[r#"
        INFO deleted records partition=orders-0 from=0 to=3 segments=1 reason="DeleteRecords request"
        WARN truncated log fully partition=orders-0 start=0 from=1 to=3 reason="behind the leader's log start offset"
        INFO deleted records partition=orders-0 from=3 to=4 segments=0 reason="DeleteRecords request"
        INFO deleted records partition=orders-0 from=3 to=4 segments=0 reason="the leader's log start offset advanced"
    "#]].assert_eq(&log);
}

#[test]
fn retention_log_message_includes_the_exceeded_limit() {
    let log = logged_removals(async {
        for properties in ["log.retention.ms=1000", "log.retention.bytes=0"] {
            let cluster = Cluster::start(1, properties).await;
            cluster.create(&[&[1]]);
            cluster.hosts(1, 0).await;
            let broker = cluster.replicas(1);
            produce(broker, 0, -1, at(100)).await;
            // The second run has nothing to delete.
            periodic::retain(&broker.0);
            periodic::retain(&broker.0);
        }
    });
    expect![[r#"
        INFO deleted records partition=orders-0 from=0 to=1 segments=1 reason="retention.ms=1000 exceeded"
        INFO deleted records partition=orders-0 from=0 to=1 segments=1 reason="retention.bytes=0 exceeded"
    "#]].assert_eq(&log);
}
