//! Topic auto-creation through Metadata.

use klamm_protocol::messages::metadata::MetadataRequest;

use crate::cluster::Cluster;
use crate::versions::{ask, connect, named, names};

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_created_only_if_client_and_broker_allow_it() {
    let mut cluster = Cluster::of(0).await;
    cluster.set("num.partitions", "2");
    cluster.set("offsets.topic.num.partitions", "3");
    cluster.set("offsets.topic.replication.factor", "2");
    cluster.add(1).await;
    cluster.set("auto.create.topics.enable", "false");
    cluster.add(2).await;
    let (enabled, disabled) = (connect(&cluster, 1).await, connect(&cluster, 2).await);

    ask(&disabled, 12, &named("disabled")).await;
    ask(&enabled, 12, &named("__share_group_state")).await;
    let declined = MetadataRequest {
        allow_auto_topic_creation: false,
        ..named("declined")
    };
    ask(&enabled, 12, &declined).await;
    assert!(cluster.partition(1, "described").await.is_none());

    for (name, version, shape) in [
        ("__consumer_offsets", 12, (3, 2)),
        ("new", 12, (2, 1)),
        ("old", 0, (2, 1)),
    ] {
        ask(&enabled, version, &named(name)).await;
        cluster.until(1, name, "it is created", |_| true).await;
        let partitions = &ask(&enabled, 12, &named(name)).await.topics[0].partitions;
        assert_eq!((partitions.len(), partitions[0].replica_nodes.len()), shape);
    }
    let all = ask(&enabled, 0, &MetadataRequest::default()).await;
    assert_eq!(names(&all), ["__consumer_offsets", "new", "old"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_creation_is_retried() {
    let mut cluster = Cluster::of(0).await;
    cluster.set("default.replication.factor", "2");
    cluster.add(1).await;
    let connection = connect(&cluster, 1).await;
    ask(&connection, 12, &named("orders")).await;
    cluster.create(1, "later", &[1]).await;
    assert!(cluster.partition(1, "orders").await.is_none());
    cluster.add(2).await;
    ask(&connection, 12, &named("orders")).await;
    cluster.until(1, "orders", "it is created", |_| true).await;
}
