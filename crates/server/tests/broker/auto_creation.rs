//! Topic auto-creation through Metadata.

use std::time::Duration;

use klamm_net::{Connection, ConnectionOptions, TcpConnector};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, OpData, RequestEntityData, RequestEntryData,
};
use klamm_protocol::messages::delete_topics::DeleteTopicsRequest;
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_testkit::{Client, TIMEOUT};
use tokio::time::{Instant, timeout};

use super::versions::{named, names};
use crate::fixture::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_auto_created_only_if_client_and_broker_allow_it() {
    let mut cluster = Cluster::start_dedicated(0).await;
    cluster.set("num.partitions", "2");
    cluster.set("offsets.topic.num.partitions", "3");
    cluster.set("offsets.topic.replication.factor", "2");
    cluster.add(1).await;
    cluster.set("auto.create.topics.enable", "false");
    cluster.add(2).await;
    let (enabled, disabled) = (cluster.connect(1).await, cluster.connect(2).await);

    disabled.call_version(12, &named("disabled")).await;
    enabled
        .call_version(12, &named("__share_group_state"))
        .await;
    let declined = MetadataRequest {
        allow_auto_topic_creation: false,
        ..named("declined")
    };
    enabled.call_version(12, &declined).await;
    assert!(cluster.partition(1, "described").await.is_none());

    for (name, version, shape) in [
        ("__consumer_offsets", 12, (3, 2)),
        ("new", 12, (2, 1)),
        ("old", 0, (2, 1)),
    ] {
        enabled.call_version(version, &named(name)).await;
        cluster.wait_for(1, name, |_| true).await;
        let partitions = &enabled.call_version(12, &named(name)).await.topics[0].partitions;
        assert_eq!((partitions.len(), partitions[0].replica_nodes.len()), shape);
    }
    let all = enabled.call_version(0, &MetadataRequest::default()).await;
    assert_eq!(names(&all), ["__consumer_offsets", "new", "old"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_topic_auto_creation_is_retried() {
    let mut cluster = Cluster::start_dedicated(0).await;
    cluster.set("default.replication.factor", "2");
    cluster.add(1).await;
    let connection = cluster.connect(1).await;
    connection.call_version(12, &named("orders")).await;
    cluster.create(1, "later", &[1]).await;
    assert!(cluster.partition(1, "orders").await.is_none());
    cluster.add(2).await;
    connection.call_version(12, &named("orders")).await;
    cluster.wait_for(1, "orders", |_| true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_auto_creation_counts_against_the_controller_mutation_quota() {
    let cluster = Cluster::start_dedicated(1).await;
    let other = cluster.connect(1).await;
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
    assert_eq!(
        other.call_version(1, &quotas).await.entries[0].error_code,
        0
    );
    let options = ConnectionOptions {
        client_id: Some("app".into()),
        ..ConnectionOptions::default()
    };
    let (connector, address) = (TcpConnector::default(), cluster.broker_address(1));
    let app = Connection::open(&connector, &address, options, Instant::now() + TIMEOUT);
    let app = Client::from(app.await.unwrap());

    let metadata = named("orders");
    app.call_version(12, &metadata).await;
    cluster.wait_for(1, "orders", |_| true).await;
    let delete = DeleteTopicsRequest {
        topic_names: vec!["orders".into()],
        ..DeleteTopicsRequest::default()
    };
    let response = app.call_version(5, &delete).await;
    let code = ErrorCode(response.responses[0].error_code);
    assert_eq!(code, ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    assert!(response.throttle_time_ms > 500_000);
    let next = timeout(Duration::from_millis(200), app.call_version(12, &metadata));
    assert!(
        next.await.is_err(),
        "the client's next request should be throttled"
    );
    assert_eq!(
        other.call_version(5, &delete).await.responses[0].error_code,
        0
    );
}
