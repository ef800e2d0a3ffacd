//! The effective configuration of one node, and the validation of dynamic changes to it.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

use super::broker::listener_base;
use super::topic::validate_retention_defaults;
use super::{
    ConfigError, ConfigKey, ConfigValue, Flag, Synonym, UpdateMode, broker_key, node_key, node_keys,
};
use crate::{ConfigResource, Configs};

/// The nodes that a dynamic broker config applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// The config applies to a single broker or controller.
    Node,
    /// The config is a cluster default, which applies to every node.
    Cluster,
}

impl Scope {
    /// Checks that a key may have this dynamic value. Unknown keys pass, because they may belong to
    /// a plugin.
    pub fn validate(self, name: &str, value: &str) -> Result<(), ConfigError> {
        if let Some(key) = broker_key(name) {
            if !key.dynamic && key.name == name {
                return Err(ConfigError::NotDynamic(key.name));
            }
            if node_key(name).is_some_and(|key| key.mode == UpdateMode::PerListener) {
                return Err(ConfigError::NeedsListener(key.name));
            }
            key.parse(value)?;
        }
        if self == Self::Cluster && is_per_node(name) {
            return Err(ConfigError::NeedsBroker(name.to_owned()));
        }
        Ok(())
    }
}

fn is_per_node(name: &str) -> bool {
    if let Some(base) = listener_base(name) {
        return !matches!(
            base,
            "max.connections" | "max.connection.creation.rate" | "num.network.threads"
        );
    }
    node_key(name).is_some_and(|key| key.mode == UpdateMode::PerBroker)
}

/// The result of resolving a topic config without falling back to the built-in default.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Explicit {
    /// The valid value with the highest precedence.
    Value(ConfigValue),
    /// Neither the topic, the node nor the cluster default sets the config.
    Unset,
    /// The config is set, but only to invalid values. Falling back to the built-in default would
    /// probably not be what the operator intended.
    Invalid,
}

/// The configuration of a node: its dynamic values, the cluster defaults and its properties file,
/// in order of precedence.
///
/// Controllers store dynamic broker configs without validation, so lookups skip invalid values.
#[derive(Clone)]
pub struct NodeConfig<'a> {
    node: BTreeMap<&'a str, &'a str>,
    cluster: BTreeMap<&'a str, &'a str>,
    file: &'a BTreeMap<String, String>,
}

impl<'a> NodeConfig<'a> {
    /// Combines the dynamic configs of node `id` with its static configuration.
    pub fn new(configs: &'a Configs, id: BrokerId, file: &'a BTreeMap<String, String>) -> Self {
        Self {
            node: configs.values(&ConfigResource::node(id)).collect(),
            cluster: configs.values(&ConfigResource::all_nodes()).collect(),
            file,
        }
    }

    /// Resolves a topic config. Tries the topic's override `own` first, then the corresponding
    /// broker configs.
    pub fn resolve(&self, key: &ConfigKey, own: Option<&str>) -> Explicit {
        // Only the first synonym is ever dynamic, so this order also ranks dynamic above static.
        let inherit = |synonym: &'static Synonym| {
            let candidates = self.candidates(synonym.name);
            candidates.map(move |text| key.parse(&synonym.convert(text?)).ok())
        };
        let own = own.map(|text| key.parse(text).ok());
        let has_own = matches!(own, Some(Some(_)));
        let inherited = key.synonyms.iter().flat_map(inherit);
        let mut candidates = own.into_iter().chain(inherited).peekable();
        if candidates.peek().is_none() {
            return Explicit::Unset;
        }
        let is_inherited_retention = key.name == "retention.ms" && !has_own;
        match candidates.flatten().next() {
            Some(ConfigValue::Number(millis))
                if is_inherited_retention && self.skips_retention_above(millis) =>
            {
                Explicit::Invalid
            }
            value => value.map_or(Explicit::Invalid, Explicit::Value),
        }
    }

    /// Whether the metadata holds a dynamic `log.retention.minutes` or `log.retention.hours` that
    /// is longer than `millis`.
    ///
    /// This release ignores such values, because the two keys cannot be set dynamically. An earlier
    /// klamm release (5a1ea95) applied them. After an upgrade, falling back to a shorter retention
    /// from the properties file would delete records that the operator meant to keep.
    fn skips_retention_above(&self, millis: i64) -> bool {
        let exceeds = |name, unit: i64| {
            let stored = self.node.get(name).or(self.cluster.get(name));
            let count = stored.and_then(|text| text.trim().parse::<i64>().ok());
            count.is_some_and(|count| count < 0 || count.saturating_mul(unit) > millis)
        };
        millis >= 0
            && self.value("log.retention.ms").is_none()
            && (exceeds("log.retention.minutes", 60_000)
                || exceeds("log.retention.hours", 3_600_000))
    }

    /// Validates changes to the dynamic configs of a scope; a value of `None` deletes its key.
    /// Invalid values that are already stored do not block a change, so that they can be repaired.
    pub fn validate_changes(
        &self,
        scope: Scope,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<(), ConfigError> {
        let mut changed = self.clone();
        let values = match scope {
            Scope::Node => &mut changed.node,
            Scope::Cluster => &mut changed.cluster,
        };
        for (name, value) in changes {
            let Some(value) = value else {
                values.remove(name);
                continue;
            };
            // Kafka accepts a negative flush interval, although it cannot apply one.
            if name != "log.flush.interval.ms" || value.trim().parse::<i64>().is_err() {
                scope.validate(name, value)?;
            }
            values.insert(name, value);
        }
        let thread_pools = node_keys().iter().filter(|key| key.has(Flag::Threads));
        for name in thread_pools.map(|key| key.name) {
            let (old, new) = (self.number(name), changed.number(name));
            if new < old / 2 || new > old * 2 {
                return Err(ConfigError::Conflict(format!(
                    "{name} must be between half and double its current value of {old}"
                )));
            }
        }
        match changed.check_consistency() {
            result if result == self.check_consistency() => Ok(()),
            result => result,
        }
    }

    fn check_consistency(&self) -> Result<(), ConfigError> {
        let buffer = self.number("log.cleaner.dedupe.buffer.size");
        if buffer / self.number("log.cleaner.threads") <= 1 << 20 {
            let text = "log.cleaner.dedupe.buffer.size must exceed 1 MiB per cleaner thread";
            return Err(ConfigError::Conflict(text.to_owned()));
        }
        validate_retention_defaults(&|name| self.value(name))
    }

    /// The values set for a broker config, highest precedence first; `None` for each invalid one.
    fn candidates(&self, name: &str) -> impl Iterator<Item = Option<&'a str>> + use<'a> {
        let dynamic = |scope: Scope, values: &BTreeMap<&str, &'a str>| {
            let value = *values.get(name)?;
            Some(scope.validate(name, value).is_ok().then_some(value))
        };
        let file = self.file.get(name).map(|value| {
            let is_valid = broker_key(name).is_none_or(|key| key.parse(value).is_ok());
            is_valid.then_some(value.as_str())
        });
        let node = dynamic(Scope::Node, &self.node);
        let cluster = dynamic(Scope::Cluster, &self.cluster);
        [node, cluster, file].into_iter().flatten()
    }

    fn value(&self, name: &str) -> Option<&'a str> {
        self.candidates(name).flatten().next()
    }

    fn number(&self, name: &str) -> i64 {
        let value =
            broker_key(name).and_then(|key| key.parse(self.value(name).or(key.default)?).ok());
        match value {
            Some(ConfigValue::Number(number)) => number,
            _ => unreachable!("{name} is a numeric key with a default"),
        }
    }
}
