//! Computes partition weights for leader balancing. A weight is the partition's log size or write
//! rate, obtained from its leader.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::{Cluster, LoadUnit, View};
use klamm_protocol::BrokerId;
use klamm_protocol::messages::describe_log_dirs::DescribableLogDirTopic;

use super::read::view::{Brokers, describe_log_dirs, list_brokers};
use super::{LeadershipError, sample_traffic};
use crate::{Admin, ClientError, TopicPartition};

pub(super) type Samples = BTreeMap<TopicPartition, u64>;

/// Sets each partition's weight to the size of its leader's log in bytes.
///
/// This assumes that every leader works; see [`require_readable_logs`](super::require_readable_logs).
pub async fn weigh_by_size(admin: &Admin, cluster: &mut Cluster) -> Result<(), LeadershipError> {
    let view = View::new(list_brokers(admin).await?);
    let led = led_partitions(cluster);
    let mut brokers = Brokers::responding(admin, &view);
    brokers.addresses.retain(|id, _| led.contains_key(id));

    let requests = brokers.spawn(|id, broker| {
        let partitions = led[&id].clone();
        async move { log_sizes(&broker, &partitions).await }
    });
    let mut sizes = Samples::new();
    for (_, result) in requests.join_all().await {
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
        Some((rate.whole * interval.as_secs_f64()).round() as u64)
    })
}

fn set_weights(
    cluster: &mut Cluster,
    weigh: impl Fn(&TopicPartition) -> Option<u64>,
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
            partition.weight = weigh(&id).ok_or_else(missing)?;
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

/// Reads the sizes of the sorted partitions in `led` through a client that is pinned to their
/// broker. A log that the broker lacks is left out.
pub(super) async fn log_sizes(
    broker: &Admin,
    led: &[TopicPartition],
) -> Result<Samples, ClientError> {
    let topics = led
        .chunk_by(|a, b| a.topic == b.topic)
        .map(|names| DescribableLogDirTopic {
            topic: names[0].topic.clone(),
            partitions: names.iter().map(|name| name.partition.0).collect(),
            ..Default::default()
        })
        .collect();
    let dirs = describe_log_dirs(broker, Some(topics)).await?;

    Ok(dirs
        .into_iter()
        .flat_map(|dir| dir.replicas)
        .map(|((topic, index), size)| (TopicPartition::new(topic, index), size))
        .filter(|(id, _)| led.binary_search(id).is_ok())
        .collect())
}
