//! Produce and Fetch on a single leader.

use std::future::Future;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::fetch::FetchPartition;
use klamm_protocol::records::Batches;
use klamm_testkit::eventually;

use super::clients::{
    FETCH, PRODUCE, batch, batch_from, fetch, fetch_request, produce, produce_request, values,
};
use super::cluster::{Cluster, TIMEOUT, TOPIC_ID};
use crate::broker::replicas::Produced;

async fn alone() -> Cluster {
    let cluster = Cluster::start(1, "").await;
    cluster.create(&[&[1], &[1]]);
    cluster.hosts(1, 0).await;
    cluster.hosts(1, 1).await;
    cluster
}

fn code(code: i16) -> ErrorCode {
    ErrorCode(code)
}

#[tokio::test]
async fn fetch_returns_produced_records_from_the_requested_offset() {
    let cluster = alone().await;
    let broker = cluster.replicas(1);
    let first = produce(broker, 0, -1, batch(&["a", "b"])).await;
    assert_eq!(
        (code(first.error_code), first.base_offset),
        (ErrorCode::NONE, 0)
    );
    let second = produce(broker, 0, 1, batch(&["c"])).await;
    assert_eq!(
        (code(second.error_code), second.base_offset),
        (ErrorCode::NONE, 2)
    );
    let fetched = fetch(broker, 0, 0).await;
    assert_eq!(values(&fetched), ["a", "b", "c"]);
    assert_eq!((fetched.high_watermark, fetched.last_stable_offset), (3, 3));
    assert_eq!(values(&fetch(broker, 0, 2).await), ["c"]);
    assert!(values(&fetch(broker, 0, 3).await).is_empty());
    for offset in [4, -1] {
        let refused = fetch(broker, 0, offset).await;
        assert_eq!(code(refused.error_code), ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    assert!(values(&fetch(broker, 1, 0).await).is_empty());
    // The segment holds the produced bytes with the leader epoch set.
    assert_eq!(
        cluster.log_bytes(1, 0),
        fetch(broker, 0, 0).await.records.unwrap()
    );
}

#[tokio::test]
async fn invalid_produce_and_fetch_requests_are_rejected() {
    let cluster = alone().await;
    let broker = cluster.replicas(1);
    let missing = produce(broker, 7, 1, batch(&["a"])).await;
    assert_eq!(
        code(missing.error_code),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    let acks = produce(broker, 0, 2, batch(&["a"])).await;
    assert_eq!(code(acks.error_code), ErrorCode::INVALID_REQUIRED_ACKS);
    let nothing = produce(broker, 0, 1, bytes::Bytes::new()).await;
    assert_eq!(code(nothing.error_code), ErrorCode::INVALID_RECORD);
    assert!(nothing.error_message.is_some());
    // With acks=0 an error closes the connection.
    let request = produce_request(0, 0, batch(&["a"]));
    let sent = broker.produce(request, PRODUCE, "PLAINTEXT").await;
    assert!(
        matches!(sent, Produced::NoResponse),
        "a successful acks=0 produce must get no response: {sent:?}"
    );
    let request = produce_request(0, 0, bytes::Bytes::new());
    let sent = broker.produce(request, PRODUCE, "PLAINTEXT").await;
    assert!(
        matches!(sent, Produced::Close),
        "a failed acks=0 produce must close the connection: {sent:?}"
    );
    assert_eq!(values(&fetch(broker, 0, 0).await), ["a"]);
    let mut unknown = fetch_request(0, 0);
    unknown.topics[0].topic_id = klamm_protocol::Uuid::from_bytes([9; 16]);
    let answer = broker.fetch(unknown, FETCH, "PLAINTEXT").await.read();
    let error = answer.responses[0].partitions[0].error_code;
    assert_eq!(code(error), ErrorCode::UNKNOWN_TOPIC_ID);
}

#[tokio::test]
async fn produce_to_an_internal_topic_is_rejected_by_topic_name_and_by_topic_id() {
    for (name, expected) in [
        ("__consumer_offsets", ErrorCode::INVALID_TOPIC_EXCEPTION),
        ("__transaction_state", ErrorCode::INVALID_TOPIC_EXCEPTION),
        ("__share_group_state", ErrorCode::INVALID_TOPIC_EXCEPTION),
        ("__ordinary", ErrorCode::NONE),
    ] {
        let cluster = Cluster::start(1, "").await;
        cluster.create_named(name, &[&[1]]);
        cluster.hosts(1, 0).await;
        let broker = cluster.replicas(1);
        for (version, sent_name) in [(12, name), (13, "")] {
            let mut request = produce_request(0, 1, batch(&["a"]));
            request.topic_data[0].name = sent_name.into();
            let Produced::Response(response) = broker.produce(request, version, "PLAINTEXT").await
            else {
                panic!("expected a Produce response");
            };
            let error = response.responses[0].partition_responses[0].error_code;
            assert_eq!(
                code(error),
                expected,
                "wrong error code for topic {name} in Produce v{version}"
            );
        }
        let stored = values(&fetch(broker, 0, 0).await);
        assert_eq!(
            stored.is_empty(),
            expected != ErrorCode::NONE,
            "records must be appended to {name} only if the produce succeeded"
        );
    }
}

#[tokio::test]
async fn duplicate_batch_from_an_idempotent_producer_is_appended_once() {
    let cluster = alone().await;
    let broker = cluster.replicas(1);
    for sequence in [0, 1, 2] {
        let written = produce(broker, 0, -1, batch_from(5, 0, sequence, &["x"])).await;
        assert_eq!(written.base_offset, i64::from(sequence));
    }
    let again = produce(broker, 0, -1, batch_from(5, 0, 1, &["x"])).await;
    assert_eq!(
        (code(again.error_code), again.base_offset),
        (ErrorCode::NONE, 1)
    );
    let gap = produce(broker, 0, -1, batch_from(5, 0, 4, &["x"])).await;
    assert_eq!(
        code(gap.error_code),
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
    );
    assert_eq!(values(&fetch(broker, 0, 0).await).len(), 3);
}

#[tokio::test]
async fn acks_all_is_rejected_below_min_isr() {
    let cluster = Cluster::start(1, "").await;
    cluster.create(&[&[1, 2]]);
    cluster.configure("min.insync.replicas", "2");
    cluster.controller.elect(0, 1, &[1]);
    cluster.hosts(1, 0).await;
    let broker = cluster.replicas(1);
    let refused = produce(broker, 0, -1, batch(&["a"])).await;
    assert_eq!(code(refused.error_code), ErrorCode::NOT_ENOUGH_REPLICAS);
    let taken = produce(broker, 0, 1, batch(&["b"])).await;
    assert_eq!(code(taken.error_code), ErrorCode::NONE);
    // Below min ISR nothing is committed, regardless of acks.
    assert!(values(&fetch(broker, 0, 0).await).is_empty());
}

#[tokio::test]
async fn leadership_and_min_isr_are_checked_before_the_batch() {
    let cluster = Cluster::start(1, "").await;
    cluster.create(&[&[2, 1], &[1, 2], &[1]]);
    cluster.configure("max.message.bytes", "100");
    cluster.configure("min.insync.replicas", "2");
    cluster.controller.elect(1, 1, &[1]);
    let broker = cluster.replicas(1);
    let valid = batch(&["a"]);
    let too_large = batch(&[&"a".repeat(100)]);
    let mut corrupt = valid.to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let two_batches = [&valid[..], &valid[..]].concat();
    for index in 0..3 {
        cluster.hosts(1, index).await;
    }
    let (follower, below_min_isr) = (
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::NOT_ENOUGH_REPLICAS,
    );
    for (records, expected) in [
        (
            too_large,
            [follower, below_min_isr, ErrorCode::MESSAGE_TOO_LARGE],
        ),
        (
            corrupt.into(),
            [follower, below_min_isr, ErrorCode::CORRUPT_MESSAGE],
        ),
        // The request itself is malformed.
        (two_batches.into(), [ErrorCode::INVALID_RECORD; 3]),
    ] {
        for (index, expected) in (0..).zip(expected) {
            let response = produce(broker, index, -1, records.clone()).await;
            assert_eq!(code(response.error_code), expected, "partition {index}");
        }
    }
}

/// A partition's append must not wait until another partition's batch is committed.
#[tokio::test]
async fn produce_appends_to_all_partitions_before_waiting_for_replication() {
    let cluster = Cluster::start(1, "").await;
    // The follower is in the ISR but not running, so nothing is committed.
    cluster.create(&[&[1, 2], &[1, 2]]);
    cluster.hosts(1, 0).await;
    cluster.hosts(1, 1).await;
    let broker = cluster.replicas(1);
    for round in 1..=3 {
        let mut request = produce_request(0, -1, batch(&["a"]));
        let mut other = produce_request(1, -1, batch(&["b"]));
        let more = other.topic_data[0].partition_data.remove(0);
        request.topic_data[0].partition_data.push(more);
        let answer = std::pin::pin!(broker.produce(request, PRODUCE, "PLAINTEXT"));
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(
            answer.poll(&mut context).is_pending(),
            "acks=all produce must wait for replication"
        );
        for index in [0, 1] {
            let written = Batches::new(cluster.log_bytes(1, index).into());
            assert_eq!(
                written.count(),
                round,
                "wrong batch count in partition {index}"
            );
        }
    }
}

#[tokio::test]
async fn pending_acks_all_produce_returns_an_error_if_it_is_never_replicated() {
    let cluster = Cluster::start(1, "").await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;
    let broker = cluster.replicas(1);
    let mut request = produce_request(0, -1, batch(&["a"]));
    request.timeout_ms = 50;
    let Produced::Response(late) = broker.produce(request, PRODUCE, "PLAINTEXT").await else {
        panic!("expected a Produce response");
    };
    let error = late.responses[0].partition_responses[0].error_code;
    assert_eq!(code(error), ErrorCode::REQUEST_TIMED_OUT);
    // A leader change fails waiting requests immediately.
    let waiting = {
        let broker = broker.clone();
        tokio::spawn(async move { produce(&broker, 0, -1, batch(&["b"])).await })
    };
    let written = async || (cluster.log_bytes(1, 0).len() > 100).then_some(());
    eventually("the append", written).await;
    cluster.controller.elect(0, 2, &[2]);
    let answer = waiting.await.unwrap();
    assert_eq!(code(answer.error_code), ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let hint = produce(broker, 0, 1, batch(&["c"])).await;
    assert_eq!(
        (
            hint.current_leader.leader_id,
            hint.current_leader.leader_epoch
        ),
        (2, 1)
    );
}

#[tokio::test]
async fn long_poll_fetch_completes_when_a_record_is_produced() {
    let cluster = alone().await;
    let broker = cluster.replicas(1).clone();
    let mut request = fetch_request(0, 0);
    request.max_wait_ms = i32::MAX;
    // Add a second, idle partition.
    request.topics[0].partitions.push(FetchPartition {
        partition: 1,
        partition_max_bytes: 1000,
        ..FetchPartition::default()
    });
    let mut waiting = std::pin::pin!(broker.fetch(request, FETCH, "PLAINTEXT"));
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(waiting.as_mut().poll(&mut context).is_pending());
    produce(&broker, 0, 1, batch(&["a"])).await;
    let answer = tokio::time::timeout(TIMEOUT, waiting).await;
    let answer = answer
        .expect("the produced record should complete the waiting fetch")
        .read();
    assert_eq!(values(&answer.responses[0].partitions[0]), ["a"]);
    assert_eq!(answer.responses[0].topic_id, TOPIC_ID);
}

#[tokio::test]
async fn incremental_fetch_returns_only_changed_partitions() {
    let cluster = alone().await;
    let broker = cluster.replicas(1);
    let mut request = fetch_request(0, 0);
    request.session_epoch = 0;
    request.topics[0].partitions.push(FetchPartition {
        partition: 1,
        partition_max_bytes: 1000,
        ..FetchPartition::default()
    });
    let first = broker.fetch(request, FETCH, "PLAINTEXT").await.read();
    assert_ne!(first.session_id, 0);
    assert_eq!(first.responses[0].partitions.len(), 2);
    produce(broker, 1, 1, batch(&["a"])).await;
    let mut next = fetch_request(0, 0);
    next.topics.clear();
    next.session_id = first.session_id;
    next.session_epoch = 1;
    let second = broker.fetch(next.clone(), FETCH, "PLAINTEXT").await.read();
    assert_eq!(second.responses[0].partitions.len(), 1);
    let changed = &second.responses[0].partitions[0];
    assert_eq!(
        (changed.partition_index, values(changed)),
        (1, vec!["a".to_owned()])
    );
    let stale = broker.fetch(next, FETCH, "PLAINTEXT").await.read();
    assert_eq!(
        code(stale.error_code),
        ErrorCode::INVALID_FETCH_SESSION_EPOCH
    );
}

#[tokio::test]
async fn only_the_first_batch_of_a_fetch_response_may_exceed_max_bytes() {
    let cluster = alone().await;
    let broker = cluster.replicas(1);
    let value = "x".repeat(500);
    for index in [0, 1] {
        for _ in 0..3 {
            produce(broker, index, 1, batch(&[&value])).await;
        }
    }
    let mut request = fetch_request(0, 0);
    request.topics[0].partitions.push(FetchPartition {
        partition: 1,
        partition_max_bytes: 1 << 20,
        ..FetchPartition::default()
    });
    let got = |response: &klamm_protocol::messages::fetch::FetchResponse| {
        let partitions = response.responses[0].partitions.iter();
        partitions.map(|one| values(one).len()).collect::<Vec<_>>()
    };
    request.max_bytes = 10;
    let answer = broker
        .fetch(request.clone(), FETCH, "PLAINTEXT")
        .await
        .read();
    assert_eq!(got(&answer), [1, 0]);
    request.max_bytes = 3000;
    let answer = broker
        .fetch(request.clone(), FETCH, "PLAINTEXT")
        .await
        .read();
    assert_eq!(got(&answer)[0], 3);
    request.topics[0].partitions[0].partition_max_bytes = 600;
    let answer = broker.fetch(request, FETCH, "PLAINTEXT").await.read();
    assert_eq!(got(&answer), [1, 3]);
}

#[tokio::test]
async fn producer_ids_are_allocated_sequentially_until_the_block_is_exhausted() {
    let cluster = alone().await;
    let broker = cluster.replicas(1);
    for id in 0..5 {
        assert_eq!(broker.next_producer_id().await, Ok(id));
    }
    cluster.controller.set_deaf(true);
    assert_eq!(broker.next_producer_id().await, Ok(5));
    let exhausted = broker.next_producer_id().await;
    assert_eq!(exhausted, Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
}
