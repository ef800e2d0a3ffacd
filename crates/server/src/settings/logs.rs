//! Broker settings for transaction verification, the replica selector and the log cleaner.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_config::{Property, Reading};
use klamm_metadata::config_keys::{ConfigValue, broker_key};

pub(super) const CLEANER_RATE: &str = "log.cleaner.io.max.bytes.per.second";
pub(super) const REPLICA_SELECTOR: &str = "replica.selector.class";
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// The settings that apply to all of a broker's logs and have no topic-level equivalent.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LogSettings {
    /// `transaction.partition.verification.enable`.
    pub(crate) verifies_transactions: bool,
    /// Whether `replica.selector.class` directs consumers to a replica in their rack (KIP-392).
    pub(crate) is_rack_aware: bool,
    /// `log.cleaner.enable`.
    pub(crate) is_cleaner_enabled: bool,
    /// `log.cleaner.backoff.ms`: the pause when no log needs compaction.
    pub(crate) cleaner_backoff: Duration,
    /// `log.cleaner.dedupe.buffer.size`: the memory limit of the cleaner's key map.
    pub(crate) dedupe_buffer_bytes: usize,
    /// `log.cleaner.io.max.bytes.per.second`: the limit on the cleaner's reads and writes.
    pub(crate) cleaner_bytes_per_second: f64,
}

impl LogSettings {
    /// Reads the settings from a broker's validated properties.
    pub(crate) fn new(properties: &BTreeMap<String, String>) -> Self {
        let value = |name: &str| {
            let key = broker_key(name)?;
            key.parse(properties.get(name).map(String::as_str).or(key.default)?)
                .ok()
        };
        let is_enabled = |name| value(name) != Some(ConfigValue::Bool(false));
        let number = |name| match value(name) {
            Some(ConfigValue::Number(number)) => number.unsigned_abs(),
            _ => unreachable!("{name} is a numeric key with a default"),
        };
        Self {
            verifies_transactions: is_enabled("transaction.partition.verification.enable"),
            is_rack_aware: properties
                .get(REPLICA_SELECTOR)
                .is_some_and(|class| class.trim() == RACK_AWARE_SELECTOR),
            is_cleaner_enabled: is_enabled("log.cleaner.enable"),
            cleaner_backoff: Duration::from_millis(number("log.cleaner.backoff.ms")),
            dedupe_buffer_bytes: usize::try_from(number("log.cleaner.dedupe.buffer.size"))
                .unwrap_or(usize::MAX),
            cleaner_bytes_per_second: properties
                .get(CLEANER_RATE)
                .and_then(|text| parse_rate(text))
                .unwrap_or(f64::INFINITY),
        }
    }
}

/// Checks that `log.cleaner.io.max.bytes.per.second` is a positive number. This needs its own check
/// because config key definitions have no floating-point type.
pub(super) fn check_cleaner_rate(reading: &mut Reading<'_>) {
    if reading
        .values()
        .string(CLEANER_RATE)
        .is_some_and(|text| parse_rate(text).is_none())
    {
        reading.wrong(CLEANER_RATE, "must be a number greater than 0");
    }
}

/// Warns about a replica selector that klamm does not implement. This is not an error, because
/// consumers get the same records from the leader.
pub(super) fn check_replica_selector(entry: &Property, reading: &mut Reading<'_>) {
    if !["", RACK_AWARE_SELECTOR].contains(&entry.value.trim()) {
        let what = format!(
            "has no effect, so consumers fetch from leaders: klamm cannot load a Java class, and \
             implements only {RACK_AWARE_SELECTOR}"
        );
        reading.warn(entry, &what);
    }
}

fn parse_rate(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|rate| *rate > 0.0)
}
