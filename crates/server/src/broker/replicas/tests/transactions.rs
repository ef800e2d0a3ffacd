//! Transactions in partitions: verification, markers and `read_committed` fetches.

use std::fs;

use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use klamm_protocol::messages::produce::ProduceRequest;
use klamm_protocol::records::BatchOptions;
use klamm_protocol::{ErrorCode, LeaderEpoch};
use klamm_replica::TransactionMarker;
use klamm_testkit::eventually;

use super::clients::{FETCH, PRODUCE, batch, batch_of, fetch_request, produce, produce_request};
use super::cluster::{Cluster, LISTENER, TOPIC};
use crate::broker::replicas::leader_log::PendingCommit;
use crate::broker::replicas::{Produced, Replicas};

fn request(producer_id: i64, value: &str) -> ProduceRequest {
    let options = BatchOptions {
        producer_id,
        producer_epoch: 0,
        base_sequence: 0,
        transactional: true,
        ..BatchOptions::default()
    };
    let mut request = produce_request(0, -1, batch_of(options, &[value]));
    request.transactional_id = Some("transfers".into());
    request.topic_data[0].name = TOPIC.into();
    request
}

/// Produces with this verification result from the coordinator, and returns the partition's error.
async fn send(
    broker: &Replicas,
    request: ProduceRequest,
    version: i16,
    verdict: ErrorCode,
) -> ErrorCode {
    let mut verifications = broker.begin_verification(&request, version);
    verifications.complete(TOPIC, 0, verdict);
    let Produced::Response(response) = broker
        .produce_verified(request, verifications, version, LISTENER)
        .await
    else {
        panic!("expected a Produce response");
    };
    ErrorCode(response.responses[0].partition_responses[0].error_code)
}

/// Opens a transaction with a batch that fills more than half of a 1 MiB segment.
async fn begin(broker: &Replicas, producer_id: i64) {
    let request = request(producer_id, &"x".repeat(600_000));
    assert_eq!(
        send(broker, request, PRODUCE, ErrorCode::NONE).await,
        ErrorCode::NONE
    );
}

fn end(broker: &Replicas, producer_id: i64, is_commit: bool) -> PendingCommit {
    let marker = TransactionMarker::new(producer_id, 1, 0, is_commit, 2);
    broker
        .partition(TOPIC, 0, None)
        .unwrap()
        .append_marker(marker)
        .unwrap()
}

/// The last stable offset, and the producers and first offsets of the aborted transactions that a
/// `read_committed` fetch from offset 0 returns.
async fn read_committed(cluster: &Cluster, id: i32) -> (i64, Vec<(i64, i64)>) {
    cluster.hosts(id, 0).await;
    let mut request = fetch_request(0, 0);
    request.isolation_level = 1;
    let response = cluster
        .replicas(id)
        .fetch(request, FETCH, LISTENER)
        .await
        .read();
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    assert_eq!(
        latest_committed(cluster.replicas(id)).await,
        partition.last_stable_offset
    );
    let aborted = partition.aborted_transactions.iter().flatten();
    (
        partition.last_stable_offset,
        aborted
            .map(|it| (it.producer_id, it.first_offset))
            .collect(),
    )
}

/// The latest offset that a `read_committed` ListOffsets request returns.
async fn latest_committed(broker: &Replicas) -> i64 {
    let latest = ListOffsetsPartition {
        timestamp: -1,
        ..Default::default()
    };
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: 1,
        topics: vec![ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: vec![latest],
            ..Default::default()
        }],
        ..Default::default()
    };
    broker.list_offsets(request, 7).await.topics[0].partitions[0].offset
}

async fn start(replicas: &[i32], properties: &str) -> Cluster {
    let cluster = Cluster::start(replicas.len(), properties).await;
    cluster.create(&[replicas]);
    cluster.hosts(1, 0).await;
    cluster
}

#[tokio::test]
async fn last_stable_offset_and_aborted_transactions_survive_failover_and_restarts() {
    let mut cluster = start(&[1, 2], "log.segment.bytes=1048576").await;
    begin(cluster.replicas(1), 7).await;
    begin(cluster.replicas(1), 8).await;
    assert_eq!(read_committed(&cluster, 1).await, (0, vec![]));
    end(cluster.replicas(1), 7, false).await.unwrap();
    let expected = (1, vec![(7, 0)]);
    assert_eq!(read_committed(&cluster, 1).await, expected);

    // The follower completes its roll in the background.
    let file = |suffix| cluster.dir(2).join(format!("{TOPIC}-0/{:020}.{suffix}", 1));
    eventually("the snapshot of the roll", async || {
        file("snapshot").exists().then_some(())
    })
    .await;
    let index = file("txnindex");
    cluster.stop(1).await;
    cluster.controller.elect(0, 2, &[2]);
    assert_eq!(read_committed(&cluster, 2).await, expected);

    cluster.kill(2).await;
    fs::write(&index, [0; 50]).unwrap();
    cluster.start_broker(2).await;
    assert_eq!(read_committed(&cluster, 2).await, expected);

    cluster.stop(2).await;
    cluster.start_broker(2).await;
    assert_eq!(read_committed(&cluster, 2).await, expected);

    // Earlier releases wrote neither of these files.
    cluster.stop(2).await;
    fs::remove_file(index).unwrap();
    fs::remove_file(cluster.dir(2).join(".klamm_transactions_indexed")).unwrap();
    cluster.start_broker(2).await;
    assert_eq!(read_committed(&cluster, 2).await, expected);

    let producers = cluster.replicas(2).active_producers(TOPIC, 0).unwrap();
    let open = producers
        .iter()
        .map(|it| (it.producer_id, it.current_txn_start_offset));
    assert_eq!(Vec::from_iter(open), [(7, -1), (8, 1)]);
    end(cluster.replicas(2), 8, true).await.unwrap();
    assert_eq!(read_committed(&cluster, 2).await, (4, vec![(7, 0)]));
}

#[tokio::test]
async fn truncating_a_transaction_marker_reopens_its_transaction() {
    let mut cluster = start(&[1, 2], "").await;
    begin(cluster.replicas(1), 7).await;
    cluster.stop(2).await;
    let unreplicated = end(cluster.replicas(1), 7, false);
    cluster.controller.elect(0, 2, &[1, 2]);
    assert_eq!(unreplicated.await, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    cluster.start_broker(2).await;
    cluster.hosts(2, 0).await;
    produce(cluster.replicas(2), 0, -1, batch(&["plain"])).await;

    cluster.controller.elect(0, 1, &[1]);
    assert_eq!(read_committed(&cluster, 1).await, (0, vec![]));
    assert!(
        cluster
            .replicas(1)
            .partition(TOPIC, 0, Some(LeaderEpoch(0)))
            .is_err()
    );
    end(cluster.replicas(1), 7, true).await.unwrap();
    assert_eq!(read_committed(&cluster, 1).await, (3, vec![]));
}

#[tokio::test]
async fn transactional_batch_is_not_appended_if_the_coordinator_fails_partition_verification() {
    let cluster = start(&[1], "").await;
    for (version, verdict, expected) in [
        (
            10,
            ErrorCode::TRANSACTION_ABORTABLE,
            ErrorCode::INVALID_TXN_STATE,
        ),
        (
            11,
            ErrorCode::CONCURRENT_TRANSACTIONS,
            ErrorCode::NOT_ENOUGH_REPLICAS,
        ),
        (
            12,
            ErrorCode::CONCURRENT_TRANSACTIONS,
            ErrorCode::CONCURRENT_TRANSACTIONS,
        ),
        (
            13,
            ErrorCode::PRODUCER_FENCED,
            ErrorCode::INVALID_PRODUCER_EPOCH,
        ),
    ] {
        assert_eq!(
            send(cluster.replicas(1), request(7, "a"), version, verdict).await,
            expected
        );
    }
    assert!(cluster.log_bytes(1, 0).is_empty());
}

#[tokio::test]
async fn partition_verification_can_be_disabled_only_for_transaction_version_1() {
    let cluster = start(&[1], "transaction.partition.verification.enable=false").await;
    let rejected = ErrorCode::INVALID_TXN_STATE;
    for (version, expected) in [(12, rejected), (11, ErrorCode::NONE)] {
        assert_eq!(
            send(cluster.replicas(1), request(7, "a"), version, rejected).await,
            expected
        );
    }
}
