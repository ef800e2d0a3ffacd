//! The error of every partition API in every state of a replica, as in Apache Kafka's `KafkaApis`,
//! `ReplicaManager` and `Partition`. Clients act on the difference: after
//! UNKNOWN_TOPIC_OR_PARTITION, for example, librdkafka resets a consumer's position.

use std::pin::pin;
use std::time::Duration;

use klamm_log::LogError;
use klamm_protocol::data::metadata::{PartitionChangeRecord, PartitionRecord, TopicRecord};
use klamm_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use klamm_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use klamm_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderTopic,
};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_replica::TransactionMarker;
use klamm_testkit::eventually;
use tokio::time::timeout;

use super::clients::{FETCH, batch, fetch_request, produce, produce_request};
use super::cluster::{Cluster, LISTENER, TOPIC, TOPIC_ID};
use super::offsets::{delete, list_request};
use crate::broker::replicas::{Produced, Replicas};

/// The state of partition 0 on broker 1.
#[derive(Clone, Copy, Debug)]
enum State {
    Leader,
    Follower,
    Leaderless,
    BeingCreated,
    NotAReplica,
    ReassignedAway,
    Offline,
    UnknownPartition,
    UnknownTopic,
    Deleted,
    /// The topic was deleted and created again, and requests still use the old id.
    Recreated,
}

/// An API, with the request version and replica id where they matter.
#[derive(Clone, Copy, Debug)]
enum Api {
    Produce(i16),
    Fetch(i16, i32),
    ListOffsets(i32),
    OffsetForLeaderEpoch,
    DeleteRecords,
    DescribeProducers,
    WriteTxnMarkers,
    DescribeLogDirs,
    AlterReplicaLogDirs,
}

const OK: ErrorCode = ErrorCode::NONE;
const NOT_LED: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;
const UNKNOWN: ErrorCode = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
const NO_ID: ErrorCode = ErrorCode::UNKNOWN_TOPIC_ID;
const STORAGE: ErrorCode = ErrorCode::KAFKA_STORAGE_ERROR;
const ABSENT: ErrorCode = ErrorCode::REPLICA_NOT_AVAILABLE;
/// Stands for a partition that DescribeLogDirs does not list.
const OMITTED: ErrorCode = ErrorCode(i16::MIN);

/// The states that share each column of [`ERRORS`].
const COLUMNS: [&[State]; 7] = [
    &[State::Leader],
    &[State::Follower, State::Leaderless],
    &[
        State::BeingCreated,
        State::NotAReplica,
        State::ReassignedAway,
    ],
    &[State::Offline],
    &[State::UnknownPartition],
    &[State::UnknownTopic, State::Deleted],
    &[State::Recreated],
];

/// Produce and Fetch use topic ids from version 13. Consumers may fetch from followers from
/// version 11, and know KAFKA_STORAGE_ERROR from version 6.
#[rustfmt::skip]
const ERRORS: &[(Api, [ErrorCode; 7])] = &[
    (Api::Produce(12),          [OK, NOT_LED, NOT_LED, STORAGE, UNKNOWN, UNKNOWN, OK]),
    (Api::Produce(13),          [OK, NOT_LED, NOT_LED, STORAGE, UNKNOWN, NO_ID,   NO_ID]),
    (Api::Fetch(5, -1),         [OK, NOT_LED, NOT_LED, NOT_LED, UNKNOWN, UNKNOWN, OK]),
    (Api::Fetch(10, -1),        [OK, NOT_LED, NOT_LED, STORAGE, UNKNOWN, UNKNOWN, OK]),
    (Api::Fetch(12, -1),        [OK, OK,      NOT_LED, STORAGE, UNKNOWN, UNKNOWN, OK]),
    (Api::Fetch(13, -1),        [OK, OK,      NOT_LED, STORAGE, UNKNOWN, NO_ID,   NO_ID]),
    (Api::Fetch(12, 2),         [OK, NOT_LED, NOT_LED, STORAGE, UNKNOWN, UNKNOWN, OK]),
    (Api::Fetch(13, 2),         [OK, NOT_LED, NOT_LED, STORAGE, UNKNOWN, NO_ID,   NO_ID]),
    (Api::ListOffsets(-1),      [OK, NOT_LED, NOT_LED, STORAGE, UNKNOWN, UNKNOWN, OK]),
    (Api::ListOffsets(2),       [OK, NOT_LED, NOT_LED, STORAGE, UNKNOWN, UNKNOWN, OK]),
    (Api::ListOffsets(-2),      [OK, OK,      NOT_LED, STORAGE, UNKNOWN, UNKNOWN, OK]),
    (Api::OffsetForLeaderEpoch, [OK, NOT_LED, NOT_LED, STORAGE, UNKNOWN, UNKNOWN, OK]),
    (Api::DeleteRecords,        [OK, NOT_LED, NOT_LED, STORAGE, UNKNOWN, UNKNOWN, OK]),
    (Api::DescribeProducers,    [OK, OK,      NOT_LED, STORAGE, UNKNOWN, UNKNOWN, OK]),
    (Api::WriteTxnMarkers,      [OK, NOT_LED, UNKNOWN, UNKNOWN, UNKNOWN, UNKNOWN, OK]),
    (Api::DescribeLogDirs,      [OK, OK,      OMITTED, STORAGE, OMITTED, OMITTED, OK]),
    (Api::AlterReplicaLogDirs,  [OK, OK,      ABSENT,  STORAGE, UNKNOWN, UNKNOWN, OK]),
];

/// Starts a broker in a state. Its other replica, on broker 2, is not running.
async fn start(state: State) -> Cluster {
    let cluster = Cluster::start(1, "").await;
    let other_id = Uuid::from_bytes([8; 16]);
    let topic = |topic_id| TopicRecord {
        name: TOPIC.into(),
        topic_id,
        ..Default::default()
    };
    match state {
        State::UnknownTopic => {}
        State::UnknownPartition => cluster.controller.write(&[topic(TOPIC_ID).into()]),
        State::BeingCreated => cluster.create(&[&[1, 2][..]; 100]),
        State::NotAReplica => cluster.create(&[&[2]]),
        _ => {
            cluster.create(&[&[1, 2]]);
            cluster.hosts(1, 0).await;
        }
    }
    enter(&cluster, state);
    if let State::Recreated = state {
        let partition = PartitionRecord {
            topic_id: other_id,
            partition_id: 0,
            replicas: [1, 2][..].into(),
            isr: [1, 2][..].into(),
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            ..Default::default()
        };
        cluster
            .controller
            .write(&[topic(other_id).into(), partition.into()]);
    }
    let (shared, image) = (&cluster.replicas(1).0, cluster.controller.image());
    let is_applied = async || (shared.image().topics() == image.topics()).then_some(());
    eventually("the metadata to be applied", is_applied).await;
    drop(shared.publishing_stopped.lock());
    cluster
}

/// Moves the partition from [`State::Leader`] to a state that can follow it.
fn enter(cluster: &Cluster, state: State) {
    match state {
        State::Follower => cluster.controller.elect(0, 2, &[2, 1]),
        State::Leaderless => cluster.controller.elect(0, -1, &[]),
        State::Deleted | State::Recreated => cluster.remove_topic(),
        State::ReassignedAway => cluster.controller.write(&[PartitionChangeRecord {
            topic_id: TOPIC_ID,
            partition_id: 0,
            leader: 2,
            replicas: Some([2][..].into()),
            isr: Some([2][..].into()),
            ..Default::default()
        }
        .into()]),
        State::Offline => {
            let error = LogError::Io {
                action: "write",
                file: "test".into(),
                source: std::io::Error::other("test"),
            };
            let shared = &cluster.replicas(1).0;
            shared.fail_dir(&shared.dirs[0], &error);
        }
        _ => {}
    }
}

async fn call(cluster: &Cluster, api: Api) -> ErrorCode {
    let broker = cluster.replicas(1);
    let code = |error: Option<ErrorCode>| error.unwrap_or(OK).0;
    ErrorCode(match api {
        Api::Produce(version) => {
            let mut request = produce_request(0, 1, batch(&["a"]));
            request.topic_data[0].name = TOPIC.into();
            let Produced::Response(response) = broker.produce(request, version, LISTENER).await
            else {
                panic!("expected a Produce response with acks=1");
            };
            response.responses[0].partition_responses[0].error_code
        }
        Api::Fetch(version, replica_id) => {
            let mut request = fetch_request(0, 0);
            (request.topics[0].topic, request.replica_id) = (TOPIC.into(), replica_id);
            let response = broker.fetch(request, version, LISTENER).await.read();
            response.responses[0].partitions[0].error_code
        }
        Api::ListOffsets(replica_id) => {
            let response = broker.list_offsets(list_request(replica_id, -1), 11).await;
            response.topics[0].partitions[0].error_code
        }
        Api::OffsetForLeaderEpoch => {
            let request = OffsetForLeaderEpochRequest {
                topics: vec![OffsetForLeaderTopic {
                    topic: TOPIC.into(),
                    partitions: vec![Default::default()],
                    ..Default::default()
                }],
                ..Default::default()
            };
            broker.offset_for_leader_epoch(request).await.topics[0].partitions[0].error_code
        }
        Api::DeleteRecords => code(delete(broker, 0, 0).await.err()),
        Api::DescribeProducers => code(broker.active_producers(TOPIC, 0).err()),
        Api::WriteTxnMarkers => {
            let marker = TransactionMarker::new(7, 0, 0, true, 0);
            let log = broker.partition_for_marker(TOPIC, 0);
            code(log.and_then(|log| log.append_marker(marker)).err())
        }
        Api::DescribeLogDirs => {
            let request = DescribeLogDirsRequest {
                topics: None,
                ..Default::default()
            };
            let dir = broker.describe_log_dirs(request).await.results.remove(0);
            match dir.error_code {
                0 if dir.topics.is_empty() => OMITTED.0,
                error => error,
            }
        }
        Api::AlterReplicaLogDirs => alter(broker, cluster.dir(1).to_str().unwrap()).await.0,
    })
}

/// Requests that partition 0 be in the log directory at `path`.
async fn alter(broker: &Replicas, path: &str) -> ErrorCode {
    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: path.into(),
            topics: vec![AlterReplicaLogDirTopic {
                name: TOPIC.into(),
                partitions: vec![0].into(),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    ErrorCode(broker.alter_replica_log_dirs(request).await.results[0].partitions[0].error_code)
}

#[tokio::test]
async fn partition_api_error_codes_match_apache_kafka_in_every_replica_state() {
    let mut differences = Vec::new();
    for (column, states) in COLUMNS.into_iter().enumerate() {
        for state in states {
            let cluster = start(*state).await;
            for (api, errors) in ERRORS {
                let (error, expected) = (call(&cluster, *api).await, errors[column]);
                if error != expected {
                    differences.push(format!("{api:?} in {state:?}: {error}, not {expected}"));
                }
            }
        }
    }
    assert!(
        differences.is_empty(),
        "error codes differ from Apache Kafka's: {differences:#?}"
    );
}

#[tokio::test]
async fn pending_produce_fails_when_the_replica_loses_leadership() {
    for (state, expected) in [
        (State::Follower, NOT_LED),
        (State::Leaderless, NOT_LED),
        (State::ReassignedAway, NOT_LED),
        // Apache Kafka returns UNKNOWN_TOPIC_OR_PARTITION, which klamm leaves to the retry.
        (State::Deleted, NOT_LED),
        (State::Offline, STORAGE),
    ] {
        let cluster = start(State::Leader).await;
        // The first poll appends the batch.
        let waiting = produce(cluster.replicas(1), 0, -1, batch(&["a"]));
        let (response, ()) = tokio::join!(biased; waiting, async { enter(&cluster, state) });
        assert_eq!(
            ErrorCode(response.error_code),
            expected,
            "wrong error code for a pending produce when the replica becomes {state:?}"
        );
    }
}

#[tokio::test]
async fn follower_fetch_is_delayed_while_the_leader_is_still_creating_the_partition_log() {
    let cluster = start(State::BeingCreated).await;
    let broker = cluster.replicas(1);
    let mut request = fetch_request(0, 0);
    (request.replica_state.replica_id, request.max_wait_ms) = (2, 600_000);
    tokio::time::pause();
    let fetched = pin!(broker.fetch(request, FETCH, LISTENER));
    assert!(timeout(Duration::from_millis(1), fetched).await.is_err());
}

#[tokio::test]
async fn alter_replica_log_dirs_returns_log_dir_not_found_for_an_unknown_directory() {
    let cluster = start(State::Leader).await;
    let error = alter(cluster.replicas(1), "/elsewhere").await;
    assert_eq!(error, ErrorCode::LOG_DIR_NOT_FOUND);
}
