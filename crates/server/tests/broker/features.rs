use klamm_client::{CreateTopicsOptions, NewTopic};
use klamm_server::{BrokerFatal, LifecycleError};

use crate::cluster::{Cluster, WITHOUT};

/// A broker refuses to join a cluster with unsupported features, and lists them.
#[tokio::test(flavor = "multi_thread")]
async fn features_that_are_not_supported_are_named() {
    let cluster = Cluster::with_features(&[]).await;
    cluster.prepare(1);
    let mut node = cluster.begin(1).await;
    let failed = node.ready().await.expect_err("it is refused");
    let BrokerFatal::Lifecycle(LifecycleError::Features(features)) = &failed else {
        panic!("{failed}");
    };
    let mut named: Vec<&str> = features.iter().map(|feature| &*feature.name).collect();
    named.sort_unstable();
    let expected = [
        "group.version",
        "share.version",
        "streams.version",
        "transaction.version",
    ];
    assert_eq!(named, expected);
    assert!(
        failed.to_string().contains("--feature group.version=0"),
        "{failed}"
    );
    node.kill().await;
}

/// The controller recognizes klamm's brokers by their registration.
#[tokio::test(flavor = "multi_thread")]
async fn coordinators_topics_are_not_placed_on_brokers_without_coordinators() {
    let mut cluster = Cluster::with_features(&WITHOUT).await;
    cluster.add(1).await;
    let topics = [NewTopic::new("__consumer_offsets", 1, 1)];
    let admin = cluster.admin(1).await;
    let created = admin.create_topics(&topics, CreateTopicsOptions::default());
    let created = created.await.expect("an answer");
    let (_, refused) = created.into_iter().next().expect("the topic");
    let text = refused.expect_err("nobody coordinates").to_string();
    assert!(text.contains("klamm's brokers (1)"), "{text}");
    // Explicit assignments are not restricted.
    cluster.create(1, "__consumer_offsets", &[1]).await;
}

/// A second node with the same ID does not displace the first.
#[tokio::test(flavor = "multi_thread")]
async fn duplicate_broker_id_is_rejected() {
    let mut cluster = Cluster::with_features(&WITHOUT).await;
    cluster.add(1).await;
    cluster.prepare(2);
    // The same id in other directories.
    let text = cluster.broker_file(2).replace("node.id=2", "node.id=1");
    let meta = cluster.path(2).join("meta.properties");
    let properties = std::fs::read_to_string(&meta).expect("a file");
    std::fs::write(&meta, properties.replace("node.id=2", "node.id=1")).expect("it is written");
    let text = format!("{text}initial.broker.registration.timeout.ms=5000\n");
    let mut other = cluster.begin_with(&text).await;
    let failed = other.ready().await.expect_err("it is refused").to_string();
    assert!(failed.contains("DUPLICATE_BROKER_REGISTRATION"), "{failed}");
    other.kill().await;
    cluster.create(1, "t", &[1]).await;
}

/// The registration error names the controller that the broker contacted.
#[tokio::test(flavor = "multi_thread")]
async fn a_controller_of_another_cluster_is_named() {
    let cluster = Cluster::with_features(&WITHOUT).await;
    cluster.prepare(1);
    let meta = cluster.path(1).join("meta.properties");
    let properties = std::fs::read_to_string(&meta).expect("a file");
    let properties = properties.replace("AAAAAAAAAAAAAAAAAAAAAQ", "AAAAAAAAAAAAAAAAAAAAAg");
    std::fs::write(&meta, properties).expect("it is written");
    let text = cluster.broker_file(1);
    let text = format!("{text}initial.broker.registration.timeout.ms=3000\n");
    let mut node = cluster.begin_with(&text).await;
    let failed = node.ready().await.expect_err("it is refused").to_string();
    node.kill().await;
    let said = "node 1 could not register with a controller within 3 s \
                (initial.broker.registration.timeout.ms): no active controller is known; check \
                that the controllers are running and reachable\nasked 127.0.0.1:";
    assert!(failed.starts_with(said), "{failed}");
    let why = "its cluster id differs from the one in this node's meta.properties";
    assert!(failed.ends_with(why), "{failed}");
}
