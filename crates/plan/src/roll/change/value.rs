//! Kafka's different spellings of one setting, and of one value.

use std::collections::{BTreeMap, BTreeSet};

/// Stands for a value that Kafka withholds.
pub(super) const SECRET: &str = "(secret)";

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;

/// A key that sets a time in minutes or hours.
#[derive(Clone, Copy)]
pub(super) struct Unit {
    pub(super) key: &'static str,
    /// The key of the same setting in milliseconds.
    pub(super) key_in_millis: &'static str,
    factor: i64,
}

impl Unit {
    const fn new(key: &'static str, key_in_millis: &'static str, factor: i64) -> Self {
        Self {
            key,
            key_in_millis,
            factor,
        }
    }

    fn of(key: &str) -> Option<Self> {
        UNITS.into_iter().find(|unit| unit.key == key)
    }
}

/// The keys in other units than milliseconds, by precedence.
pub(super) const UNITS: [Unit; 4] = [
    Unit::new("log.retention.minutes", "log.retention.ms", MINUTE),
    Unit::new("log.retention.hours", "log.retention.ms", HOUR),
    Unit::new("log.roll.hours", "log.roll.ms", HOUR),
    Unit::new("log.roll.jitter.hours", "log.roll.jitter.ms", HOUR),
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
    Unit::of(key).map_or(key, |unit| unit.key_in_millis)
}

/// Converts a value of `key` to the unit of its [`canonical_key`].
pub(super) fn canonical_value(key: &str, value: &str) -> String {
    match (Unit::of(key), value.trim().parse::<i64>()) {
        // Any negative retention is unlimited, which is -1 in milliseconds.
        (Some(unit), Ok(count)) => count.saturating_mul(unit.factor).max(-1).to_string(),
        _ => value.to_owned(),
    }
}

/// Whether both texts are the same value of the setting `key`.
pub(super) fn is_same(key: &str, a: &str, b: &str) -> bool {
    let key = without_listener_prefix(key);
    if MAPS.contains(&key) {
        entries(a) == entries(b)
    } else if SETS.contains(&key) {
        items(a).collect::<BTreeSet<_>>() == items(b).collect::<BTreeSet<_>>()
    } else {
        items(a).eq(items(b))
    }
}

pub(super) fn without_listener_prefix(key: &str) -> &str {
    key.strip_prefix("listener.name.")
        .and_then(|rest| rest.split_once('.'))
        .map_or(key, |(_listener, setting)| setting)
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

/// Gives each number and each boolean one spelling.
fn normalize(item: &str) -> String {
    let item = item.trim();

    if let Ok(integer) = item.parse::<i64>() {
        integer.to_string()
    } else if let Ok(number) = item.parse::<f64>() {
        number.to_string()
    } else if let Ok(boolean) = item.to_lowercase().parse::<bool>() {
        boolean.to_string()
    } else {
        item.to_owned()
    }
}

/// Formats a value for an operator, who may have configured it in hours.
pub(super) fn shown(key: &str, value: &str) -> String {
    let has_other_unit = UNITS.iter().any(|unit| unit.key_in_millis == key);

    match value.parse::<i64>() {
        Ok(millis @ 1..) if has_other_unit && millis % HOUR == 0 => {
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
