//! Early fencing after connection loss, and its safety rules. The scripted brokers cannot be
//! probed, so the grace period decides.

use klamm_protocol::BrokerId;
use klamm_protocol::messages::alter_partition::{
    AlterPartitionRequest, BrokerState, RequestPartitionData, RequestTopicData,
};

use crate::support::admin::{topic, topic_with};
use crate::support::{Broker, Client, Controller, Follower, NodeDir, until};

/// A session that outlasts every test.
const LONG_SESSION: &str = "3600000";

fn home(grace_ms: &str, session_ms: &str) -> NodeDir {
    let mut home = NodeDir::new();
    home.set("klamm.broker.connection.loss.grace.ms", grace_ms);
    home.set("broker.session.timeout.ms", session_ms);
    home.set("broker.heartbeat.interval.ms", "100");
    home
}

/// Creates a partition on these brokers. A broker that shares no ISR is not fenced early.
async fn share_isr(controller: &Controller, brokers: &[i32]) {
    let client = controller.connect().await;
    client.create(&topic("shared", &[brokers])).await;
}

/// The leader of a partition takes a replica out of the ISR.
async fn shrink(client: &Client, leader: &Broker, topic: &str, isr: &[i32]) {
    let known = leader
        .follower
        .image()
        .topics()
        .by_name(topic)
        .expect("the topic");
    let partition = leader.follower.partition(topic, 0);
    let state = |id: &i32| BrokerState {
        broker_id: *id,
        ..BrokerState::default()
    };
    let request = AlterPartitionRequest {
        broker_id: leader.id,
        broker_epoch: leader.epoch,
        topics: vec![RequestTopicData {
            topic_id: known.id(),
            partitions: vec![RequestPartitionData {
                leader_epoch: partition.leader_epoch().0,
                partition_epoch: partition.partition_epoch().0,
                new_isr_with_epochs: isr.iter().map(state).collect(),
                ..RequestPartitionData::default()
            }],
            ..RequestTopicData::default()
        }],
        ..AlterPartitionRequest::default()
    };
    let response = client.ask(&request).await;
    assert_eq!(response.error_code, 0);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

/// Brokers 1 and 2 and a topic with only broker 1 in the ISR, so electing 2 would be unclean.
async fn out_of_sync(controller: &Controller) -> (Broker, Broker, Follower) {
    let mut one = Broker::started(controller, 1).await;
    let two = Broker::started(controller, 2).await;
    let client = controller.connect().await;
    share_isr(controller, &[2, 1]).await;
    let unclean = "unclean.leader.election.enable";
    client
        .create(&topic_with("orders", &[&[1, 2]], unclean, "true"))
        .await;
    one.follower.until_led("orders", 0, 1).await;
    shrink(&client, &one, "orders", &[1]).await;
    let observer = Follower::new(controller, -1).await;
    (one, two, observer)
}

#[tokio::test]
async fn leaders_move_when_the_last_connection_is_gone() {
    let home = home("1", LONG_SESSION);
    let controller = home.start().await;
    let one = Broker::started(&controller, 1).await;
    let _two = Broker::started(&controller, 2).await;
    controller
        .connect()
        .await
        .create(&topic("orders", &[&[1, 2], &[2, 1]]))
        .await;
    let mut observer = Follower::new(&controller, -1).await;
    observer.until_led("orders", 0, 1).await;
    drop(one);
    observer.until_fenced(1, true).await;
    observer.until_led("orders", 0, 2).await;
    observer.until_led("orders", 1, 2).await;
}

#[tokio::test]
async fn one_connection_left_is_enough() {
    let home = home("1", LONG_SESSION);
    let controller = home.start().await;
    let one = Broker::started(&controller, 1).await;
    let two = Broker::started(&controller, 2).await;
    let mut observer = Follower::new(&controller, -1).await;
    let _three = Broker::started(&controller, 3).await;
    share_isr(&controller, &[1, 2, 3]).await;
    let follower = one.into_follower();
    // Broker 1 lost its connection first, so its grace period would have expired first.
    drop(two);
    observer.until_fenced(2, true).await;
    assert!(!observer.is_fenced(1));
    drop(follower);
    observer.until_fenced(1, true).await;
}

#[tokio::test]
async fn a_live_broker_whose_connections_are_reset_is_not_fenced() {
    // Long enough to reconnect on a busy machine.
    let home = home("3000", LONG_SESSION);
    let controller = home.start().await;
    let mut one = Broker::started(&controller, 1).await;
    let two = Broker::started(&controller, 2).await;
    let mut observer = Follower::new(&controller, -1).await;
    share_isr(&controller, &[1, 2]).await;
    one.reconnect(&controller).await;
    one.follower.fetch(0).await;
    drop(two);
    observer.until_fenced(2, true).await;
    assert!(!observer.is_fenced(1));
    assert!(!one.heartbeat().await.is_fenced);
}

#[tokio::test]
async fn early_fencing_causes_no_unclean_election() {
    let home = home("1", LONG_SESSION);
    let controller = home.start().await;
    let (one, mut two, mut observer) = out_of_sync(&controller).await;
    observer.until_led("orders", 0, 1).await;
    let epoch = one.epoch;
    // Its sockets close; the process lives.
    drop(one);
    observer.until_fenced(1, true).await;
    observer.until_led("orders", 0, -1).await;
    // Unfencing triggers elections, but not an unclean one here.
    two.heartbeat_with(|request| request.want_fence = true)
        .await;
    observer.until_fenced(2, true).await;
    two.follower.fetch(100).await;
    two.unfence().await;
    observer.until_fenced(2, false).await;
    assert_eq!(observer.partition("orders", 0).leader(), BrokerId(-1));
    // The same incarnation returns and regains leadership.
    let mut back = Broker::new(&controller, 1, 1).await;
    back.epoch = epoch;
    back.unfence().await;
    observer.until_led("orders", 0, 1).await;
    let partition = observer.partition("orders", 0);
    assert_eq!(
        partition.recovery(),
        klamm_metadata::LeaderRecoveryState::Recovered
    );
}

#[tokio::test]
async fn unclean_election_runs_when_the_session_expires() {
    let mut home = home("1", LONG_SESSION);
    let controller = home.start().await;
    let (mut one, mut two, _) = out_of_sync(&controller).await;
    controller.stop().await;

    home.set("broker.session.timeout.ms", "400");
    let controller = home.start().await;
    for broker in [&mut one, &mut two] {
        broker.reconnect(&controller).await;
        broker.follower.fetch(0).await;
    }
    drop(one);
    let mut observer = Follower::new(&controller, -1).await;
    until("the other one leads", async || {
        two.heartbeat().await;
        observer.fetch(0).await;
        observer.image().topics().by_name("orders").is_some()
            && observer.partition("orders", 0).leader() == BrokerId(2)
    })
    .await;
    let partition = observer.partition("orders", 0);
    assert_eq!(
        partition.recovery(),
        klamm_metadata::LeaderRecoveryState::Recovering
    );
}

#[tokio::test]
async fn new_incarnation_registers_at_once_when_the_first_has_no_connection() {
    // The first incarnation is still within its grace period.
    let home = home(LONG_SESSION, LONG_SESSION);
    let controller = home.start().await;
    let first = Broker::started(&controller, 1).await;
    let epoch = first.epoch;
    drop(first);
    let mut second = Broker::new(&controller, 1, 2).await;
    second.follower.fetch(0).await;
    until("the new incarnation is registered", async || {
        second.try_register().await.error_code == 0
    })
    .await;
    second.register().await;
    assert!(second.epoch > epoch);
    second.unfence().await;
}

#[tokio::test]
async fn new_incarnation_registers_at_once_after_a_controller_restart() {
    let home = home(LONG_SESSION, LONG_SESSION);
    let controller = home.start().await;
    let first = Broker::started(&controller, 1).await;
    let epoch = first.epoch;
    controller.stop().await;
    drop(first);
    let controller = home.start().await;
    let mut second = Broker::new(&controller, 1, 2).await;
    // It fetches before it registers, and the controller cannot tell which incarnation that is.
    second.follower.until_fenced(1, false).await;
    second.register().await;
    assert!(second.epoch > epoch);
    second.unfence().await;
}

#[tokio::test]
async fn new_incarnation_that_registers_at_once_costs_no_records() {
    let home = home(LONG_SESSION, LONG_SESSION);
    let controller = home.start().await;
    let (one, _two, mut observer) = out_of_sync(&controller).await;
    drop(one);
    let mut second = Broker::new(&controller, 1, 2).await;
    until("the new incarnation is registered", async || {
        second.try_register().await.error_code == 0
    })
    .await;
    observer.until_fenced(1, true).await;
    assert_eq!(observer.partition("orders", 0).leader(), BrokerId(-1));
    second.register().await;
    second.unfence().await;
    observer.until_led("orders", 0, 1).await;
}

#[tokio::test]
async fn no_broker_is_fenced_early_after_a_controller_restart() {
    let mut home = home("1", LONG_SESSION);
    home.set("metadata.max.idle.interval.ms", "1");
    let controller = home.start().await;
    let one = Broker::started(&controller, 1).await;
    let mut two = Broker::started(&controller, 2).await;
    share_isr(&controller, &[1, 2]).await;
    controller.stop().await;
    drop(one);
    let controller = home.start().await;
    two.reconnect(&controller).await;
    two.heartbeat().await;
    let mut observer = Follower::new(&controller, -1).await;
    observer.fetch(100).await;
    // Each record takes at least 1 ms, so these outlast the detector's 30 ms delay.
    observer.fetch_records(50).await;
    assert!(!observer.is_fenced(1));
}

#[tokio::test]
async fn zero_grace_disables_early_fencing() {
    let mut home = home("0", LONG_SESSION);
    home.set("metadata.max.idle.interval.ms", "1");
    let controller = home.start().await;
    let _two = Broker::started(&controller, 2).await;
    let one = Broker::started(&controller, 1).await;
    share_isr(&controller, &[1, 2]).await;
    drop(one);
    let mut observer = Follower::new(&controller, -1).await;
    observer.fetch(100).await;
    observer.fetch_records(50).await;
    assert!(!observer.is_fenced(1));
}

#[tokio::test]
async fn early_fencing_waits_while_most_brokers_are_disconnected() {
    let mut home = home("1", LONG_SESSION);
    home.set("metadata.max.idle.interval.ms", "1");
    let controller = home.start().await;
    let one = Broker::started(&controller, 1).await;
    let _two = Broker::started(&controller, 2).await;
    share_isr(&controller, &[1, 2]).await;
    // Broker 3 shares no ISR, so it stays unfenced and counts as disconnected.
    drop(Broker::started(&controller, 3).await);
    let mut observer = Follower::new(&controller, -1).await;
    observer.until_fenced(3, false).await;
    observer.fetch_records(50).await;
    drop(one);
    // Each record takes at least 1 ms, so these outlast the detector's 30 ms delay.
    observer.fetch_records(50).await;
    assert!(!observer.is_fenced(1));
    // With half of the brokers connected, the controller trusts its own network again.
    let _four = Broker::started(&controller, 4).await;
    observer.until_fenced(1, true).await;
}
