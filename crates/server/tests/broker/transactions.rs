//! Transactions over the wire, with the coordinator and the partition on different brokers.

use klamm_metadata::{Operation, PatternType, Permission, ResourceType};
use klamm_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use klamm_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use klamm_protocol::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterableConfig,
};
use klamm_protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use klamm_protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, TransactionState,
};
use klamm_protocol::messages::end_txn::EndTxnRequest;
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use klamm_protocol::messages::find_coordinator::FindCoordinatorRequest;
use klamm_protocol::messages::init_producer_id::InitProducerIdRequest;
use klamm_protocol::messages::list_transactions::ListTransactionsRequest;
use klamm_protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitRequestTopic};
use klamm_protocol::messages::offset_fetch::OffsetFetchRequest;
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_protocol::{ErrorCode, Request};

use crate::fixture::requests::call_version_until;
use crate::fixture::{COMBINED, Cluster};

const ID: &str = "payments";
const TOPIC: &str = "orders";
/// The leader of `TOPIC`, and the standby for the coordinator on broker 2.
const LEADER: i32 = 1;

/// A cluster and one transactional producer.
struct Fixture {
    cluster: Cluster,
    coordinator: i32,
    id: String,
    producer_id: i64,
    producer_epoch: i16,
}

impl Fixture {
    async fn start(timeout_ms: i32) -> Self {
        Self::start_in(Cluster::combined(), timeout_ms).await
    }

    async fn start_in(mut cluster: Cluster, timeout_ms: i32) -> Self {
        cluster.tolerate_slow_brokers();
        cluster.enable_authorizer();
        cluster.set("allow.everyone.if.no.acl.found", "true");
        cluster.set(
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            "20",
        );
        cluster.set("transaction.state.log.load.buffer.size", "1");
        cluster.add(COMBINED).await;
        cluster.add(2).await;
        cluster.create(LEADER, TOPIC, &[LEADER]).await;
        cluster.create(2, "__transaction_state", &[2, LEADER]).await;
        let mut fixture = Self {
            cluster,
            coordinator: 2,
            id: ID.to_owned(),
            producer_id: -1,
            producer_epoch: -1,
        };
        (fixture.producer_id, fixture.producer_epoch) = fixture.init(timeout_ms).await;
        fixture
    }

    /// Repeats a request until `is_final` accepts its response.
    async fn call_until<R: Request>(
        &self,
        broker: i32,
        version: i16,
        request: R,
        is_final: impl Fn(&R::Response) -> bool,
    ) -> R::Response {
        let servers = [self.cluster.broker_address(broker)];
        call_version_until(&servers, version, &request, is_final).await
    }

    /// Returns the first error code from the coordinator that is not retriable.
    async fn call<R: Request>(
        &self,
        version: i16,
        request: R,
        code: fn(&R::Response) -> i16,
    ) -> ErrorCode {
        let response = self.call_until(self.coordinator, version, request, |it| {
            !ErrorCode(code(it)).is_retriable()
        });
        ErrorCode(code(&response.await))
    }

    async fn init(&self, transaction_timeout_ms: i32) -> (i64, i16) {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.as_str().into()),
            transaction_timeout_ms,
            ..Default::default()
        };
        let response = self
            .call_until(self.coordinator, 5, request, |it| it.error_code == 0)
            .await;
        (response.producer_id, response.producer_epoch)
    }

    async fn add(&self, topic: &str) -> ErrorCode {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.as_str().into(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.into(),
                partitions: vec![0].into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        self.call(3, request, |it| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        })
        .await
    }

    async fn produce(&self, version: i16, base_sequence: i32) -> ErrorCode {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            base_sequence,
            transactional: true,
            ..Default::default()
        });
        batch.append(&NewRecord::default()).unwrap();
        let records = Some(batch.finish().unwrap().into_bytes());
        let request = ProduceRequest {
            transactional_id: Some(self.id.as_str().into()),
            acks: -1,
            topic_data: vec![TopicProduceData {
                name: TOPIC.into(),
                partition_data: vec![PartitionProduceData {
                    records,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let code = |it: &<ProduceRequest as Request>::Response| {
            ErrorCode(it.responses[0].partition_responses[0].error_code)
        };
        code(
            &self
                .call_until(LEADER, version, request, |it| !code(it).is_retriable())
                .await,
        )
    }

    async fn commit(&self, version: i16) -> ErrorCode {
        let request = EndTxnRequest {
            transactional_id: self.id.as_str().into(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            committed: true,
            ..Default::default()
        };
        self.call(version, request, |it| it.error_code).await
    }

    /// Waits for the last stable offset to reach `end`, and counts the aborted transactions.
    async fn aborted_before(&self, end: i64) -> usize {
        let request = FetchRequest {
            isolation_level: 1,
            topics: vec![FetchTopic {
                topic: TOPIC.into(),
                partitions: vec![FetchPartition {
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self
            .call_until(LEADER, 12, request, |it| {
                it.responses[0].partitions[0].last_stable_offset >= end
            })
            .await;
        response.responses[0].partitions[0]
            .aborted_transactions
            .iter()
            .flatten()
            .count()
    }

    async fn describe(&self) -> TransactionState {
        let request = DescribeTransactionsRequest {
            transactional_ids: vec![self.id.as_str().into()],
            ..Default::default()
        };
        self.call_until(self.coordinator, 0, request, |_| true)
            .await
            .transaction_states
            .remove(0)
    }

    async fn list(&self, pattern: &str) -> (ErrorCode, usize) {
        let request = ListTransactionsRequest {
            transactional_id_pattern: Some(pattern.into()),
            ..Default::default()
        };
        let response = self
            .call_until(self.coordinator, 2, request, |_| true)
            .await;
        (
            ErrorCode(response.error_code),
            response.transaction_states.len(),
        )
    }

    /// Sets a topic config, and waits until the coordinator's broker has applied it.
    async fn configure(&self, topic: &str, key: &str, value: &str) {
        let request = AlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: klamm_metadata::ConfigResourceKind::TOPIC.0,
                resource_name: topic.into(),
                configs: vec![AlterableConfig {
                    name: key.into(),
                    value: Some(value.into()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let altered = self.call(2, request, |it| it.responses[0].error_code);
        assert_eq!(altered.await, ErrorCode::NONE);
        // Metadata is applied in order, and the broker waits for a topic that it creates.
        let later = format!("after-{topic}");
        self.cluster
            .create(self.coordinator, &later, &[LEADER])
            .await;
    }

    /// Gives a resource an ACL for another user, which closes it to this test's client.
    async fn deny(&self, resource: ResourceType, name: &str) {
        let acl = AclCreation {
            resource_type: resource.to_wire(),
            resource_name: name.into(),
            resource_pattern_type: PatternType::Literal.to_wire(),
            principal: "User:other".into(),
            host: "*".into(),
            operation: Operation::All.to_wire(),
            permission_type: Permission::Allow.to_wire(),
            ..Default::default()
        };
        let request = CreateAclsRequest {
            creations: vec![acl],
            ..Default::default()
        };
        assert_eq!(
            self.call(3, request, |it| it.results[0].error_code).await,
            ErrorCode::NONE
        );
        if resource != ResourceType::Cluster {
            // Metadata is applied in order, and the broker waits for a topic that it creates.
            self.cluster
                .create(self.coordinator, &format!("after-{name}"), &[LEADER])
                .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_transaction_commits_after_a_coordinator_failover() {
    let mut fixture = Fixture::start(600_000).await;
    assert_eq!(fixture.produce(12, 0).await, ErrorCode::NONE);
    fixture.cluster.kill(2).await;
    let find = FindCoordinatorRequest {
        key: ID.into(),
        key_type: 1,
        ..Default::default()
    };
    fixture
        .call_until(LEADER, 3, find, |it| it.node_id == LEADER)
        .await;
    fixture.coordinator = LEADER;
    assert_eq!(fixture.commit(5).await, ErrorCode::NONE);
    assert_eq!(fixture.aborted_before(2).await, 0);
    assert_eq!(
        fixture.produce(12, 1).await,
        ErrorCode::INVALID_PRODUCER_EPOCH
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_v1_produce_is_rejected_until_add_partitions_to_txn() {
    let fixture = Fixture::start(600_000).await;
    assert_eq!(fixture.produce(10, 0).await, ErrorCode::INVALID_TXN_STATE);
    assert_eq!(
        fixture.produce(11, 0).await,
        ErrorCode::TRANSACTION_ABORTABLE
    );
    assert_eq!(fixture.add(TOPIC).await, ErrorCode::NONE);
    assert_eq!(fixture.produce(11, 0).await, ErrorCode::NONE);
    assert_eq!(fixture.init(600_000).await, (fixture.producer_id, 2));
    assert_eq!(fixture.aborted_before(2).await, 1);
    assert_eq!(fixture.commit(1).await, ErrorCode::INVALID_PRODUCER_EPOCH);
    assert_eq!(fixture.commit(4).await, ErrorCode::PRODUCER_FENCED);
}

#[tokio::test(flavor = "multi_thread")]
async fn timed_out_transaction_gets_an_abort_marker() {
    let fixture = Fixture::start(1).await;
    assert_eq!(fixture.add(TOPIC).await, ErrorCode::NONE);
    fixture.aborted_before(1).await;
    assert!(
        fixture
            .describe()
            .await
            .transaction_state
            .ends_with("Abort")
    );
    assert_eq!(fixture.commit(4).await, ErrorCode::PRODUCER_FENCED);
}

#[tokio::test(flavor = "multi_thread")]
async fn end_txn_succeeds_even_if_transaction_state_records_exceed_max_message_bytes() {
    let fixture = Fixture::start(600_000).await;
    assert_eq!(fixture.produce(12, 0).await, ErrorCode::NONE);
    fixture
        .configure("__transaction_state", "max.message.bytes", "1")
        .await;
    fixture.cluster.create(2, "later", &[LEADER]).await;
    assert_eq!(fixture.add("later").await, ErrorCode::UNKNOWN_SERVER_ERROR);
    assert_eq!(fixture.commit(5).await, ErrorCode::NONE);
    assert_eq!(fixture.aborted_before(2).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn coordinators_below_min_isr_reject_writes_and_serve_reads() {
    let mut fixture = Fixture::start(600_000).await;
    fixture
        .cluster
        .create(2, "__consumer_offsets", &[LEADER, 2])
        .await;
    assert_eq!(fixture.add(TOPIC).await, ErrorCode::NONE);
    fixture.cluster.stop(2).await;
    fixture.coordinator = LEADER;
    // The new coordinator responds once its log is committed.
    assert_eq!(fixture.add(TOPIC).await, ErrorCode::NONE);
    let read = OffsetFetchRequest {
        group_id: "g".into(),
        topics: None,
        ..Default::default()
    };
    fixture
        .call_until(LEADER, 7, read.clone(), |it| it.error_code == 0)
        .await;
    for topic in ["__transaction_state", "__consumer_offsets"] {
        fixture.configure(topic, "min.insync.replicas", "2").await;
    }

    let (connection, unavailable) = (
        fixture.cluster.connect(LEADER).await,
        ErrorCode::COORDINATOR_NOT_AVAILABLE.0,
    );
    let end = EndTxnRequest {
        transactional_id: ID.into(),
        producer_id: fixture.producer_id,
        producer_epoch: fixture.producer_epoch,
        ..Default::default()
    };
    assert_eq!(
        connection.call_version(4, &end).await.error_code,
        unavailable
    );
    assert_eq!(&*fixture.describe().await.transaction_state, "Ongoing");
    let commit = OffsetCommitRequest {
        group_id: "g".into(),
        topics: vec![OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![Default::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = connection.call_version(8, &commit).await;
    assert_eq!(response.topics[0].partitions[0].error_code, unavailable);
    let response = connection.call_version(7, &read).await;
    assert_eq!((response.error_code, response.topics.len()), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_markers_for_a_stalled_partition_do_not_block_other_transactions() {
    let mut cluster = Cluster::combined();
    // A killed follower stays in the ISR, and markers wait for it until the test ends.
    cluster.set("klamm.broker.connection.loss.grace.ms", "0");
    cluster.set("broker.session.timeout.ms", "3600000");
    cluster.set("request.timeout.ms", "3600000");
    let mut fixture = Fixture::start_in(cluster, 600_000).await;
    fixture.cluster.add(3).await;
    fixture.cluster.create(2, "stalled", &[LEADER, 3]).await;
    fixture.cluster.create(2, "shared", &[LEADER]).await;
    fixture.cluster.create(LEADER, "barrier", &[LEADER]).await;
    fixture.cluster.kill(3).await;
    for (id, topic) in ["stalled"; 12].into_iter().chain([TOPIC]).enumerate() {
        fixture.id = id.to_string();
        (fixture.producer_id, fixture.producer_epoch) = fixture.init(600_000).await;
        for topic in [topic, "shared"] {
            assert_eq!(fixture.add(topic).await, ErrorCode::NONE);
        }
        assert_eq!(fixture.commit(4).await, ErrorCode::NONE);
    }
    // The last transaction completes, which lets its producer start another.
    assert_eq!(fixture.add(TOPIC).await, ErrorCode::NONE);
    fixture.id = "0".to_owned();
    assert_eq!(
        &*fixture.describe().await.transaction_state,
        "PrepareCommit"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_apis_enforce_topic_group_and_transactional_id_acls() {
    let fixture = Fixture::start(600_000).await;
    assert_eq!(fixture.add(TOPIC).await, ErrorCode::NONE);
    assert_eq!(fixture.describe().await.topics.len(), 1);
    assert_eq!(fixture.list("pay.*").await, (ErrorCode::NONE, 1));
    assert_eq!(fixture.list("pay").await, (ErrorCode::NONE, 0));
    assert_eq!(
        fixture.list("a)(b").await,
        (ErrorCode::INVALID_REGULAR_EXPRESSION, 0)
    );

    fixture.deny(ResourceType::Topic, TOPIC).await;
    for topic in [TOPIC, "__transaction_state"] {
        assert_eq!(
            fixture.add(topic).await,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
        );
    }
    assert_eq!(fixture.describe().await.topics, []);

    let offsets = AddOffsetsToTxnRequest {
        transactional_id: ID.into(),
        group_id: "g".into(),
        ..Default::default()
    };
    for (resource, key, key_type, denied) in [
        (
            ResourceType::Group,
            "g",
            0,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
        ),
        (
            ResourceType::TransactionalId,
            ID,
            1,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ),
    ] {
        fixture.deny(resource, key).await;
        let find = FindCoordinatorRequest {
            key: key.into(),
            key_type,
            ..Default::default()
        };
        assert_eq!(fixture.call(3, find, |it| it.error_code).await, denied);
        assert_eq!(
            fixture.call(4, offsets.clone(), |it| it.error_code).await,
            denied
        );
    }
    let denied = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
    assert_eq!(
        [fixture.add(TOPIC).await, fixture.commit(5).await],
        [denied; 2]
    );
    assert_eq!(fixture.describe().await.error_code, denied.0);
    assert_eq!(fixture.list("").await, (ErrorCode::NONE, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn inter_broker_transaction_apis_require_a_cluster_acl() {
    let mut fixture = Fixture::start(600_000).await;
    // Only the combined node keeps receiving metadata without CLUSTER_ACTION.
    fixture.coordinator = LEADER;
    fixture
        .deny(ResourceType::Cluster, klamm_metadata::CLUSTER_NAME)
        .await;
    let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    fixture
        .call_until(LEADER, 5, AddPartitionsToTxnRequest::default(), |it| {
            it.error_code == denied.0
        })
        .await;
    let topics = vec![WritableTxnMarkerTopic {
        name: TOPIC.into(),
        partition_indexes: vec![0].into(),
        ..Default::default()
    }];
    let markers = vec![WritableTxnMarker {
        topics,
        ..Default::default()
    }];
    let request = WriteTxnMarkersRequest {
        markers,
        ..Default::default()
    };
    assert_eq!(
        fixture
            .call(2, request, |it| it.markers[0].topics[0].partitions[0]
                .error_code)
            .await,
        denied
    );
}
