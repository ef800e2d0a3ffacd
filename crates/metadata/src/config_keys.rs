//! Apache Kafka 4.4.0's config definitions, one table per resource type: value types, valid ranges,
//! defaults, and the broker configs ("node keys") that topics and groups inherit from.
//!
//! Parsing, validation and error messages follow Kafka, so each implementation accepts the values
//! that the other stores.

mod broker;
mod client_metrics;
mod group;
mod node;
mod table;
mod topic;
mod value;

use std::borrow::Cow;

use thiserror::Error;

pub use broker::{BrokerKey, broker_key, broker_keys};
pub use client_metrics::{CLIENT_METRICS_KEYS, validate_client_metrics};
pub use group::{GROUP_KEYS, validate_group};
pub use node::{Explicit, NodeConfig, Scope};
pub use table::{Flag, NodeKey, Roles, Support, UpdateMode, node_key, node_keys};
pub use topic::{TOPIC_KEYS, topic_config, validate_topic};
pub use value::ConfigValue;

use value::Check;

#[cfg(test)]
mod tests;

/// The type of a config value. The discriminants are the DescribeConfigs wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConfigType {
    /// `true` or `false`, case-insensitive.
    Boolean = 1,
    /// A string.
    String = 2,
    /// A 32-bit integer.
    Int = 3,
    /// A 16-bit integer.
    Short = 4,
    /// A 64-bit integer.
    Long = 5,
    /// A floating-point number.
    Double = 6,
    /// A comma-separated list of strings.
    List = 7,
    /// The name of a Java class.
    Class = 8,
    /// A sensitive string that is never displayed.
    Password = 9,
}

impl ConfigType {
    /// Whether values are sensitive and must be hidden.
    pub fn is_secret(self) -> bool {
        self == Self::Password
    }

    /// Returns the numeric code of this type in DescribeConfigs responses.
    pub fn to_wire(self) -> i8 {
        self as i8
    }

    /// Kafka's name, such as `LONG`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }

    fn from_name(name: &str) -> Option<Self> {
        const ALL: [ConfigType; 9] = [
            ConfigType::Boolean,
            ConfigType::String,
            ConfigType::Int,
            ConfigType::Short,
            ConfigType::Long,
            ConfigType::Double,
            ConfigType::List,
            ConfigType::Class,
            ConfigType::Password,
        ];
        ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// The definition of a topic, group or client metrics config.
#[derive(Clone, Copy, Debug)]
pub struct ConfigKey {
    /// The config name.
    pub name: &'static str,
    /// The value type.
    pub kind: ConfigType,
    /// The default value, if any.
    pub default: Option<&'static str>,
    /// The broker configs to inherit from if the resource sets no value, in order of precedence.
    pub synonyms: &'static [Synonym],
    /// Whether Kafka defines the config as internal: it can be set but is not listed by default.
    pub internal: bool,
    check: Check,
}

/// A broker config from which a topic or group config inherits its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The name of the broker config.
    pub name: &'static str,
    /// The multiplier from this broker config's unit to the unit of the topic or group config, such
    /// as 60,000 from minutes to milliseconds.
    pub factor: i64,
}

impl Synonym {
    /// Converts this broker config's value to the unit of the inheriting config. Any negative
    /// retention time becomes -1, which means unlimited. Text that is not a number is returned
    /// unchanged, so it stays invalid.
    pub fn convert<'a>(&self, value: &'a str) -> Cow<'a, str> {
        let is_retention = |key: &NodeKey| matches!(key.check, Check::RetentionTime);
        match ConfigType::Long.parse(value) {
            Ok(ConfigValue::Number(..0)) if node_key(self.name).is_some_and(is_retention) => {
                "-1".into()
            }
            Ok(ConfigValue::Number(number)) if self.factor != 1 => {
                number.saturating_mul(self.factor).to_string().into()
            }
            _ => value.into(),
        }
    }
}

/// Why the configs of a resource are invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The value is invalid for its key.
    #[error("Invalid value {value} for configuration {key}: {what}")]
    Value {
        /// The config name.
        key: &'static str,
        /// The value, as Kafka shows it.
        value: String,
        /// The constraint that the value violates.
        what: String,
    },
    /// A list contains an empty item.
    #[error("Configuration '{0}' values must not be empty.")]
    EmptyItem(&'static str),
    /// Topics have no such key.
    #[error("Unknown topic config name: {0}")]
    UnknownTopicKey(String),
    /// Groups have no such key.
    #[error("Unknown group config name: {0}")]
    UnknownGroupKey(String),
    /// Client metrics have no such key.
    #[error("Unknown client metrics configuration: {0}")]
    UnknownClientMetricsKey(String),
    /// A subscription of client metrics has no name.
    #[error("Subscription name can't be empty")]
    NoSubscription,
    /// The client metrics push interval is out of range.
    #[error("Invalid value {0} for interval.ms, interval must be between 100 and 3600000 (1 hour)")]
    Interval(i64),
    /// A client metrics `match` pattern is invalid.
    #[error("Illegal client matching pattern: {0}")]
    Pattern(String),
    /// Individually valid values conflict with each other or with the node's configuration.
    #[error("{0}")]
    Conflict(String),
    /// The broker config is not dynamic: it can be set only in the node's properties file.
    #[error("Cannot update these configs dynamically: [{0}]")]
    NotDynamic(&'static str),
    /// A key store or trust store key lacks its listener prefix.
    #[error("{0} can be updated only for one listener: prefix it with listener.name.NAME.")]
    NeedsListener(&'static str),
    /// A per-broker key is set as a cluster default.
    #[error("{0} cannot be a cluster default: specify a broker id")]
    NeedsBroker(String),
}

/// Looks up the definition of a topic, group or client metrics key.
pub fn config_key(kind: crate::ConfigResourceKind, name: &str) -> Option<&'static ConfigKey> {
    use crate::ConfigResourceKind as Kind;
    let table = match kind {
        Kind::TOPIC => TOPIC_KEYS,
        Kind::GROUP => GROUP_KEYS,
        Kind::CLIENT_METRICS => CLIENT_METRICS_KEYS,
        _ => return None,
    };
    table.iter().find(|key| key.name == name)
}

/// The topic config that inherits from the broker config `name`.
fn inheriting_topic_key(name: &str) -> Option<&'static ConfigKey> {
    let mut keys = TOPIC_KEYS.iter();
    keys.find(|key| key.synonyms.iter().any(|synonym| synonym.name == name))
}

/// Defines a non-internal config with a default value.
const fn row(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    check: Check,
    synonyms: &'static [Synonym],
) -> ConfigKey {
    ConfigKey {
        name,
        kind,
        default: Some(default),
        synonyms,
        internal: false,
        check,
    }
}

/// Creates a `Synonym` for the broker config `name`, whose value is inherited without unit
/// conversion.
const fn of(name: &'static str) -> Synonym {
    Synonym { name, factor: 1 }
}

/// Validates the configs in `table`, in order. `new` looks up a config's proposed value by name.
fn check_each<'a>(
    table: &'static [ConfigKey],
    new: impl Fn(&str) -> Option<&'a str>,
) -> Result<(), ConfigError> {
    for key in table {
        if let Some(text) = new(key.name) {
            key.parse(text)?;
        }
    }
    Ok(())
}

/// Returns a config's effective value. Tries the resource's override `own`, then the broker configs
/// that `node` looks up, then the default. Invalid values are skipped, because broker configs are
/// stored without validation.
fn effective<'a>(
    key: &'static ConfigKey,
    own: Option<&str>,
    node: &dyn Fn(&str) -> Option<&'a str>,
) -> Option<ConfigValue> {
    if let Some(value) = own.and_then(|text| key.parse(text).ok()) {
        return Some(value);
    }
    let mut of_node = key.synonyms.iter().filter_map(|synonym| {
        let value = node(synonym.name)?;
        key.parse(&synonym.convert(value)).ok()
    });
    of_node
        .next()
        .or_else(|| key.default.and_then(|text| key.parse(text).ok()))
}
