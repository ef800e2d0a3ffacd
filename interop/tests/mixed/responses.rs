//! Compares the responses of brokers in the same cluster.

use std::fmt::Debug;
use std::time::Duration;

use klamm_harness::{Cluster, Wire, poll};
use klamm_protocol::Request;
use klamm_protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicRequest,
};
use klamm_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};

use crate::{KLAMM, TOPIC};

const DEADLINE: Duration = Duration::from_secs(120);
/// An Apache Kafka broker.
pub(crate) const APACHE: i32 = 1;

/// Apache Kafka's broker and klamm's respond identically in every version while broker 2 is down.
pub(crate) fn assert_equal(cluster: &Cluster) {
    for version in MetadataRequest::STABLE.min..=MetadataRequest::STABLE.max {
        for topics in [vec![TOPIC, "alone"], vec!["nowhere"], vec!["no name:"]] {
            let query = MetadataRequest {
                topics: Some(topics.into_iter().map(named).collect()),
                ..MetadataRequest::default()
            };
            assert_same_response(cluster, version, &query, plain);
        }
        let none = MetadataRequest {
            topics: Some(Vec::new()),
            ..MetadataRequest::default()
        };
        assert_same_response(cluster, version, &none, plain);
    }
    for limit in [1, 3, 4, 100] {
        let query = DescribeTopicPartitionsRequest {
            topics: [TOPIC, "alone", "nowhere"].map(wanted).to_vec(),
            response_partition_limit: limit,
            ..DescribeTopicPartitionsRequest::default()
        };
        assert_same_response(
            cluster,
            0,
            &query,
            |response: DescribeTopicPartitionsResponse| response,
        );
    }
}

fn named(topic: &str) -> MetadataRequestTopic {
    MetadataRequestTopic {
        name: Some(topic.into()),
        ..MetadataRequestTopic::default()
    }
}

fn wanted(topic: &str) -> TopicRequest {
    TopicRequest {
        name: topic.into(),
        ..TopicRequest::default()
    }
}

/// Apache Kafka's brokers report any broker as the controller, and list brokers in any order.
fn plain(mut response: MetadataResponse) -> MetadataResponse {
    response.controller_id = 0;
    response.brokers.sort_by_key(|broker| broker.node_id);
    response
        .topics
        .sort_by(|one, other| one.name.cmp(&other.name));
    for topic in &mut response.topics {
        topic
            .partitions
            .sort_by_key(|partition| partition.partition_index);
    }
    response
}

/// Queries both brokers until they agree: metadata reaches them at different times.
pub(crate) fn assert_same_response<R: Request, T: PartialEq + Debug>(
    cluster: &Cluster,
    version: i16,
    request: &R,
    plain: impl Fn(R::Response) -> T,
) {
    let mut responses = Vec::new();
    let equal = poll(DEADLINE).until_blocking("equality", || {
        let call = |broker| plain(call(cluster, broker, version, request));
        responses = [APACHE, KLAMM].map(call).into();
        responses[0] == responses[1]
    });
    assert!(
        equal.is_ok(),
        "{} v{version} responses differ (Apache Kafka, klamm): {responses:#?}",
        R::KEY
    );
}

/// Sends the request to one broker.
pub(crate) fn call<R: Request>(
    cluster: &Cluster,
    broker: i32,
    version: i16,
    request: &R,
) -> R::Response {
    Wire::connect(&cluster.broker(broker.unsigned_abs())).call(version, request)
}
