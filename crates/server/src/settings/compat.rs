//! The parsers whose results cannot hold TLS or SASL settings, and which therefore reject them.

use klamm_config::{ConfigError, Properties, Warning};

use super::listeners::PROTOCOL_MAP;
use super::{BrokerSettings, ControllerSettings, NodeSettings, ServerSettings, keys};

impl ControllerSettings {
    /// Like [`ControllerSettings::read_secured`], for PLAINTEXT listeners only.
    pub fn read(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let (settings, warnings) = Self::parse(properties)?;
        require_plaintext(&settings.node, properties)?;
        Ok((settings, warnings))
    }
}

impl BrokerSettings {
    /// Like [`BrokerSettings::read_secured`], for PLAINTEXT listeners only.
    pub fn read(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let (settings, warnings) = Self::parse(properties)?;
        require_plaintext(&settings.node, properties)?;
        Ok((settings, warnings))
    }
}

impl ServerSettings {
    /// Like [`ServerSettings::read_secured`], for PLAINTEXT listeners only.
    pub fn read(properties: &Properties) -> Result<(Self, Vec<Warning>), ConfigError> {
        let (settings, warnings) = Self::parse(properties)?;
        require_plaintext(settings.node(), properties)?;
        Ok((settings, warnings))
    }
}

fn require_plaintext(node: &NodeSettings, properties: &Properties) -> Result<(), ConfigError> {
    let mut reading = keys::KEYS.begin(properties);
    for listener in node.listeners().filter(|listener| !listener.is_plaintext()) {
        let (name, protocol) = (&listener.name, listener.security_protocol);
        reading.wrong(
            PROTOCOL_MAP,
            format!("{name} is {protocol}; load these settings with read_secured"),
        );
    }
    reading.finish().map(drop)
}
