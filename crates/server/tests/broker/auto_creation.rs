//! Topic auto-creation through Metadata.

use std::time::Duration;

use klamm_net::{Connection, ConnectionOptions, TcpConnector};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, OpData, RequestEntityData, RequestEntryData,
};
use klamm_protocol::messages::delete_topics::DeleteTopicsRequest;
use klamm_protocol::messages::metadata::MetadataRequest;
use tokio::time::{Instant, timeout};

use crate::cluster::{Cluster, PATIENCE};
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

#[tokio::test(flavor = "multi_thread")]
async fn auto_creation_uses_the_mutation_quota_and_the_broker_throttles_the_client() {
    let cluster = Cluster::of(1).await;
    let other = connect(&cluster, 1).await;
    let quota = RequestEntryData {
        entity: vec![RequestEntityData {
            entity_type: "client-id".into(),
            entity_name: Some("app".into()),
            ..RequestEntityData::default()
        }],
        ops: vec![OpData {
            key: "controller_mutation_rate".into(),
            value: 0.001,
            ..OpData::default()
        }],
        ..RequestEntryData::default()
    };
    let quotas = AlterClientQuotasRequest {
        entries: vec![quota],
        ..AlterClientQuotasRequest::default()
    };
    assert_eq!(ask(&other, 1, &quotas).await.entries[0].error_code, 0);
    let options = ConnectionOptions {
        client_id: Some("app".into()),
        ..ConnectionOptions::default()
    };
    let (connector, address) = (TcpConnector::default(), cluster.address(1));
    let app = Connection::open(&connector, &address, options, Instant::now() + PATIENCE);
    let app = app.await.unwrap();

    let metadata = named("orders");
    ask(&app, 12, &metadata).await;
    cluster.until(1, "orders", "it is created", |_| true).await;
    let delete = DeleteTopicsRequest {
        topic_names: vec!["orders".into()],
        ..DeleteTopicsRequest::default()
    };
    let response = ask(&app, 5, &delete).await;
    let code = ErrorCode(response.responses[0].error_code);
    assert_eq!(code, ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    assert!(response.throttle_time_ms > 500_000);
    let next = timeout(Duration::from_millis(200), ask(&app, 12, &metadata));
    assert!(next.await.is_err(), "the client is not throttled");
    assert_eq!(ask(&other, 5, &delete).await.responses[0].error_code, 0);
}
