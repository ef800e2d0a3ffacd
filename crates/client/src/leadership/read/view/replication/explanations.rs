//! Reads the settings that can explain why a replica does not advance: replication throttles, and
//! tiered storage. Behind an unreachable leader, a reassignment can explain it too.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{LagExplanation, LagTracker, PartitionId, ReplicaLag};
use klamm_protocol::{BrokerId, SmallString};

use super::Brokers;
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::read::view::settings::{FOLLOWER_RATE, LEADER_RATE, is_limit};
use crate::{
    Admin, ClientError, ConfigEntry, ConfigResource, DescribeConfigsOptions, ItemError,
    OngoingReassignment, TopicPartition,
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

const REMOTE_STORAGE: &str = "remote.storage.enable";

/// The configs of the resources that could be read.
type Configs = BTreeMap<ConfigResource, BTreeMap<SmallString, ConfigEntry>>;

/// Records the explanations for the lagging replicas that `select` accepts.
///
/// Without `topic_configs`, a broker's rate is assumed to apply to all its replicas.
pub(super) async fn apply(
    brokers: &Brokers<'_>,
    tracker: &mut LagTracker,
    topic_configs: bool,
    select: fn(&ReplicaLag) -> bool,
) {
    let is_selected = |lag: &ReplicaLag| {
        select(lag) && sampled_ends(lag).all(|id| brokers.addresses.contains_key(&id))
    };
    let selected: Vec<_> = tracker.iter().filter(|lag| is_selected(lag)).collect();
    if !selected.iter().any(|lag| lag.may_lack_records()) {
        return;
    }

    let settings = Settings::read(&brokers.forwarder(), &selected, topic_configs).await;
    tracker.explain(|lag| settings.explain(lag).filter(|_| is_selected(lag)));
}

/// Iterates over the leader and the follower, apart from an unreachable leader.
fn sampled_ends(lag: &ReplicaLag) -> impl Iterator<Item = BrokerId> {
    lag.ends()
        .filter(|&id| id != lag.leader || !lag.has_unreachable_leader())
}

struct Settings {
    /// The topics' settings, or `None` if they were not requested.
    topics: Option<Configs>,
    /// The brokers' throttle rates.
    rates: Configs,
    /// The running reassignments, if they were needed and could be listed.
    reassignments: Option<BTreeMap<TopicPartition, OngoingReassignment>>,
}

impl Settings {
    async fn read(admin: &Admin, lags: &[&ReplicaLag], topic_configs: bool) -> Self {
        let mut topics = None;
        if topic_configs && TopicConfigs::Always.permit(admin).await.is_ok() {
            let names: BTreeSet<_> = lags.iter().map(|lag| &lag.partition.0).collect();
            let resources: Vec<_> = names
                .into_iter()
                .cloned()
                .map(ConfigResource::topic)
                .collect();
            let keys = only(&[LEADER.replicas, FOLLOWER.replicas, REMOTE_STORAGE]);
            topics = Some(readable(admin.poll_topic_configs(&resources, &keys).await));
        }

        // A reassignment often leaves its lists behind. They have no effect without a rate.
        let mut brokers = BTreeSet::new();
        if topics.as_ref().is_none_or(lists_throttled_replicas) {
            brokers.extend(lags.iter().flat_map(|lag| sampled_ends(lag)));
        }
        let resources: Vec<_> = brokers.into_iter().map(ConfigResource::broker).collect();
        let keys = only(&[LEADER.rate, FOLLOWER.rate]);
        let rates = readable(admin.describe_configs(&resources, &keys).await);

        let mut settings = Self {
            topics,
            rates,
            reassignments: None,
        };
        let needs_reassignments = |lag: &&ReplicaLag| {
            lag.has_unreachable_leader()
                || settings.explain(lag) == Some(LagExplanation::ThrottledOrCutOff)
        };
        if lags.iter().any(needs_reassignments) {
            let listing = admin.list_partition_reassignments(None, Default::default());
            settings.reassignments = listing.await.ok();
        }
        settings
    }

    fn explain(&self, lag: &ReplicaLag) -> Option<LagExplanation> {
        let is_throttled = self.is_throttled(lag);
        if is_throttled == Some(true) {
            // Neither the leader's rate is known, nor whether the replica has anything to copy.
            if lag.has_unreachable_leader() {
                return Some(LagExplanation::MayBeThrottled);
            }

            // A forgotten throttle must not hide a broken leader.
            if lag.is_leader_alone && !self.is_added(lag) {
                return Some(LagExplanation::ThrottledOrCutOff);
            }
            return Some(LagExplanation::Throttled);
        }

        // An in-sync replica that does not advance blocks commits, so it needs a known throttle.
        if lag.is_in_sync {
            return None;
        }

        if is_throttled.is_none() {
            return Some(LagExplanation::MayBeThrottled);
        }
        if self.is_tiered(&lag.partition.0) && lag.may_lack_records() {
            return Some(LagExplanation::Tiered);
        }

        let may_be_added = self.reassignments.is_none() || self.is_added(lag);
        if lag.has_unreachable_leader() && may_be_added {
            return Some(LagExplanation::MayBeAdded);
        }
        None
    }

    fn is_tiered(&self, topic: &SmallString) -> bool {
        let topic = ConfigResource::topic(topic.clone());
        self.topics
            .as_ref()
            .and_then(|topics| topics.get(&topic)?.get(REMOTE_STORAGE))
            .is_some_and(|entry| entry.value.as_deref() == Some("true"))
    }

    /// Whether a reassignment is known to add the replica.
    fn is_added(&self, lag: &ReplicaLag) -> bool {
        let Some(reassignments) = &self.reassignments else {
            return false;
        };

        let (topic, index) = &lag.partition;
        reassignments
            .get(&TopicPartition::new(topic.clone(), *index))
            .zip(lag.follower)
            .is_some_and(|(reassignment, follower)| reassignment.adding.contains(&follower))
    }

    /// Whether either end throttles the replica, or `None` if that is unknown.
    fn is_throttled(&self, lag: &ReplicaLag) -> Option<bool> {
        if self.throttles(&FOLLOWER, lag.follower?, &lag.partition)? {
            return Some(true);
        }

        // A leader never throttles a member of the ISR.
        if lag.is_in_sync {
            return Some(false);
        }
        self.throttles(&LEADER, lag.leader, &lag.partition)
    }

    /// Whether `broker` throttles a partition in the role of `keys`, or `None` if that is unknown.
    fn throttles(&self, keys: &Keys, broker: BrokerId, partition: &PartitionId) -> Option<bool> {
        let has_rate = self
            .rates
            .get(&ConfigResource::broker(broker))
            .map(|rates| rates.get(keys.rate).is_some_and(is_limit));
        let Some(topics) = &self.topics else {
            return has_rate;
        };

        let (topic, index) = partition;
        let configs = topics.get(&ConfigResource::topic(topic.clone()))?;
        let list = configs
            .get(keys.replicas)
            .and_then(|entry| entry.value.as_deref());

        let replica = format!("{index}:{broker}");
        let is_listed = list
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .any(|item| item == "*" || item == replica);

        // A listed replica counts as throttled unless its broker is known to have no rate.
        Some(is_listed && has_rate != Some(false))
    }
}

/// Whether any topic has a list of throttled replicas.
fn lists_throttled_replicas(topics: &Configs) -> bool {
    topics
        .values()
        .flatten()
        .filter(|&(key, _)| *key != *REMOTE_STORAGE)
        .any(|(_, entry)| entry.value.as_ref().is_some_and(|list| !list.is_empty()))
}

fn only(keys: &[&'static str]) -> DescribeConfigsOptions {
    DescribeConfigsOptions {
        keys: Some(keys.iter().copied().map(SmallString::from).collect()),
        ..Default::default()
    }
}

fn readable<T>(
    described: Result<BTreeMap<ConfigResource, Result<T, ItemError>>, ClientError>,
) -> BTreeMap<ConfigResource, T> {
    described
        .into_iter()
        .flatten()
        .filter_map(|(resource, configs)| Some((resource, configs.ok()?)))
        .collect()
}
