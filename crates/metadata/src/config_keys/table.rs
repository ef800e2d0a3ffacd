//! The table of broker and controller configs, `facts/node-configs.tsv`.
//!
//! Each row has these tab-separated columns. `-` is no value, and `""` is the empty string.
//!
//! | Column | Values |
//! | --- | --- |
//! | name | Apache Kafka's name, or one that starts with `klamm.`; rows are sorted by name |
//! | type | A [`ConfigType::name`] |
//! | default | In properties syntax |
//! | range | `1..`, `1..=9`, `this\|that`, `retention`, or `topic` for the topic config's range |
//! | mode | An [`UpdateMode`], such as `read-only` |
//! | roles | `broker`, `controller` or `both` |
//! | support | A [`Support`], such as `applied` |
//! | flags | Comma-separated [`Flag`]s, such as `millis,internal` |
//! | description | One sentence for the key reference; for a refused key, the error message |

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use super::{Check, ConfigType, inheriting_topic_key};

/// A broker or controller config: its definition, and what klamm does with it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeKey {
    /// The config name.
    pub name: &'static str,
    /// The value type.
    pub kind: ConfigType,
    /// The default value, if any.
    pub default: Option<&'static str>,
    /// Where a dynamic value may be stored.
    pub mode: UpdateMode,
    /// The process roles that the key is meant for.
    pub roles: Roles,
    /// Whether klamm honours the key.
    pub support: Support,
    /// A one-sentence description; empty unless klamm parses the key.
    pub description: &'static str,
    flags: Vec<Flag>,
    pub(super) check: Check,
}

/// Where a dynamic value of a config may be stored, as in Kafka's "Update Mode".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UpdateMode {
    /// Nowhere: the key is not dynamic.
    ReadOnly,
    /// For one listener of one node. These are the key store and trust store configs.
    PerListener,
    /// For one node.
    PerBroker,
    /// For one node, or as a cluster default.
    ClusterWide,
}

/// The process roles that a config is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Roles {
    /// Brokers only.
    Broker,
    /// Controllers only.
    Controller,
    /// Brokers and controllers.
    Both,
}

/// Whether klamm honours a config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Support {
    /// The node applies the value in its file, at startup.
    Applied,
    /// Topics inherit the value. Dynamic changes take effect at once.
    Topic,
    /// The TLS and SASL loader applies the key, or warns that it does not.
    Security,
    /// The value is validated, and has no effect.
    Validated,
    /// The node refuses to start if this string key has a value: ignoring it would be unsafe.
    Refused,
    /// The key has no effect.
    Ignored,
}

/// A property that only some configs have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Flag {
    /// The authorizer defines the key, so it has an effect only with `authorizer.class.name`.
    Authorizer,
    /// DescribeConfigs omits the key unless it is set.
    Internal,
    /// The string is a comma-separated list of `name:value` pairs.
    Map,
    /// The key may have a SASL mechanism prefix after its listener prefix.
    Mechanism,
    /// The integer is parsed as a duration in milliseconds.
    Millis,
    /// The default is only for DescribeConfigs: the node treats the key as unset.
    Optional,
    /// The size of a thread pool, which one dynamic update may at most halve or double.
    Threads,
    /// The key changes which peers the node trusts, and klamm reads it only from the file.
    Trust,
}

impl NodeKey {
    /// Whether the key has this flag.
    pub fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// The valid values of an integer key.
    pub fn bounds(&self) -> RangeInclusive<i64> {
        let (min, max) = match self.kind {
            ConfigType::Short => (i16::MIN.into(), i16::MAX.into()),
            ConfigType::Int => (i32::MIN.into(), i32::MAX.into()),
            _ => (i64::MIN, i64::MAX),
        };
        match self.check {
            Check::AtLeast(min) => min..=max,
            Check::Between(min, max) => min..=max,
            _ => min..=max,
        }
    }

    /// The valid values of a string key, if it is an enumeration.
    pub fn words(&self) -> Option<&'static [&'static str]> {
        match self.check {
            Check::OneOf(words) => Some(words),
            _ => None,
        }
    }
}

/// All broker and controller configs, including klamm's own, sorted by name.
pub fn node_keys() -> &'static [NodeKey] {
    static KEYS: LazyLock<Vec<NodeKey>> = LazyLock::new(|| {
        let lines = include_str!("../../facts/node-configs.tsv").lines().skip(1);
        let parse = |line| parse_row(line).ok_or(line);
        let rows: Result<_, _> = lines.map(parse).collect();
        rows.expect("every row of node-configs.tsv is well-formed")
    });
    &KEYS
}

/// Looks up a broker or controller config by its exact name.
pub fn node_key(name: &str) -> Option<&'static NodeKey> {
    let keys = node_keys();
    keys.get(keys.binary_search_by(|key| key.name.cmp(name)).ok()?)
}

fn parse_row(line: &'static str) -> Option<NodeKey> {
    let cells = Vec::from_iter(line.split('\t'));
    let [
        name,
        kind,
        default,
        range,
        mode,
        roles,
        support,
        flags,
        text,
    ] = cells[..]
    else {
        return None;
    };
    let flags = cell(flags).into_iter().flat_map(|flags| flags.split(','));
    Some(NodeKey {
        name,
        kind: ConfigType::from_name(kind)?,
        default: cell(default),
        mode: match mode {
            "read-only" => UpdateMode::ReadOnly,
            "per-listener" => UpdateMode::PerListener,
            "per-broker" => UpdateMode::PerBroker,
            "cluster-wide" => UpdateMode::ClusterWide,
            _ => return None,
        },
        roles: match roles {
            "broker" => Roles::Broker,
            "controller" => Roles::Controller,
            "both" => Roles::Both,
            _ => return None,
        },
        support: match support {
            "applied" => Support::Applied,
            "topic" => Support::Topic,
            "security" => Support::Security,
            "validated" => Support::Validated,
            "refused" => Support::Refused,
            "ignored" => Support::Ignored,
            _ => return None,
        },
        description: cell(text).unwrap_or_default(),
        flags: flags.map(parse_flag).collect::<Option<_>>()?,
        check: parse_range(name, range)?,
    })
}

fn cell(text: &str) -> Option<&str> {
    (text != "-").then(|| text.trim_matches('"'))
}

fn parse_flag(text: &str) -> Option<Flag> {
    Some(match text {
        "authorizer" => Flag::Authorizer,
        "internal" => Flag::Internal,
        "map" => Flag::Map,
        "mechanism" => Flag::Mechanism,
        "millis" => Flag::Millis,
        "optional" => Flag::Optional,
        "threads" => Flag::Threads,
        "trust" => Flag::Trust,
        _ => return None,
    })
}

fn parse_range(name: &str, text: &'static str) -> Option<Check> {
    Some(match text {
        "-" => Check::Any,
        "retention" => Check::RetentionTime,
        "topic" => inheriting_topic_key(name)?.check,
        _ if text.contains('|') => Check::OneOf(Vec::from_iter(text.split('|')).leak()),
        _ => match text.split_once("..=") {
            Some((min, max)) => Check::Between(min.parse().ok()?, max.parse().ok()?),
            None => Check::AtLeast(text.strip_suffix("..")?.parse().ok()?),
        },
    })
}

#[cfg(test)]
mod tests;
