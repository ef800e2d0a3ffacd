//! Broker and controller config definitions.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::{Check, ConfigError, ConfigType, ConfigValue, TOPIC_KEYS, row};

/// The broker configs for the retention time, in order of precedence.
pub(super) const RETENTION_TIMES: &[&str] = &[
    "log.retention.ms",
    "log.retention.minutes",
    "log.retention.hours",
];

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

/// Kafka 4.4.0's broker configs, one per line: name, type, dynamic and internal flags, default.
const FACTS: &str = include_str!("../../facts/broker-configs.tsv");

static KEYS: LazyLock<BTreeMap<&'static str, BrokerKey>> = LazyLock::new(|| {
    let rows = FACTS.lines().skip(1).filter_map(read);
    rows.map(|key| (key.name, key)).collect()
});

fn read(line: &'static str) -> Option<BrokerKey> {
    let mut columns = line.split('\t');
    let name = columns.next()?;
    let kind = ConfigType::from_name(columns.next()?)?;
    let mode = columns.next()?;
    Some(BrokerKey {
        name,
        kind,
        default: columns.next(),
        dynamic: mode.starts_with("dynamic"),
        internal: mode.ends_with("internal"),
    })
}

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
        match self.name {
            name if RETENTION_TIMES.contains(&name) => Check::RetentionTime,
            name if !self.dynamic => inherited_check(name),
            "follower.replication.throttled.rate"
            | "leader.replication.throttled.rate"
            | "log.cleaner.backoff.ms"
            | "log.cleaner.io.buffer.size"
            | "max.connection.creation.rate"
            | "max.connections"
            | "max.connections.per.ip"
            | "replica.alter.log.dirs.io.max.bytes.per.second" => Check::AtLeast(0),
            "num.recovery.threads.per.data.dir"
            | "num.replica.fetchers"
            | "producer.id.expiration.ms" => Check::AtLeast(1),
            "ssl.client.auth" => Check::OneOf(&["required", "requested", "none"]),
            name if name.ends_with(".threads") || name.starts_with("remote.") => Check::AtLeast(1),
            name if name.ends_with(".assignment.interval.ms") => Check::AtLeast(0),
            name if name.ends_with(".cached.buffer.max.bytes") => Check::AtLeast(512 << 10),
            name => inherited_check(name),
        }
    }

    /// The synonyms of a broker config, including itself, in order of precedence: smaller units
    /// before larger ones, and a listener-prefixed name before its base name.
    pub fn synonyms(name: &str) -> Vec<&str> {
        const UNITS: &[&[&str]] = &[
            &["log.roll.ms", "log.roll.hours"],
            &["log.roll.jitter.ms", "log.roll.jitter.hours"],
            &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
            RETENTION_TIMES,
        ];
        let in_units = UNITS.iter().find(|names| names.contains(&name));
        match (in_units, listener_base(name)) {
            (Some(names), _) => names.to_vec(),
            (None, Some(base)) => vec![name, mechanism_base(base)],
            (None, None) => vec![name],
        }
    }
}

/// Returns the value constraint for the broker config `name`. If a topic config inherits from
/// `name`, that topic config's constraint applies. Otherwise there is no constraint.
fn inherited_check(name: &str) -> Check {
    let mut keys = TOPIC_KEYS.iter();
    let key = keys.find(|key| key.synonyms.iter().any(|synonym| synonym.name == name));
    key.map_or(Check::Any, |key| key.check)
}

/// Strips the `listener.name.NAME.` prefix, or returns `None` if there is none.
pub(super) fn listener_base(name: &str) -> Option<&str> {
    let (listener, base) = name.strip_prefix("listener.name.")?.split_once('.')?;
    (!listener.is_empty()).then_some(base)
}

/// Strips the SASL mechanism prefix from a name such as `plain.sasl.jaas.config`.
fn mechanism_base(name: &str) -> &str {
    const OF_MECHANISMS: &[&str] = &[
        "sasl.jaas.config",
        "sasl.login.callback.handler.class",
        "sasl.login.class",
        "sasl.server.callback.handler.class",
        "connections.max.reauth.ms",
    ];
    let base = name.split_once('.').map(|(_, base)| base);
    base.filter(|base| OF_MECHANISMS.contains(base))
        .unwrap_or(name)
}
