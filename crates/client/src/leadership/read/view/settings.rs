//! The settings that every view reads from each broker. A broker serves them from memory, also in
//! ZooKeeper mode.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use klamm_plan::BrokerState;
use klamm_protocol::SmallString;

use crate::ConfigEntry;

const FETCH_BACKOFF: &str = "replica.fetch.backoff.ms";
const DELETION_DELAY: &str = "log.segment.delete.delay.ms";
const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";
const TRANSACTION_FACTOR: &str = "transaction.state.log.replication.factor";
pub(crate) const MIN_ISR: &str = "min.insync.replicas";
pub(super) const LEADER_RATE: &str = "leader.replication.throttled.rate";
pub(super) const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";

/// A broker's own configuration. It is empty if the user may not describe it.
#[derive(Default)]
pub(crate) struct Settings(pub(super) BTreeMap<SmallString, ConfigEntry>);

impl Settings {
    pub(super) const KEYS: [&str; 8] = [
        "broker.id",
        FETCH_BACKOFF,
        DELETION_DELAY,
        OFFSETS_FACTOR,
        TRANSACTION_FACTOR,
        MIN_ISR,
        LEADER_RATE,
        FOLLOWER_RATE,
    ];

    pub(super) fn apply_to(&self, broker: &mut BrokerState) {
        let millis = self.parse::<u32>(FETCH_BACKOFF);
        broker.fetch_backoff = millis.map(|millis| Duration::from_millis(millis.into()));
        broker.deletion_delay = self.parse(DELETION_DELAY).map(Duration::from_millis);
        broker.default_min_isr = self.parse(MIN_ISR);
        broker.offsets_replication_factor = self.parse(OFFSETS_FACTOR);
        broker.transaction_replication_factor = self.parse(TRANSACTION_FACTOR);
        broker.has_throttle_rate = [LEADER_RATE, FOLLOWER_RATE]
            .iter()
            .any(|&key| self.0.get(key).is_some_and(is_limit));
    }

    fn parse<T: FromStr>(&self, key: &str) -> Option<T> {
        self.0.get(key)?.value.as_ref()?.parse().ok()
    }
}

/// Whether a throttle rate differs from the default. A value that the broker hides does.
pub(super) fn is_limit(rate: &ConfigEntry) -> bool {
    rate.value.as_deref().map(str::parse) != Some(Ok(i64::MAX))
}
