use std::sync::Arc;
use std::time::Duration;

use klamm_client::{
    ApiKey, Bootstrap, ClientConfig, Codec, Compression, Delivery, ErrorCode, ProduceError,
    Producer, ProducerOptions, ProducerRecord, Uuid, VersionRange,
};
use klamm_net::testing::Reply;
use klamm_protocol::Offset;
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::produce::{LeaderIdAndEpoch, NodeEndpoint, ProduceRequest};
use tokio::time::Instant;

use crate::log::{Logs, answer, refusal, response};
use crate::support::*;

pub(crate) async fn producer(cluster: &Cluster, options: ProducerOptions) -> Producer {
    let config = ClientConfig::new(Bootstrap::Brokers(vec![broker(1)]));
    Producer::connect_with(config, options, Arc::new(cluster.network.clone()))
        .await
        .unwrap()
}

/// Two brokers. Broker 1 leads the only partition of topic `a`.
fn two_brokers() -> (Cluster, Logs) {
    let cluster = Cluster::new(2);
    cluster.add_topic("a", [1]);
    let logs = Logs::default();
    logs.serve(&cluster);
    (cluster, logs)
}

fn record(value: impl ToString) -> ProducerRecord {
    ProducerRecord::new("a")
        .partition(0)
        .value(value.to_string())
}

async fn send(producer: &Producer, value: impl ToString) -> Delivery {
    producer.send(record(value)).await.unwrap()
}

/// Makes broker 2 the leader of the first topic's partition 0, in this leader epoch.
fn move_to_2(cluster: &Cluster, epoch: i32) {
    let partition = &mut cluster.metadata().topics[0].partitions[0];
    partition.leader_id = 2;
    partition.leader_epoch = epoch;
}

#[tokio::test(start_paused = true)]
async fn producer_batches_records_and_writes_them_once_in_order() {
    for (id, compression) in (0..).zip(Compression::ALL) {
        let (cluster, logs) = two_brokers();
        cluster.metadata().topics[0].topic_id = Uuid::from_bytes([id; 16]);
        let options = ProducerOptions {
            compression: Codec::new(compression),
            ..Default::default()
        };
        let producer = producer(&cluster, options).await;
        let mut deliveries = Vec::new();
        for n in 0..2_000 {
            deliveries.push(send(&producer, n).await);
        }
        for (n, delivery) in (0..).zip(deliveries) {
            assert_eq!(delivery.await.unwrap().offset, Some(Offset(n)));
        }
        let expected: Vec<_> = (0..2_000).map(|n| n.to_string()).collect();
        assert_eq!(logs.values(0), expected);
        assert!(
            logs.logs()[&0].taken.len() < 20,
            "{compression}: records must be sent in fewer than 20 batches"
        );
        let versions = cluster.broker(1).versions_of(ApiKey::PRODUCE);
        let expected = if id == 0 { 12 } else { 13 };
        assert!(versions.iter().all(|version| *version == expected));
    }
}

#[tokio::test(start_paused = true)]
async fn produce_retry_after_a_lost_response_reuses_sequence_numbers() {
    let (cluster, logs) = two_brokers();
    let (log, mut tries) = (logs.clone(), 0);
    cluster.broker(1).on(move |_, request: ProduceRequest| {
        let answer = log.answer(&request);
        tries += 1;
        if tries == 1 {
            Reply::Close
        } else {
            Reply::Answer(answer)
        }
    });
    let producer = producer(&cluster, ProducerOptions::default()).await;
    let (first, second) = (send(&producer, "1").await, send(&producer, "2").await);
    assert_eq!(first.await.unwrap().offset, Some(Offset(0)));
    assert_eq!(second.await.unwrap().offset, Some(Offset(1)));
    assert_eq!(logs.values(0), ["1", "2"]);
    assert_eq!(logs.logs()[&0].seen, [(0, 0), (0, 0)]);
}

#[tokio::test(start_paused = true)]
async fn producer_treats_duplicate_sequence_number_as_success() {
    let (cluster, _logs) = two_brokers();
    cluster.broker(1).on(|_, request: ProduceRequest| {
        Reply::Answer(refusal(&request, ErrorCode::DUPLICATE_SEQUENCE_NUMBER))
    });
    let producer = producer(&cluster, ProducerOptions::default()).await;
    let written = send(&producer, "1").await.await.unwrap();
    assert_eq!(written.offset, None);
}

#[tokio::test(start_paused = true)]
async fn producer_bumps_its_epoch_after_a_rejected_batch() {
    let (cluster, logs) = two_brokers();
    let (log, mut tries) = (logs.clone(), 0);
    cluster.broker(1).on(move |_, request: ProduceRequest| {
        tries += 1;
        let refused = refusal(&request, ErrorCode::INVALID_RECORD);
        Reply::Answer(if tries == 1 {
            refused
        } else {
            log.answer(&request)
        })
    });
    let producer = producer(&cluster, ProducerOptions::default()).await;
    let first = send(&producer, "1").await;
    let error = first.await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::INVALID_RECORD));
    assert!(!error.is_outcome_unknown());
    for value in ["2", "3"] {
        send(&producer, value).await.await.unwrap();
    }
    assert_eq!(logs.values(0), ["2", "3"]);
    assert_eq!(logs.logs()[&0].seen, [(1, 0), (1, 1)]);
}

#[tokio::test(start_paused = true)]
async fn producer_bumps_its_epoch_after_the_broker_loses_producer_state() {
    let (cluster, logs) = two_brokers();
    let producer = producer(&cluster, ProducerOptions::default()).await;
    send(&producer, "1").await.await.unwrap();
    logs.log(0, |log| log.taken.clear());
    send(&producer, "2").await.await.unwrap();
    assert_eq!(logs.values(0), ["1", "2"]);
    assert_eq!(logs.logs()[&0].seen, [(0, 0), (0, 1), (1, 0)]);
}

#[tokio::test(start_paused = true)]
async fn producer_retries_on_the_current_leader_from_the_produce_response_without_backoff() {
    let (cluster, logs) = two_brokers();
    cluster.broker(1).on(|_, request: ProduceRequest| {
        let mut answer = answer(&request, |_, _| {
            let mut response = response(ErrorCode::NOT_LEADER_OR_FOLLOWER, -1);
            response.current_leader = LeaderIdAndEpoch {
                leader_id: 2,
                leader_epoch: 5,
                ..Default::default()
            };
            response
        });
        answer.node_endpoints.push(NodeEndpoint {
            node_id: 2,
            host: "broker-2".into(),
            port: 9092,
            ..Default::default()
        });
        Reply::Answer(answer)
    });
    let producer = producer(&cluster, ProducerOptions::default()).await;
    let delivery = send(&producer, "1").await;
    let asked = cluster.broker(1).versions_of(ApiKey::METADATA).len();
    let start = Instant::now();
    delivery.await.unwrap();
    assert!(
        start.elapsed() < Duration::from_millis(50),
        "retrying on the new leader took too long: {:?}",
        start.elapsed()
    );
    assert_eq!(logs.values(0), ["1"]);
    assert_eq!(cluster.broker(2).versions_of(ApiKey::PRODUCE), [12]);
    assert_eq!(cluster.broker(1).versions_of(ApiKey::METADATA).len(), asked);
}

#[tokio::test(start_paused = true)]
async fn producer_refreshes_metadata_after_a_leader_error() {
    for code in [
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::FENCED_LEADER_EPOCH,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ] {
        let (cluster, logs) = two_brokers();
        let moved = cluster.clone();
        cluster.broker(1).on(move |_, request: ProduceRequest| {
            move_to_2(&moved, 5);
            Reply::Answer(refusal(&request, code))
        });
        let producer = producer(&cluster, ProducerOptions::default()).await;
        send(&producer, "1").await.await.unwrap();
        assert_eq!(logs.values(0), ["1"]);
        assert_eq!(cluster.broker(1).versions_of(ApiKey::PRODUCE).len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn producer_fails_over_from_an_unresponsive_or_disconnected_leader() {
    for reply in [Reply::Silence, Reply::Close] {
        let (cluster, logs) = two_brokers();
        let (moved, reply) = (cluster.clone(), reply.clone());
        cluster.broker(1).on(move |_, _: ProduceRequest| {
            move_to_2(&moved, 1);
            reply.clone()
        });
        let producer = producer(&cluster, ProducerOptions::default()).await;
        send(&producer, "1").await.await.unwrap();
        assert_eq!(logs.values(0), ["1"]);
        assert_eq!(cluster.broker(1).versions_of(ApiKey::PRODUCE).len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn producer_finds_the_new_leader_even_if_the_old_leader_serves_stale_metadata() {
    // Broker 9 is another address of broker 1.
    for bootstrap in [1, 9] {
        let (cluster, logs) = two_brokers();
        let isolated = cluster.broker(1);
        cluster.network.add(&broker(9), isolated);
        let config = ClientConfig::new(Bootstrap::Brokers(vec![broker(bootstrap)]));
        let network = Arc::new(cluster.network.clone());
        let producer = Producer::connect_with(config, ProducerOptions::default(), network);
        let producer = producer.await.unwrap();
        send(&producer, "1").await.await.unwrap();

        let stale = cluster.metadata().clone();
        isolated.on(move |_, _: MetadataRequest| Reply::Answer(stale.clone()));
        isolated.on(|_, request: ProduceRequest| {
            Reply::Answer(refusal(&request, ErrorCode::REQUEST_TIMED_OUT))
        });
        move_to_2(&cluster, 1);
        send(&producer, "2").await.await.unwrap();
        assert_eq!(logs.values(0), ["1", "2"]);
        assert_eq!(isolated.versions_of(ApiKey::PRODUCE).len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn send_fails_after_max_block_ms_when_the_buffer_is_full() {
    let (cluster, _logs) = two_brokers();
    cluster.broker(1).on(|_, _: ProduceRequest| Reply::Silence);
    let options = ProducerOptions {
        buffer_memory: 10_000,
        max_request_size: 10_000,
        ..Default::default()
    };
    let producer = producer(&cluster, options).await;
    let large = ProducerRecord::new("a").value(vec![b'x'; 10_000]);
    let error = producer.send(large).await.unwrap_err();
    assert!(
        matches!(error, ProduceError::TooLarge { .. }),
        "expected a TooLarge error: {error}"
    );
    let mut fit = 0;
    let error = loop {
        let record = ProducerRecord::new("a").value(vec![b'x'; 936]);
        match producer.send(record).await {
            Ok(delivery) => drop(delivery),
            Err(error) => break error,
        }
        fit += 1;
    };
    assert_eq!(fit, 10);
    assert_eq!(
        error.to_string(),
        "the buffer of 10000 bytes (buffer.memory) stayed full for 60 s (max.block.ms): brokers \
         acknowledge records more slowly than they are produced"
    );
}

#[tokio::test(start_paused = true)]
async fn producer_reports_an_unknown_outcome_if_a_sent_record_reaches_delivery_timeout_ms() {
    let (cluster, _logs) = two_brokers();
    cluster.broker(1).on(|_, _: ProduceRequest| Reply::Silence);
    cluster.broker(2).on(|_, _: ProduceRequest| Reply::Silence);
    let options = ProducerOptions {
        delivery_timeout: 45 * SECOND,
        ..Default::default()
    };
    let producer = producer(&cluster, options).await;
    let start = Instant::now();
    let error = send(&producer, "1").await.await.unwrap_err();
    assert!(error.is_outcome_unknown());
    assert!(
        start.elapsed() < 47 * SECOND,
        "delivery timeout expired too late: {:?}",
        start.elapsed()
    );
    assert!(
        error
            .to_string()
            .starts_with("a-0: not acknowledged within 45 s"),
        "expected a delivery timeout error: {error}"
    );
    producer.close().await;
}

#[tokio::test(start_paused = true)]
async fn producer_honours_throttle_time() {
    let (cluster, logs) = two_brokers();
    let log = logs.clone();
    cluster.broker(1).on(move |_, request: ProduceRequest| {
        let mut answer = log.answer(&request);
        answer.throttle_time_ms = 10_000;
        Reply::Answer(answer)
    });
    let producer = producer(&cluster, ProducerOptions::default()).await;
    send(&producer, "1").await.await.unwrap();
    let start = Instant::now();
    send(&producer, "2").await.await.unwrap();
    assert!(start.elapsed() >= 9 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn batch_is_split_on_message_too_large() {
    let (cluster, logs) = two_brokers();
    let log = logs.clone();
    cluster.broker(1).on(move |_, request: ProduceRequest| {
        let len = |data: &klamm_protocol::Bytes| data.len();
        let records = request.topic_data[0].partition_data[0].records.as_ref();
        let too_large = records.map_or(0, len) > 400;
        Reply::Answer(match too_large {
            true => refusal(&request, ErrorCode::MESSAGE_TOO_LARGE),
            false => log.answer(&request),
        })
    });
    let producer = producer(&cluster, ProducerOptions::default()).await;
    let mut deliveries = Vec::new();
    for n in 0..100 {
        deliveries.push(send(&producer, n).await);
    }
    producer.flush().await;
    for (n, delivery) in (0..).zip(deliveries) {
        assert_eq!(delivery.await.unwrap().offset, Some(Offset(n)));
    }
    let error = send(&producer, "x".repeat(1_000)).await.await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::MESSAGE_TOO_LARGE));
}

#[tokio::test(start_paused = true)]
async fn producer_works_with_brokers_that_support_only_old_produce_versions() {
    for (version, offset) in [(3, Some(Offset(0))), (7, Some(Offset(0)))] {
        let offers = modern_but(ApiKey::PRODUCE, VersionRange::new(0, version));
        let cluster = Cluster::offering(1, &offers);
        cluster.add_topic("a", [1]);
        Logs::default().serve(&cluster);
        let producer = producer(&cluster, ProducerOptions::default()).await;
        assert_eq!(send(&producer, "1").await.await.unwrap().offset, offset);
        assert_eq!(cluster.broker(1).versions_of(ApiKey::PRODUCE), [version]);
    }
    let offers = modern_but(ApiKey::INIT_PRODUCER_ID, VersionRange::NONE);
    let cluster = Cluster::offering(1, &offers);
    cluster.add_topic("a", [1]);
    Logs::default().serve(&cluster);
    let refused = producer(&cluster, ProducerOptions::default()).await;
    let error = refused.send(record("1")).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("does not support InitProducerId"),
        "error must name the unsupported API: {error}"
    );
    let options = ProducerOptions {
        idempotence: false,
        ..Default::default()
    };
    let plain = producer(&cluster, options).await;
    send(&plain, "1").await.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn send_fails_for_unknown_topics_and_partitions() {
    let (cluster, _logs) = two_brokers();
    cluster.add_topic("b", []);
    cluster.metadata().topics[1].error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    let producer = producer(&cluster, ProducerOptions::default()).await;
    let error = producer.send(ProducerRecord::new("b")).await.unwrap_err();
    assert!(
        matches!(error, ProduceError::NotReady { .. }),
        "expected a NotReady error: {error}"
    );
    let error = producer.send(record("1").partition(1)).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "a-1: no such partition; the topic has 1 partitions"
    );
    producer.clone().close().await;
    let error = producer.send(record("1")).await.unwrap_err();
    assert!(
        matches!(error, ProduceError::Closed),
        "expected a Closed error: {error}"
    );
}

#[tokio::test(start_paused = true)]
async fn producer_under_load_recovers_from_an_outage_longer_than_the_delivery_timeout() {
    const REPLICATION_MS: i32 = 20;
    for outage in [|| Reply::Close, || Reply::Silence] {
        let (cluster, logs) = two_brokers();
        let (log, start) = (logs.clone(), Instant::now());
        cluster.broker(1).on(move |_, request: ProduceRequest| {
            if start.elapsed() < 3 * SECOND {
                outage()
            } else if request.timeout_ms < REPLICATION_MS {
                Reply::Answer(refusal(&request, ErrorCode::REQUEST_TIMED_OUT))
            } else {
                Reply::Answer(log.answer(&request))
            }
        });
        let options = ProducerOptions {
            delivery_timeout: 2 * SECOND,
            ..Default::default()
        };
        let value = "x".repeat(options.batch_size);
        let producer = producer(&cluster, options).await;
        while start.elapsed() < 8 * SECOND {
            drop(send(&producer, &value).await);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        send(&producer, "last").await.await.unwrap();
        assert_eq!(logs.values(0).last().unwrap(), "last");
    }
}
