//! Finds the replicas to which a replication throttle applies. Kafka copies them in bursts, with
//! pauses of ten seconds or more, so their standing still is no sign of a fault.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::links::{Behind, Links};
use crate::{Admin, ConfigResource, DescribeConfigsOptions};

const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// Marks the throttled replicas among those that `select` accepts, and returns their brokers. If
/// a topic's configuration cannot be read, its replicas outside the ISR prove nothing, and are
/// removed.
pub(super) async fn mark(
    admin: &Admin,
    links: &mut Links,
    select: fn(&Behind) -> bool,
) -> BTreeSet<BrokerId> {
    let selected = links.replicas().filter(|(_, replica)| select(replica));
    let topics = BTreeSet::from_iter(selected.map(|(_, it)| it.partition.topic.clone()));
    let topics: Vec<_> = topics.into_iter().map(ConfigResource::topic).collect();
    let options = DescribeConfigsOptions {
        keys: Some(vec![LEADER_REPLICAS.into(), FOLLOWER_REPLICAS.into()]),
        ..Default::default()
    };
    let described = admin.describe_configs(&topics, &options).await;
    let described = described.unwrap_or_default();
    let mut brokers = BTreeSet::new();
    for (link, replicas) in &mut links.behind {
        replicas.retain_mut(|replica| {
            let topic = ConfigResource::topic(replica.partition.topic.clone());
            let Some(Ok(configs)) = described.get(&topic) else {
                return replica.is_in_sync || !select(replica);
            };
            let lists = |key: &str, broker: BrokerId| {
                let entry = format!("{}:{broker}", replica.partition.partition.0);
                let list = configs.get(key).and_then(|it| it.value.as_deref());
                let mut entries = list.unwrap_or_default().split(',').map(str::trim);
                entries.any(|it| it == "*" || it == entry)
            };
            if select(replica)
                && (lists(LEADER_REPLICAS, link.leader) || lists(FOLLOWER_REPLICAS, link.follower))
            {
                replica.is_throttled = true;
                brokers.insert(link.follower);
            }
            true
        });
    }
    brokers
}
