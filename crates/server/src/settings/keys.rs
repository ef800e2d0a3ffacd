//! The parsers for `server.properties`, derived from the table of node configs.

use std::sync::LazyLock;

use klamm_config::{Key, KeyTable, Kind};
use klamm_metadata::config_keys::{ConfigType, Flag, NodeKey, Roles, Support, node_keys};

/// Any key with one of these prefixes is known, because listeners and plugins extend them.
const OPEN_PREFIXES: [&str; 4] = ["listener.name.", "metrics.", "sasl.", "ssl."];

/// The keys that every node parses. `effects::check_file` warns a controller about the broker keys,
/// so that formatting storage does not.
pub(super) static KEYS: LazyLock<KeyTable> = LazyLock::new(|| {
    let is_for_brokers = |key: &NodeKey| key.roles == Roles::Broker;
    table(|key| is_parsed(key) && !is_for_brokers(key), is_for_brokers)
});

/// The keys that a broker parses. `effects::check_file` validates the topic defaults.
pub(super) static BROKER_KEYS: LazyLock<KeyTable> =
    LazyLock::new(|| table(is_parsed, |key| key.support == Support::Topic));

/// Whether the settings hold the key's parsed value. Brokers resolve topic defaults per topic.
fn is_parsed(key: &NodeKey) -> bool {
    match key.support {
        Support::Applied | Support::Validated | Support::Refused => true,
        Support::Topic => key.roles != Roles::Broker,
        _ => false,
    }
}

fn table(is_parsed: impl Fn(&NodeKey) -> bool, is_silent: impl Fn(&NodeKey) -> bool) -> KeyTable {
    let (mut keys, mut silent, mut unused) = (Vec::new(), Vec::new(), OPEN_PREFIXES.to_vec());
    for key in node_keys() {
        if is_parsed(key) {
            keys.push(definition(key));
        } else if is_silent(key) {
            silent.push(key.name);
        } else if !OPEN_PREFIXES.iter().any(|it| key.name.starts_with(it)) {
            unused.push(key.name);
        }
    }
    unused.sort_unstable();
    KeyTable {
        keys: keys.leak(),
        unused: unused.leak(),
        silent: silent.leak(),
    }
}

fn definition(key: &NodeKey) -> Key {
    let default = match key.default {
        None if key.kind == ConfigType::Class => Some(""),
        default => default.filter(|_| !key.has(Flag::Optional)),
    };
    Key {
        name: key.name,
        kind: kind(key).expect("the range of every config key fits its type"),
        default,
        doc: key.description,
    }
}

fn kind(key: &NodeKey) -> Option<Kind> {
    let (min, max) = key.bounds().into_inner();
    Some(match key.kind {
        ConfigType::Int if key.has(Flag::Millis) => Kind::Millis {
            min: min.try_into().ok()?,
            max: max.try_into().ok()?,
        },
        ConfigType::Short | ConfigType::Int => Kind::Int {
            min: min.try_into().ok()?,
            max: max.try_into().ok()?,
        },
        ConfigType::Long => Kind::Long { min, max },
        ConfigType::Boolean => Kind::Bool,
        ConfigType::Password => Kind::Password,
        ConfigType::List => Kind::List,
        ConfigType::String if key.has(Flag::Map) => Kind::List,
        ConfigType::String | ConfigType::Class | ConfigType::Double => {
            key.words().map_or(Kind::String, Kind::Enum)
        }
    })
}
