//! The broker defaults under which a leader deletes or rejects records, and the limits under which
//! a coordinator fails its clients. Every command compares these before it gives a broker
//! leadership.

use std::collections::BTreeMap;

use self::Limit::{Expiry, Max, Min, Retention};
use self::Scope::{Coordinator, Topic};
use crate::{Change, ChangeKind, Hazard, NodeProfile};

const MIN_ISR: &str = "min.insync.replicas";
const POLICY: &str = "cleanup.policy";
const DEFAULT_POLICY: &str = "log.cleanup.policy";
const GROUPS: Scope = Coordinator("__consumer_offsets");
const TRANSACTIONS: Scope = Coordinator("__transaction_state");

/// The settings that every command compares.
#[rustfmt::skip]
const SETTINGS: [(&str, Limit, Scope); 16] = [
    (DEFAULT_POLICY,                            Retention, Topic(POLICY)),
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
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
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    /// Those that do not override it with this topic config.
    Topic(&'static str),
    /// This internal topic.
    Coordinator(&'static str),
}

/// Looks up a compared setting by its broker key.
pub fn setting(key: &str) -> Option<(&'static str, Limit, Scope)> {
    SETTINGS.into_iter().find(|&(name, ..)| name == key)
}

/// Returns what a broker does to records if it differs from their leader by `change`. The defaults
/// of two releases do not count, because they differ throughout an ordinary upgrade.
pub fn harm(change: &Change) -> Option<&'static str> {
    if !matches!(change.kind, ChangeKind::Setting | ChangeKind::Dynamic) {
        return None;
    }

    let before = change.before.parse::<u64>().ok();
    let after = change.after.parse::<u64>().ok();
    match setting(&change.key)?.1 {
        Retention => (change.hazard() == Some(Hazard::ShorterRetention)).then_some("delete"),
        Expiry => (after? < before?).then_some("delete"),
        Max => (after? < before?).then_some("reject"),
        Min => (after? > before?).then_some("reject"),
    }
}

/// Whether `change` tightens a limit that applies only while the broker leads. A higher min ISR
/// does not count, because it does harm only to some topics before Kafka 3.7.
pub fn tightens_limit(change: &Change) -> bool {
    harm(change).is_some() && !is_retention(&change.key) && change.key != MIN_ISR
}

/// Whether `change` relaxes a limit, so that the old value would reject what the new one accepts.
pub fn relaxes_limit(change: &Change) -> bool {
    let mut reversed = change.clone();
    std::mem::swap(&mut reversed.before, &mut reversed.after);
    harm(&reversed) == Some("reject")
}

/// Whether a stricter value of `key` deletes records, instead of rejecting them.
pub fn is_deleting(key: &str) -> bool {
    matches!(setting(key), Some((_, Retention | Expiry, _)))
}

/// Whether a stricter value of `key` deletes records even on a follower.
pub fn is_retention(key: &str) -> bool {
    matches!(setting(key), Some((_, Retention, _)))
}

/// Whether the default cleanup policy of `broker` deletes old segments. Kafka's default does.
pub fn deletes_by_default(broker: &NodeProfile) -> bool {
    let policy = broker.value(DEFAULT_POLICY);
    policy.is_none_or(|policy| policy.contains("delete"))
}

/// Whether a broker's `key` applies to a topic that sets the `own` configs. If the topic sets no
/// cleanup policy, it has that of the broker, which [`deletes_by_default`] describes.
pub fn applies(key: &str, own: &BTreeMap<&str, String>, deletes_by_default: bool) -> bool {
    let is_overridden = topic_key(key).is_some_and(|config| own.contains_key(config));

    // Retention does not apply to a topic that is only compacted.
    let deletes = own
        .get(POLICY)
        .map_or(deletes_by_default, |policy| policy.contains("delete"));
    let is_irrelevant = !deletes && key.starts_with("log.retention.");

    !is_overridden && !is_irrelevant
}

/// Returns the topic config that overrides the broker's `key`, if there is one.
pub fn topic_key(key: &str) -> Option<&'static str> {
    match setting(key)?.2 {
        Topic(key) => Some(key),
        Coordinator(_) => None,
    }
}

/// Iterates over the topic configs that override a compared setting.
pub fn topic_keys() -> impl Iterator<Item = &'static str> {
    SETTINGS.into_iter().filter_map(|(key, ..)| topic_key(key))
}

/// Iterates over the broker's key and the topic's key of each retention setting.
pub fn retention_keys() -> impl Iterator<Item = (&'static str, &'static str)> {
    SETTINGS
        .into_iter()
        .filter_map(|(key, limit, scope)| match (limit, scope) {
            (Retention, Topic(topic_key)) => Some((key, topic_key)),
            _ => None,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SettingSource;

    fn harm_of(source: SettingSource, key: &str, leader: &str, own: &str) -> Option<&'static str> {
        let [leader, own] =
            [leader, own].map(|value| NodeProfile::new([(source, key, Some(value))]));
        own.changes_since(&leader).iter().find_map(harm)
    }

    #[test]
    fn only_a_missing_default_policy_counts_as_delete() {
        assert!(deletes_by_default(&NodeProfile::default()));

        for (policy, deletes) in [("", false), ("compact", false), ("compact,delete", true)] {
            let entry = (SettingSource::File, DEFAULT_POLICY, Some(policy));
            assert_eq!(
                deletes_by_default(&NodeProfile::new([entry])),
                deletes,
                "{policy}"
            );
        }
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
    fn topic_configs_take_precedence() {
        let own = |key, value: &str| BTreeMap::from([(key, value.to_owned())]);
        let applies = |key, own| applies(key, &own, true);
        assert!(!applies("log.retention.ms", own("retention.ms", "5")));
        assert!(applies("log.retention.bytes", own("retention.ms", "5")));
        assert!(!applies("log.retention.ms", own(POLICY, "compact")));
        assert!(applies("log.retention.ms", own(POLICY, "compact,delete")));
        assert!(applies("message.max.bytes", own(POLICY, "compact")));
    }
}
