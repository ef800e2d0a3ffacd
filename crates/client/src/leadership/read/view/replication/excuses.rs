//! Reads the settings that can explain why a replica stands still: replication throttles, and
//! tiered storage.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Debt, DebtExcuse, Debts, PartitionId};
use klamm_protocol::{BrokerId, SmallString};

use super::Brokers;
use crate::leadership::read::view::settings::{FOLLOWER_RATE, LEADER_RATE, is_limit};
use crate::{Admin, ClientError, ConfigEntry, ConfigResource, DescribeConfigsOptions, ItemError};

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
    let is_selected =
        |debt: &Debt| select(debt) && debt.ends().all(|id| brokers.addresses.contains_key(&id));
    let selected = Vec::from_iter(debts.iter().filter(|it| is_selected(it)));
    if selected.iter().any(|it| it.lacks_records()) {
        let settings = Settings::read(&brokers.forwarder(), &selected, topic_configs).await;
        debts.excuse(|debt| settings.excuse(debt).filter(|_| is_selected(debt)));
    }
}

struct Settings {
    /// The topics' settings, or `None` if they were not requested.
    lists: Option<Configs>,
    rates: Configs,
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
            ends.extend(debts.iter().flat_map(|it| it.ends()));
        }
        let ends = Vec::from_iter(ends.into_iter().map(ConfigResource::broker));
        let keys = only(&[LEADER.rate, FOLLOWER.rate]);
        let rates = readable(admin.describe_configs(&ends, &keys).await);
        Self { lists, rates }
    }

    fn excuse(&self, debt: &Debt) -> Option<DebtExcuse> {
        match self.is_throttled(debt) {
            Some(true) => Some(DebtExcuse::Throttled),
            _ if debt.is_in_sync => None,
            None => Some(DebtExcuse::MayBeThrottled),
            Some(false) => {
                let topic = ConfigResource::topic(debt.partition.0.clone());
                let entry = self.lists.as_ref()?.get(&topic)?.get(REMOTE_STORAGE)?;
                let is_tiered = entry.value.as_deref() == Some("true");
                (is_tiered && debt.lacks_records()).then_some(DebtExcuse::Tiered)
            }
        }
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
