//! Old API versions and pagination, tested with raw requests.

use klamm_client::{NewTopic, ProducerRecord};
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, RequestCursor, TopicRequest,
};
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use klamm_protocol::records::{Batch, Batches, DecompressLimit};
use klamm_protocol::{BrokerId, ErrorCode, Request, Uuid};

use crate::fixture::Cluster;
use crate::fixture::clients::{create_topic, has_isr_size};

/// From this version on, an empty list requests no topics.
const EMPTY_MEANS_NONE: i16 = 1;

/// From this version on, a Fetch identifies topics by ID.
const WITH_TOPIC_IDS: i16 = 13;

pub(crate) fn named(name: &str) -> MetadataRequest {
    MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(name.into()),
            ..MetadataRequestTopic::default()
        }]),
        ..MetadataRequest::default()
    }
}

pub(crate) fn names(response: &MetadataResponse) -> Vec<&str> {
    let names = response.topics.iter().map(|topic| topic.name.as_deref());
    names.map(Option::unwrap).collect()
}

fn codes(topic: &MetadataResponseTopic) -> Vec<ErrorCode> {
    let partitions = topic.partitions.iter();
    partitions
        .map(|partition| ErrorCode(partition.error_code))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metadata_api_version_returns_the_correct_brokers_topics_and_errors() {
    let mut cluster = Cluster::start_dedicated(0).await;
    cluster.set("auto.create.topics.enable", "false");
    cluster.add(1).await;
    cluster.add(2).await;
    cluster.create(1, "both", &[1, 2]).await;
    cluster.create(1, "second", &[2]).await;
    cluster.wait_for(1, "both", has_isr_size(2)).await;
    cluster.kill(2).await;
    cluster
        .wait_for(1, "both", |it| it.isr == [BrokerId(1)])
        .await;
    let connection = cluster.connect(1).await;
    let second = DescribeTopicPartitionsRequest {
        topics: vec![TopicRequest {
            name: "second".into(),
            ..TopicRequest::default()
        }],
        response_partition_limit: 1,
        ..DescribeTopicPartitionsRequest::default()
    };
    let response = connection.call_version(0, &second).await;
    let partition = &response.topics[0].partitions[0];
    let code = ErrorCode(partition.error_code);
    assert_eq!((partition.leader_id, code), (-1, ErrorCode::NONE));
    for version in MetadataRequest::STABLE.min..=MetadataRequest::STABLE.max {
        let response = connection.call_version(version, &named("both")).await;
        assert_eq!(
            response.brokers.len(),
            1,
            "wrong broker count in Metadata v{version}"
        );
        assert_eq!(
            names(&response),
            ["both"],
            "wrong topics in Metadata v{version}"
        );
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.leader_id, &*partition.isr_nodes), (1, &[1][..]));
        // Version 0 clients assume that every listed replica is reachable.
        let (replicas, code): (&[i32], _) = match version {
            0 => (&[1], ErrorCode::REPLICA_NOT_AVAILABLE),
            _ => (&[1, 2], ErrorCode::NONE),
        };
        assert_eq!(
            &*partition.replica_nodes, replicas,
            "wrong replicas in Metadata v{version}"
        );
        assert_eq!(
            codes(&response.topics[0]),
            [code],
            "wrong partition error code in Metadata v{version}"
        );

        let response = connection.call_version(version, &named("second")).await;
        assert_eq!(response.topics[0].partitions[0].leader_id, -1);
        let expected = [ErrorCode::LEADER_NOT_AVAILABLE];
        assert_eq!(
            codes(&response.topics[0]),
            expected,
            "wrong error code for a leaderless partition in Metadata v{version}"
        );

        let response = connection.call_version(version, &named("unknown")).await;
        let code = ErrorCode(response.topics[0].error_code);
        assert_eq!(code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);

        let empty = MetadataRequest {
            topics: Some(Vec::new()),
            ..MetadataRequest::default()
        };
        let response = connection.call_version(version, &empty).await;
        let expected: &[&str] = match version {
            ..EMPTY_MEANS_NONE => &["both", "second"],
            _ => &[],
        };
        assert_eq!(
            names(&response),
            expected,
            "wrong topics for an empty topic list in Metadata v{version}"
        );
        if version >= EMPTY_MEANS_NONE {
            let all = MetadataRequest {
                topics: None,
                ..MetadataRequest::default()
            };
            let response = connection.call_version(version, &all).await;
            assert_eq!(
                names(&response),
                ["both", "second"],
                "wrong topics for a null topic list in Metadata v{version}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_request_with_a_topic_id_ignores_the_topic_name() {
    let cluster = Cluster::start_dedicated(1).await;
    cluster.create(1, "orders", &[1]).await;
    cluster.create(1, "other", &[1]).await;
    let connection = cluster.connect(1).await;
    let orders = connection.call_version(12, &named("orders")).await.topics[0].topic_id;
    for version in 10..=MetadataRequest::STABLE.max {
        let no_name = (version < 12).then_some("");
        for name in [None, Some(""), Some("other")] {
            for (topic_id, error, expected) in [
                (orders, ErrorCode::NONE, Some("orders")),
                (
                    Uuid::from_bytes([9; 16]),
                    ErrorCode::UNKNOWN_TOPIC_ID,
                    no_name,
                ),
            ] {
                let request = MetadataRequest {
                    topics: Some(vec![MetadataRequestTopic {
                        name: name.map(Into::into),
                        topic_id,
                        ..MetadataRequestTopic::default()
                    }]),
                    ..MetadataRequest::default()
                };
                let topic = &connection.call_version(version, &request).await.topics[0];
                assert_eq!(
                    (
                        topic.topic_id,
                        ErrorCode(topic.error_code),
                        topic.name.as_deref()
                    ),
                    (topic_id, error, expected),
                    "wrong topic id lookup result in Metadata v{version} with name {name:?}"
                );
            }
        }
    }
}

/// Every advertised Fetch version returns records, and errors for unknown partitions.
#[tokio::test(flavor = "multi_thread")]
async fn every_fetch_api_version_returns_records_and_reports_unknown_topics() {
    let cluster = Cluster::start_dedicated(1).await;
    cluster.create(1, "orders", &[1]).await;
    let producer = cluster.producer().await;
    let record = ProducerRecord::new("orders").partition(0).value("a");
    producer.send(record).await.unwrap().await.unwrap();
    producer.close().await;
    let connection = cluster.connect(1).await;
    let response = connection
        .call_version(MetadataRequest::STABLE.max, &named("orders"))
        .await;
    let orders = response.topics[0].topic_id;
    let advertised = connection
        .call_version(4, &ApiVersionsRequest::default())
        .await;
    let mut advertised = advertised.api_keys.iter();
    let range = advertised.find(|api| api.api_key == FetchRequest::KEY.0);
    let range = range.unwrap();
    assert!(range.min_version < WITH_TOPIC_IDS && range.max_version > WITH_TOPIC_IDS);
    for version in range.min_version..=range.max_version {
        let fetch = |name: &str, topic_id: Uuid| FetchRequest {
            max_wait_ms: 0,
            topics: vec![FetchTopic {
                topic: name.into(),
                topic_id,
                partitions: vec![FetchPartition {
                    partition_max_bytes: 1 << 20,
                    ..FetchPartition::default()
                }],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        };
        let response = connection
            .call_version(version, &fetch("orders", orders))
            .await;
        let topic = &response.responses[0];
        let (name, id) = match version {
            ..WITH_TOPIC_IDS => ("orders", Uuid::ZERO),
            _ => ("", orders),
        };
        assert_eq!(
            (&*topic.topic, topic.topic_id),
            (name, id),
            "wrong topic name or id in Fetch v{version}"
        );
        let actual = &topic.partitions[0];
        let code = ErrorCode(actual.error_code);
        assert_eq!((code, actual.high_watermark), (ErrorCode::NONE, 1));
        let batch = Batches::new(actual.records.clone().unwrap()).next();
        let Some(Ok(Batch::V2(batch))) = batch else {
            panic!("expected a v2 record batch in Fetch v{version}, got {batch:?}");
        };
        let records = batch.records(DecompressLimit::DEFAULT).unwrap();
        let values = records
            .iter()
            .map(|record| record.unwrap().value().map(<[u8]>::to_vec));
        assert_eq!(
            values.collect::<Vec<_>>(),
            [Some(b"a".to_vec())],
            "wrong records in Fetch v{version}"
        );

        let response = connection
            .call_version(version, &fetch("unknown", Uuid::from_bytes([9; 16])))
            .await;
        let expected = match version {
            ..WITH_TOPIC_IDS => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            _ => ErrorCode::UNKNOWN_TOPIC_ID,
        };
        let code = ErrorCode(response.responses[0].partitions[0].error_code);
        assert_eq!(
            code, expected,
            "wrong error code for an unknown topic in Fetch v{version}"
        );
    }
}

/// For any page size, the combined pages equal an unpaginated response.
#[tokio::test(flavor = "multi_thread")]
async fn describe_topic_partitions_pages_add_up_to_the_full_response() {
    let cluster = Cluster::start_dedicated(1).await;
    let sizes = [("a", 3), ("b", 1), ("c", 4)];
    let admin = cluster.admin(1).await;
    for (name, partitions) in sizes {
        create_topic(&admin, NewTopic::new(name, partitions, 1)).await;
    }
    let connection = cluster.connect(1).await;
    let all: Vec<(String, i32)> = sizes
        .into_iter()
        .flat_map(|(name, partitions)| (0..partitions).map(move |index| (name.to_owned(), index)))
        .collect();
    let requested: [&[&str]; 2] = [&[], &["c", "a", "b", "a"]];
    for names in requested {
        for limit in 1..=9 {
            let topics = names.iter().map(|name| TopicRequest {
                name: (*name).into(),
                ..TopicRequest::default()
            });
            let mut request = DescribeTopicPartitionsRequest {
                topics: topics.collect(),
                response_partition_limit: limit,
                ..DescribeTopicPartitionsRequest::default()
            };
            let mut actual = Vec::new();
            loop {
                let page = connection.call_version(0, &request).await;
                let before = actual.len();
                for topic in &page.topics {
                    assert_eq!(ErrorCode(topic.error_code), ErrorCode::NONE);
                    let name = topic.name.as_deref().unwrap();
                    let indexes = topic
                        .partitions
                        .iter()
                        .map(|partition| partition.partition_index);
                    actual.extend(indexes.map(|index| (name.to_owned(), index)));
                }
                assert!(
                    actual.len() - before <= limit as usize,
                    "the page exceeds the partition limit: {page:?}"
                );
                let Some(next) = page.next_cursor.clone() else {
                    break;
                };
                assert!(
                    actual.len() > before,
                    "a page with a next cursor must not be empty: {page:?}"
                );
                request.cursor = Some(RequestCursor {
                    topic_name: next.topic_name,
                    partition_index: next.partition_index,
                    ..RequestCursor::default()
                });
            }
            assert_eq!(
                actual, all,
                "wrong partitions for topics {names:?} with a page size of {limit}"
            );
        }
    }
}
