//! Parses controller settings, broker settings or both, depending on `process.roles`.

use std::collections::BTreeSet;

use klamm_config::{ConfigError, Properties, Warning};

use super::keys::BROKER_KEYS;
use super::{BrokerSettings, ControllerSettings, NodeSecurity, NodeSettings, Role, broker, keys};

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
    /// Parses the configuration of a node with any roles, and loads its key stores and JAAS file.
    /// Returns the settings, and warnings for the caller to log.
    pub fn read_secured(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let (mut settings, mut warnings) = Self::parse(properties)?;
        let broker = match &settings {
            Self::Controller(_) => None,
            Self::Broker(broker) | Self::Combined { broker, .. } => Some(&**broker),
        };
        let security = NodeSecurity::load(properties, settings.node(), broker, &mut warnings)?;

        match &mut settings {
            Self::Controller(controller) => controller.security = security,
            Self::Broker(broker) => broker.security = security,
            Self::Combined { controller, broker } => {
                controller.security = security.clone();
                broker.security = security;
            }
        }
        Ok((settings, warnings))
    }

    /// Parses everything but the TLS and SASL settings.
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
        Self::parse_combined(properties)
    }

    /// The node's identity, listeners and directories.
    pub fn node(&self) -> &NodeSettings {
        match self {
            Self::Controller(settings) => &settings.node,
            Self::Broker(broker) | Self::Combined { broker, .. } => &broker.node,
        }
    }

    fn parse_combined(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut reading = BROKER_KEYS.begin(properties);
        let node = NodeSettings::parse(&mut reading);
        let checked = broker::Checked::parse(node, &mut reading);
        let values = reading.finish()?;
        let common = checked.common.clone();
        let broker = BrokerSettings::new(checked, &values, properties);
        // Both roles must describe the node's configs identically.
        let config = broker.configs.clone();
        let controller = ControllerSettings::new(common, config, &values);
        let settings = Self::Combined {
            controller: controller.into(),
            broker: broker.into(),
        };
        Ok((settings, values.warnings().to_vec()))
    }
}

#[cfg(test)]
mod tests;
