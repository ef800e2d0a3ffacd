//! Automatic preferred leader election.

use crate::fixture::requests::{ControllerClient, topic};
use crate::fixture::{CONTROLLER, Cluster};

#[tokio::test]
async fn auto_rebalance_elects_preferred_leaders() {
    let mut cluster = Cluster::controller();
    cluster.set("auto.leader.rebalance.enable", "true");
    cluster.set("leader.imbalance.check.interval.seconds", "1");
    cluster.start(CONTROLLER).await;
    let _one = cluster.scripted_broker(1).await;
    let _two = cluster.scripted_broker(2).await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("orders", &[&[1, 2], &[1, 2]])).await;
    let mut observer = cluster.observer().await;
    observer.fetch_until_leader("orders", 0, 1).await;
    // Make broker 2 the preferred leader without requesting an election.
    client.reassign("orders", 2, &[2, 1]).await;
    observer.fetch_until_leader("orders", 0, 2).await;
    observer.fetch_until_leader("orders", 1, 2).await;
}
