//! Broker registration, heartbeats, shutdown and failure.

use klamm_metadata::{Image, Record};
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::{BrokerId, ErrorCode};
use klamm_testkit::{MetadataFollower, describe_quorum_request, eventually};

use crate::fixture::requests::{
    ControllerClient, preferred, registration_error, topic, topic_with,
};
use crate::fixture::{CONTROLLER, Cluster};

#[tokio::test]
async fn broker_is_unfenced_after_catching_up() {
    let cluster = Cluster::start_controller().await;
    let mut broker = cluster.unregistered_broker(1, 1).await;
    broker.register().await.unwrap();
    assert!(
        broker.heartbeat().await.is_fenced,
        "a broker must stay fenced until it has fetched the metadata"
    );
    broker.unfence().await;
    let applied = broker.follower.applied();
    assert!(
        applied >= broker.incarnation.epoch,
        "applied offset {applied} must have reached the broker epoch {}",
        broker.incarnation.epoch
    );
    let response = broker.heartbeat().await;
    assert!(response.is_caught_up && !response.is_fenced);
    // The broker sees its unfencing in its own copy of the metadata log.
    broker.follower.fetch_until_fenced(1, false).await;
    let image = broker.follower.image();
    let version = image.features().metadata_version();
    assert_eq!(
        version.map(|version| version.to_string()).as_deref(),
        Some("4.4-IV2")
    );
    assert!(image.cluster().controller(BrokerId(100)).is_some());
}

/// Partition changes precede the registration record, starting at the offset used as the epoch.
#[tokio::test]
async fn restarted_broker_is_unfenced_only_after_fetching_its_registration_record() {
    let cluster = Cluster::start_controller().await;
    let first = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("orders", &[&[1], &[1]])).await;
    drop(first);
    let mut second = cluster.unregistered_broker(1, 2).await;
    eventually("the registration", async || second.register().await).await;
    for (records_fetched, is_caught_up) in [(1, false), (2, false), (3, true)] {
        let last = second.incarnation.epoch + records_fetched - 1;
        let set_offset =
            |request: &mut BrokerHeartbeatRequest| request.current_metadata_offset = last;
        let response = second.heartbeat_with(set_offset).await;
        let state = (response.is_caught_up, response.is_fenced);
        assert_eq!(
            state,
            (is_caught_up, !is_caught_up),
            "wrong caught-up or fenced state after fetching {records_fetched} records"
        );
    }
}

#[tokio::test]
async fn controller_creates_topics_and_serves_elect_leaders() {
    let cluster = Cluster::start_controller().await;
    let mut one = cluster.scripted_broker(1).await;
    let _two = cluster.scripted_broker(2).await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("orders", &[&[1, 2], &[2, 1]])).await;
    one.follower.fetch_until_leader("orders", 1, 2).await;
    let elected = client.elect(&preferred("orders", 0)).await;
    assert_eq!(elected, ErrorCode::ELECTION_NOT_NEEDED);
    let unknown = client.elect(&preferred("orders", 7)).await;
    assert_eq!(unknown, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
}

#[tokio::test]
async fn acknowledged_metadata_changes_survive_a_controller_restart() {
    let mut cluster = Cluster::start_controller().await;
    let mut broker = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("orders", &[&[1]])).await;
    cluster.stop(CONTROLLER).await;

    cluster.start(CONTROLLER).await;
    let mut observer = cluster.observer().await;
    observer.fetch_until_leader("orders", 0, 1).await;
    // The broker gets a full session and keeps its state.
    broker
        .reconnect(&cluster.controller_address(CONTROLLER))
        .await;
    assert!(!broker.heartbeat().await.is_fenced);
    let elected = cluster
        .connect(CONTROLLER)
        .await
        .elect(&preferred("orders", 0))
        .await;
    assert_eq!(elected, ErrorCode::ELECTION_NOT_NEEDED);
}

#[tokio::test]
async fn broker_that_stops_heartbeating_is_fenced_when_its_session_expires() {
    let mut cluster = Cluster::start_controller().await;
    let mut silent = cluster.scripted_broker(1).await;
    let mut other = cluster.scripted_broker(2).await;
    let (topic, client) = (&[[1, 2].as_slice()], cluster.connect(CONTROLLER).await);
    // An in-sync replica stays electable, whichever session expires first on a busy machine.
    let orders = topic_with("orders", topic, "min.insync.replicas", "2");
    client.create(&orders).await;
    cluster.stop(CONTROLLER).await;

    cluster.set("broker.session.timeout.ms", "300");
    cluster.set("broker.heartbeat.interval.ms", "100");
    cluster.start(CONTROLLER).await;
    // Both brokers stay connected throughout.
    for broker in [&mut silent, &mut other] {
        broker
            .reconnect(&cluster.controller_address(CONTROLLER))
            .await;
        broker.follower.fetch(0).await;
    }
    let mut observer = cluster.observer().await;
    eventually("leader 2", async || {
        other.heartbeat().await;
        observer.fetch(0).await;
        let topic = observer.image().topics().by_name("orders");
        let partition = topic.and_then(|topic| topic.partition(0.into()));
        partition.is_some_and(|partition| partition.leader() == BrokerId(2))
    })
    .await;
    assert!(observer.is_fenced(1) && !observer.is_fenced(2));
}

#[tokio::test]
async fn controlled_shutdown_waits_until_other_brokers_see_the_new_leaders() {
    let cluster = Cluster::start_controller().await;
    let one = cluster.scripted_broker(1).await;
    let mut two = cluster.scripted_broker(2).await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("orders", &[&[1, 2]])).await;
    let shut_down = |request: &mut BrokerHeartbeatRequest| request.want_shut_down = true;
    let response = one.heartbeat_with(shut_down).await;
    assert!(
        !response.should_shut_down,
        "shutdown must wait until broker 2 has fetched the leader change"
    );
    two.follower.fetch_until_leader("orders", 0, 2).await;
    assert!(
        !one.heartbeat_with(shut_down).await.should_shut_down,
        "shutdown must wait until broker 2 has reported its metadata offset"
    );
    two.heartbeat().await;
    assert!(one.heartbeat_with(shut_down).await.should_shut_down);
    two.follower.fetch_until_fenced(1, true).await;
}

#[tokio::test]
async fn leader_that_has_just_replaced_a_crashed_broker_keeps_leading_when_it_requests_shutdown() {
    let mut cluster = Cluster::controller();
    cluster.set("broker.session.timeout.ms", "600000");
    cluster.set("klamm.broker.connection.loss.grace.ms", "1");
    cluster.start(CONTROLLER).await;
    let one = cluster.scripted_broker(1).await;
    let two = cluster.scripted_broker(2).await;
    let mut three = cluster.scripted_broker(3).await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("orders", &[&[1, 2, 3]])).await;
    drop(one);
    three.follower.fetch_until_leader("orders", 0, 2).await;

    let shut_down = |request: &mut BrokerHeartbeatRequest| request.want_shut_down = true;
    let response = two.heartbeat_with(shut_down).await;
    assert!(!response.should_shut_down && !response.is_fenced);
    // A later record shows that the follower has everything that the heartbeat wrote.
    client.create(&topic("later", &[&[3]])).await;
    three.follower.fetch_until_leader("later", 0, 3).await;
    let orders = three.follower.image().topics().by_name("orders").unwrap();
    assert_eq!(orders.partition(0.into()).unwrap().leader(), BrokerId(2));
}

#[tokio::test]
async fn registering_the_id_of_a_live_broker_fails_with_duplicate_broker_registration() {
    let cluster = Cluster::start_controller().await;
    let first = cluster.scripted_broker(1).await;
    let mut second = cluster.unregistered_broker(1, 2).await;
    let error = registration_error(&mut second).await;
    assert_eq!(error, ErrorCode::DUPLICATE_BROKER_REGISTRATION);
    assert!(!first.heartbeat().await.is_fenced);
}

#[tokio::test]
async fn describe_quorum_lists_brokers_as_observers() {
    let cluster = Cluster::start_controller().await;
    let _broker = cluster.scripted_broker(1).await;
    let request = describe_quorum_request();
    let response = cluster.connect(CONTROLLER).await.call(&request).await;
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.leader_id, partition.leader_epoch), (100, 1));
    let observers: Vec<i32> = partition.observers.iter().map(|o| o.replica_id).collect();
    assert_eq!(observers, [1]);
    let port = i32::from(cluster.controller_address(CONTROLLER).port());
    assert_eq!(i32::from(response.nodes[0].listeners[0].port), port);
}

#[tokio::test]
async fn idle_metadata_log_gets_periodic_no_op_records() {
    let mut cluster = Cluster::controller();
    cluster.set("metadata.max.idle.interval.ms", "1");
    cluster.start(CONTROLLER).await;
    let mut observer = cluster.observer().await;
    let has_controller = |image: &Image| image.cluster().controllers().count() == 1;
    observer
        .fetch_until_image("the controller's registration", has_controller)
        .await;
    let (before, records) = (observer.applied(), records(&observer));
    observer
        .fetch_until("three records", |it| it.applied() >= before + 3)
        .await;
    // The image is unchanged.
    assert_eq!(self::records(&observer), records);
}

fn records(observer: &MetadataFollower) -> Vec<Record> {
    observer.image().snapshot().collect()
}
