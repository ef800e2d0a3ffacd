use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest};
use klamm_protocol::messages::describe_quorum::DescribeQuorumRequest;
use klamm_protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, RequestCursor, TopicRequest,
};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

use super::apis::Handler;
use super::cluster::{Cluster, DEFAULT_BACKOFF_MS, FIRST_RETAINED, SharedCluster, Spec, Status};
use super::command::{Command, Wait};

const SPEC: Spec = Spec {
    brokers: 3,
    empty_brokers: 0,
    is_aged: false,
    is_untidy: false,
    disks: 1,
    partitions: 2_010,
    has_growing_logs: false,
    backoff_ms: DEFAULT_BACKOFF_MS,
};
const TOPIC: &str = "service-00001.events";

fn cluster() -> SharedCluster {
    Cluster::new(SPEC, &[0; 3], 0).into()
}

#[test]
fn success_without_an_effect_fails() {
    let cluster = Cluster::new(SPEC, &[0; 3], 0);
    let led = cluster.partitions().filter(|it| it.leader == 1).count();
    let wait = Wait {
        lead_in: Duration::ZERO,
        window: Duration::ZERO,
    };
    for (command, expected) in [
        (Command::Check, "offset was not read"),
        (Command::Drain, "found 0 elections"),
        (Command::Elect, "found 0 elections"),
        (Command::Roll(wait), "found 0 elections"),
    ] {
        let error = command.verify(&cluster, led).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn balance_without_an_effect_fails() {
    let spec = Spec {
        has_growing_logs: true,
        ..SPEC
    };
    let cluster = Cluster::new(spec, &[0; 3], 0);
    let error = Command::Balance.verify(&cluster, 0).unwrap_err();
    assert!(error.to_string().contains("times the mean"), "{error}");
}

#[test]
fn only_moves_look_up_timestamps() {
    for (command, compares_logs) in [
        (Command::Check, false),
        (Command::Ready, false),
        (Command::Drain, true),
        (Command::Elect, true),
    ] {
        assert_eq!(command.verify_lookups(1).is_ok(), compares_logs);
        assert_eq!(command.verify_lookups(0).is_err(), compares_logs);
    }
}

#[test]
fn a_fifth_of_the_replicas_start_later_without_a_gap() {
    let cluster = cluster();
    let offsets = |broker, timestamp| {
        let partition = |partition_index| ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        };
        let request = ListOffsetsRequest {
            replica_id: -2,
            topics: vec![ListOffsetsTopic {
                name: TOPIC.into(),
                partitions: (0..20).map(partition).collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = request.handle(&cluster, broker).ok()?;
        let partitions = response.topics[0].partitions.iter();
        Some(Vec::from_iter(partitions.map(|found| found.offset)))
    };
    let lookups = || cluster.read().lookups.load(Ordering::Relaxed);

    let starts = [1, 2, 3]
        .map(|broker| offsets(broker, -2).unwrap())
        .concat();
    let late = starts.iter().filter(|&&start| start >= FIRST_RETAINED);
    assert_eq!((late.count(), lookups()), (starts.len() / 5, 0));

    let yesterday = cluster.read().unix_ms() - 86_400_000;
    assert_eq!(offsets(1, yesterday), Some(vec![FIRST_RETAINED; 20]));
    assert_eq!(lookups(), 20);
    assert_eq!(offsets(1, 0), None);
}

#[test]
fn pages_have_each_partition_once() {
    let cluster = cluster();
    for (names, limit, pages, partitions) in [
        (&[][..], 7, 288, 2_010),
        (&[], 20, 101, 2_010),
        (&[], i32::MAX, 2, 2_010),
        (&["service-00100.events", "absent", TOPIC], 15, 2, 30),
    ] {
        let topic = |&name: &&str| TopicRequest {
            name: name.into(),
            ..Default::default()
        };
        let mut request = DescribeTopicPartitionsRequest {
            topics: names.iter().map(topic).collect(),
            response_partition_limit: limit,
            ..Default::default()
        };
        let mut found = Vec::new();
        for page in 1..=pages {
            let response = request.clone().handle(&cluster, 1).unwrap();
            for topic in response.topics {
                found.extend(
                    topic
                        .partitions
                        .iter()
                        .map(|it| (topic.name.clone(), it.partition_index)),
                );
            }
            assert_eq!(response.next_cursor.is_none(), page == pages);
            request.cursor = response.next_cursor.map(|it| RequestCursor {
                topic_name: it.topic_name,
                partition_index: it.partition_index,
                ..Default::default()
            });
        }
        assert_eq!(found.len(), partitions);
        assert!(found.is_sorted_by(|a, b| a < b));
    }
}

#[test]
fn log_dirs_follow_the_topic_list() {
    let named = DescribableLogDirTopic {
        topic: TOPIC.into(),
        partitions: [0, 19, 20].into_iter().collect(),
        ..Default::default()
    };
    for (topics, expected) in [(None, 2_010), (Some(vec![]), 0), (Some(vec![named]), 2)] {
        let request = DescribeLogDirsRequest {
            topics,
            ..Default::default()
        };
        let directory = &request.handle(&cluster(), 1).unwrap().results[0];
        assert_eq!(
            directory
                .topics
                .iter()
                .flat_map(|it| &it.partitions)
                .count(),
            expected
        );
    }
}

#[test]
fn offsets_check_the_epoch_and_the_leader() {
    let cluster = cluster();
    let [stopped, leader, follower] = cluster.read().topics[1].partitions[0].replicas;
    cluster.write().set_status(stopped, Status::Down);
    for (broker, replica_id, current_leader_epoch, expected) in [
        (leader, -1, 1, ErrorCode::NONE),
        (leader, -1, 0, ErrorCode::FENCED_LEADER_EPOCH),
        (follower, -1, 1, ErrorCode::NOT_LEADER_OR_FOLLOWER),
        (follower, -2, -1, ErrorCode::NONE),
        (follower, -2, 2, ErrorCode::UNKNOWN_LEADER_EPOCH),
    ] {
        let partitions = vec![ListOffsetsPartition {
            current_leader_epoch,
            timestamp: -1,
            ..Default::default()
        }];
        let topics = vec![ListOffsetsTopic {
            name: TOPIC.into(),
            partitions,
            ..Default::default()
        }];
        let request = ListOffsetsRequest {
            replica_id,
            topics,
            ..Default::default()
        };
        let response = request.handle(&cluster, broker).unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, expected.0);
    }
}

#[test]
fn features_epoch_is_the_last_metadata_offset() {
    let cluster = cluster();
    let epoch = || {
        ApiVersionsRequest::default()
            .handle(&cluster, 1)
            .unwrap()
            .finalized_features_epoch
    };
    let initial = epoch();
    cluster.write().set_status(2, Status::Down);
    let changed = epoch();
    let quorum = DescribeQuorumRequest::default()
        .handle(&cluster, 1)
        .unwrap();
    assert!(changed > initial);
    assert!((changed..=epoch()).contains(&(quorum.topics[0].partitions[0].high_watermark - 1)));
}
