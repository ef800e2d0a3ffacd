//! Automatic preferred leader election.

use crate::support::admin::topic;
use crate::support::{Broker, Follower, NodeDir};

#[tokio::test]
async fn auto_rebalance_elects_preferred_leaders() {
    let mut home = NodeDir::new();
    home.set("auto.leader.rebalance.enable", "true");
    home.set("leader.imbalance.check.interval.seconds", "1");
    // The brokers of this test send no heartbeats by themselves.
    home.set("broker.session.timeout.ms", "3600000");
    let controller = home.start().await;
    let _one = Broker::started(&controller, 1).await;
    let _two = Broker::started(&controller, 2).await;
    let client = controller.connect().await;
    client.create(&topic("orders", &[&[1, 2], &[1, 2]])).await;
    let mut observer = Follower::new(&controller, -1).await;
    observer.until_led("orders", 0, 1).await;
    // Make broker 2 the preferred leader without requesting an election.
    client.reassign("orders", 2, &[2, 1]).await;
    observer.until_led("orders", 0, 2).await;
    observer.until_led("orders", 1, 2).await;
}
