//! Warns about the configs that have no effect on a node, according to the table of node configs.

use klamm_config::{KeyTable, Property, Reading, Warning};
use klamm_metadata::config_keys::{
    ConfigError, Flag, Roles, Scope, Support, TOPIC_KEYS, broker_key, config_key, node_key,
};
use klamm_metadata::{ConfigResource, ConfigResourceKind};
use klamm_security::server::SecurityReader;

use super::dynamic::split_store_key;
use super::keys::KEYS;
use super::logs::{CLEANER_RATE, REPLICA_SELECTOR, check_cleaner_rate, check_replica_selector};
use super::{ConnectionLimits, NodeSettings, Role};

const UNSUPPORTED: &str = "is not supported by klamm's brokers";
const NOT_ON_BROKER: &str = "has no effect on a broker: set it on the controllers";
const NOT_ON_CONTROLLER: &str =
    "has no effect on a controller, except to validate and describe configs";
const SECURITY_FROM_FILE: &str =
    "is read only from the node's file: only key stores and trust stores are dynamic";
const STATIC_ONLY: &str = "is read only at startup: set it in the node's file and restart";

/// Validates the topic defaults in `server.properties`, and warns about entries that `table`
/// accepts but that have no effect on this node.
pub(super) fn check_file(node: &NodeSettings, table: &KeyTable, reading: &mut Reading<'_>) {
    let is_broker = node.roles.contains(&Role::Broker);
    let authorizer = reading.values().string("authorizer.class.name");
    let has_authorizer = authorizer.is_some_and(|class| !class.is_empty());
    for entry in reading.properties().effective() {
        let key = entry.key.as_str();
        if table.key(key).is_none() {
            check_topic_default(entry, reading);
        } else if key == CLEANER_RATE {
            check_cleaner_rate(reading);
        } else if key == REPLICA_SELECTOR {
            check_replica_selector(entry, reading);
        }
        let Some(definition) = node_key(key) else {
            if let Some(default) = broker_key_of_topic_key(key) {
                let what = format!("is a topic key: the broker key is {default}");
                reading.warn(entry, &what);
            }
            continue;
        };
        if definition.support == Support::Validated {
            reading.warn(entry, "has no effect here: ignored");
        } else if definition.roles == Roles::Broker && !is_broker {
            reading.warn(entry, NOT_ON_CONTROLLER);
        } else if definition.roles == Roles::Controller && !node.is_controller() {
            reading.warn(entry, NOT_ON_BROKER);
        } else if definition.has(Flag::Authorizer) && !has_authorizer {
            reading.warn(entry, "has no effect without authorizer.class.name");
        }
    }
}

/// Returns the broker-level synonym of topic config `name`, if there is one.
fn broker_key_of_topic_key(name: &str) -> Option<&'static str> {
    let key = config_key(ConfigResourceKind::TOPIC, name)?;
    Some(key.synonyms.first()?.name)
}

fn check_topic_default(entry: &Property, reading: &mut Reading<'_>) {
    let finer_units = TOPIC_KEYS.iter().find_map(|key| {
        let position = key.synonyms.iter().position(|it| it.name == entry.key)?;
        Some(&key.synonyms[..position])
    });
    let (Some(finer_units), Some(key)) = (finer_units, broker_key(&entry.key)) else {
        return;
    };
    let parsed = match finer_units.iter().find(|it| reading.has(it.name)) {
        // Kafka accepts log.retention.hours=0 next to log.retention.minutes=5.
        Some(finer) => {
            reading.warn(
                entry,
                &format!("has no effect: {} overrides it", finer.name),
            );
            key.kind.parse(&entry.value)
        }
        None => key.parse(&entry.value).map_err(|error| match error {
            ConfigError::Value { what, .. } => what,
            error => error.to_string(),
        }),
    };
    if let Err(reason) = parsed {
        reading.wrong(key.name, reason);
    }
}

/// Whether a config warning is merely about a controller key set on a broker, or a broker key set
/// on a controller.
pub(crate) fn is_for_other_role(warning: &Warning) -> bool {
    [NOT_ON_BROKER, NOT_ON_CONTROLLER].contains(&warning.what.as_str())
}

/// Why a broker does not apply a stored dynamic config; `None` if it does. The text never
/// contains a secret.
pub(crate) fn ignored_reason(resource: &ConfigResource, key: &str, value: &str) -> Option<String> {
    if resource.kind == ConfigResourceKind::GROUP {
        let default = config_key(resource.kind, key).and_then(|key| key.synonyms.first());
        let default = default.and_then(|it| node_key(it.name));
        let is_applied = default.is_some_and(|it| it.support == Support::Applied);
        return (!is_applied).then(|| format!("{key} {UNSUPPORTED}"));
    }
    let (validated, broker_name) = if resource.kind == ConfigResourceKind::TOPIC {
        let Some(key) = config_key(resource.kind, key) else {
            return Some(ConfigError::UnknownTopicKey(key.to_owned()).to_string());
        };
        (
            key.parse(value).map(drop),
            key.synonyms.first().map(|it| it.name),
        )
    } else if resource.name.is_empty() {
        (Scope::Cluster.validate(key, value), Some(key))
    } else {
        (Scope::Node.validate(key, value), Some(key))
    };
    if let Err(error) = validated {
        return Some(error.to_string());
    }
    if let Some(validated) = ConnectionLimits::validate(key, value) {
        return validated.err();
    }
    let is_per_node = resource.kind == ConfigResourceKind::BROKER && !resource.name.is_empty();
    let definition = broker_name.and_then(node_key);
    let reason = match definition.map(|it| (it.support, it.roles)) {
        Some((Support::Topic, Roles::Controller)) if is_per_node => {
            "applies only while this node is the active controller"
        }
        Some((Support::Topic, _)) => return None,
        _ if split_store_key(key).is_some() => return None,
        Some((Support::Applied | Support::Refused, _)) if broker_name == Some(key) => STATIC_ONLY,
        _ if SecurityReader::reads_key(key) => SECURITY_FROM_FILE,
        _ => UNSUPPORTED,
    };
    Some(format!("{key} {reason}"))
}

/// Why a dedicated controller does not apply one of its own configs or a cluster default; `None`
/// if it does.
pub(super) fn controller_reason(scope: Scope, key: &str, value: &str) -> Option<String> {
    if let Some(validated) = ConnectionLimits::validate(key, value) {
        return validated.err();
    }
    let is_applied =
        node_key(key).is_some_and(|it| it.support == Support::Topic && it.roles != Roles::Broker);
    match scope.validate(key, value) {
        Err(error) => Some(error.to_string()),
        Ok(()) if is_applied => None,
        Ok(()) if split_store_key(key).is_some() => None,
        Ok(()) if scope == Scope::Node && SecurityReader::reads_key(key) => {
            Some(format!("{key} {SECURITY_FROM_FILE}"))
        }
        Ok(()) if KEYS.key(key).is_some() => Some(format!("{key} {STATIC_ONLY}")),
        // Other cluster defaults are meant for the brokers.
        Ok(()) => (scope == Scope::Node).then(|| format!("{key} {NOT_ON_CONTROLLER}")),
    }
}

#[cfg(test)]
pub(crate) mod tests;
