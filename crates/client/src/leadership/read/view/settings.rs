//! The settings that every view reads from each broker. A broker serves them from memory, also in
//! ZooKeeper mode.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use klamm_plan::{BrokerState, SettingSource};
use klamm_protocol::SmallString;

use crate::{ConfigEntry, ConfigSource};

const FETCH_BACKOFF: &str = "replica.fetch.backoff.ms";
const DELETION_DELAY: &str = "log.segment.delete.delay.ms";
const DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";
const TRANSACTION_FACTOR: &str = "transaction.state.log.replication.factor";
pub(crate) const MIN_ISR: &str = "min.insync.replicas";
pub(super) const LEADER_RATE: &str = "leader.replication.throttled.rate";
pub(super) const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";

/// A broker's own configuration. It is empty if the user may not describe it.
#[derive(Default)]
pub(crate) struct Settings(pub(super) BTreeMap<SmallString, ConfigEntry>);

impl Settings {
    pub(super) const KEYS: [&str; 9] = [
        "broker.id",
        FETCH_BACKOFF,
        DELETION_DELAY,
        OFFSETS_FACTOR,
        TRANSACTION_FACTOR,
        MIN_ISR,
        LEADER_RATE,
        FOLLOWER_RATE,
        DIR_RATE,
    ];

    pub(super) fn apply_to(&self, broker: &mut BrokerState) {
        let millis = self.parse::<u32>(FETCH_BACKOFF);
        broker.fetch_backoff = millis.map(|millis| Duration::from_millis(millis.into()));
        broker.deletion_delay = self.parse(DELETION_DELAY).map(Duration::from_millis);
        broker.default_min_isr = self.parse(MIN_ISR);
        broker.offsets_replication_factor = self.parse(OFFSETS_FACTOR);
        broker.transaction_replication_factor = self.parse(TRANSACTION_FACTOR);

        let limit = |key: &str| self.0.get(key).filter(|rate| is_limit(rate));
        let limits = [LEADER_RATE, FOLLOWER_RATE].into_iter().filter_map(limit);
        broker.throttle_sources = limits.map(source_of).collect();
        broker.leader_rate = limit(LEADER_RATE).and(self.parse(LEADER_RATE));
        broker.follower_rate = limit(FOLLOWER_RATE).and(self.parse(FOLLOWER_RATE));
        broker.dir_rate_source = limit(DIR_RATE).map(source_of);
    }

    fn parse<T: FromStr>(&self, key: &str) -> Option<T> {
        self.0.get(key)?.value.as_ref()?.parse().ok()
    }
}

/// Whether a throttle rate limits the broker. A value that the broker hides does. Kafka reports a
/// rate in the properties file too, but applies only dynamic ones.
pub(super) fn is_limit(rate: &ConfigEntry) -> bool {
    let is_static = matches!(
        rate.source,
        ConfigSource::StaticBroker | ConfigSource::Default
    );
    let is_unlimited = rate.value.as_deref().map(str::parse) == Some(Ok(i64::MAX));

    !is_static && !is_unlimited
}

/// A rate from an unknown source counts as the broker's own, which is the usual case.
fn source_of(rate: &ConfigEntry) -> SettingSource {
    match rate.source {
        ConfigSource::DynamicBrokerDefault => SettingSource::Cluster,
        _ => SettingSource::Node,
    }
}
