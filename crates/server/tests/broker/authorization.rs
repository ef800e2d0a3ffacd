//! The effects of ACLs on stored records. `interop/tests/security` compares every API's responses
//! with Apache Kafka's.

use klamm_metadata::{Operation, PatternType, Permission, ResourceType};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_testkit::{Client, TIMEOUT, eventually};
use tokio::time::Instant;

use crate::fixture::http::http_get;
use crate::fixture::{COMBINED, Cluster};

const DENIED: i16 = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
const TOPICS: [&str; 2] = ["secret", "public"];

/// A combined node on which resources without ACLs are open to everyone.
async fn start() -> (Cluster, Client) {
    let mut cluster = Cluster::combined();
    cluster.enable_authorizer();
    cluster.set("allow.everyone.if.no.acl.found", "true");
    cluster.add(COMBINED).await;
    for topic in TOPICS {
        cluster.create(1, topic, &[1]).await;
    }
    let connection = cluster.connect(1).await;
    (cluster, connection)
}

/// Allows only `operation` on the topic `secret`, and waits until the broker enforces that.
async fn restrict(cluster: &Cluster, connection: &Client, operation: Operation) {
    let request = CreateAclsRequest {
        creations: vec![AclCreation {
            resource_type: ResourceType::Topic.to_wire(),
            resource_name: "secret".into(),
            resource_pattern_type: PatternType::Literal.to_wire(),
            principal: "User:ANONYMOUS".into(),
            host: "127.0.0.1".into(),
            operation: operation.to_wire(),
            permission_type: Permission::Allow.to_wire(),
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(
        connection.call_version(3, &request).await.results[0].error_code,
        0
    );
    // Metadata is applied in order, and the broker waits for a topic that it creates.
    cluster.create(1, "barrier", &[1]).await;
}

fn produce(acks: i16) -> ProduceRequest {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(&NewRecord::default()).unwrap();
    let records = batch.finish().unwrap().into_bytes();
    let topics = TOPICS.map(|name| TopicProduceData {
        name: name.into(),
        partition_data: vec![PartitionProduceData {
            records: Some(records.clone()),
            ..Default::default()
        }],
        ..Default::default()
    });
    ProduceRequest {
        acks,
        topic_data: topics.into(),
        ..Default::default()
    }
}

fn new_session() -> FetchRequest {
    let topics = TOPICS.map(|name| FetchTopic {
        topic: name.into(),
        partitions: vec![FetchPartition {
            partition_max_bytes: 1 << 20,
            ..Default::default()
        }],
        ..Default::default()
    });
    FetchRequest {
        session_epoch: 0,
        topics: topics.into(),
        ..Default::default()
    }
}

/// Returns the error code of each topic in the response, and whether it has records.
async fn fetch(connection: &Client, request: &FetchRequest) -> Vec<(i16, bool)> {
    let topics = connection.call_version(12, request).await.responses;
    let partitions = topics.into_iter().flat_map(|topic| topic.partitions);
    let results = partitions.map(|it| (it.error_code, !it.records.unwrap_or_default().is_empty()));
    results.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_appends_only_to_authorized_topics() {
    let (cluster, connection) = start().await;
    restrict(&cluster, &connection, Operation::Read).await;
    let topics = connection.call_version(12, &produce(1)).await.responses;
    let codes = topics
        .iter()
        .map(|it| (&*it.name, it.partition_responses[0].error_code));
    assert_eq!(
        codes.collect::<Vec<_>>(),
        [("public", 0), ("secret", DENIED)]
    );

    let (request, deadline) = (produce(0), Instant::now() + TIMEOUT);
    let closed = connection.try_call_version(12, &request);
    assert!(closed.await.is_err() && Instant::now() < deadline);

    let connection = cluster.connect(1).await;
    assert_eq!(
        fetch(&connection, &new_session()).await,
        [(0, false), (0, true)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_read_acl_applies_to_open_fetch_sessions_and_after_a_restart() {
    let (mut cluster, connection) = start().await;
    let session_id = connection.call_version(12, &new_session()).await.session_id;
    let incremental = |session_epoch| FetchRequest {
        session_id,
        session_epoch,
        ..Default::default()
    };
    assert_eq!(fetch(&connection, &incremental(1)).await, []);
    restrict(&cluster, &connection, Operation::Write).await;
    assert_eq!(fetch(&connection, &incremental(2)).await, [(DENIED, false)]);
    connection.call_version(12, &produce(1)).await;
    assert_eq!(
        fetch(&connection, &incremental(3)).await,
        [(DENIED, false), (0, true)]
    );

    // Connect before the node is ready: a broker that had not loaded its ACLs would allow this.
    cluster.stop(1).await;
    cluster.spawn(1).await;
    let connection = cluster.connect(1).await;
    assert_eq!(fetch(&connection, &new_session()).await[0], (DENIED, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn controller_reports_a_broker_as_inaccessible_in_metrics_if_acls_deny_its_requests() {
    let mut cluster = Cluster::combined();
    cluster.enable_authorizer();
    cluster.set("allow.everyone.if.no.acl.found", "true");
    cluster.set("klamm.http.listener", "127.0.0.1:0");
    for id in [COMBINED, 2] {
        cluster.add(id).await;
    }
    cluster.create(1, "secret", &[1, 2]).await;
    let wait_for_metric = async |value: u8| {
        let sample = format!("klamm_inaccessible_broker{{broker=\"1\"}} {value}");
        let metrics = async || http_get(cluster.http_address(COMBINED), "/metrics").await.1;
        eventually(&sample, async || metrics().await.contains(&sample)).await;
    };
    wait_for_metric(0).await;
    restrict(&cluster, &cluster.connect(1).await, Operation::Create).await;
    wait_for_metric(1).await;
}
