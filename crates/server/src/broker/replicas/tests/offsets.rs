//! Offset lookups, DeleteRecords and retention.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use klamm_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use klamm_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_testkit::eventually;

use super::clients::{batch, fetch, produce, values};
use super::cluster::{Cluster, TOPIC};
use crate::broker::replicas::{Replicas, periodic};

/// Deletes the records before an offset and returns the low watermark.
pub(super) async fn delete(replicas: &Replicas, index: i32, offset: i64) -> Result<i64, ErrorCode> {
    let request = DeleteRecordsRequest {
        timeout_ms: 60_000,
        topics: vec![DeleteRecordsTopic {
            name: TOPIC.into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: index,
                offset,
                ..DeleteRecordsPartition::default()
            }],
            ..DeleteRecordsTopic::default()
        }],
        ..DeleteRecordsRequest::default()
    };
    let response = replicas.delete_records(request).await;
    let answer = &response.topics[0].partitions[0];
    match ErrorCode(answer.error_code) {
        ErrorCode::NONE => Ok(answer.low_watermark),
        error => Err(error),
    }
}

pub(super) fn list_request(replica_id: i32, timestamp: i64) -> ListOffsetsRequest {
    ListOffsetsRequest {
        topics: vec![ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: vec![ListOffsetsPartition {
                timestamp,
                ..ListOffsetsPartition::default()
            }],
            ..ListOffsetsTopic::default()
        }],
        replica_id,
        ..ListOffsetsRequest::default()
    }
}

/// The timestamp, the offset and the epoch that a consumer's ListOffsets finds.
async fn list(replicas: &Replicas, timestamp: i64) -> (ErrorCode, i64, i64, i32) {
    send(replicas, list_request(-1, timestamp), 11).await
}

async fn send(
    replicas: &Replicas,
    request: ListOffsetsRequest,
    version: i16,
) -> (ErrorCode, i64, i64, i32) {
    let response = replicas.list_offsets(request, version).await;
    let found = &response.topics[0].partitions[0];
    (
        ErrorCode(found.error_code),
        found.timestamp,
        found.offset,
        found.leader_epoch,
    )
}

fn all_dirs() -> DescribeLogDirsRequest {
    DescribeLogDirsRequest {
        topics: None,
        ..DescribeLogDirsRequest::default()
    }
}

pub(super) fn at(timestamp: i64) -> bytes::Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    let record = NewRecord {
        timestamp,
        value: Some(b"x"),
        ..NewRecord::default()
    };
    builder.append(&record).unwrap();
    builder.finish().unwrap().into_bytes()
}

#[tokio::test]
async fn list_offsets_and_offset_for_leader_epoch_return_the_correct_offsets() {
    let cluster = Cluster::start(1, "").await;
    cluster.create(&[&[1]]);
    cluster.hosts(1, 0).await;
    let broker = cluster.replicas(1);
    const OK: ErrorCode = ErrorCode::NONE;
    assert_eq!(list(broker, -1).await, (OK, -1, 0, 0));
    let mut negative = list_request(-1, -1);
    negative.topics[0].partitions[0].current_leader_epoch = -2;
    assert_eq!(
        send(broker, negative, 11).await.0,
        ErrorCode::FENCED_LEADER_EPOCH
    );
    assert_eq!(list(broker, -3).await, (OK, -1, -1, -1));
    for timestamp in [100, 300, 200] {
        produce(broker, 0, 1, at(timestamp)).await;
    }
    cluster.controller.elect(0, 1, &[1]);
    cluster.hosts(1, 0).await;
    produce(broker, 0, 1, at(250)).await;
    assert_eq!(list(broker, -1).await, (OK, -1, 4, 1));
    assert_eq!(list(broker, -2).await, (OK, -1, 0, 0));
    assert_eq!(list(broker, -3).await, (OK, 300, 1, 0));
    assert_eq!(list(broker, 150).await, (OK, 300, 1, 0));
    assert_eq!(list(broker, 301).await, (OK, -1, -1, -1));
    assert_eq!(list(broker, -9).await.0, ErrorCode::UNSUPPORTED_VERSION);
    let request = |epoch, current| OffsetForLeaderEpochRequest {
        topics: vec![OffsetForLeaderTopic {
            topic: TOPIC.into(),
            partitions: vec![OffsetForLeaderPartition {
                leader_epoch: epoch,
                current_leader_epoch: current,
                ..OffsetForLeaderPartition::default()
            }],
            ..OffsetForLeaderTopic::default()
        }],
        ..OffsetForLeaderEpochRequest::default()
    };
    for (epoch, current, error, end_epoch, end) in [
        (0, -1, OK, 0, 3),
        (1, 1, OK, 1, 4),
        (2, -1, OK, -1, -1),
        (0, 0, ErrorCode::FENCED_LEADER_EPOCH, -1, -1),
        (0, -2, ErrorCode::FENCED_LEADER_EPOCH, -1, -1),
        (0, 2, ErrorCode::UNKNOWN_LEADER_EPOCH, -1, -1),
    ] {
        let response = broker
            .offset_for_leader_epoch(request(epoch, current))
            .await;
        let found = &response.topics[0].partitions[0];
        let found = (
            ErrorCode(found.error_code),
            found.leader_epoch,
            found.end_offset,
        );
        assert_eq!(
            found,
            (error, end_epoch, end),
            "wrong OffsetForLeaderEpoch result for epoch {epoch}, current epoch {current}"
        );
    }
}

#[tokio::test]
async fn list_offsets_returns_offsets_above_the_high_watermark_only_to_the_debugging_replica_id() {
    const OK: ErrorCode = ErrorCode::NONE;
    let cluster = Cluster::start(1, "").await;
    cluster.create(&[&[1, 2]]);
    cluster.controller.elect(0, 1, &[1]);
    cluster.hosts(1, 0).await;
    let broker = cluster.replicas(1);
    produce(broker, 0, 1, at(100)).await;
    cluster.controller.elect(0, 1, &[1, 2]);
    cluster.hosts(1, 0).await;
    produce(broker, 0, 1, at(200)).await;
    assert_eq!(list(broker, -1).await, (OK, -1, 1, 2));
    assert_eq!(send(broker, list_request(-2, -1), 11).await, (OK, -1, 2, 2));

    // A leaderless replica reports the partition's epoch, except for a record.
    cluster.controller.elect(0, -1, &[]);
    cluster.hosts(1, 0).await;
    assert_eq!(send(broker, list_request(-2, -1), 11).await, (OK, -1, 2, 3));
    assert_eq!(
        send(broker, list_request(-2, -3), 11).await,
        (OK, 200, 1, 2)
    );

    // A new leader whose high watermark lags finds only committed records.
    cluster.controller.elect(0, 1, &[1, 2]);
    cluster.hosts(1, 0).await;
    assert_eq!(list(broker, 100).await, (OK, 100, 0, 1));
    for timestamp in [-1, 200, 300] {
        assert_eq!(
            list(broker, timestamp).await.0,
            ErrorCode::OFFSET_NOT_AVAILABLE
        );
    }
}

#[tokio::test]
async fn list_offsets_validates_the_request_before_checking_that_the_topic_exists() {
    let cluster = Cluster::start(1, "").await;
    let broker = cluster.replicas(1);
    for (timestamp, since) in [(-3, 7), (-4, 8), (-5, 9), (-6, 11)] {
        let error = async |version| send(broker, list_request(-1, timestamp), version).await.0;
        assert_eq!(error(since - 1).await, ErrorCode::UNSUPPORTED_VERSION);
        assert_eq!(error(since).await, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    let mut repeated = list_request(-1, -1);
    repeated.topics.extend(list_request(-1, -2).topics);
    assert_eq!(
        send(broker, repeated, 11).await.0,
        ErrorCode::INVALID_REQUEST
    );
}

#[tokio::test]
async fn delete_records_checks_leadership_before_cleanup_policy_and_allows_compact_delete() {
    for (policy, leader, expected) in [
        ("", 1, Ok(0)),
        ("compact,delete", 1, Ok(0)),
        ("compact", 2, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)),
    ] {
        let cluster = Cluster::start(1, "").await;
        cluster.configure("cleanup.policy", policy);
        cluster.create(&[&[leader, 3 - leader]]);
        cluster.hosts(1, 0).await;
        assert_eq!(
            delete(cluster.replicas(1), 0, 0).await,
            expected,
            "wrong DeleteRecords result with cleanup.policy={policy}"
        );
    }
}

#[tokio::test]
async fn records_of_internal_topics_cannot_be_deleted() {
    let cluster = Cluster::start(1, "").await;
    cluster.create_named("__consumer_offsets", &[&[1]]);
    cluster.hosts(1, 0).await;
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: "__consumer_offsets".into(),
            partitions: vec![DeleteRecordsPartition::default()],
            ..DeleteRecordsTopic::default()
        }],
        ..DeleteRecordsRequest::default()
    };
    let response = cluster.replicas(1).delete_records(request).await;
    let error = ErrorCode(response.topics[0].partitions[0].error_code);
    assert_eq!(error, ErrorCode::INVALID_TOPIC_EXCEPTION);
}

#[tokio::test]
async fn delete_records_advances_the_log_start_offset_on_all_replicas() {
    let cluster = Cluster::start(2, "").await;
    cluster.create(&[&[1, 2]]);
    cluster.hosts(1, 0).await;
    cluster.hosts(2, 0).await;
    let broker = cluster.replicas(1);
    for value in ["a", "b", "c"] {
        produce(broker, 0, -1, batch(&[value])).await;
    }
    assert_eq!(delete(broker, 0, 2).await, Ok(2));
    assert_eq!(values(&fetch(broker, 0, 2).await), ["c"]);
    let out_of_range = Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(delete(broker, 0, 4).await, out_of_range);
    let follower = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(delete(cluster.replicas(2), 0, 2).await, follower);
    assert_eq!(delete(broker, 0, -1).await, Ok(3));
    let start = cluster
        .replicas(2)
        .0
        .hosted(super::cluster::place(0))
        .unwrap();
    let context = cluster.replicas(2).0.context();
    let start = start.with(&context, |state| Ok(state.log.start().0));
    assert_eq!(start.unwrap(), 3);
    cluster.configure("cleanup.policy", "compact");
    let configured = async || {
        let hosted = broker.0.hosted(super::cluster::place(0)).unwrap();
        let topic = hosted.with(&broker.0.context(), |state| Ok(state.topic.clone()));
        topic.unwrap().compacts.then_some(())
    };
    eventually("the config to be applied", configured).await;
    assert_eq!(
        delete(broker, 0, -1).await,
        Err(ErrorCode::POLICY_VIOLATION)
    );
}

#[tokio::test]
async fn records_older_than_retention_ms_are_deleted() {
    let cluster = Cluster::start(1, "").await;
    cluster.create(&[&[1]]);
    cluster.configure("retention.ms", "1000");
    cluster.hosts(1, 0).await;
    let broker = cluster.replicas(1);
    let configured = async || {
        let hosted = broker.0.hosted(super::cluster::place(0)).unwrap();
        let topic = hosted.with(&broker.0.context(), |state| Ok(state.topic.clone()));
        (topic.unwrap().retention.ms == Some(1000)).then_some(())
    };
    eventually("the config to be applied", configured).await;
    for timestamp in [100, 300] {
        produce(broker, 0, 1, at(timestamp)).await;
    }
    let before = broker.describe_log_dirs(all_dirs()).await;
    assert!(before.results[0].topics[0].partitions[0].partition_size > 100);
    assert!(before.results[0].usable_bytes > 0);
    periodic::retain(&broker.0);
    assert_eq!(list(broker, -2).await.2, 2);
    assert_eq!(list(broker, -1).await.2, 2);
    let after = broker.describe_log_dirs(all_dirs()).await;
    assert_eq!(after.results[0].topics[0].partitions[0].partition_size, 0);
    assert_eq!(produce(broker, 0, 1, batch(&["a"])).await.base_offset, 2);
}
