//! Computes partition weights for leader balancing. A weight is the partition's log size or write
//! rate, obtained from its leader.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::{Cluster, LoadUnit, View};
use klamm_protocol::BrokerId;
use klamm_protocol::messages::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest};
use tokio::task::JoinSet;

use super::read::view::list_brokers;
use super::{LeadershipError, sample_traffic};
use crate::call::{Call, Effect, Verdict};
use crate::client::Route;
use crate::{Admin, ClientError, TopicPartition};

pub(super) type Samples = BTreeMap<TopicPartition, i64>;

/// Sets each partition's weight to the size of its leader's log in bytes.
pub async fn weigh_by_size(admin: &Admin, cluster: &mut Cluster) -> Result<(), LeadershipError> {
    let mut requests = JoinSet::new();
    for (leader, partitions) in led_partitions(cluster) {
        let mut call = Call::new(Route::Node(leader), Effect::Read, admin.deadline(None));
        call.is_polled = true;
        let admin = admin.clone();
        requests.spawn(async move { log_sizes(&admin, call, &partitions).await });
    }

    let mut sizes = Samples::new();
    for result in requests.join_all().await {
        sizes.extend(result?);
    }
    set_weights(cluster, |id| sizes.get(id).copied())
}

/// Sets each partition's weight to the number of records appended to it during `interval`.
///
/// Unlike [`sample_traffic`], this assumes that every leader works.
pub async fn weigh_by_rate(
    admin: &Admin,
    cluster: &mut Cluster,
    interval: Duration,
) -> Result<(), LeadershipError> {
    let view = View::new(list_brokers(admin).await?);
    let sample = sample_traffic(admin, &view, cluster, LoadUnit::Records, interval).await?;
    let load = sample.require_complete()?;

    set_weights(cluster, |id| {
        let rate = load.rate(&id.topic, id.partition.0)?;
        Some((rate.whole * interval.as_secs_f64()).round() as i64)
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

/// Returns the sorted partitions of each broker that leads any.
pub(super) fn led_partitions(cluster: &Cluster) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
    let mut led: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, _, partition) in cluster.partitions() {
        if let Some(leader) = partition.leader {
            led.entry(leader)
                .or_default()
                .push(TopicPartition::new(name.clone(), partition.index));
        }
    }
    led
}

/// Reads the sizes of the sorted partitions in `led`. A log that the broker lacks is left out.
pub(super) async fn log_sizes(
    admin: &Admin,
    call: Call,
    led: &[TopicPartition],
) -> Result<Samples, ClientError> {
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
