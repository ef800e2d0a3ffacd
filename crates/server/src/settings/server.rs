//! Parses controller settings, broker settings or both, depending on `process.roles`.

use std::collections::BTreeSet;

use klamm_config::{ConfigError, Properties, Warning};

use super::authorization::authorizer;
use super::broker::{self, inter_broker_listener};
use super::keys::BROKER_KEYS;
use super::{
    BrokerSettings, Checked, ConnectionSettings, ControllerSettings, NodeSettings, Role,
    check_heartbeats, checked_http_listener, effects, keys, refuse_plugins,
};

/// The configuration of a node with any roles, with defaults applied.
#[derive(Clone, Debug)]
pub enum ServerSettings {
    /// A controller-only node.
    Controller(Box<ControllerSettings>),
    /// A broker-only node.
    Broker(Box<BrokerSettings>),
    /// A node with both roles.
    Combined {
        /// The controller's settings.
        controller: Box<ControllerSettings>,
        /// The broker's settings.
        broker: Box<BrokerSettings>,
    },
}

impl ServerSettings {
    /// Parses the configuration of a node with any roles.
    pub(super) fn parse(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        // The role-specific parser below reports invalid roles.
        let roles = super::node::roles(&mut keys::KEYS.begin(properties));
        if roles == BTreeSet::from([Role::Controller]) {
            let (settings, warnings) = ControllerSettings::parse(properties)?;
            return Ok((Self::Controller(settings.into()), warnings));
        }
        if roles == BTreeSet::from([Role::Broker]) {
            let (settings, warnings) = BrokerSettings::parse(properties)?;
            return Ok((Self::Broker(settings.into()), warnings));
        }
        Self::read_combined(properties)
    }

    /// The node's identity, listeners and directories.
    pub fn node(&self) -> &NodeSettings {
        match self {
            Self::Controller(settings) => &settings.node,
            Self::Broker(broker) | Self::Combined { broker, .. } => &broker.node,
        }
    }

    fn read_combined(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut reading = BROKER_KEYS.begin(properties);
        let node = NodeSettings::parse(&mut reading);
        let inter_broker_listener = inter_broker_listener(&node, &mut reading);
        let connections = ConnectionSettings::parse(&mut reading);
        let authorizer = authorizer(&mut reading);
        refuse_plugins(&mut reading);
        check_heartbeats(&mut reading);
        super::groups::parse(&mut reading);
        let http_listener = checked_http_listener(&node, &mut reading);
        effects::check_file(&node, &BROKER_KEYS, &mut reading);
        let values = reading.finish()?;
        let checked = broker::Checked {
            node: node.clone(),
            inter_broker_listener,
            connections: connections.clone(),
        };
        let broker = BrokerSettings::new(checked, &values, properties);
        let checked = Checked {
            node,
            connections,
            authorizer,
            http_listener,
        };
        // Both roles must describe the node's configs identically.
        let config = broker.configs.clone();
        let controller = ControllerSettings::new(checked, config, &values);
        let settings = Self::Combined {
            controller: controller.into(),
            broker: broker.into(),
        };
        Ok((settings, values.warnings().to_vec()))
    }
}

#[cfg(test)]
mod tests;
