//! Finds the replicas to which a replication throttle applies. Kafka copies them in bursts, with
//! pauses of ten seconds or more, so their standing still is no sign of a fault.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::links::{Behind, Link, Links};
use crate::leadership::read::view::settings::{FOLLOWER_RATE, LEADER_RATE, is_limit};
use crate::{
    Admin, ClientError, ConfigEntry, ConfigResource, DescribeConfigsOptions, ItemError,
    TopicPartition,
};

/// The topic config that lists the throttled replicas, and the broker config with their rate.
struct Keys {
    replicas: &'static str,
    rate: &'static str,
}

const LEADER: Keys = Keys {
    replicas: "leader.replication.throttled.replicas",
    rate: LEADER_RATE,
};
const FOLLOWER: Keys = Keys {
    replicas: "follower.replication.throttled.replicas",
    rate: FOLLOWER_RATE,
};

/// The configs of the resources that could be read.
type Configs = BTreeMap<ConfigResource, BTreeMap<SmallString, ConfigEntry>>;

/// Marks the throttled replicas among those that `select` accepts, and returns their brokers. If
/// the configuration cannot be read, the replicas outside the ISR prove nothing, and are removed.
///
/// Without `topic_configs`, a broker's rate is assumed to apply to all its replicas.
pub(super) async fn mark(
    admin: &Admin,
    links: &mut Links,
    topic_configs: bool,
    select: fn(&Behind) -> bool,
) -> BTreeSet<BrokerId> {
    let selected = Vec::from_iter(links.replicas().filter(|(_, replica)| select(replica)));
    let throttles = Throttles::read(admin, &selected, topic_configs).await;
    let mut brokers = BTreeSet::new();
    for (&link, replicas) in &mut links.behind {
        replicas.retain_mut(|replica| {
            if !select(replica) {
                return true;
            }
            let Some(is_throttled) = throttles.apply_to(link, replica) else {
                return replica.is_in_sync;
            };
            replica.is_throttled = is_throttled;
            brokers.extend(is_throttled.then_some(link.follower));
            true
        });
    }
    brokers
}

struct Throttles {
    /// The topics' lists of throttled replicas, or `None` if they were not requested.
    lists: Option<Configs>,
    rates: Configs,
}

impl Throttles {
    async fn read(admin: &Admin, replicas: &[(Link, &Behind)], topic_configs: bool) -> Self {
        let mut lists = None;
        if topic_configs {
            let topics = BTreeSet::from_iter(replicas.iter().map(|(_, it)| &it.partition.topic));
            let topics = Vec::from_iter(topics.into_iter().cloned().map(ConfigResource::topic));
            let keys = only([LEADER.replicas, FOLLOWER.replicas]);
            lists = Some(readable(admin.poll_topic_configs(&topics, &keys).await));
        }
        // A reassignment often leaves its lists behind. They have no effect without a rate.
        let needs_rates = lists.as_ref().is_none_or(|lists| {
            let mut entries = lists.values().flat_map(BTreeMap::values);
            entries.any(|it| it.value.as_ref().is_some_and(|list| !list.is_empty()))
        });
        let mut ends = BTreeSet::new();
        if needs_rates {
            ends.extend(replicas.iter().flat_map(|(it, _)| [it.leader, it.follower]));
        }
        let ends = Vec::from_iter(ends.into_iter().map(ConfigResource::broker));
        let keys = only([LEADER.rate, FOLLOWER.rate]);
        let rates = readable(admin.describe_configs(&ends, &keys).await);
        Self { lists, rates }
    }

    /// Whether either end of `link` throttles the replica, or `None` if that is unknown.
    fn apply_to(&self, link: Link, replica: &Behind) -> Option<bool> {
        let limits = |keys, broker| self.limits(keys, broker, &replica.partition);
        // A leader never throttles a member of the ISR.
        Some(
            limits(&FOLLOWER, link.follower)?
                || !replica.is_in_sync && limits(&LEADER, link.leader)?,
        )
    }

    fn limits(&self, keys: &Keys, broker: BrokerId, id: &TopicPartition) -> Option<bool> {
        let rates = self.rates.get(&ConfigResource::broker(broker));
        let has_rate = rates.map(|it| it.get(keys.rate).is_some_and(is_limit));
        let Some(lists) = &self.lists else {
            return has_rate;
        };
        let configs = lists.get(&ConfigResource::topic(id.topic.clone()))?;
        let list = configs
            .get(keys.replicas)
            .and_then(|it| it.value.as_deref());
        let entry = format!("{}:{broker}", id.partition.0);
        let mut entries = list.unwrap_or_default().split(',').map(str::trim);
        Some(entries.any(|it| it == "*" || it == entry) && has_rate != Some(false))
    }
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
