//! Kafka's different spellings of one setting, and of one value.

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

/// Whether Kafka parses both texts to the same value.
pub(super) fn is_same(a: &str, b: &str) -> bool {
    a.split(',').map(normalize).eq(b.split(',').map(normalize))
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
