//! Lists the Apache Kafka config keys that take effect in klamm, and warns when any other key is
//! set.

use klamm_config::{KeyTable, Property, Reading, Warning};
use klamm_metadata::config_keys::{ConfigError, Scope, TOPIC_KEYS, broker_key, config_key};
use klamm_metadata::{ConfigResource, ConfigResourceKind};
use klamm_security::server::SecurityReader;

use super::broker_keys::BROKER_KEYS;
use super::dynamic::split_store_key;
use super::keys::KEYS;
use super::logs::{CLEANER_RATE, REPLICA_SELECTOR, check_cleaner_rate, check_replica_selector};
use super::other_keys::SILENT;
use super::{NodeSettings, Role};

/// The broker-level topic defaults that klamm applies. A topic config takes effect if and only if
/// its broker-level synonym is in this list.
pub(super) const TOPIC_DEFAULTS: &[&str] = &[
    "compression.gzip.level",
    "compression.type",
    "compression.zstd.level",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.max.compaction.lag.ms",
    "log.cleaner.min.cleanable.ratio",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleanup.policy",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
    "log.flush.scheduler.interval.ms",
    "log.index.interval.bytes",
    "log.index.size.max.bytes",
    "log.message.timestamp.after.max.ms",
    "log.message.timestamp.before.max.ms",
    "log.message.timestamp.type",
    "log.retention.bytes",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "log.roll.hours",
    "log.roll.ms",
    "log.segment.bytes",
    "max.decompressed.message.bytes",
    "message.max.bytes",
    "min.insync.replicas",
];

/// Keys that every node parses and only controllers apply.
const CONTROLLER_KEYS: &[&str] = &[
    "auto.leader.rebalance.enable",
    "controller.quorum.auto.join.enable",
    "controller.quota.window.num",
    "controller.quota.window.size.seconds",
    "delegation.token.expiry.check.interval.ms",
    "delegation.token.expiry.time.ms",
    "delegation.token.max.lifetime.ms",
    "delegation.token.secret.key",
    "delete.topic.enable",
    "internal.metadata.max.batch.size.in.bytes",
    "klamm.broker.connection.loss.grace.ms",
    "klamm.broker.silence.timeout.ms",
    "leader.imbalance.check.interval.seconds",
    "metadata.max.idle.interval.ms",
    UNCLEAN_ELECTION,
    "unclean.leader.election.interval.ms",
];

/// Configuration keys that are parsed into the public settings structs but have no effect on
/// brokers.
const PARSED_ONLY: &[&str] = &[
    "log.dir.failure.timeout.ms",
    "num.recovery.threads.per.data.dir",
];

/// The group configs that take effect.
const GROUP_KEYS: &[&str] = &[
    "consumer.heartbeat.interval.ms",
    "consumer.session.timeout.ms",
];

const AUTHORIZER_KEYS: &[&str] = &["allow.everyone.if.no.acl.found", "super.users"];
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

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
        if PARSED_ONLY.contains(&key) {
            reading.warn(entry, "has no effect here: ignored");
        } else if !is_broker && SILENT.contains(&key) {
            reading.warn(entry, NOT_ON_CONTROLLER);
        } else if !node.is_controller() && CONTROLLER_KEYS.contains(&key) {
            reading.warn(entry, NOT_ON_BROKER);
        } else if let Some(default) = broker_key_of_topic_key(key) {
            reading.warn(
                entry,
                &format!("is a topic key: the broker key is {default}"),
            );
        } else if !has_authorizer && AUTHORIZER_KEYS.contains(&key) {
            reading.warn(entry, "has no effect without authorizer.class.name");
        }
    }
}

/// Returns the broker-level synonym of topic config `name`. Returns `None` if there is none, or if
/// `name` is itself a valid broker config.
fn broker_key_of_topic_key(name: &str) -> Option<&'static str> {
    let synonym = config_key(ConfigResourceKind::TOPIC, name)?
        .synonyms
        .first()?;
    broker_key(name).is_none().then_some(synonym.name)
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
        return (!GROUP_KEYS.contains(&key)).then(|| format!("{key} {UNSUPPORTED}"));
    }
    let (validated, node_key) = if resource.kind == ConfigResourceKind::TOPIC {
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
    let is_per_node = resource.kind == ConfigResourceKind::BROKER && !resource.name.is_empty();
    let reason = match node_key {
        Some(UNCLEAN_ELECTION) if is_per_node => {
            "applies only while this node is the active controller"
        }
        Some(UNCLEAN_ELECTION) => return None,
        Some(name) if TOPIC_DEFAULTS.contains(&name) => return None,
        _ if split_store_key(key).is_some() => return None,
        _ if BROKER_KEYS.key(key).is_some() && !PARSED_ONLY.contains(&key) => STATIC_ONLY,
        _ if SecurityReader::reads_key(key) => SECURITY_FROM_FILE,
        _ => UNSUPPORTED,
    };
    Some(format!("{key} {reason}"))
}

/// Warns if a dedicated controller does not apply one of its own configs or a cluster default.
pub(super) fn report_on_controller(scope: Scope, key: &str, value: &str) {
    if let Some(reason) = controller_reason(scope, key, value) {
        tracing::warn!(
            key,
            reason,
            "dynamic config has no effect on the controller"
        );
    }
}

fn controller_reason(scope: Scope, key: &str, value: &str) -> Option<String> {
    match scope.validate(key, value) {
        Err(error) => Some(error.to_string()),
        Ok(()) if matches!(key, UNCLEAN_ELECTION | "min.insync.replicas") => None,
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
