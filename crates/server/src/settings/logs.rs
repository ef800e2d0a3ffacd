//! Broker settings for transactions in partitions and for the log cleaner.

use std::collections::BTreeMap;

use klamm_metadata::config_keys::{ConfigValue, broker_key};

/// The settings that apply to all of a broker's logs and have no topic-level equivalent.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LogSettings {
    /// `transaction.partition.verification.enable`.
    pub(crate) verifies_transactions: bool,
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
        Self {
            verifies_transactions: is_enabled("transaction.partition.verification.enable"),
        }
    }
}
