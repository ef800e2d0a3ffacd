//! Detects recovery by polling every surviving node on an open connection, so that no client's
//! leader discovery or retry backoff is part of a measurement.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use klamm_harness::full_metadata_request;
use klamm_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use klamm_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use klamm_protocol::messages::metadata::MetadataResponsePartition;
use klamm_protocol::{ErrorCode, Request};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::testbed::{PARTITIONS, TOPIC};
use crate::{Client, Result};

/// The cluster-wide default that writes change.
const KEY: &str = "producer.id.expiration.ms";
const BROKER_RESOURCE: i8 = 4;
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until one of the controllers commits a write. Returns the value written.
pub(crate) async fn until_write_commits(controllers: &[Client]) -> Result<String> {
    // Repeating the current value might not append a record.
    static NEXT_VALUE: AtomicU64 = AtomicU64::new(100_000_000);
    let value = NEXT_VALUE.fetch_add(1, Ordering::Relaxed).to_string();
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: BROKER_RESOURCE,
            configs: vec![AlterableConfig {
                name: KEY.into(),
                value: Some(value.as_str().into()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    poll_any(controllers, request, |response| {
        response
            .responses
            .iter()
            .any(|result| result.error_code == 0)
    })
    .await?;
    Ok(value)
}

/// Waits until a node has applied the write of `value`.
pub(crate) async fn until_applied(node: &Client, value: &str) -> Result<()> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: BROKER_RESOURCE,
            configuration_keys: Some(vec![KEY.into()]),
            ..Default::default()
        }],
        ..Default::default()
    };
    poll(node, &request, |response| {
        let mut configs = response.results.iter().flat_map(|result| &result.configs);
        configs.any(|config| config.value.as_deref() == Some(value))
    })
    .await
}

/// Waits until the fencing of partition 0's preferred leader is committed.
///
/// A preferred election of that partition writes nothing: it is not needed before the fencing, and
/// not possible after it. Controllers respond only when the state that they read is committed.
pub(crate) async fn until_first_broker_is_fenced(controllers: &[Client]) -> Result<()> {
    let request = ElectLeadersRequest {
        topic_partitions: Some(vec![TopicPartitions {
            topic: TOPIC.into(),
            partitions: [0][..].into(),
            ..Default::default()
        }]),
        ..Default::default()
    };
    poll_any(controllers, request, |response| {
        let mut results = response
            .replica_election_results
            .iter()
            .flat_map(|topic| &topic.partition_result);
        results.any(|result| result.error_code == ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE.0)
    })
    .await
}

/// Waits until all `brokers` report a leader other than `failed` for every partition.
pub(crate) async fn until_leaders_leave(brokers: &[Client], failed: u32) -> Result<()> {
    for broker in brokers {
        let start = Instant::now();
        while !all_partitions(broker, |partition| {
            ![-1, failed as i32].contains(&partition.leader_id)
        })
        .await?
        {
            pause(start, "Metadata").await?;
        }
    }
    Ok(())
}

/// Whether a broker's Metadata response has all partitions, and all satisfy `condition`.
pub(crate) async fn all_partitions(
    broker: &Client,
    condition: impl Fn(&MetadataResponsePartition) -> bool,
) -> Result<bool> {
    let response = broker.try_call(&full_metadata_request()).await?;
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.filter(|partition| condition(partition)).count() == PARTITIONS)
}

/// Polls all `nodes` concurrently until one response is accepted.
async fn poll_any<R>(nodes: &[Client], request: R, accept: fn(&R::Response) -> bool) -> Result<()>
where
    R: Request<Response: Send> + Clone + Send + Sync + 'static,
{
    let mut polls = JoinSet::new();
    for node in nodes {
        let (node, request) = (node.clone(), request.clone());
        polls.spawn(async move { poll(&node, &request, accept).await });
    }
    polls.join_next().await.ok_or("no node to poll")??
}

async fn poll<R: Request>(
    node: &Client,
    request: &R,
    accept: impl Fn(&R::Response) -> bool,
) -> Result<()> {
    let start = Instant::now();
    while !accept(&node.try_call(request).await?) {
        pause(start, R::NAME).await?;
    }
    Ok(())
}

/// Sleeps for 1% of the time since `start`, at least 1 ms. This bounds both the measurement error
/// and the load on the nodes.
async fn pause(start: Instant, api: &str) -> Result<()> {
    if start.elapsed() > RECOVERY_TIMEOUT {
        return Err(format!("{api} showed no recovery within {RECOVERY_TIMEOUT:?}").into());
    }
    sleep((start.elapsed() / 100).max(Duration::from_millis(1))).await;
    Ok(())
}
