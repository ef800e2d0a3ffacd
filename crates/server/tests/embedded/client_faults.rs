//! Faults between a broker and its clients, with raw requests.

mod selectors;

use klamm_client::{BrokerId, ErrorCode, ServerAddress};
use klamm_protocol::frame::encode_request;
use klamm_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::messages::{end_txn, fetch, metadata, offset_commit};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_protocol::{ApiKey, Request};
use klamm_server::{ClientFault, EmbeddedCluster, InjectedFault, TopicReader};
use klamm_testkit::{Client, eventually};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::TOPIC;

const BROKER: BrokerId = BrokerId(1);
/// The last version of Produce that identifies topics by name.
const NAMED: i16 = 12;

/// One broker that is never fenced, with one partition.
struct Fixture {
    cluster: EmbeddedCluster,
    address: ServerAddress,
    faults: Vec<InjectedFault>,
}

impl Fixture {
    async fn start() -> Self {
        let builder = EmbeddedCluster::builder().brokers(1).skip_fsync();
        let builder = builder.property("broker.session.timeout.ms", "3600000");
        let cluster = builder.kafka_failover().start().await.unwrap();
        cluster.create_topic(TOPIC, 1, None).await.unwrap();
        let address = cluster.bootstrap_servers().parse().unwrap();
        Self {
            cluster,
            address,
            faults: Vec::new(),
        }
    }

    fn inject(&mut self, fault: ClientFault) -> InjectedFault {
        let injected = self.cluster.inject_client_fault(BROKER, fault).unwrap();
        self.faults.push(injected.clone());
        injected
    }

    /// How many times a cut, a pause or a disk stall has held a request.
    fn holds(&self) -> u64 {
        let hits: u64 = self.faults.iter().map(InjectedFault::hits).sum();
        hits + self.cluster.hold_count(BROKER).unwrap()
    }

    async fn wait_for_holds(&self, count: u64) {
        eventually("the held requests", async || self.holds() >= count).await;
    }

    fn heal(&mut self) {
        self.cluster.heal_clients(BROKER).unwrap();
    }

    /// Sends a Produce request, and closes the connection like a client that has timed out.
    async fn produce_and_close(&self, acks: i16) {
        let frame = encode_request(1, None, NAMED, &produce(acks, Producer::Plain)).unwrap();
        let mut stream = TcpStream::connect(self.address.to_string()).await.unwrap();
        stream.write_all(&frame.into_bytes()).await.unwrap();
    }

    /// The number of batches in the log file, which can be read while the broker is unreachable.
    fn stored(&self) -> usize {
        let file = format!("broker-1/{TOPIC}-0/{:020}.log", 0);
        let bytes = std::fs::read(self.cluster.dir().join(file)).unwrap_or_default();
        bytes.len() / batch(Producer::Plain).len()
    }

    /// The number of records in the first complete read of the topic.
    async fn committed(&self) -> usize {
        let (mut reader, mut count) = (TopicReader::new(TOPIC), None);
        eventually("a complete read", async || {
            count = reader.try_read(&self.cluster).ok().map(|it| it.len());
            count.is_some()
        })
        .await;
        count.unwrap()
    }

    async fn wait_until_stored(&self, count: usize) {
        eventually("the append", async || self.stored() == count).await;
    }

    /// Sends a request under a fault, and returns the response if the fault hit it.
    async fn fail<R: Request>(
        &mut self,
        error: ErrorCode,
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        let fault = self.inject(fail(R::KEY, error));
        let client = Client::connect(&self.address).await;
        let response = client.call_version(version, request).await;
        self.heal();
        (fault.hits() == 1).then_some(response)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Producer {
    Plain,
    Idempotent,
    Transactional,
}

fn batch(producer: Producer) -> bytes::Bytes {
    let mut options = BatchOptions::default();
    if producer != Producer::Plain {
        (options.producer_id, options.producer_epoch) = (7, 0);
        options.base_sequence = 0;
        options.transactional = producer == Producer::Transactional;
    }
    let mut batch = BatchBuilder::new(options);
    let record = NewRecord {
        timestamp: -1,
        ..NewRecord::default()
    };
    batch.append(&record).unwrap();
    batch.finish().unwrap().into_bytes()
}

fn produce(acks: i16, producer: Producer) -> ProduceRequest {
    ProduceRequest {
        acks,
        timeout_ms: 60_000,
        transactional_id: (producer == Producer::Transactional).then(|| "t".into()),
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData {
                records: Some(batch(producer)),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn fail(api: ApiKey, error: ErrorCode) -> ClientFault {
    let count = 1;
    ClientFault::FailRequests { api, error, count }
}

const DROP: ClientFault = ClientFault::DropResponses {
    api: ApiKey::PRODUCE,
    count: 1,
};

/// Builds a table row: the injected error, the request, and the error that the client gets, if any.
macro_rules! row {
    ($injected:ident, $request:expr => skipped) => {
        (ErrorCode::$injected, $request, None)
    };
    ($injected:ident, $request:expr => $received:ident) => {
        (ErrorCode::$injected, $request, Some(ErrorCode::$received))
    };
    ($injected:ident, $request:expr) => {
        row!($injected, $request => $injected)
    };
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_delayed_by_an_injected_fault_is_appended_even_if_its_client_has_disconnected() {
    type Step = fn(&mut Fixture);
    let cut: [Step; 2] = [|it| drop(it.inject(ClientFault::Cut)), Fixture::heal];
    let pause: [Step; 2] = [
        |it| it.cluster.pause_broker(BROKER).unwrap(),
        |it| it.cluster.resume_broker(BROKER).unwrap(),
    ];
    let stall: [Step; 2] = [
        |it| it.cluster.stall_disk(BROKER).unwrap(),
        |it| it.cluster.resume_disk(BROKER).unwrap(),
    ];
    let mut fixture = Fixture::start().await;
    let faults = [cut, pause, stall];
    let mut stored = 0;
    for [begin, end] in faults {
        begin(&mut fixture);
        let holds = fixture.holds();
        for acks in [0, 1, -1] {
            fixture.produce_and_close(acks).await;
        }
        fixture.wait_for_holds(holds + 3).await;
        assert_eq!(fixture.stored(), stored);
        end(&mut fixture);
        stored += 3;
        assert_eq!(fixture.committed().await, stored);
        fixture.wait_until_stored(stored).await;
    }
    // The second fault begins while the first holds the request, and outlasts it.
    for [[begin, end], [begin_second, end_second]] in [[cut, pause], [pause, cut], [cut, stall]] {
        begin(&mut fixture);
        let holds = fixture.holds();
        fixture.produce_and_close(1).await;
        fixture.wait_for_holds(holds + 1).await;
        begin_second(&mut fixture);
        end(&mut fixture);
        fixture.wait_for_holds(holds + 2).await;
        assert_eq!(fixture.stored(), stored);
        end_second(&mut fixture);
        stored += 1;
        fixture.wait_until_stored(stored).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn injected_faults_apply_to_successive_requests_in_injection_order() {
    let error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    let mut fixture = Fixture::start().await;
    let (dropped, failed) = ((DROP, None), (fail(ApiKey::PRODUCE, error), Some(error)));
    for (round, order) in [[dropped, failed], [failed, dropped]].iter().enumerate() {
        let faults = order.map(|(fault, _)| fixture.inject(fault));
        for (index, (_, expected)) in order.iter().enumerate() {
            let client = Client::connect(&fixture.address).await;
            let request = produce(1, Producer::Plain);
            let response = client.try_call_version(NAMED, &request).await.ok();
            let received = response.map(|it| it.responses[0].partition_responses[0].error_code);
            assert_eq!(received.map(ErrorCode), *expected);
            assert_eq!(faults.each_ref().map(|it| it.hits()), [1, index as u64]);
        }
        assert_eq!(fixture.stored(), round + 1);
    }
    // A drop has no response to hit, and must not keep the failure from its turn.
    let faults = [dropped, failed].map(|(fault, _)| fixture.inject(fault));
    fixture.produce_and_close(0).await;
    eventually("the failure", async || faults[1].hits() == 1).await;
    assert_eq!((faults[0].hits(), fixture.stored()), (0, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn injected_produce_error_is_returned_only_if_apache_kafka_could_return_it() {
    use Producer::{Idempotent, Plain, Transactional};

    let mut fixture = Fixture::start().await;
    for (error, (version, acks, producer), expected) in [
        row!(NOT_ENOUGH_REPLICAS, (12, -1, Plain)),
        row!(NOT_ENOUGH_REPLICAS, (12, 1, Plain) => skipped),
        row!(OUT_OF_ORDER_SEQUENCE_NUMBER, (12, -1, Idempotent)),
        row!(OUT_OF_ORDER_SEQUENCE_NUMBER, (12, -1, Plain) => skipped),
        row!(INVALID_TXN_STATE, (12, -1, Transactional)),
        row!(INVALID_TXN_STATE, (12, -1, Idempotent) => skipped),
        row!(CONCURRENT_TRANSACTIONS, (12, -1, Transactional)),
        row!(CONCURRENT_TRANSACTIONS, (11, -1, Transactional) => NOT_ENOUGH_REPLICAS),
        row!(TRANSACTION_ABORTABLE, (11, -1, Transactional)),
        row!(TRANSACTION_ABORTABLE, (10, -1, Transactional) => INVALID_TXN_STATE),
        row!(UNKNOWN_TOPIC_ID, (13, 1, Plain)),
        row!(UNKNOWN_TOPIC_ID, (12, 1, Plain) => skipped),
    ] {
        let stored = fixture.stored() + usize::from(expected.is_none());
        let response = fixture.fail(error, version, &produce(acks, producer)).await;
        let received = response.map(|it| it.responses[0].partition_responses[0].error_code);
        let case = format!("{error} v{version} acks={acks} {producer:?}");
        assert_eq!(
            received.map(ErrorCode),
            expected,
            "wrong Produce error code when injecting {case}"
        );
        assert_eq!(
            fixture.stored(),
            stored,
            "wrong number of appended records when injecting {case}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn injected_fetch_error_is_returned_only_if_apache_kafka_could_return_it() {
    let mut fixture = Fixture::start().await;
    for (error, (version, session_epoch, current_leader_epoch), expected) in [
        row!(KAFKA_STORAGE_ERROR, (6, -1, -1)),
        row!(KAFKA_STORAGE_ERROR, (5, -1, -1) => NOT_LEADER_OR_FOLLOWER),
        row!(FENCED_LEADER_EPOCH, (9, -1, 0)),
        row!(FENCED_LEADER_EPOCH, (9, -1, -1) => skipped),
        row!(UNKNOWN_TOPIC_ID, (13, -1, -1)),
        row!(UNKNOWN_TOPIC_ID, (12, -1, -1) => skipped),
        row!(INVALID_FETCH_SESSION_EPOCH, (12, 1, -1)),
        row!(INVALID_FETCH_SESSION_EPOCH, (12, 0, -1) => skipped),
    ] {
        let request = fetch::FetchRequest {
            session_epoch,
            topics: vec![fetch::FetchTopic {
                topic: TOPIC.into(),
                partitions: vec![fetch::FetchPartition {
                    current_leader_epoch,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = fixture.fail(error, version, &request).await;
        let received = response.map(|it| match it.responses.first() {
            Some(topic) => topic.partitions[0].error_code,
            None => it.error_code,
        });
        assert_eq!(
            received.map(ErrorCode),
            expected,
            "wrong error code when injecting {error} into Fetch v{version}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn injected_metadata_error_is_returned_at_topic_or_partition_level_depending_on_its_code() {
    let mut fixture = Fixture::start().await;
    let all = metadata::MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let named = metadata::MetadataRequest {
        topics: Some(vec![metadata::MetadataRequestTopic {
            name: Some(TOPIC.into()),
            ..Default::default()
        }]),
        ..Default::default()
    };
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    for (error, request) in [(unknown, &all), (ErrorCode::UNKNOWN_TOPIC_ID, &named)] {
        assert!(
            fixture.fail(error, 12, request).await.is_none(),
            "{error} must not be injected into this Metadata request"
        );
    }
    let response = fixture.fail(unknown, 12, &named).await.unwrap();
    let topic = &response.topics[0];
    assert_eq!(ErrorCode(topic.error_code), unknown);
    assert!(topic.topic_id.is_zero() && topic.partitions.is_empty());

    let leaderless = ErrorCode::LEADER_NOT_AVAILABLE;
    let response = fixture.fail(leaderless, 12, &all).await.unwrap();
    let topic = &response.topics[0];
    let partition = &topic.partitions[0];
    assert_eq!(topic.error_code, 0);
    assert_eq!(
        (partition.error_code, partition.leader_id),
        (leaderless.0, -1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn injected_coordinator_error_is_returned_only_if_apache_kafka_could_return_it() {
    let mut fixture = Fixture::start().await;
    fixture.cluster.group_coordinator("new").await.unwrap();
    let client = Client::connect(&fixture.address).await;
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "new".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    eventually("the join", async || {
        client.call(&join).await.error_code == 0
    })
    .await;
    for (error, (version, group, generation), expected) in [
        row!(ILLEGAL_GENERATION, (9, "classic", 1)),
        row!(ILLEGAL_GENERATION, (9, "classic", -1) => skipped),
        row!(ILLEGAL_GENERATION, (9, "new", 1) => skipped),
        row!(REBALANCE_IN_PROGRESS, (9, "classic", 1)),
        row!(REBALANCE_IN_PROGRESS, (9, "new", 1) => skipped),
        row!(STALE_MEMBER_EPOCH, (9, "new", 1)),
        row!(STALE_MEMBER_EPOCH, (9, "classic", 1) => skipped),
        row!(FENCED_INSTANCE_ID, (9, "classic", 1) => skipped),
        row!(OFFSET_METADATA_TOO_LARGE, (9, "classic", 1) => skipped),
        row!(GROUP_ID_NOT_FOUND, (9, "classic", 1)),
        row!(GROUP_ID_NOT_FOUND, (8, "classic", 1) => ILLEGAL_GENERATION),
    ] {
        let request = offset_commit::OffsetCommitRequest {
            group_id: group.into(),
            member_id: "member".into(),
            generation_id_or_member_epoch: generation,
            topics: vec![offset_commit::OffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions: vec![Default::default()],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = fixture.fail(error, version, &request).await;
        let received = response.map(|it| ErrorCode(it.topics[0].partitions[0].error_code));
        assert_eq!(
            received, expected,
            "wrong OffsetCommit v{version} result for {error}, group {group}, epoch {generation}"
        );
    }
    for (error, version, expected) in [
        row!(PRODUCER_FENCED, 2),
        row!(PRODUCER_FENCED, 1 => INVALID_PRODUCER_EPOCH),
    ] {
        let request = end_txn::EndTxnRequest::default();
        let response = fixture.fail(error, version, &request).await;
        assert_eq!(response.map(|it| ErrorCode(it.error_code)), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_after_a_cut_includes_pipelined_writes() {
    let mut fixture = Fixture::start().await;
    fixture.inject(ClientFault::Cut);
    let frame = encode_request(1, None, NAMED, &produce(1, Producer::Plain)).unwrap();
    let mut stream = TcpStream::connect(fixture.address.to_string())
        .await
        .unwrap();
    stream
        .write_all(&frame.into_bytes().repeat(200))
        .await
        .unwrap();
    fixture.wait_for_holds(1).await;
    fixture.heal();
    assert_eq!(fixture.committed().await, 200);
}
