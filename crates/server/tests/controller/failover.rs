//! Early fencing after connection loss, and its safety rules. The scripted brokers cannot be
//! probed, so the grace period decides.

use klamm_protocol::BrokerId;
use klamm_protocol::messages::alter_partition::{
    AlterPartitionRequest, BrokerState, RequestPartitionData, RequestTopicData,
};
use klamm_testkit::{Client, MetadataFollower, ScriptedBroker, eventually};

use crate::fixture::requests::{ControllerClient, topic, topic_with};
use crate::fixture::{CONTROLLER, Cluster};

/// A session that outlasts every test.
const LONG_SESSION: &str = "3600000";

fn prepare(grace_ms: &str, session_ms: &str) -> Cluster {
    let mut cluster = Cluster::controller();
    cluster.set("klamm.broker.connection.loss.grace.ms", grace_ms);
    cluster.set("broker.session.timeout.ms", session_ms);
    cluster.set("broker.heartbeat.interval.ms", "100");
    cluster
}

/// Creates a partition on these brokers. A broker that shares no ISR is not fenced early.
async fn share_isr(cluster: &Cluster, brokers: &[i32]) {
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("shared", &[brokers])).await;
}

/// Shrinks a partition's ISR as its leader.
async fn shrink_isr(client: &Client, leader: &ScriptedBroker, topic: &str, isr: &[i32]) {
    let metadata = leader.follower.image().topics().by_name(topic).unwrap();
    let partition = leader.follower.partition(topic, 0);
    let state = |id: &i32| BrokerState {
        broker_id: *id,
        ..BrokerState::default()
    };
    let request = AlterPartitionRequest {
        broker_id: leader.incarnation.id,
        broker_epoch: leader.incarnation.epoch,
        topics: vec![RequestTopicData {
            topic_id: metadata.id(),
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
    let response = client.call(&request).await;
    assert_eq!(response.error_code, 0);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

/// Brokers 1 and 2 and a topic with only broker 1 in the ISR, so electing 2 would be unclean.
async fn out_of_sync(cluster: &Cluster) -> (ScriptedBroker, ScriptedBroker, MetadataFollower) {
    let mut one = cluster.scripted_broker(1).await;
    let two = cluster.scripted_broker(2).await;
    let client = cluster.connect(CONTROLLER).await;
    share_isr(cluster, &[2, 1]).await;
    let unclean = "unclean.leader.election.enable";
    client
        .create(&topic_with("orders", &[&[1, 2]], unclean, "true"))
        .await;
    one.follower.fetch_until_leader("orders", 0, 1).await;
    shrink_isr(&client, &one, "orders", &[1]).await;
    let observer = cluster.observer().await;
    (one, two, observer)
}

#[tokio::test]
async fn broker_is_fenced_when_its_last_connection_to_the_controller_closes() {
    let mut cluster = prepare("1", LONG_SESSION);
    cluster.start(CONTROLLER).await;
    let one = cluster.scripted_broker(1).await;
    let _two = cluster.scripted_broker(2).await;
    cluster
        .connect(CONTROLLER)
        .await
        .create(&topic("orders", &[&[1, 2], &[2, 1]]))
        .await;
    let mut observer = cluster.observer().await;
    observer.fetch_until_leader("orders", 0, 1).await;
    drop(one);
    observer.fetch_until_fenced(1, true).await;
    observer.fetch_until_leader("orders", 0, 2).await;
    observer.fetch_until_leader("orders", 1, 2).await;
}

#[tokio::test]
async fn broker_with_one_remaining_connection_is_not_fenced() {
    let mut cluster = prepare("1", LONG_SESSION);
    cluster.start(CONTROLLER).await;
    let one = cluster.scripted_broker(1).await;
    let two = cluster.scripted_broker(2).await;
    let mut observer = cluster.observer().await;
    let _three = cluster.scripted_broker(3).await;
    share_isr(&cluster, &[1, 2, 3]).await;
    let ScriptedBroker {
        client, follower, ..
    } = one;
    drop(client);
    // Broker 1 lost its connection first, so its grace period would have expired first.
    drop(two);
    observer.fetch_until_fenced(2, true).await;
    assert!(!observer.is_fenced(1));
    drop(follower);
    observer.fetch_until_fenced(1, true).await;
}

#[tokio::test]
async fn broker_that_reconnects_to_the_controller_within_the_grace_period_is_not_fenced() {
    // Long enough to reconnect on a busy machine.
    let mut cluster = prepare("3000", LONG_SESSION);
    cluster.start(CONTROLLER).await;
    let mut one = cluster.scripted_broker(1).await;
    let two = cluster.scripted_broker(2).await;
    let mut observer = cluster.observer().await;
    share_isr(&cluster, &[1, 2]).await;
    // Otherwise broker 1 may have failed first, and broker 2 would wait for its next heartbeat.
    one.heartbeat().await;
    one.reconnect(&cluster.controller_address(CONTROLLER)).await;
    one.follower.fetch(0).await;
    drop(two);
    observer.fetch_until_fenced(2, true).await;
    assert!(!observer.is_fenced(1));
    assert!(!one.heartbeat().await.is_fenced);
}

#[tokio::test]
async fn fencing_a_disconnected_broker_before_its_session_expires_causes_no_unclean_election() {
    let mut cluster = prepare("1", LONG_SESSION);
    cluster.start(CONTROLLER).await;
    let (one, mut two, mut observer) = out_of_sync(&cluster).await;
    observer.fetch_until_leader("orders", 0, 1).await;
    let epoch = one.incarnation.epoch;
    // Its sockets close, but the process is alive.
    drop(one);
    observer.fetch_until_fenced(1, true).await;
    observer.fetch_until_leader("orders", 0, -1).await;
    // Unfencing triggers elections, but not an unclean one here.
    two.heartbeat_with(|request| request.want_fence = true)
        .await;
    observer.fetch_until_fenced(2, true).await;
    two.follower.fetch(100).await;
    two.unfence().await;
    observer.fetch_until_fenced(2, false).await;
    assert_eq!(observer.partition("orders", 0).leader(), BrokerId(-1));
    // The same incarnation returns and regains leadership.
    let mut returned = cluster.unregistered_broker(1, 1).await;
    returned.incarnation.epoch = epoch;
    returned.unfence().await;
    observer.fetch_until_leader("orders", 0, 1).await;
    let partition = observer.partition("orders", 0);
    assert_eq!(
        partition.recovery(),
        klamm_metadata::LeaderRecoveryState::Recovered
    );
}

#[tokio::test]
async fn unclean_election_runs_once_the_disconnected_leaders_broker_session_expires() {
    let mut cluster = prepare("1", LONG_SESSION);
    cluster.start(CONTROLLER).await;
    let (mut one, mut two, _) = out_of_sync(&cluster).await;
    cluster.stop(CONTROLLER).await;

    cluster.set("broker.session.timeout.ms", "400");
    cluster.start(CONTROLLER).await;
    for broker in [&mut one, &mut two] {
        broker
            .reconnect(&cluster.controller_address(CONTROLLER))
            .await;
        broker.follower.fetch(0).await;
    }
    drop(one);
    let mut observer = cluster.observer().await;
    eventually("leader 2", async || {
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
async fn restarted_broker_registers_without_waiting_if_its_previous_incarnation_disconnected() {
    // The first incarnation is still within its grace period.
    let mut cluster = prepare(LONG_SESSION, LONG_SESSION);
    cluster.start(CONTROLLER).await;
    let first = cluster.scripted_broker(1).await;
    let epoch = first.incarnation.epoch;
    drop(first);
    let mut second = cluster.unregistered_broker(1, 2).await;
    second.follower.fetch(0).await;
    eventually("the registration", async || second.register().await).await;
    second.register().await.unwrap();
    assert!(second.incarnation.epoch > epoch);
    second.unfence().await;
}

#[tokio::test]
async fn new_controller_registers_a_restarted_broker_without_waiting_for_session_expiry() {
    let mut cluster = prepare(LONG_SESSION, LONG_SESSION);
    cluster.start(CONTROLLER).await;
    let first = cluster.scripted_broker(1).await;
    let epoch = first.incarnation.epoch;
    cluster.stop(CONTROLLER).await;
    drop(first);
    cluster.start(CONTROLLER).await;
    let mut second = cluster.unregistered_broker(1, 2).await;
    // It fetches before it registers, and the controller cannot tell which incarnation that is.
    second.follower.fetch_until_fenced(1, false).await;
    second.register().await.unwrap();
    assert!(second.incarnation.epoch > epoch);
    second.unfence().await;
}

#[tokio::test]
async fn restarted_broker_cannot_register_before_session_expiry_while_the_rest_of_its_isr_is_down()
{
    let mut cluster = prepare(LONG_SESSION, LONG_SESSION);
    cluster.start(CONTROLLER).await;
    let brokers = [
        cluster.scripted_broker(1).await,
        cluster.scripted_broker(2).await,
    ];
    share_isr(&cluster, &[1, 2]).await;
    cluster.stop(CONTROLLER).await;
    drop(brokers);
    cluster.start(CONTROLLER).await;
    let mut one = cluster.unregistered_broker(1, 2).await;
    one.follower.fetch_until_fenced(1, false).await;
    let error = one.register().await.unwrap_err().to_string();
    assert!(
        error.contains("DUPLICATE_BROKER_REGISTRATION"),
        "registration must fail with DUPLICATE_BROKER_REGISTRATION: {error}"
    );

    let mut two = cluster.unregistered_broker(2, 2).await;
    eventually("the registration", async || {
        two.follower.fetch(0).await;
        one.register().await
    })
    .await;
}

#[tokio::test]
async fn broker_reregistration_before_its_old_session_expires_causes_no_unclean_election() {
    let mut cluster = prepare(LONG_SESSION, LONG_SESSION);
    cluster.start(CONTROLLER).await;
    let (one, two, mut observer) = out_of_sync(&cluster).await;
    drop(one);
    let mut second = cluster.unregistered_broker(1, 2).await;
    eventually("the registration", async || {
        two.heartbeat().await;
        second.register().await
    })
    .await;
    observer.fetch_until_fenced(1, true).await;
    assert_eq!(observer.partition("orders", 0).leader(), BrokerId(-1));
    second.register().await.unwrap();
    second.unfence().await;
    observer.fetch_until_leader("orders", 0, 1).await;
}

#[tokio::test]
async fn restarted_controller_does_not_fence_an_unconnected_broker_before_its_session_expires() {
    let mut cluster = prepare("1", LONG_SESSION);
    cluster.set("metadata.max.idle.interval.ms", "1");
    cluster.start(CONTROLLER).await;
    let one = cluster.scripted_broker(1).await;
    let mut two = cluster.scripted_broker(2).await;
    share_isr(&cluster, &[1, 2]).await;
    cluster.stop(CONTROLLER).await;
    drop(one);
    cluster.start(CONTROLLER).await;
    two.reconnect(&cluster.controller_address(CONTROLLER)).await;
    two.heartbeat().await;
    let mut observer = cluster.observer().await;
    observer.fetch(100).await;
    // Each record takes at least 1 ms, so these outlast the detector's 30 ms delay.
    observer.fetch_records(50).await;
    assert!(!observer.is_fenced(1));
}

#[tokio::test]
async fn broker_is_not_fenced_on_disconnect_when_connection_loss_grace_ms_is_zero() {
    let mut cluster = prepare("0", LONG_SESSION);
    cluster.set("metadata.max.idle.interval.ms", "1");
    cluster.start(CONTROLLER).await;
    let _two = cluster.scripted_broker(2).await;
    let one = cluster.scripted_broker(1).await;
    share_isr(&cluster, &[1, 2]).await;
    drop(one);
    let mut observer = cluster.observer().await;
    observer.fetch(100).await;
    observer.fetch_records(50).await;
    assert!(!observer.is_fenced(1));
}

#[tokio::test]
async fn broker_is_not_fenced_on_disconnect_while_most_brokers_are_disconnected() {
    let mut cluster = prepare("1", LONG_SESSION);
    cluster.set("metadata.max.idle.interval.ms", "1");
    cluster.start(CONTROLLER).await;
    let one = cluster.scripted_broker(1).await;
    let _two = cluster.scripted_broker(2).await;
    share_isr(&cluster, &[1, 2]).await;
    // Broker 3 shares no ISR, so it stays unfenced and counts as disconnected.
    drop(cluster.scripted_broker(3).await);
    let mut observer = cluster.observer().await;
    observer.fetch_until_fenced(3, false).await;
    observer.fetch_records(50).await;
    drop(one);
    // Each record takes at least 1 ms, so these outlast the detector's 30 ms delay.
    observer.fetch_records(50).await;
    assert!(!observer.is_fenced(1));
    // With half of the brokers connected, the controller trusts its own network again.
    let _four = cluster.scripted_broker(4).await;
    observer.fetch_until_fenced(1, true).await;
}
