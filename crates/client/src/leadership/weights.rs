//! Computes partition weights for leader balancing. A weight is the partition's log size or write
//! rate, obtained from its leader.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::Cluster;
use klamm_protocol::BrokerId;
use klamm_protocol::messages::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use tokio::task::JoinSet;

use super::LeadershipError;
use crate::call::{Call, Effect, Verdict};
use crate::client::Route;
use crate::types::by_topic;
use crate::{Admin, ClientError, PartitionError, TopicPartition};

/// The ListOffsets timestamp that stands for the end of the log.
const LATEST: i64 = -1;

pub(super) type Samples = BTreeMap<TopicPartition, i64>;

/// Sets each partition's weight to the size of its leader's log in bytes.
pub async fn weigh_by_size(admin: &Admin, cluster: &mut Cluster) -> Result<(), LeadershipError> {
    let sizes = sample_leaders(admin, cluster, log_sizes).await?;
    set_weights(cluster, |id| sizes.get(id).copied())
}

/// Sets each partition's weight to the number of records appended to it during `interval`.
pub async fn weigh_by_rate(
    admin: &Admin,
    cluster: &mut Cluster,
    interval: Duration,
) -> Result<(), LeadershipError> {
    let first = sample_leaders(admin, cluster, end_offsets).await?;
    tokio::time::sleep(interval).await;
    let second = sample_leaders(admin, cluster, end_offsets).await?;
    set_weights(cluster, |id| {
        Some(second.get(id)?.saturating_sub(*first.get(id)?))
    })
}

fn set_weights(
    cluster: &mut Cluster,
    weigh: impl Fn(&TopicPartition) -> Option<i64>,
) -> Result<(), LeadershipError> {
    for (name, topic) in &mut cluster.topics {
        for partition in topic
            .partitions
            .iter_mut()
            .filter(|state| state.leader.is_some())
        {
            let id = TopicPartition::new(name.clone(), partition.index);
            let missing = || {
                LeadershipError::unreadable(
                    format!("the weight of {id}"),
                    "its leader does not report it",
                )
            };
            partition.weight = weigh(&id).ok_or_else(missing)?.max(0).unsigned_abs();
        }
    }
    Ok(())
}

/// Runs `query` concurrently on every broker that leads a partition. Each call receives the sorted
/// list of partitions that the broker leads.
async fn sample_leaders<F>(
    admin: &Admin,
    cluster: &Cluster,
    query: impl Fn(Admin, Call, Vec<TopicPartition>) -> F,
) -> Result<Samples, LeadershipError>
where
    F: Future<Output = Result<Samples, LeadershipError>> + Send + 'static,
{
    let mut led: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
    for (name, _, partition) in cluster.partitions() {
        if let Some(leader) = partition.leader {
            led.entry(leader)
                .or_default()
                .push(TopicPartition::new(name.clone(), partition.index));
        }
    }

    let queries = led.into_iter().map(|(leader, partitions)| {
        let call = Call::new(Route::Node(leader), Effect::Read, admin.deadline(None));
        query(admin.clone(), call, partitions)
    });

    let mut samples = Samples::new();
    for result in queries.collect::<JoinSet<_>>().join_all().await {
        samples.extend(result?);
    }
    Ok(samples)
}

pub(super) async fn log_sizes(
    admin: Admin,
    call: Call,
    led: Vec<TopicPartition>,
) -> Result<Samples, LeadershipError> {
    let topics: Vec<_> = led
        .chunk_by(|a, b| a.topic == b.topic)
        .map(|names| DescribableLogDirTopic {
            topic: names[0].topic.clone(),
            partitions: names.iter().map(|name| name.partition.0).collect(),
            ..Default::default()
        })
        .collect();
    let request = |_version, _timeout_ms| DescribeLogDirsRequest {
        topics: Some(topics.clone()),
        ..Default::default()
    };
    let reply = call
        .make(&admin.client, request, |_, response| {
            Verdict::of(response.error_code)
        })
        .await?;
    ClientError::check::<DescribeLogDirsRequest>(&reply.server, reply.response.error_code, None)?;

    let mut sizes = Samples::new();
    for topic in reply.response.results.iter().flat_map(|dir| &dir.topics) {
        for log in topic.partitions.iter().filter(|log| !log.is_future_key) {
            let id = TopicPartition::new(topic.name.clone(), log.partition_index);
            if led.binary_search(&id).is_ok() {
                sizes.insert(id, log.partition_size);
            }
        }
    }
    Ok(sizes)
}

async fn end_offsets(
    admin: Admin,
    call: Call,
    led: Vec<TopicPartition>,
) -> Result<Samples, LeadershipError> {
    let request = |_version, timeout_ms| {
        let lookup = |partition_index, timestamp| ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        };
        let topics = by_topic(led.iter().map(|id| (id, LATEST)), lookup)
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopic {
                name,
                partitions,
                ..Default::default()
            });
        ListOffsetsRequest {
            replica_id: -1,
            topics: topics.collect(),
            timeout_ms,
            ..Default::default()
        }
    };

    // A new leader returns retriable errors until its high watermark has caught up.
    let reply = call.make(&admin.client, request, |_version, response| {
        let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
        results
            .find(|result| result.error_code != 0)
            .map_or(Verdict::Take, |result| Verdict::of(result.error_code))
    });

    let mut offsets = Samples::new();
    for topic in reply.await?.response.topics {
        for result in topic.partitions {
            let id = TopicPartition::new(topic.name.clone(), result.partition_index);
            PartitionError::check(result.error_code, None).map_err(|error| {
                LeadershipError::unreadable(format!("the offsets of {id}"), error)
            })?;
            offsets.insert(id, result.offset);
        }
    }
    Ok(offsets)
}
