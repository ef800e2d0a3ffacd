//! Reads the settings that can explain why a replica stands still: replication throttles, and
//! tiered storage. Behind an unreachable leader, a reassignment can explain it too.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Debt, DebtExcuse, Debts, PartitionId};
use klamm_protocol::{BrokerId, SmallString};

use super::Brokers;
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

/// Records the excuses of those `debts` that `select` accepts.
///
/// Without `topic_configs`, a broker's rate is assumed to apply to all its replicas.
pub(super) async fn apply(
    brokers: &Brokers<'_>,
    debts: &mut Debts,
    topic_configs: bool,
    select: fn(&Debt) -> bool,
) {
    let is_selected = |debt: &Debt| {
        select(debt) && sampled_ends(debt).all(|id| brokers.addresses.contains_key(&id))
    };
    let selected: Vec<_> = debts.iter().filter(|debt| is_selected(debt)).collect();
    if !selected.iter().any(|debt| debt.may_lack_records()) {
        return;
    }

    let settings = Settings::read(&brokers.forwarder(), &selected, topic_configs).await;
    debts.excuse(|debt| settings.excuse(debt).filter(|_| is_selected(debt)));
}

/// Iterates over the ends of a debt, apart from an unreachable leader.
fn sampled_ends(debt: &Debt) -> impl Iterator<Item = BrokerId> {
    debt.ends()
        .filter(|&id| id != debt.leader || !debt.has_unreachable_leader())
}

struct Settings {
    /// The topics' settings, or `None` if they were not requested.
    lists: Option<Configs>,
    rates: Configs,
    /// The running reassignments, if they were needed and could be listed.
    reassignments: Option<BTreeMap<TopicPartition, OngoingReassignment>>,
}

impl Settings {
    async fn read(admin: &Admin, debts: &[&Debt], topic_configs: bool) -> Self {
        let mut lists = None;
        if topic_configs {
            let topics = BTreeSet::from_iter(debts.iter().map(|it| &it.partition.0));
            let topics = Vec::from_iter(topics.into_iter().cloned().map(ConfigResource::topic));
            let keys = only(&[LEADER.replicas, FOLLOWER.replicas, REMOTE_STORAGE]);
            lists = Some(readable(admin.poll_topic_configs(&topics, &keys).await));
        }

        // A reassignment often leaves its lists behind. They have no effect without a rate.
        let needs_rates = lists.as_ref().is_none_or(|lists| {
            (lists.values().flatten()).any(|(key, it)| {
                *key != *REMOTE_STORAGE && it.value.as_ref().is_some_and(|list| !list.is_empty())
            })
        });
        let mut ends = BTreeSet::new();
        if needs_rates {
            ends.extend(debts.iter().flat_map(|debt| sampled_ends(debt)));
        }
        let ends = Vec::from_iter(ends.into_iter().map(ConfigResource::broker));
        let keys = only(&[LEADER.rate, FOLLOWER.rate]);
        let rates = readable(admin.describe_configs(&ends, &keys).await);

        let mut reassignments = None;
        if debts.iter().any(|debt| debt.has_unreachable_leader()) {
            let listing = admin.list_partition_reassignments(None, Default::default());
            reassignments = listing.await.ok();
        }

        Self {
            lists,
            rates,
            reassignments,
        }
    }

    fn excuse(&self, debt: &Debt) -> Option<DebtExcuse> {
        match self.is_throttled(debt) {
            // Neither the leader's rate is known, nor whether the replica has anything to copy.
            Some(true) if debt.has_unreachable_leader() => return Some(DebtExcuse::MayBeThrottled),
            Some(true) => return Some(DebtExcuse::Throttled),
            _ if debt.is_in_sync => return None,
            None => return Some(DebtExcuse::MayBeThrottled),
            Some(false) => {}
        }

        if self.is_tiered(&debt.partition.0) && debt.may_lack_records() {
            return Some(DebtExcuse::Tiered);
        }
        let may_be_new = debt.has_unreachable_leader() && self.may_be_added(debt);
        may_be_new.then_some(DebtExcuse::MayBeAdded)
    }

    fn is_tiered(&self, topic: &SmallString) -> bool {
        let topic = ConfigResource::topic(topic.clone());
        self.lists
            .as_ref()
            .and_then(|lists| lists.get(&topic)?.get(REMOTE_STORAGE))
            .is_some_and(|entry| entry.value.as_deref() == Some("true"))
    }

    fn may_be_added(&self, debt: &Debt) -> bool {
        let Some(reassignments) = &self.reassignments else {
            return true;
        };

        let (topic, index) = &debt.partition;
        reassignments
            .get(&TopicPartition::new(topic.clone(), *index))
            .zip(debt.follower)
            .is_some_and(|(reassignment, follower)| reassignment.adding.contains(&follower))
    }

    /// Whether either end throttles the replica, or `None` if that is unknown.
    fn is_throttled(&self, debt: &Debt) -> Option<bool> {
        let limits = |keys, broker| self.limits(keys, broker, &debt.partition);
        // A leader never throttles a member of the ISR.
        Some(
            limits(&FOLLOWER, debt.follower?)? || !debt.is_in_sync && limits(&LEADER, debt.leader)?,
        )
    }

    fn limits(&self, keys: &Keys, broker: BrokerId, (topic, index): &PartitionId) -> Option<bool> {
        let rates = self.rates.get(&ConfigResource::broker(broker));
        let has_rate = rates.map(|it| it.get(keys.rate).is_some_and(is_limit));
        let Some(lists) = &self.lists else {
            return has_rate;
        };
        let configs = lists.get(&ConfigResource::topic(topic.clone()))?;
        let list = configs
            .get(keys.replicas)
            .and_then(|it| it.value.as_deref());
        let entry = format!("{index}:{broker}");
        let mut entries = list.unwrap_or_default().split(',').map(str::trim);
        Some(entries.any(|it| it == "*" || it == entry) && has_rate != Some(false))
    }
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
    let described = described.into_iter().flatten();
    let readable = described.filter_map(|(resource, configs)| Some((resource, configs.ok()?)));
    readable.collect()
}
