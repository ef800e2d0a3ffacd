//! Finds the replicas to which a replication throttle applies. Kafka copies them in bursts, with
//! pauses of ten seconds or more, so their standing still is no sign of a fault.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::links::{Behind, Links};
use crate::{Admin, ClientError, ConfigEntry, ConfigResource, DescribeConfigsOptions, ItemError};

/// The topic config that lists the throttled replicas, and the broker config with their rate.
struct Keys {
    replicas: &'static str,
    rate: &'static str,
}

const LEADER: Keys = Keys {
    replicas: "leader.replication.throttled.replicas",
    rate: "leader.replication.throttled.rate",
};
const FOLLOWER: Keys = Keys {
    replicas: "follower.replication.throttled.replicas",
    rate: "follower.replication.throttled.rate",
};

/// The configs of the resources that could be read.
type Configs = BTreeMap<ConfigResource, BTreeMap<SmallString, ConfigEntry>>;

/// Marks the throttled replicas among those that `select` accepts, and returns their brokers. If
/// a topic's configuration cannot be read, its replicas outside the ISR prove nothing, and are
/// removed.
pub(super) async fn mark(
    admin: &Admin,
    links: &mut Links,
    select: fn(&Behind) -> bool,
) -> BTreeSet<BrokerId> {
    let selected = Vec::from_iter(links.replicas().filter(|(_, replica)| select(replica)));
    let topics = BTreeSet::from_iter(selected.iter().map(|(_, it)| &it.partition.topic));
    let topics = Vec::from_iter(topics.into_iter().cloned().map(ConfigResource::topic));
    let keys = only([LEADER.replicas, FOLLOWER.replicas]);
    let lists = readable(admin.poll_topic_configs(&topics, &keys).await);

    // A reassignment often leaves its lists behind. They have no effect without a rate.
    let has_list = (lists.values().flat_map(BTreeMap::values))
        .any(|it| it.value.as_ref().is_some_and(|list| !list.is_empty()));
    let ends = selected
        .iter()
        .flat_map(|(link, _)| [link.leader, link.follower]);
    let ends = BTreeSet::from_iter(ends.filter(|_| has_list));
    let ends = Vec::from_iter(ends.into_iter().map(ConfigResource::broker));
    let keys = only([LEADER.rate, FOLLOWER.rate]);
    let rates = readable(admin.describe_configs(&ends, &keys).await);

    let mut brokers = BTreeSet::new();
    for (link, replicas) in &mut links.behind {
        replicas.retain_mut(|replica| {
            let topic = ConfigResource::topic(replica.partition.topic.clone());
            let Some(configs) = lists.get(&topic) else {
                return replica.is_in_sync || !select(replica);
            };
            let throttles = |keys: &Keys, broker: BrokerId| {
                let entry = format!("{}:{broker}", replica.partition.partition.0);
                let list = configs
                    .get(keys.replicas)
                    .and_then(|it| it.value.as_deref());
                let mut entries = list.unwrap_or_default().split(',').map(str::trim);
                entries.any(|it| it == "*" || it == entry) && may_have_rate(&rates, broker, keys)
            };
            // A leader never throttles a member of the ISR.
            if select(replica)
                && (throttles(&FOLLOWER, link.follower)
                    || !replica.is_in_sync && throttles(&LEADER, link.leader))
            {
                replica.is_throttled = true;
                brokers.insert(link.follower);
            }
            true
        });
    }
    brokers
}

fn may_have_rate(rates: &Configs, broker: BrokerId, keys: &Keys) -> bool {
    let is_limit = |rate: &ConfigEntry| rate.value.as_deref().map(str::parse) != Some(Ok(i64::MAX));
    let configs = rates.get(&ConfigResource::broker(broker));
    configs.is_none_or(|configs| configs.get(keys.rate).is_some_and(is_limit))
}

fn only(keys: [&'static str; 2]) -> DescribeConfigsOptions {
    DescribeConfigsOptions {
        keys: Some(keys.map(SmallString::from).to_vec()),
        ..Default::default()
    }
}

fn readable<T>(
    described: Result<BTreeMap<ConfigResource, Result<T, ItemError>>, ClientError>,
) -> BTreeMap<ConfigResource, T> {
    let described = described.into_iter().flatten();
    let readable = described.filter_map(|(resource, configs)| Some((resource, configs.ok()?)));
    readable.collect()
}
