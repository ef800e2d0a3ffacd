use std::collections::BTreeSet;

use klamm_config::{ConfigError, Properties, Warning};

use super::broker::{self, inter_broker_listener, refuse_authorizer};
use super::broker_keys::BROKER_KEYS;
use super::{
    BrokerSettings, Checked, ConnectionSettings, ControllerSettings, NodeSettings, Role,
    check_heartbeats, effects, http_listener, keys, refuse_plugins,
};

/// What `server.properties` says to a node of whatever roles, defaults included.
#[derive(Clone, Debug)]
pub enum ServerSettings {
    /// To a controller alone.
    Controller(Box<ControllerSettings>),
    /// To a broker alone.
    Broker(Box<BrokerSettings>),
    /// To a node that is both.
    Combined {
        /// What it says to the controller.
        controller: Box<ControllerSettings>,
        /// What it says to the broker.
        broker: Box<BrokerSettings>,
    },
}

impl ServerSettings {
    /// Reads the file of any node.
    pub fn read(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        // What is wrong with them is said by whoever reads the rest.
        let roles = super::node::roles(&mut keys::KEYS.begin(properties));
        if roles == BTreeSet::from([Role::Controller]) {
            let (settings, warnings) = ControllerSettings::read(properties)?;
            return Ok((Self::Controller(settings.into()), warnings));
        }
        if roles == BTreeSet::from([Role::Broker]) {
            let (settings, warnings) = BrokerSettings::read(properties)?;
            return Ok((Self::Broker(settings.into()), warnings));
        }
        Self::read_combined(properties)
    }

    /// Who the node is, and what its directories are.
    pub fn node(&self) -> &NodeSettings {
        match self {
            Self::Controller(settings) => &settings.node,
            Self::Broker(broker) | Self::Combined { broker, .. } => &broker.node,
        }
    }

    fn read_combined(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut reading = BROKER_KEYS.begin(properties);
        let node = NodeSettings::parse(&mut reading);
        node.check_listeners(&mut reading);
        let inter_broker_listener = inter_broker_listener(&node, &mut reading);
        let connections = ConnectionSettings::parse(&mut reading);
        // The controller would check what the broker lets pass.
        refuse_authorizer(&mut reading);
        refuse_plugins(&mut reading);
        check_heartbeats(&mut reading);
        let http_listener = http_listener(&mut reading);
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
            authorizer: None,
            http_listener,
        };
        // Who asks the controller what holds for the node hears what the node's broker would say.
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
