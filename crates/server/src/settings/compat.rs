//! Settings parsers for nodes with only PLAINTEXT listeners. They reject TLS and SASL listeners,
//! because their return types cannot hold security settings.

use klamm_config::{ConfigError, Properties, Warning};

use super::failure_detection::CLIENT_CONFIG;
use super::listeners::{PROTOCOL_MAP, mapped_protocols};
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
    // A broker connects to the controller listener without binding it.
    let mut protocols = mapped_protocols(&mut reading);
    protocols.retain(|name, _| node.controller_listener_names.first() == Some(name));
    protocols.extend(
        node.listeners()
            .map(|it| (it.name.clone(), it.security_protocol)),
    );
    protocols.retain(|_, protocol| *protocol != "PLAINTEXT");
    for (name, protocol) in protocols {
        reading.wrong(
            PROTOCOL_MAP,
            format!("{name} is {protocol}; load these settings with read_secured"),
        );
    }
    if node.is_controller() && reading.has(CLIENT_CONFIG) {
        reading.wrong(CLIENT_CONFIG, "load these settings with read_secured");
    }
    reading.finish().map(drop)
}
