//! Broker settings.

use std::time::Duration;

use klamm_config::{ConfigError, Properties, Reading, Values, Warning};
use klamm_controller::ControllerConfig;
use klamm_group::GroupSettings;
use klamm_metadata::AuthorizerConfig;
use klamm_net::ServerAddress;

use super::authorization::authorizer;
use super::auto_creation::AutoCreationSettings;
use super::keys::BROKER_KEYS;
use super::{
    ConnectionSettings, CoordinatorSettings, Listener, MetadataLogSettings, NodeSecurity,
    NodeSettings, ReplicaSettings, Role, check_heartbeats, checked_http_listener,
    controller_config, effects, flag, groups, millis, refuse_plugins,
};

/// A broker's configuration, with defaults applied. `Debug` output contains no secrets.
#[derive(Clone, Debug)]
pub struct BrokerSettings {
    /// The node's identity, listeners and directories.
    pub node: NodeSettings,
    /// The inter-broker listener name.
    pub inter_broker_listener: String,
    /// Connection limits and timeouts.
    pub connections: ConnectionSettings,
    /// Settings for the broker's copy of the metadata log.
    pub metadata_log: MetadataLogSettings,
    /// Replication and log settings.
    pub replicas: ReplicaSettings,
    /// The static defaults that dynamic topic and broker configs override.
    pub configs: ControllerConfig,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `broker.session.timeout.ms`: how long the broker's session lasts without a heartbeat.
    pub session_timeout: Duration,
    /// `initial.broker.registration.timeout.ms`: the timeout for registering at startup.
    pub registration_timeout: Duration,
    /// `klamm.controlled.shutdown.timeout.ms`: the timeout for controlled shutdown; `None` if
    /// `controlled.shutdown.enable` is false.
    pub controlled_shutdown: Option<Duration>,
    /// `controller.socket.timeout.ms`: the timeout for a controller response.
    pub controller_timeout: Duration,
    /// `request.timeout.ms`: how long a forwarded request may take.
    pub request_timeout: Duration,
    /// The authorizer's settings, if `authorizer.class.name` is set.
    pub(crate) authorizer: Option<AuthorizerConfig>,
    /// `klamm.http.listener`: the address of the health and metrics endpoint.
    pub(crate) http_listener: Option<ServerAddress>,
    pub(crate) auto_creation: AutoCreationSettings,
    pub(crate) coordinators: CoordinatorSettings,
    pub(crate) groups: GroupSettings,
    /// The node's certificates and credentials.
    pub(crate) security: NodeSecurity,
}

impl BrokerSettings {
    /// Parses the configuration of a broker-only node, and loads its key stores and JAAS file.
    pub fn read_secured(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let (mut settings, mut warnings) = Self::parse(properties)?;
        settings.security =
            NodeSecurity::load(properties, &settings.node, Some(&settings), &mut warnings)?;
        Ok((settings, warnings))
    }

    /// Parses everything but the TLS and SASL settings.
    pub(super) fn parse(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut reading = BROKER_KEYS.begin(properties);
        let node = NodeSettings::parse(&mut reading);
        check_node(&node, &mut reading);
        let checked = Checked::parse(node, &mut reading);
        let values = reading.finish()?;
        let settings = Self::new(checked, &values, properties);
        Ok((settings, values.warnings().to_vec()))
    }

    pub(super) fn new(checked: Checked, values: &Values, properties: &Properties) -> Self {
        let super::Checked {
            node,
            connections,
            authorizer,
            http_listener,
        } = checked.common;
        let configs = controller_config(&node, values, properties);
        let shutdown = millis(values, "klamm.controlled.shutdown.timeout.ms");
        Self {
            inter_broker_listener: checked.inter_broker_listener,
            connections,
            metadata_log: MetadataLogSettings::new(values),
            replicas: ReplicaSettings::new(&node, values, properties),
            configs,
            rack: values
                .string("broker.rack")
                .filter(|rack| !rack.is_empty())
                .map(str::to_owned),
            heartbeat_interval: millis(values, "broker.heartbeat.interval.ms"),
            session_timeout: millis(values, "broker.session.timeout.ms"),
            registration_timeout: millis(values, "initial.broker.registration.timeout.ms"),
            controlled_shutdown: flag(values, "controlled.shutdown.enable").then_some(shutdown),
            controller_timeout: millis(values, "controller.socket.timeout.ms"),
            request_timeout: millis(values, "request.timeout.ms"),
            authorizer,
            http_listener,
            auto_creation: AutoCreationSettings::new(values),
            coordinators: CoordinatorSettings::new(node.id, values),
            groups: checked.groups,
            security: NodeSecurity::default(),
            node,
        }
    }
}

/// The broker settings that need more validation than per-key type and range checks.
pub(super) struct Checked {
    pub(super) common: super::Checked,
    inter_broker_listener: String,
    groups: GroupSettings,
}

impl Checked {
    /// Validates the file of a node that has the broker role. Errors are recorded in `reading`.
    pub(super) fn parse(node: NodeSettings, reading: &mut Reading<'_>) -> Self {
        let inter_broker_listener = inter_broker_listener(&node, reading);
        let connections = ConnectionSettings::parse(reading);
        let authorizer = authorizer(reading);
        refuse_plugins(reading);
        check_heartbeats(reading);
        let http_listener = checked_http_listener(&node, reading);
        let groups = groups::parse(node.id, reading);
        effects::check_file(&node, &BROKER_KEYS, reading);

        Self {
            common: super::Checked {
                node,
                connections,
                authorizer,
                http_listener,
            },
            inter_broker_listener,
            groups,
        }
    }
}

/// Rejects node settings that are invalid for a broker-only node.
fn check_node(node: &NodeSettings, reading: &mut Reading<'_>) {
    if !node.check_only_role(Role::Broker, reading) {
        return;
    }
    for listener in &node.broker_listeners {
        if node.controller_listener_names.contains(&listener.name) {
            let what = format!(
                "{} must not be in listeners on a broker-only node",
                listener.name
            );
            reading.wrong("controller.listener.names", what);
        }
    }
}

/// Resolves the inter-broker listener, which must be one of the broker's listeners.
pub(super) fn inter_broker_listener(node: &NodeSettings, reading: &mut Reading<'_>) -> String {
    const KEY: &str = "inter.broker.listener.name";
    const PROTOCOL: &str = "security.inter.broker.protocol";
    let values = reading.values();
    let named = values.string(KEY).filter(|name| !name.is_empty());
    let protocol = values.word(PROTOCOL);
    let name = named.or(protocol).unwrap_or_default().to_uppercase();
    let is_it = |listener: &Listener| listener.name == name;
    if let Some(listener) = node.broker_listeners.iter().find(|it| is_it(it))
        && named.is_some()
        && reading.has(PROTOCOL)
        && protocol != Some(listener.security_protocol.name())
    {
        let actual = listener.security_protocol.name();
        reading.wrong(
            PROTOCOL,
            format!("conflicts with {KEY}, whose listener uses {actual}; set only one of them"),
        );
    }
    if !node.broker_listeners.is_empty() && !node.broker_listeners.iter().any(is_it) {
        let is_of_controllers = node.controller_listeners.iter().any(is_it);
        let why = match is_of_controllers {
            true => "is for controllers (controller.listener.names)",
            false => "is not in listeners",
        };
        let what = format!("the inter-broker listener {name} {why}");
        reading.wrong(KEY, what);
    }
    name
}

#[cfg(test)]
mod tests;
