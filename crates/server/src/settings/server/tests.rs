use expect_test::{Expect, expect};
use klamm_net::ServerAddress;
use klamm_protocol::BrokerId;

use super::*;

const COMBINED: &str = "\
node.id=1
process.roles=broker,controller
listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=localhost:9093
log.dirs=/a,/b
";

fn read(text: &str) -> Result<(ServerSettings, Vec<Warning>), ConfigError> {
    ServerSettings::read_secured(
        &Properties::parse("server.properties", text)
            .expect("the test's server.properties should parse"),
    )
}

fn says(text: &str, expected: &Expect) {
    let said = match read(text) {
        Ok((_, warnings)) => warnings
            .iter()
            .map(|warning| format!("warning: {warning}\n"))
            .collect(),
        Err(error) => format!("{error}\n"),
    };
    expected.assert_eq(&said);
}

#[test]
fn process_roles_selects_broker_controller_or_combined_settings() {
    let roles = |text: &str| match read(text).expect("the server config should be valid").0 {
        ServerSettings::Controller(_) => "controller",
        ServerSettings::Broker(_) => "broker",
        ServerSettings::Combined { .. } => "both",
    };
    for order in ["broker,controller", "controller, broker"] {
        assert_eq!(roles(&COMBINED.replace("broker,controller", order)), "both");
    }
    let alone = |role: &str, listener: &str| {
        let text = COMBINED.replace("broker,controller", role);
        format!("{text}listeners={listener}://localhost:9092\n")
    };
    assert_eq!(roles(&alone("controller", "CONTROLLER")), "controller");
    assert_eq!(roles(&alone("broker", "PLAINTEXT")), "broker");
}

#[test]
fn combined_node_reads_broker_and_controller_settings_from_one_file() {
    let more = "metadata.log.dir=/m\nbroker.rack=r1\nklamm.http.listener=localhost:9101\n\
                log.retention.hours=1\n";
    let (settings, warnings) =
        read(&format!("{COMBINED}{more}")).expect("the server config should be valid");
    assert_eq!(warnings, []);
    assert_eq!(settings.node().id, BrokerId(1));
    let ServerSettings::Combined { controller, broker } = settings else {
        panic!("expected combined broker and controller settings");
    };
    assert_eq!(controller.node, broker.node);
    assert_eq!(controller.node.directories().count(), 3);
    let name = |listeners: &[super::super::Listener]| listeners[0].name.clone();
    assert_eq!(name(&broker.node.broker_listeners), "PLAINTEXT");
    assert_eq!(name(&broker.node.controller_listeners), "CONTROLLER");
    assert_eq!(controller.metadata_log, broker.metadata_log);
    assert_eq!(broker.rack.as_deref(), Some("r1"));
    let http = Some(ServerAddress::new("localhost", 9101));
    assert_eq!(controller.http_listener, http);
    for properties in [
        &controller.controller.properties,
        &broker.configs.properties,
    ] {
        let property = |key: &str| properties.get(key).map(String::as_str);
        assert_eq!(property("log.retention.hours"), Some("1"));
    }
}

#[test]
fn missing_or_unknown_process_roles_are_rejected() {
    let without = COMBINED.replace("process.roles=broker,controller\n", "");
    says(
        &without,
        &expect![[r#"
            server.properties: process.roles: must be controller, broker, or broker,controller
        "#]],
    );
    says(
        &COMBINED.replace("broker,controller", "broker,cotroller"),
        &expect![[r#"
            server.properties:2: process.roles=broker,cotroller: unknown role "cotroller"; roles are broker and controller
        "#]],
    );
}

#[test]
fn combined_node_requires_separate_broker_and_controller_listeners() {
    says(
        &COMBINED.replace("names=CONTROLLER", "names=INTERNAL"),
        &expect![[r#"
            server.properties:3: listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093: listener.security.protocol.map has no entry for CONTROLLER
            server.properties:4: controller.listener.names=INTERNAL: a controller must have at least one of these in listeners
        "#]],
    );
    says(
        &COMBINED.replace("names=CONTROLLER", "names=CONTROLLER,PLAINTEXT"),
        &expect![[r#"
            server.properties:3: listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093: a broker must have a listener that is not in controller.listener.names
        "#]],
    );
    says(
        &COMBINED.replace("PLAINTEXT://localhost:9092,", ""),
        &expect![[r#"
            server.properties:3: listeners=CONTROLLER://localhost:9093: a broker must have a listener that is not in controller.listener.names
        "#]],
    );
    says(
        &format!("{COMBINED}inter.broker.listener.name=CONTROLLER\n"),
        &expect![[r#"
            server.properties:7: inter.broker.listener.name=CONTROLLER: the inter-broker listener CONTROLLER is for controllers (controller.listener.names)
        "#]],
    );
}

#[test]
fn combined_node_rejects_configs_that_are_invalid_for_either_role() {
    says(
        &format!(
            "{COMBINED}authorizer.class.name=com.example.Authorizer\n\
             controller.quorum.auto.join.enable=true\nklamm.http.listener=9101\n"
        ),
        &expect![[r#"
            server.properties:7: authorizer.class.name=com.example.Authorizer: klamm cannot load a Java authorizer; use the built-in org.apache.kafka.metadata.authorizer.StandardAuthorizer, or remove the key
            server.properties:9: klamm.http.listener=9101: "9101" is not a server address: the port is missing; write host:port, such as localhost:9092 or [::1]:9092; give HOST:PORT, such as 127.0.0.1:9101
        "#]],
    );
    says(
        &format!("{COMBINED}controller.quorum.voters=2@localhost:9093\n"),
        &expect![[r#"
            server.properties:7: controller.quorum.voters=2@localhost:9093: node.id 1 is a controller by process.roles, but not among the voters
        "#]],
    );
}
