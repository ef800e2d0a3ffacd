//! Finds the defaults under which a broker would delete or reject records that the present leader
//! keeps or accepts.
//!
//! The topics' own configs are read only once the brokers differ, because that request can block a
//! request handler while ZooKeeper is down.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Change, ChangeKind, Expectation, Expectations, Hazard, Unverified, View};
use klamm_protocol::SmallString;

use super::{AdmissionStep, Comparison, Pairs, Role, brokers_of};
use crate::leadership::admission::sample::Replica;
use crate::leadership::read::profile::read_profiles;
use crate::leadership::read::view::{MIN_ISR, caps_min_isr, forwarder};
use crate::{Admin, BrokerId, ConfigResource, ConfigSource, DescribeConfigsOptions};

const POLICY: &str = "cleanup.policy";

/// The broker's keys that can make it lose records, each with the topic config that overrides it.
const KEYS: [(&str, &str); 9] = [
    (MIN_ISR, MIN_ISR),
    ("log.cleanup.policy", POLICY),
    ("log.retention.ms", "retention.ms"),
    ("log.retention.bytes", "retention.bytes"),
    ("message.max.bytes", "max.message.bytes"),
    (
        "max.decompressed.message.bytes",
        "max.decompressed.message.bytes",
    ),
    (
        "log.message.timestamp.after.max.ms",
        "message.timestamp.after.max.ms",
    ),
    (
        "log.message.timestamp.before.max.ms",
        "message.timestamp.before.max.ms",
    ),
    (
        "log.message.timestamp.difference.max.ms",
        "message.timestamp.difference.max.ms",
    ),
];

/// The configs that each topic sets itself. A topic that could not be read is missing.
type Overrides = BTreeMap<SmallString, BTreeMap<&'static str, String>>;

pub(super) async fn compare(
    admin: &Admin,
    view: &View,
    pairs: &Pairs,
    accepted: &BTreeSet<String>,
    role: Role<'_>,
    comparison: &mut Comparison,
) {
    let profiles = read_profiles(admin, view, None, &brokers_of(pairs)).await;
    for (&id, profile) in &profiles {
        if let Err(reason) = profile {
            let subject = format!("the retention and the record limits of broker {id}");
            (comparison.unverified).push(Unverified::new(Some(id), subject, reason));
        }
    }
    let accepted = Expectations::from_iter(accepted.iter().cloned().map(Expectation::Key));
    let mut differences = Vec::new();
    for (&broker, leaders) in pairs {
        for (&leader, topics) in leaders {
            if let (Ok(own), Ok(other)) = (&profiles[&broker], &profiles[&leader]) {
                let mut changes = own.changes_since(other);
                changes.retain(|it| harm(it).is_some() && !accepted.covers_key(&it.key));
                for change in changes {
                    let topics = match change.key == MIN_ISR {
                        true => {
                            topics & &unwritable_topics(admin, view, broker, &change, role).await
                        }
                        false => topics.clone(),
                    };
                    differences.push((broker, leader, change, topics));
                }
            }
        }
    }
    let topics = differences.iter().flat_map(|(.., topics)| topics.iter());
    // An election may run on a schedule, so in ZooKeeper mode it assumes that the topics set nothing.
    let reads_topics = matches!(role, Role::Replica(_)) || !view.uses_zookeeper;
    let overrides = match reads_topics {
        true => read_overrides(admin, topics.cloned().collect()).await,
        false => Overrides::new(),
    };
    for (broker, leader, change, topics) in differences {
        let inherits = |name: &&SmallString| {
            (overrides.get(*name)).is_none_or(|own| applies(&change.key, own))
        };
        if let Some((topic, harm)) = topics.iter().find(inherits).zip(harm(&change)) {
            let Change {
                key, before, after, ..
            } = &change;
            let mut detail = format!(
                "broker {broker} would {harm} records of {topic}: its {key} is {after}, and that \
                 of broker {leader} is {before}"
            );
            if key == MIN_ISR {
                detail += "; the topic has fewer replicas, so every write with acks=all would fail";
            }
            comparison.object(broker, AdmissionStep::Settings, key, detail);
        }
    }
}

/// Returns what a broker does to records if it differs from their leader by `change`. The defaults
/// of two releases do not count, because they differ throughout an ordinary upgrade.
fn harm(change: &Change) -> Option<&'static str> {
    topic_key(&change.key)?;
    let limit = |value: &str| value.parse::<u64>().ok();
    match change.kind {
        ChangeKind::Setting | ChangeKind::Dynamic => {}
        _ => return None,
    }
    if change.hazard() == Some(Hazard::ShorterRetention) {
        return Some("delete");
    }
    let (before, after) = (limit(&change.before)?, limit(&change.after)?);
    let is_stricter = match change.key == MIN_ISR {
        true => after > before,
        false => after < before,
    };
    is_stricter.then_some("reject")
}

/// Returns the topics that have too few replicas for the higher min ISR of `broker`. From
/// Kafka 3.7, there are none, because a leader caps that value.
async fn unwritable_topics(
    admin: &Admin,
    view: &View,
    broker: BrokerId,
    change: &Change,
    role: Role<'_>,
) -> BTreeSet<SmallString> {
    let (Ok(before), Ok(after)) = (change.before.parse(), change.after.parse::<usize>()) else {
        return BTreeSet::new();
    };
    if let Some(broker) = Replica::new(admin, view, broker)
        && let Ok(true) = caps_min_isr(&broker.admin).await
    {
        return BTreeSet::new();
    }
    let lists = match role {
        Role::Replica(plan) => {
            Vec::from_iter(plan.assignments().map(|it| (&it.partition.0, &it.replicas)))
        }
        _ => Vec::from_iter(
            view.cluster
                .partitions()
                .map(|(name, _, it)| (name, &it.replicas)),
        ),
    };
    let is_too_short =
        |list: &[BrokerId]| list.contains(&broker) && (before..after).contains(&list.len());
    let too_short = lists.into_iter().filter(|(_, list)| is_too_short(list));
    too_short.map(|(name, _)| name.clone()).collect()
}

/// Whether the broker's `key` applies to a topic that sets the `own` configs.
fn applies(key: &str, own: &BTreeMap<&str, String>) -> bool {
    let is_only_compacted = own.get(POLICY).is_some_and(|it| !it.contains("delete"));
    let is_overridden = topic_key(key).is_some_and(|it| own.contains_key(it));
    !(is_overridden || is_only_compacted && key.starts_with("log.retention."))
}

fn topic_key(key: &str) -> Option<&'static str> {
    KEYS.iter().find(|it| it.0 == key).map(|it| it.1)
}

async fn read_overrides(admin: &Admin, topics: BTreeSet<SmallString>) -> Overrides {
    let options = DescribeConfigsOptions {
        keys: Some(KEYS.map(|it| it.1.into()).into()),
        ..Default::default()
    };
    let resources = Vec::from_iter(topics.into_iter().map(ConfigResource::topic));
    let described = forwarder(admin)
        .poll_topic_configs(&resources, &options)
        .await;
    let readable = described
        .into_iter()
        .flatten()
        .filter_map(|(topic, configs)| {
            let configs = configs.ok()?;
            let own = KEYS.into_iter().filter_map(|(_, key)| {
                let entry = configs.get(key)?;
                let value = entry.value.as_deref()?.to_owned();
                (entry.source == ConfigSource::DynamicTopic).then_some((key, value))
            });
            Some((topic.name, own.collect()))
        });
    readable.collect()
}

#[cfg(test)]
mod tests {
    use klamm_plan::{NodeProfile, SettingSource};

    use super::*;

    fn harm_of(source: SettingSource, key: &str, leader: &str, own: &str) -> Option<&'static str> {
        let [leader, own] = [leader, own].map(|it| NodeProfile::new([(source, key, Some(it))]));
        own.changes_since(&leader).iter().find_map(harm)
    }

    #[test]
    fn only_stricter_limits_do_harm() {
        for (key, lenient, strict, expected) in [
            ("log.retention.hours", "168", "1", Some("delete")),
            ("log.retention.ms", "-1", "5", Some("delete")),
            ("log.retention.bytes", "-1", "5", Some("delete")),
            (
                "log.cleanup.policy",
                "delete",
                "compact,delete",
                Some("delete"),
            ),
            ("message.max.bytes", "2000", "1000", Some("reject")),
            ("max.decompressed.message.bytes", "20", "10", Some("reject")),
            (MIN_ISR, "1", "2", Some("reject")),
            ("num.io.threads", "16", "8", None),
        ] {
            for source in [SettingSource::File, SettingSource::Node] {
                assert_eq!(harm_of(source, key, lenient, strict), expected, "{key}");
                assert_eq!(harm_of(source, key, strict, lenient), None, "{key}");
            }
            assert_eq!(harm_of(SettingSource::Default, key, lenient, strict), None);
        }
    }

    #[test]
    fn topic_configs_take_precedence() {
        let own = |key, value: &str| BTreeMap::from([(key, value.to_owned())]);
        assert!(!applies("log.retention.ms", &own("retention.ms", "5")));
        assert!(applies("log.retention.bytes", &own("retention.ms", "5")));
        assert!(!applies("log.retention.ms", &own(POLICY, "compact")));
        assert!(applies("log.retention.ms", &own(POLICY, "compact,delete")));
        assert!(applies("message.max.bytes", &own(POLICY, "compact")));
    }
}
