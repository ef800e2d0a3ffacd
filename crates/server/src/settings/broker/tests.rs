use super::*;
use expect_test::{Expect, expect};

const BROKER: &str = "node.id=1\nprocess.roles=broker\nlisteners=PLAINTEXT://localhost:9092\n\
     controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=localhost:9093\n\
     log.dirs=/a,/b\n";

fn read(text: &str) -> Result<(BrokerSettings, Vec<Warning>), ConfigError> {
    BrokerSettings::read_secured(
        &Properties::parse("server.properties", text)
            .expect("the test's server.properties should parse"),
    )
}

fn says(text: &str, expected: &Expect) {
    let error = read(text).expect_err("the broker config should be rejected");
    expected.assert_eq(&error.to_string());
}

#[test]
fn broker_config_defaults_match_apache_kafka() {
    let (settings, warnings) = read(BROKER).expect("the broker config should be valid");
    assert_eq!(warnings, []);
    assert_eq!(settings.inter_broker_listener, "PLAINTEXT");
    assert_eq!(settings.heartbeat_interval, Duration::from_secs(2));
    assert_eq!(settings.registration_timeout, Duration::from_secs(60));
    assert_eq!(settings.controlled_shutdown, Some(Duration::from_secs(30)));
    assert_eq!(settings.rack, None);
    let replicas = &settings.replicas;
    assert_eq!(replicas.dirs.len(), 2);
    assert_eq!(replicas.lag_time_max, Duration::from_secs(30));
    assert_eq!(replicas.fetch.response_max_bytes, 10 << 20);
    assert_eq!(replicas.fetch_max_bytes, 55 << 20);
    let off = format!("{BROKER}controlled.shutdown.enable=false\nbroker.rack=r1\n");
    let (settings, _) = read(&off).expect("the broker config should be valid");
    assert_eq!(settings.controlled_shutdown, None);
    assert_eq!(settings.rack.as_deref(), Some("r1"));
}

#[test]
fn only_an_unknown_replica_selector_class_causes_a_warning() {
    for (class, count) in [
        (
            "org.apache.kafka.common.replica.RackAwareReplicaSelector",
            0,
        ),
        ("", 0),
        ("com.example.Selector", 1),
    ] {
        let (_, warnings) = read(&format!("{BROKER}replica.selector.class={class}\n")).unwrap();
        assert_eq!(
            warnings.len(),
            count,
            "wrong number of replica.selector.class warnings: {warnings:?}"
        );
        assert!(
            warnings
                .iter()
                .all(|it| it.what.contains("consumers fetch from leaders"))
        );
    }
}

#[test]
fn storage_format_does_not_warn_that_broker_only_configs_are_unused() {
    let text = format!(
        "{BROKER}sasl.enabled.mechanisms=PLAIN\nssl.keystore.type=PEM\n\
         listener.name.internal.ssl.client.auth=required\nconnections.max.reauth.ms=1\n\
         klamm.controlled.shutdown.timeout.ms=1\nmetric.reporters=com.example.Reporter\n"
    );
    let properties = Properties::parse("server.properties", &text).unwrap();
    let (_, warnings) = NodeSettings::read(&properties).unwrap();
    let keys: Vec<_> = warnings.iter().map(|it| &it.key).collect();
    assert_eq!(keys, ["metric.reporters"]);
}

#[test]
fn unsupported_broker_configs_are_rejected() {
    says(
        &format!("{BROKER}authorizer.class.name=com.example.Authorizer\n"),
        &expect![
            "server.properties:7: authorizer.class.name=com.example.Authorizer: klamm cannot load a Java authorizer; use the built-in org.apache.kafka.metadata.authorizer.StandardAuthorizer, or remove the key"
        ],
    );
    says(
        &BROKER
            .replace("roles=broker", "roles=broker,controller")
            .replace(
                "listeners=PLAINTEXT",
                "listeners=CONTROLLER://:9093,PLAINTEXT",
            ),
        &expect![
            "server.properties:2: process.roles=broker,controller: must be broker for klamm broker; klamm server runs both in one process"
        ],
    );
    says(
        &BROKER
            .replace("roles=broker", "roles=controller")
            .replace("listeners=PLAINTEXT", "listeners=CONTROLLER"),
        &expect![
            "server.properties:2: process.roles=controller: must be broker for klamm broker; use klamm controller with this file"
        ],
    );
    says(
        &format!("{BROKER}inter.broker.listener.name=INTERNAL\n"),
        &expect![
            "server.properties:7: inter.broker.listener.name=INTERNAL: the inter-broker listener INTERNAL is not in listeners"
        ],
    );
    says(
        &BROKER.replace("listeners=PLAINTEXT", "listeners=CONTROLLER"),
        &expect![[r#"
            server.properties:4: controller.listener.names=CONTROLLER: CONTROLLER must not be in listeners on a broker-only node
            server.properties: inter.broker.listener.name: the inter-broker listener PLAINTEXT is not in listeners"#]],
    );
}

#[test]
fn unused_and_unknown_broker_configs_cause_warnings() {
    let text = format!("{BROKER}num.io.threads=8\nlog.cleaner.threads=2\nlog.retention.hour=1\n");
    let (_, warnings) = read(&text).expect("the broker config should be valid");
    let texts: Vec<String> = warnings.iter().map(ToString::to_string).collect();
    expect![[r#"
        server.properties:7: num.io.threads has no effect here: ignored
        server.properties:8: log.cleaner.threads has no effect here: ignored
        server.properties:9: log.retention.hour is not a known key: ignored (did you mean log.retention.hours?)"#]].assert_eq(&texts.join("\n"));
}

#[test]
fn topic_auto_creation_sends_num_partitions_and_replication_factor_only_if_configured() {
    for (text, expected) in [
        ("", (-1, -1)),
        ("num.partitions=1", (1, -1)),
        ("default.replication.factor=2", (-1, 2)),
    ] {
        let (settings, _) =
            read(&format!("{BROKER}{text}")).expect("the broker config should be valid");
        let topic = settings.auto_creation.definition("orders").unwrap();
        assert_eq!((topic.num_partitions, topic.replication_factor), expected);
    }
}

#[test]
fn invalid_topic_defaults_in_the_broker_config_are_rejected() {
    let text = format!("{BROKER}log.retention.bytes=lots\nlog.segment.bytes=1\n");
    let error = read(&text)
        .expect_err("the broker config should be rejected")
        .to_string();
    assert!(
        error.contains("log.retention.bytes=lots"),
        "the error must name the invalid log.retention.bytes: {error}"
    );
    assert!(
        error.contains("log.segment.bytes=1"),
        "the error must name the invalid log.segment.bytes: {error}"
    );
}

#[test]
fn broker_connection_never_falls_back_from_ssl_to_plaintext() {
    let map = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL";
    let (settings, _) = read(&format!("{BROKER}{map}\n")).unwrap();
    assert_eq!(settings.security.to_controllers.protocol(), "SSL");

    let conflict = "inter.broker.listener.name=PLAINTEXT\nsecurity.inter.broker.protocol=SSL";
    let error = read(&format!("{BROKER}{conflict}\n"))
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("conflicts with inter.broker.listener.name"),
        "the error must name the security protocol problem: {error}"
    );
}
