//! The settings that `klamm guard` takes from a broker's file.
//!
//! The file belongs to an Apache Kafka broker, and may name plugins and mechanisms that klamm's own
//! nodes refuse. So only the keys that the guard uses are validated.

use std::time::Duration;

use klamm_config::{ConfigError, Properties};
use klamm_security::ClientSecurity;
use klamm_security::server::SecurityReader;

use super::broker::inter_broker_listener;
use super::keys::BROKER_KEYS;
use super::listeners::{PROTOCOL_MAP, mapped_protocols};
use super::security::{CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM};
use super::{Listener, NodeSettings, Role, int, millis};

const KEYS: [&str; 16] = [
    "advertised.listeners",
    "broker.heartbeat.interval.ms",
    "broker.id",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.fetch.timeout.ms",
    "controller.quorum.voters",
    "inter.broker.listener.name",
    "listeners",
    "log.dir",
    "log.dirs",
    "min.insync.replicas",
    "node.id",
    "process.roles",
    "security.inter.broker.protocol",
    PROTOCOL_MAP,
];

/// A broker's identity, and the credentials with which it connects to other nodes. Not a stable
/// API.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GuardedBroker {
    /// The node's identity, listeners, log directories and controllers.
    pub node: NodeSettings,
    /// The listener on which brokers connect to each other.
    pub inter_broker_listener: Listener,
    /// `min.insync.replicas`.
    pub min_isr: usize,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// The TLS and SASL settings for connections to controllers.
    pub to_controllers: ClientSecurity,
    /// The TLS and SASL settings for connections to brokers.
    pub to_brokers: ClientSecurity,
}

impl GuardedBroker {
    /// Parses the file of a broker or of a combined node, and loads its key stores and JAAS file.
    pub fn read(properties: &Properties) -> Result<Self, ConfigError> {
        let used = properties.filtered(|entry| KEYS.contains(&&*entry.key));
        let mut reading = BROKER_KEYS.begin(&used);
        let node = NodeSettings::parse(&mut reading);
        if node.is_controller() && !node.roles.contains(&Role::Broker) {
            let what = "must include broker: a guard runs beside a broker, not beside a controller";
            reading.wrong("process.roles", what);
        }
        let name = inter_broker_listener(&node, &mut reading);
        let protocols = mapped_protocols(&mut reading);
        let values = reading.finish()?;

        let listener = node.broker_listeners.iter().find(|it| it.name == name);
        let listener = listener.expect("the inter-broker listener was validated");
        let controller = &node.controller_listener_names[0];
        let protocol = protocols
            .get(controller)
            .copied()
            .unwrap_or_default()
            .name();
        Ok(Self {
            to_controllers: outgoing(properties, controller, protocol, CONTROLLER_MECHANISM)?,
            to_brokers: outgoing(
                properties,
                &name,
                listener.security_protocol.name(),
                INTER_BROKER_MECHANISM,
            )?,
            inter_broker_listener: listener.clone(),
            min_isr: int(&values, "min.insync.replicas").unsigned_abs() as usize,
            heartbeat_interval: millis(&values, "broker.heartbeat.interval.ms"),
            node,
        })
    }
}

/// The settings with which the broker connects to `listener` of other nodes.
fn outgoing(
    properties: &Properties,
    listener: &str,
    protocol: &str,
    mechanism_key: &'static str,
) -> Result<ClientSecurity, ConfigError> {
    let mechanism = properties.get(mechanism_key);
    let mechanism = mechanism.map_or("GSSAPI", |entry| entry.value.trim());
    if !protocol.starts_with("SASL") || !["GSSAPI", "OAUTHBEARER"].contains(&mechanism) {
        return SecurityReader::new(properties).outgoing(listener, protocol, mechanism_key);
    }
    // Only klamm's client has these mechanisms, so the listener's keys become a client's.
    let mut client = properties.clone();
    let of_listener = format!("listener.name.{}.", listener.to_lowercase());
    let of_mechanism = format!("{of_listener}{}.", mechanism.to_lowercase());
    for prefix in [of_listener, of_mechanism] {
        for entry in properties.effective() {
            if let Some(key) = entry.key.strip_prefix(&prefix) {
                client.set(key, &entry.value);
            }
        }
    }
    client.set("security.protocol", protocol);
    client.set("sasl.mechanism", mechanism);
    // The broker ignores librdkafka's keys.
    let client = client.filtered(|entry| !ClientSecurity::is_librdkafka_key(&entry.key));
    let (login, _) = ClientSecurity::from_properties(&client)?;
    // A client's stores are not reloadable.
    let transport = protocol.trim_start_matches("SASL_");
    let transport = SecurityReader::new(properties).outgoing(listener, transport, mechanism_key)?;
    Ok(login.with_tls(transport.tls().cloned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(extra: &str) -> Result<GuardedBroker, ConfigError> {
        let text = format!(
            "node.id=1\nprocess.roles=broker\nlisteners=INTERNAL://:9092\n\
             inter.broker.listener.name=INTERNAL\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.voters=9@c:9093\n\
             listener.security.protocol.map=INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT\n{extra}"
        );
        GuardedBroker::read(&Properties::parse("server.properties", &text).unwrap())
    }

    #[test]
    fn klamm_guard_validates_only_the_broker_configs_that_it_uses() {
        let extra = "authorizer.class.name=com.example.Authorizer\nmin.insync.replicas=2\n\
                     create.topic.policy.class.name=com.example.Policy\nnum.io.threads=many";
        assert_eq!(read(extra).unwrap().min_isr, 2);
        assert!(read("min.insync.replicas=many").is_err());
    }

    #[test]
    fn klamm_guard_reads_separate_sasl_mechanisms_for_controller_and_broker_connections() {
        let broker = read(
            "listener.security.protocol.map=INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
             sasl.mechanism.controller.protocol=PLAIN\n\
             listener.name.controller.plain.sasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required \
             username=\"a\" password=\"b\";\n\
             sasl.mechanism.inter.broker.protocol=OAUTHBEARER\n\
             listener.name.internal.oauthbearer.sasl.jaas.config=\
             org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             unsecuredLoginStringClaim_sub=\"a\";",
        );
        let broker = broker.unwrap();
        let mechanism = |security: &ClientSecurity| security.sasl().unwrap().mechanism();
        assert_eq!(mechanism(&broker.to_controllers), "PLAIN");
        assert_eq!(mechanism(&broker.to_brokers), "OAUTHBEARER");
    }
}
