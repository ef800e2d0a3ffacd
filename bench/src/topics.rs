//! Creates and deletes the benchmarks' topics, both loaded and idle.

use klamm_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use klamm_protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use klamm_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use klamm_testkit::Poll;

use crate::{Client, Result, check};

/// The replication factor.
pub(crate) const REPLICAS: usize = 3;
const TIMEOUT_MS: i32 = 120_000;

/// Creates a topic, and waits until all of its ISRs are full.
pub(crate) async fn create(client: &Client, name: &str, partitions: usize) -> Result<()> {
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.into(),
            num_partitions: i32::try_from(partitions).unwrap_or(i32::MAX),
            replication_factor: REPLICAS as i16,
            ..CreatableTopic::default()
        }],
        timeout_ms: TIMEOUT_MS,
        ..CreateTopicsRequest::default()
    };
    for topic in client.try_call(&request).await?.topics {
        check(name, topic.error_code, topic.error_message.as_deref())?;
    }
    in_sync(client, name, partitions, REPLICAS).await
}

/// Waits until every partition of a topic has a leader and an ISR of the given size.
pub(crate) async fn in_sync(
    client: &Client,
    name: &str,
    partitions: usize,
    replicas: usize,
) -> Result<()> {
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(name.into()),
            ..MetadataRequestTopic::default()
        }]),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    };
    let what = format!("ISRs of {replicas} in topic {name}");
    let response = crate::call_until(client, &request, Poll::default(), &what, |response| {
        let all = response.topics.iter().flat_map(|topic| &topic.partitions);
        let in_sync = all.filter(|one| one.leader_id >= 0 && one.isr_nodes.len() == replicas);
        in_sync.count() == partitions
    });
    response.await.map(drop)
}

pub(crate) async fn delete(client: &Client, name: &str) -> Result<()> {
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some(name.into()),
            ..DeleteTopicState::default()
        }],
        timeout_ms: TIMEOUT_MS,
        ..DeleteTopicsRequest::default()
    };
    for topic in client.try_call(&request).await?.responses {
        check(name, topic.error_code, topic.error_message.as_deref())?;
    }
    Ok(())
}
