//! Reads the log sizes of partitions from their leaders, as weights for a balance.

use std::collections::BTreeMap;

use klamm_plan::{Cluster, View};
use klamm_protocol::BrokerId;
use klamm_protocol::messages::describe_log_dirs::DescribableLogDirTopic;

use super::LeadershipError;
use super::read::view::{Brokers, describe_log_dirs, list_brokers};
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
            partition.weight = *sizes.get(&id).ok_or_else(missing)?;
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
