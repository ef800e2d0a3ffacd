//! Applies the TLS stores and connection limits in a node's dynamic configs (KIP-226), and detects
//! the other stored configs that would change which peers the node trusts.
//!
//! A node that cannot honour such a config refuses to start. A running node only logs it.

mod validation;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use klamm_metadata::config_keys::{BrokerKey, Flag, Scope, UpdateMode, broker_key, node_key};
use klamm_metadata::{ConfigResource, Configs};
use klamm_protocol::BrokerId;
use klamm_security::server::ReloadableStores;
use tokio::sync::watch;

pub(crate) use validation::StoreValidator;

use super::listeners::PROTOCOL_MAP;
use super::{ConnectionLimits, NodeSecurity, NodeSettings, Role, effects};

/// The key that lists the stored security configs that a node ignores.
pub(super) const IGNORED: &str = "klamm.ignored.dynamic.security.configs";

/// Stored configs that affect trust cannot be applied.
#[derive(Debug, thiserror::Error)]
#[error(
    "failed to apply the dynamic configs of node {id}: {reasons}. To start without them, set \
     {IGNORED}={keys} in the node's file or with --override. Then correct or delete them with \
     kafka-configs --entity-type brokers --entity-name {id} --alter"
)]
pub struct DynamicConfigError {
    id: BrokerId,
    reasons: String,
    keys: String,
}

/// The security settings from a node's file, which stored configs override or contradict.
#[derive(Clone, Default)]
pub(super) struct StaticSecurity {
    /// The protocol of each listener that the node binds or connects to, by lower-case name.
    pub(super) protocols: BTreeMap<String, &'static str>,
    /// The lower-case names of the listeners that the node binds.
    pub(super) bound: Vec<String>,
    /// The stores for incoming and for outgoing connections, with their lower-case listener name.
    pub(super) stores: Vec<(String, ReloadableStores)>,
    pub(super) values: BTreeMap<String, String>,
    pub(super) ignored: BTreeSet<String>,
}

impl fmt::Debug for StaticSecurity {
    /// Omits the values, which include secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StaticSecurity")
    }
}

impl StaticSecurity {
    /// Whether Kafka could trust other peers with this stored config than klamm does without it.
    fn contradicts(&self, key: &str, value: &str) -> bool {
        // Kafka skips invalid values, and a node reads `sasl.jaas.config` only with a prefix.
        if Scope::Node.validate(key, value).is_err() || key == "sasl.jaas.config" {
            return false;
        }
        let by_listener = || -> BTreeMap<_, _> {
            let items = value.split(',').filter_map(|item| item.split_once(':'));
            let items = items.map(|(name, rest)| (name.trim().to_lowercase(), rest.trim()));
            items.collect()
        };
        match key {
            "listeners" => !self.bound.iter().all(|it| by_listener().contains_key(it)),
            PROTOCOL_MAP => by_listener().iter().any(|(name, stored)| {
                let own = self.protocols.get(name);
                own.is_some_and(|own| !own.eq_ignore_ascii_case(stored))
            }),
            _ => broker_key(key).is_some_and(|definition| {
                let mut synonyms = BrokerKey::synonyms(key).into_iter();
                let own = synonyms.find_map(|name| self.values.get(name).map(String::as_str));
                self.is_in_effect(key, definition.name)
                    && own.or(definition.default).unwrap_or_default() != value.trim()
            }),
        }
    }

    /// Whether `key`, whose unprefixed name is `base`, affects trust on one of the listeners.
    fn is_in_effect(&self, key: &str, base: &str) -> bool {
        if !node_key(base).is_some_and(|key| key.has(Flag::Trust)) {
            return false;
        }
        self.protocols.iter().any(|(name, protocol)| {
            let reaches_listener = match split_listener(key) {
                Some((listener, _)) => listener == name,
                None => !self.values.contains_key(&prefixed(name, key)),
            };
            let is_relevant = match base.split_once('.') {
                Some(("ssl", _)) => protocol.contains("SSL"),
                Some(("sasl", _)) => protocol.contains("SASL"),
                _ => *protocol != "PLAINTEXT",
            };
            reaches_listener && is_relevant
        })
    }
}

/// Follows the dynamic configs of one node. A combined node has one, in its controller.
pub(crate) struct DynamicConfigs {
    id: BrokerId,
    node: ConfigResource,
    cluster: ConfigResource,
    /// A broker's replicas report the configs that have nothing to do with security.
    has_broker: bool,
    file: StaticSecurity,
    applied: Configs,
    /// The connection limits in the node's file, and those in effect.
    limits: Option<(ConnectionLimits, watch::Sender<ConnectionLimits>)>,
}

impl fmt::Debug for DynamicConfigs {
    /// Omits the configs, which include secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DynamicConfigs")
    }
}

impl DynamicConfigs {
    pub(crate) fn new(node: &NodeSettings, security: &NodeSecurity) -> Self {
        Self {
            id: node.id,
            node: ConfigResource::node(node.id),
            cluster: ConfigResource::all_nodes(),
            has_broker: node.roles.contains(&Role::Broker),
            file: security.file.clone(),
            applied: Configs::default(),
            limits: None,
        }
    }

    /// Starts to apply dynamic connection limits over `file`, and returns the limits in effect.
    pub(crate) fn watch_limits(
        &mut self,
        file: ConnectionLimits,
    ) -> watch::Receiver<ConnectionLimits> {
        let (sender, receiver) = watch::channel(file.clone());
        self.limits = Some((file, sender));
        self.update_limits();
        receiver
    }

    /// Whether the node uses TLS or SASL. Otherwise, no stored config can prevent its startup.
    pub(crate) fn is_secured(&self) -> bool {
        self.file.protocols.values().any(|it| *it != "PLAINTEXT")
    }

    /// Applies `configs` to a node that does not serve clients yet, and loads the stores.
    pub(crate) fn apply_at_startup(&mut self, configs: &Configs) -> Result<(), DynamicConfigError> {
        self.record(configs);
        let mut keys = self.file.ignored.clone();
        let mut reasons = BTreeSet::new();
        for (listener, stores) in &self.file.stores {
            let overrides = overrides(self.stored(), listener);
            stores.set_overrides(overrides.clone());
            if !overrides.is_empty()
                && let Err(reason) = stores.load()
            {
                let hint = match overrides.values().any(|value| value.contains("${")) {
                    true => " (config providers are not resolved in dynamic configs)",
                    false => "",
                };
                reasons.insert(prefixed(listener, &reason) + hint);
                keys.extend(overrides.keys().map(|key| prefixed(listener, key)));
            }
        }
        for (key, value) in self.stored() {
            if self.contradicts_file(key, value) {
                reasons.insert(format!(
                    "{key} differs from the node's file, and klamm reads it only from there"
                ));
                keys.insert(key.to_owned());
            }
        }
        match reasons.is_empty() {
            true => Ok(()),
            false => Err(DynamicConfigError {
                id: self.id,
                reasons: Vec::from_iter(reasons).join("; "),
                keys: Vec::from_iter(keys).join(","),
            }),
        }
    }

    /// Applies `configs` to a running node. This does no I/O, and is cheap if nothing has changed.
    pub(crate) fn apply(&mut self, configs: &Configs) {
        let is_unchanged = |resource| configs.values(resource).eq(self.applied.values(resource));
        if is_unchanged(&self.node) && is_unchanged(&self.cluster) {
            return;
        }
        for (key, value) in self.changes(configs, &self.node) {
            if self.contradicts_file(key, value) {
                tracing::error!(
                    key,
                    "dynamic security config differs from the node's file and is not applied; \
                     the next startup fails unless they agree"
                );
            }
        }
        self.record(configs);
        for (listener, stores) in &self.file.stores {
            if stores.set_overrides(overrides(self.stored(), listener)) {
                // Reports unusable stores now, rather than at the next connection.
                let stores = stores.clone();
                tokio::task::spawn_blocking(move || stores.refresh());
            }
        }
    }

    /// The configs in `configs` that are new and have no effect on this node, with the reasons.
    pub(crate) fn ignored<'a>(&'a self, configs: &'a Configs) -> Vec<(&'a str, String)> {
        let stores = self.changes(configs, &self.node);
        let mut ignored =
            Vec::from_iter(stores.filter_map(|(key, _)| Some((key, self.store_reason(key)?))));
        if !self.has_broker {
            for (resource, scope) in [(&self.node, Scope::Node), (&self.cluster, Scope::Cluster)] {
                for (key, value) in self.changes(configs, resource) {
                    let reason = effects::controller_reason(scope, key, value);
                    ignored.extend(reason.map(|reason| (key, reason)));
                }
            }
        }
        ignored
    }

    /// Why a stored key store or trust store setting is not applied.
    fn store_reason(&self, key: &str) -> Option<String> {
        let (listener, _) = split_store_key(key)?;
        if self.file.ignored.contains(key) {
            Some(format!("{key} is listed in {IGNORED}"))
        } else if self.file.stores.iter().all(|(name, _)| name != listener) {
            Some(format!(
                "{key} has no effect: this node has no TLS listener named {listener} in lower case"
            ))
        } else {
            None
        }
    }

    /// Reports the changed configs, and makes `configs` the current ones.
    fn record(&mut self, configs: &Configs) {
        for (key, _) in self.changes(configs, &self.node) {
            if split_store_key(key).is_some() && self.store_reason(key).is_none() {
                tracing::info!(key, "dynamic config overrides the node's file");
            }
        }
        for (key, reason) in self.ignored(configs) {
            match self.store_reason(key) {
                Some(_) => tracing::warn!(key, reason, "dynamic config has no effect"),
                None => tracing::warn!(
                    key,
                    reason,
                    "dynamic config has no effect on the controller"
                ),
            }
        }
        self.applied = configs.clone();
        self.update_limits();
    }

    fn changes<'a>(
        &'a self,
        configs: &'a Configs,
        resource: &'a ConfigResource,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        let values = configs.values(resource);
        values.filter(move |(key, value)| self.applied.value(resource, key) != Some(value))
    }

    fn stored(&self) -> impl Iterator<Item = (&str, &str)> {
        let values = self.applied.values(&self.node);
        values.filter(|(key, _)| !self.file.ignored.contains(*key))
    }

    fn contradicts_file(&self, key: &str, value: &str) -> bool {
        self.is_secured() && !self.file.ignored.contains(key) && self.file.contradicts(key, value)
    }

    /// Publishes the connection limits, if they have changed.
    fn update_limits(&self) {
        let Some((file, sender)) = &self.limits else {
            return;
        };
        let values = self.applied.values(&self.cluster);
        let values = values.chain(self.applied.values(&self.node));
        let limits = file.with_dynamic(values.filter(|(key, _)| !self.file.ignored.contains(*key)));
        if *sender.borrow() != limits {
            tracing::info!(?limits, "connection limits changed");
            sender.send_replace(limits);
        }
    }
}

/// The key store and trust store settings of a listener in `configs`, without their prefix.
fn overrides<'a>(
    configs: impl IntoIterator<Item = (&'a str, &'a str)>,
    listener: &str,
) -> BTreeMap<String, String> {
    let own = configs.into_iter().filter_map(|(key, value)| {
        let (name, base) = split_store_key(key)?;
        (name == listener).then(|| (base.to_owned(), value.trim().to_owned()))
    });
    own.collect()
}

/// Splits a listener's key store or trust store key into the listener's name and the base key.
pub(super) fn split_store_key(key: &str) -> Option<(&str, &str)> {
    let is_store = |base| node_key(base).is_some_and(|key| key.mode == UpdateMode::PerListener);
    split_listener(key).filter(|(_, base)| is_store(*base))
}

fn split_listener(key: &str) -> Option<(&str, &str)> {
    key.strip_prefix("listener.name.")?.split_once('.')
}

/// The key that overrides `key` for a listener, whose name must be in lower case.
pub(crate) fn prefixed(listener: &str, key: &str) -> String {
    format!("listener.name.{listener}.{key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dynamic_config_that_changes_the_security_of_a_running_listener_is_a_conflict() {
        let file = StaticSecurity {
            protocols: [("a".into(), "SSL"), ("b".into(), "SASL_PLAINTEXT")].into(),
            bound: vec!["a".into()],
            values: [
                ("listener.name.a.ssl.client.auth".into(), "none".into()),
                ("sasl.enabled.mechanisms".into(), "PLAIN".into()),
            ]
            .into(),
            ..StaticSecurity::default()
        };
        for (line, expected) in [
            ("listener.name.a.ssl.client.auth=required", true),
            ("listener.name.a.ssl.client.auth=none", false),
            ("listener.name.a.ssl.client.auth=invalid", false),
            ("listener.name.b.ssl.client.auth=required", false),
            ("listener.name.other.ssl.client.auth=required", false),
            ("ssl.client.auth=required", false),
            ("ssl.enabled.protocols=TLSv1.3", true),
            ("ssl.endpoint.identification.algorithm=https", false),
            ("listener.name.b.sasl.enabled.mechanisms=PLAIN", false),
            ("sasl.enabled.mechanisms=SCRAM-SHA-256", true),
            ("listener.name.b.plain.sasl.jaas.config=M required;", true),
            ("principal.builder.class=com.example.Builder", true),
            ("listeners=A://:1,C://:2", false),
            ("listeners=C://:2", true),
            ("listener.security.protocol.map=A:SSL,C:SSL", false),
            ("listener.security.protocol.map=A:SASL_SSL", true),
            ("listener.name.a.ssl.keystore.location=/x", false),
            ("listener.name.a.max.connections=1", false),
        ] {
            let (key, value) = line.split_once('=').unwrap();
            assert_eq!(
                file.contradicts(key, value),
                expected,
                "wrong result when checking {line} for a conflict with the static config"
            );
        }
    }
}
