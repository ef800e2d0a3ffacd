//! Apache Kafka's view of the table of node configs, which DescribeConfigs and dynamic configs use.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::{
    Check, ConfigError, ConfigType, ConfigValue, Flag, NodeKey, UpdateMode, inheriting_topic_key,
    node_key, node_keys, row,
};

/// The definition of a broker or controller config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerKey {
    /// The config name.
    pub name: &'static str,
    /// The value type.
    pub kind: ConfigType,
    /// The default value, if any.
    pub default: Option<&'static str>,
    /// Whether the config can be changed without restarting the node.
    pub dynamic: bool,
    /// Whether DescribeConfigs omits the config unless it is set.
    pub internal: bool,
}

/// The keys that Kafka's brokers define. Kafka treats the others as a plugin's keys.
static KEYS: LazyLock<BTreeMap<&'static str, BrokerKey>> = LazyLock::new(|| {
    let is_kafkas = |key: &&NodeKey| !key.name.starts_with("klamm.") && !key.has(Flag::Authorizer);
    let keys = node_keys().iter().filter(is_kafkas).map(|key| BrokerKey {
        name: key.name,
        kind: key.kind,
        default: key.default,
        dynamic: key.mode != UpdateMode::ReadOnly,
        internal: key.has(Flag::Internal),
    });
    keys.map(|key| (key.name, key)).collect()
});

/// Looks up a broker or controller config. A listener-prefixed name resolves to its base config.
pub fn broker_key(name: &str) -> Option<&'static BrokerKey> {
    KEYS.get(name)
        .or_else(|| KEYS.get(mechanism_base(listener_base(name)?)))
}

/// All broker and controller configs, sorted by name.
pub fn broker_keys() -> impl Iterator<Item = &'static BrokerKey> {
    KEYS.values()
}

impl BrokerKey {
    /// Parses a value. Ranges are checked for dynamic keys and for the keys that topics inherit.
    pub fn parse(&self, text: &str) -> Result<ConfigValue, ConfigError> {
        row(self.name, self.kind, "", self.check(), &[]).parse(text)
    }

    fn check(&self) -> Check {
        // `NodeConfig` checks a dynamic buffer size together with the number of cleaner threads.
        let is_checked = (self.dynamic || inheriting_topic_key(self.name).is_some())
            && self.name != "log.cleaner.dedupe.buffer.size";
        let key = node_key(self.name).filter(|_| is_checked);
        key.map_or(Check::Any, |key| key.check)
    }

    /// The synonyms of a broker config, including itself, in order of precedence: smaller units
    /// before larger ones, and a listener-prefixed name before its base name.
    pub fn synonyms(name: &str) -> Vec<&str> {
        match (inheriting_topic_key(name), listener_base(name)) {
            (Some(key), _) => key.synonyms.iter().map(|synonym| synonym.name).collect(),
            (None, Some(base)) => vec![name, mechanism_base(base)],
            (None, None) => vec![name],
        }
    }
}

/// Strips the `listener.name.NAME.` prefix, or returns `None` if there is none.
pub(super) fn listener_base(name: &str) -> Option<&str> {
    let (listener, base) = name.strip_prefix("listener.name.")?.split_once('.')?;
    (!listener.is_empty()).then_some(base)
}

/// Strips the SASL mechanism prefix from a name such as `plain.sasl.jaas.config`.
fn mechanism_base(name: &str) -> &str {
    let base = name.split_once('.').map(|(_, base)| base);
    base.filter(|base| node_key(base).is_some_and(|key| key.has(Flag::Mechanism)))
        .unwrap_or(name)
}
