//! TLS and SASL settings for a node's listeners and its connections to other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_client::ClientBuilder;
use klamm_config::{ConfigError, Properties, Reading, Warning};
use klamm_controller::DelegationTokenConfig;
use klamm_security::server::{ListenerSecurity, SecurityReader, Verifier};
use klamm_security::{ClientSecurity, TlsClient};

use super::dynamic::{IGNORED, StaticSecurity};
use super::failure_detection::broker_client;
use super::listeners::{PROTOCOL_MAP, mapped_protocols};
use super::{BrokerSettings, Listener, NodeSettings, TokenSettings, keys};

pub(super) const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";
pub(super) const INTER_BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";

/// A node's loaded security settings. The default value enables neither TLS nor SASL.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeSecurity {
    /// The listeners that are not PLAINTEXT, by name.
    listeners: BTreeMap<String, Arc<ListenerSecurity>>,
    /// The TLS and SASL settings for connections to controllers, which carry Raft requests,
    /// heartbeats and forwarded requests.
    pub(crate) to_controllers: ClientSecurity,
    /// The TLS and SASL settings for connections to brokers, which carry replication and other
    /// inter-broker requests.
    pub(crate) to_brokers: ClientSecurity,
    /// The settings with which a controller reads replica positions from brokers.
    pub(crate) broker_client: Option<ClientBuilder>,
    pub(crate) tokens: DelegationTokenConfig,
    pub(super) file: StaticSecurity,
}

impl NodeSecurity {
    /// Returns the TLS and SASL settings of one of the node's listeners.
    pub(crate) fn listener(&self, listener: &Listener) -> Arc<ListenerSecurity> {
        if listener.is_plaintext() {
            return Arc::default();
        }
        let loaded = self.listeners.get(&listener.name);
        Arc::clone(loaded.expect("a node starts only from settings whose listeners were loaded"))
    }

    pub(crate) fn enables_scram(&self, listeners: &[Listener]) -> bool {
        let sasl = listeners
            .iter()
            .filter_map(|listener| self.listeners.get(&listener.name)?.sasl.as_ref());
        sasl.flat_map(|sasl| &sasl.mechanisms)
            .any(|mechanism| matches!(mechanism.verifier, Verifier::Scram(_)))
    }

    /// Loads the node's TLS and SASL settings. `warnings` holds the warnings of the general config
    /// parser. This function removes the ones about security keys, and adds the security warnings
    /// that still apply after loading.
    pub(super) fn load(
        properties: &Properties,
        node: &NodeSettings,
        broker: Option<&BrokerSettings>,
        warnings: &mut Vec<Warning>,
    ) -> Result<Self, ConfigError> {
        let mut reader = SecurityReader::new(properties);
        let mut reading = keys::KEYS.begin(properties);
        let mut security = Self::default();
        let mut file = StaticSecurity::default();
        for listener in node.listeners() {
            let name = listener.name.to_lowercase();
            file.bound.push(name.clone());
            file.protocols
                .insert(name, listener.security_protocol.name());
        }
        for listener in node.listeners().filter(|listener| !listener.is_plaintext()) {
            let loaded = reader.listener(&listener.name, listener.security_protocol.name())?;
            if let Some(tls) = &loaded.tls {
                file.stores
                    .push((listener.name.to_lowercase(), tls.stores().clone()));
            }
            security
                .listeners
                .insert(listener.name.clone(), loaded.into());
        }

        let protocols = mapped_protocols(&mut reading);
        let is_secured = !security.listeners.is_empty();
        for name in &node.controller_listener_names {
            if is_secured && !protocols.contains_key(name) {
                reading.wrong(
                    PROTOCOL_MAP,
                    format!("must have an entry for {name} on a node with a secured listener"),
                );
            }
        }
        let mut outgoing = |name: &str, key| -> Result<_, ConfigError> {
            let protocol = protocols.get(name).copied().unwrap_or_default().name();
            let client = reader.outgoing(name, protocol, key)?;
            file.protocols.insert(name.to_lowercase(), protocol);
            if let Some(stores) = client.tls().and_then(TlsClient::stores) {
                file.stores.push((name.to_lowercase(), stores.clone()));
            }
            if let Some(own) = security.listeners.get(name) {
                check_mechanism_is_enabled(&client, own, key, &mut reading);
            }
            Ok(client)
        };
        security.to_controllers =
            outgoing(&node.controller_listener_names[0], CONTROLLER_MECHANISM)?;
        if let Some(broker) = broker {
            security.to_brokers = outgoing(&broker.inter_broker_listener, INTER_BROKER_MECHANISM)?;
        }
        let mut client_warnings = Vec::new();
        if node.is_controller() {
            security.broker_client = broker_client(&mut reading, &mut client_warnings);
        }
        let values = reading.finish()?;
        security.tokens = TokenSettings::new(&values).config;
        file.ignored = values.list(IGNORED).iter().cloned().collect();
        let entries = properties.effective();
        let entries = entries.filter(|entry| SecurityReader::reads_key(&entry.key));
        file.values = entries
            .map(|entry| (entry.key.clone(), entry.value.trim().to_owned()))
            .collect();
        security.file = file;

        let is_read = |key: &str| {
            SecurityReader::reads_key(key) || (is_secured && key == "delegation.token.secret.key")
        };
        warnings.retain(|warning| {
            !is_read(&warning.key) || properties.resolution_error(&warning.key).is_some()
        });
        warnings.extend(reader.finish());
        warnings.extend(client_warnings);
        Ok(security)
    }
}

/// Checks that the node's own listener enables the SASL mechanism with which the node logs in to
/// peers. Peers are assumed to have the same listener settings, so a mismatch means that they would
/// reject the login.
fn check_mechanism_is_enabled(
    client: &ClientSecurity,
    listener: &ListenerSecurity,
    key: &str,
    reading: &mut Reading<'_>,
) {
    if let (Some(client), Some(server)) = (client.sasl(), &listener.sasl)
        && !server
            .mechanisms
            .iter()
            .any(|enabled| enabled.name == client.mechanism())
    {
        reading.wrong(key, "must be in the listener's sasl.enabled.mechanisms");
    }
}
