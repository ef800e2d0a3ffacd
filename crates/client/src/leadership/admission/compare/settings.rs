//! Finds the defaults under which a broker would delete or reject records that the present leader
//! keeps or accepts, and the limits under which it would fail the clients of a coordinator.
//!
//! The topics' own configs are read only once the brokers differ, because that request can block a
//! request handler while ZooKeeper is down.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Change, ChangeKind, Expectations, Hazard, NodeProfile, Unverified, View};
use klamm_protocol::SmallString;

use self::Limit::{Expiry, Max, Min, Retention};
use self::Scope::{Coordinator, Topic};
use super::{AdmissionStep, Comparison, Pairs, Policy, Role, brokers_of};
use crate::leadership::admission::sample::Replica;
use crate::leadership::read::profile::read_profiles;
use crate::leadership::read::view::{MIN_ISR, caps_min_isr, forwarder};
use crate::{Admin, BrokerId, ConfigResource, ConfigSource, DescribeConfigsOptions};

const POLICY: &str = "cleanup.policy";
const GROUPS: Scope = Coordinator("__consumer_offsets");
const TRANSACTIONS: Scope = Coordinator("__transaction_state");

/// The settings that every command compares.
#[rustfmt::skip]
const SETTINGS: [(&str, Limit, Scope); 16] = [
    ("log.cleanup.policy",                      Retention, Topic(POLICY)),
    ("log.retention.ms",                        Retention, Topic("retention.ms")),
    ("log.retention.bytes",                     Retention, Topic("retention.bytes")),
    (MIN_ISR,                                   Min, Topic(MIN_ISR)),
    ("message.max.bytes",                       Max, Topic("max.message.bytes")),
    ("max.decompressed.message.bytes",          Max, Topic("max.decompressed.message.bytes")),
    ("log.message.timestamp.after.max.ms",      Max, Topic("message.timestamp.after.max.ms")),
    ("log.message.timestamp.before.max.ms",     Max, Topic("message.timestamp.before.max.ms")),
    ("log.message.timestamp.difference.max.ms", Max, Topic("message.timestamp.difference.max.ms")),
    ("offsets.retention.minutes",               Expiry, GROUPS),
    ("offset.metadata.max.bytes",               Max, GROUPS),
    ("group.min.session.timeout.ms",            Min, GROUPS),
    ("group.max.session.timeout.ms",            Max, GROUPS),
    ("group.max.size",                          Max, GROUPS),
    ("group.consumer.max.size",                 Max, GROUPS),
    ("transaction.max.timeout.ms",              Max, TRANSACTIONS),
];

/// What a setting limits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Limit {
    /// The records that every replica keeps.
    Retention,
    /// The age at which a leader deletes records.
    Expiry,
    /// The largest value that a leader accepts.
    Max,
    /// The smallest value that a leader accepts.
    Min,
}

/// The topics to which a setting applies.
#[derive(Clone, Copy)]
enum Scope {
    /// Those that do not override it with this topic config.
    Topic(&'static str),
    /// This internal topic.
    Coordinator(&'static str),
}

/// The configs that each topic sets itself. A topic that could not be read is missing.
type Overrides = BTreeMap<SmallString, BTreeMap<&'static str, String>>;

pub(super) async fn compare(
    admin: &Admin,
    view: &View,
    pairs: &Pairs,
    policy: &Policy,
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
    let accepted = &policy.accepted.keys;
    let mut differences = Vec::new();
    for (&broker, leaders) in pairs {
        for (&leader, topics) in leaders {
            if let (Ok(own), Ok(other)) = (&profiles[&broker], &profiles[&leader]) {
                let mut changes = own.changes_since(other);
                changes.retain(|it| harm(it).is_some() && !is_accepted(it, accepted, other));
                for change in changes {
                    let mut topics = topics.clone();
                    if let Some((.., Coordinator(topic))) = setting(&change.key) {
                        topics.retain(|it| it == topic);
                    } else if change.key == MIN_ISR {
                        topics =
                            &topics & &unwritable_topics(admin, view, broker, &change, role).await;
                    }
                    differences.push((broker, leader, change, topics));
                }
            }
        }
    }
    let topics = differences.iter().flat_map(|(.., topics)| topics.iter());
    let overrides = match policy.reads_topic_configs(admin, view) {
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
            let victims = match setting(key) {
                Some((_, Max | Min, Coordinator(_))) => "requests as the coordinator on",
                _ => "records of",
            };
            let mut detail = format!(
                "broker {broker} would {harm} {victims} {topic}: its {key} is {after}, and that \
                 of broker {leader} is {before}"
            );
            if is_retention(key) {
                *comparison.deleting.entry(broker).or_default() |= change.enables_compaction();
            }
            if key == MIN_ISR {
                detail += "; the topic has fewer replicas, so every write with acks=all would fail";
            }
            if topic_key(key).is_some() && !overrides.contains_key(topic) {
                detail += "; klamm has not read whether the topic sets its own value";
            }
            comparison.object(broker, AdmissionStep::Settings, key, detail);
        }
    }
}

/// An expected value does not excuse a shorter retention than the `leader` has with that value. Such
/// a roll is the repair of that very broker.
fn is_accepted(change: &Change, accepted: &Expectations, leader: &NodeProfile) -> bool {
    accepted.iter().any(|expectation| {
        let single = Expectations::from_iter([expectation.clone()]);
        single.covers_key(&change.key)
            && !(is_retention(&change.key) && single.are_proven_by(leader))
    })
}

/// Returns what a broker does to records if it differs from their leader by `change`. The defaults
/// of two releases do not count, because they differ throughout an ordinary upgrade.
fn harm(change: &Change) -> Option<&'static str> {
    if !matches!(change.kind, ChangeKind::Setting | ChangeKind::Dynamic) {
        return None;
    }
    let [before, after] = [&change.before, &change.after].map(|it| it.parse::<u64>().ok());
    match setting(&change.key)?.1 {
        Retention => (change.hazard() == Some(Hazard::ShorterRetention)).then_some("delete"),
        Expiry => (after? < before?).then_some("delete"),
        Max => (after? < before?).then_some("reject"),
        Min => (after? > before?).then_some("reject"),
    }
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

fn setting(key: &str) -> Option<(&'static str, Limit, Scope)> {
    SETTINGS.into_iter().find(|it| it.0 == key)
}

/// Returns `name` if it is the key of a compared setting.
pub(super) fn key(name: &str) -> Option<&'static str> {
    setting(name).map(|it| it.0)
}

/// Whether a stricter value of `key` deletes records, instead of rejecting them.
pub(crate) fn is_deleting(key: &str) -> bool {
    matches!(setting(key), Some((_, Retention | Expiry, _)))
}

pub(crate) fn is_retention(key: &str) -> bool {
    matches!(setting(key), Some((_, Retention, _)))
}

fn topic_key(key: &str) -> Option<&'static str> {
    match setting(key)?.2 {
        Topic(key) => Some(key),
        Coordinator(_) => None,
    }
}

async fn read_overrides(admin: &Admin, topics: BTreeSet<SmallString>) -> Overrides {
    let keys = || SETTINGS.into_iter().filter_map(|it| topic_key(it.0));
    let options = DescribeConfigsOptions {
        keys: Some(keys().map(Into::into).collect()),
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
            let own = keys().filter_map(|key| {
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
    use klamm_plan::SettingSource;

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
            ("transaction.max.timeout.ms", "20", "10", Some("reject")),
            ("group.min.session.timeout.ms", "10", "20", Some("reject")),
            ("offsets.retention.minutes", "20", "10", Some("delete")),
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
    fn expected_value_excuses_no_unrepaired_broker() {
        let profile =
            |hours| NodeProfile::new([(SettingSource::File, "log.retention.hours", Some(hours))]);
        let (leader, own) = (profile("720"), profile("1"));
        for (expectation, expected) in [
            ("log.retention.hours=1", true),
            ("log.retention.*", true),
            ("log.retention.hours=720", false),
            ("none", false),
        ] {
            let accepted = Expectations::from_iter([expectation.parse().unwrap()]);
            let found = is_accepted(&own.changes_since(&leader)[0], &accepted, &leader);
            assert_eq!(found, expected, "{expectation}");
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
