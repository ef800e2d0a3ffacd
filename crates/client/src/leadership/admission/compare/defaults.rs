//! Finds the brokers whose default retention or cleanup policy deletes records that another broker
//! keeps. Unlike an admission, this needs no election: Kafka may make such a broker a leader itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use klamm_plan::limits::{applies, deletes_by_default, retention_keys};
use klamm_plan::{Change, NodeProfile, Partition, View};
use klamm_protocol::SmallString;

use super::Policy;
use super::settings::{Overrides, harmful_changes, read_overrides};
use crate::leadership::read::retention::TopicConfigs;
use crate::{Admin, BrokerId};

/// A broker's default that deletes records which another broker keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShortRetention {
    /// The broker.
    pub broker: BrokerId,
    /// A broker that keeps those records.
    pub other: BrokerId,
    /// The difference from `other` to `broker`.
    pub change: Change,
    /// Whether most brokers have this value, as early in a roll that raises a retention.
    pub is_majority: bool,
    /// A topic that inherits the default, or whose configs could not be read. It is `None` if the
    /// topics have not been examined.
    pub topic: Option<SmallString>,
    /// See [`deletes_by_default`].
    deletes_by_default: bool,
}

/// Returns the short retentions among the brokers of `view`, except those that `policy` accepts.
pub(crate) fn find_short_retentions(
    view: &View,
    profiles: &BTreeMap<BrokerId, NodeProfile>,
    policy: &Policy,
) -> Vec<ShortRetention> {
    let mut found = Vec::new();
    for (key, _) in retention_keys() {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (&id, profile) in profiles {
            if let Some(value) = profile.value(key)
                && view.brokers.contains_key(&id)
            {
                groups.entry(value).or_default().push(id);
            }
        }
        if groups.len() < 2 {
            continue;
        }

        let harm = |own: &[BrokerId], other: &[BrokerId]| {
            let changes = harmful_changes(&profiles[&own[0]], &profiles[&other[0]], policy);
            changes.into_iter().find(|change| change.key == key)
        };
        let total: usize = groups.values().map(Vec::len).sum();

        for own in groups.values() {
            // Of two cleanup policies, each can delete what the other keeps. The rarer is the
            // likelier mistake.
            let shorter_than = groups
                .values()
                .filter(|other| other.len() >= own.len() || harm(other, own).is_none())
                .find_map(|other| Some((other[0], harm(own, other)?)));
            let Some((other, change)) = shorter_than else {
                continue;
            };

            found.extend(own.iter().map(|&broker| ShortRetention {
                broker,
                other,
                change: change.clone(),
                is_majority: 2 * own.len() > total,
                topic: None,
                deletes_by_default: deletes_by_default(&profiles[&broker]),
            }));
        }
    }
    found
}

/// Keeps those of `found` that apply to a partition of `view` for which `counts` holds.
pub(crate) async fn retain_inherited(
    admin: &Admin,
    view: &View,
    found: &mut Vec<ShortRetention>,
    topic_configs: TopicConfigs,
    counts: impl Fn(BrokerId, &Partition) -> bool,
) {
    let mut topics = BTreeMap::new();
    for short in found.iter() {
        topics.entry(short.broker).or_insert_with(|| {
            view.cluster
                .partitions()
                .filter(|(.., partition)| counts(short.broker, partition))
                .map(|(name, ..)| name.clone())
                .collect::<BTreeSet<_>>()
        });
    }

    let all: BTreeSet<_> = topics.values().flatten().cloned().collect();
    let mut overrides = Overrides::new();
    if !all.is_empty()
        && topic_configs == TopicConfigs::Always
        && topic_configs.permit(admin).await.is_ok()
    {
        overrides = read_overrides(admin, all).await;
    }

    found.retain_mut(|short| {
        let key = &short.change.key;
        let inherits = |topic: &&SmallString| {
            let own = overrides.get(*topic);
            own.is_none_or(|own| applies(key, own, short.deletes_by_default))
        };
        short.topic = topics[&short.broker].iter().find(inherits).cloned();
        short.topic.is_some()
    });
}

impl fmt::Display for ShortRetention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { broker, other, .. } = self;
        let Change {
            key, before, after, ..
        } = &self.change;

        write!(f, "broker {broker} can delete records")?;
        if let Some(topic) = &self.topic {
            write!(f, " of {topic}")?;
        }
        write!(
            f,
            " that broker {other} keeps: its {key} is {after}, and that of broker {other} is \
             {before}"
        )
    }
}
