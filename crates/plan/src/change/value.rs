//! Kafka's different spellings of one setting, and of one value.

use std::collections::{BTreeMap, BTreeSet};

/// Stands for a value that Kafka withholds.
pub(super) const SECRET: &str = "(secret)";

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;

/// The keys in other units, by precedence, each with its key in milliseconds and the factor.
pub(super) const UNITS: [(&str, &str, i64); 4] = [
    ("log.retention.minutes", "log.retention.ms", MINUTE),
    ("log.retention.hours", "log.retention.ms", HOUR),
    ("log.roll.hours", "log.roll.ms", HOUR),
    ("log.roll.jitter.hours", "log.roll.jitter.ms", HOUR),
];

/// The settings that Kafka parses as maps of `name:value` entries.
const MAPS: [&str; 2] = [
    "listener.security.protocol.map",
    "max.connections.per.ip.overrides",
];

/// The lists whose order has no effect. In any other it may have one: the first of `log.dirs` holds
/// the metadata log, and the first cipher suite or assignor is preferred.
const SETS: [&str; 15] = [
    "advertised.listeners",
    "config.providers",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "cordoned.log.dirs",
    "early.start.listeners",
    "group.coordinator.rebalance.protocols",
    "kafka.metrics.reporters",
    "listeners",
    "log.cleanup.policy",
    "metric.reporters",
    "process.roles",
    "sasl.enabled.mechanisms",
    "sasl.oauthbearer.expected.audience",
    "ssl.enabled.protocols",
];

/// Returns the key under which a profile has this setting.
pub(super) fn canonical_key(key: &str) -> &str {
    UNITS.iter().find(|it| it.0 == key).map_or(key, |it| it.1)
}

/// Converts a value of `key` to the unit of its [`canonical_key`].
pub(super) fn canonical_value(key: &str, value: &str) -> String {
    match (
        UNITS.iter().find(|it| it.0 == key),
        value.trim().parse::<i64>(),
    ) {
        (Some(&(.., factor)), Ok(count)) => count.saturating_mul(factor).max(-1).to_string(),
        _ => value.to_owned(),
    }
}

/// Whether both texts are the same value of the setting `key`.
pub(super) fn is_same(key: &str, a: &str, b: &str) -> bool {
    let key = without_listener_prefix(key);
    if MAPS.contains(&key) {
        entries(a) == entries(b)
    } else if SETS.contains(&key) {
        BTreeSet::from_iter(items(a)) == BTreeSet::from_iter(items(b))
    } else {
        items(a).eq(items(b))
    }
}

fn without_listener_prefix(key: &str) -> &str {
    let prefixed = key.strip_prefix("listener.name.");
    prefixed
        .and_then(|it| it.split_once('.'))
        .map_or(key, |it| it.1)
}

fn items(list: &str) -> impl Iterator<Item = String> {
    list.split(',').map(normalize)
}

/// As in Kafka, the last entry of a name counts, and a name may be an IPv6 address.
fn entries(map: &str) -> BTreeMap<&str, String> {
    let mut entries = BTreeMap::new();
    for entry in map.split(',') {
        let (name, value) = entry.rsplit_once(':').unwrap_or((entry, ""));
        entries.insert(name.trim(), normalize(value));
    }
    entries
}

fn normalize(item: &str) -> String {
    let item = item.trim();
    let integer = item.parse::<i64>().map(|it| it.to_string());
    integer
        .or_else(|_| item.parse::<f64>().map(|it| it.to_string()))
        .or_else(|_| item.to_lowercase().parse::<bool>().map(|it| it.to_string()))
        .unwrap_or_else(|_| item.to_owned())
}

/// Formats a value for an operator, who may have configured it in hours.
pub(super) fn shown(key: &str, value: &str) -> String {
    match value.parse::<i64>() {
        Ok(millis @ 1..) if millis % HOUR == 0 && UNITS.iter().any(|it| it.1 == key) => {
            format!("{millis} ({} h)", millis / HOUR)
        }
        _ if value.is_empty() => "(unset)".to_owned(),
        _ => value.to_owned(),
    }
}

pub(super) fn is_throttle(key: &str) -> bool {
    key.ends_with(".replication.throttled.rate")
        || key == "replica.alter.log.dirs.io.max.bytes.per.second"
}
