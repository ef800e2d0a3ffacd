use std::collections::BTreeSet;
use std::path::Path;

use expect_test::{Expect, expect};
use klamm_config::is_secret;
use klamm_protocol::BrokerId;

use super::*;

const CONTROLLER: &str = "\
node.id=1
process.roles=controller
controller.listener.names=CONTROLLER
listeners=CONTROLLER://localhost:9093
controller.quorum.bootstrap.servers=localhost:9093
log.dirs=/data
";

fn properties(text: &str) -> Properties {
    Properties::parse("server.properties", text).expect("the test's server.properties should parse")
}

fn read(more: &str) -> ControllerSettings {
    let read = ControllerSettings::read_secured(&properties(&format!("{CONTROLLER}{more}")));
    read.expect("the controller config should be valid").0
}

/// Checks the diagnostics for a file that ends with these lines.
fn says(text: &str, expected: &Expect) {
    let said = match ControllerSettings::read_secured(&properties(text)) {
        Ok((_, warnings)) => warnings
            .iter()
            .map(|warning| format!("warning: {warning}\n"))
            .collect(),
        Err(error) => format!("{error}\n"),
    };
    expected.assert_eq(&said);
}

fn says_of(more: &str, expected: &Expect) {
    says(&format!("{CONTROLLER}{more}"), expected);
}

#[test]
fn controller_config_defaults_match_apache_kafka() {
    let settings = read("");
    assert_eq!(settings.node.id, BrokerId(1));
    assert_eq!(settings.node.metadata_log_dir, Path::new("/data"));
    assert_eq!(settings.broker_session_timeout, Duration::from_secs(9));
    assert!(settings.failure_detection.probes);
    assert_eq!(
        settings.leader_rebalance_interval,
        Some(Duration::from_secs(300))
    );
    let properties = settings.controller.properties.clone();
    assert_eq!(
        properties.get("log.dirs").map(String::as_str),
        Some("/data")
    );
    let defaults = ControllerConfig {
        properties,
        ..ControllerConfig::new(BrokerId(1))
    };
    assert_eq!(settings.controller, defaults);
    assert_eq!(
        settings.metadata_log.options,
        klamm_log::LogOptions::METADATA
    );
    assert_eq!(settings.authorizer, None);
    assert_eq!(settings.tokens.config.secret_key, None);
    assert!(settings.delete_topics);
    expect![[r#"
        [
            Listener {
                name: "CONTROLLER",
                host: Some(
                    "localhost",
                ),
                port: 9093,
                advertised_host: Some(
                    "localhost",
                ),
                advertised_port: 9093,
                security_protocol: Plaintext,
            },
        ]
    "#]]
    .assert_debug_eq(&settings.node.controller_listeners);
}

#[test]
fn klamm_broker_silence_timeout_ms_and_connection_loss_grace_ms_are_unset_by_default() {
    for (line, grace, silence) in [
        ("", None, None),
        ("klamm.broker.silence.timeout.ms=700", None, Some(700)),
        ("klamm.broker.silence.timeout.ms=0", None, None),
        ("klamm.broker.connection.loss.grace.ms=300", Some(300), None),
    ] {
        let settings = read(line);
        let expected = [grace, silence].map(|millis| millis.map(Duration::from_millis));
        assert_eq!(
            [
                settings.failure_detection.connection_loss_grace,
                settings.failure_detection.silence_timeout
            ],
            expected,
            "wrong failure detection timeouts for the config {line}"
        );
    }
}

#[test]
fn failure_detection_configs_that_risk_data_loss_or_offline_partitions_cause_a_warning() {
    for (line, is_risk) in [
        ("", false),
        ("klamm.broker.silence.timeout.ms=2250", true),
        ("klamm.broker.silence.timeout.ms=9000", false),
        ("klamm.broker.stall.timeout.ms=4500", true),
        ("klamm.broker.stall.timeout.ms=0", false),
        ("klamm.broker.connection.loss.grace.ms=300", true),
        ("klamm.broker.connection.loss.grace.ms=0", false),
        ("klamm.unclean.recovery.timeout.ms=9000", true),
        ("klamm.unclean.recovery.timeout.ms=0", false),
    ] {
        let risks = read(line).failure_detection.risks();
        assert_eq!(
            risks.len(),
            usize::from(is_risk),
            "wrong number of warnings for the config {line}"
        );
        assert!(
            risks.iter().all(|risk| risk.starts_with(line)),
            "each warning must start with the config that caused it: {risks:?}"
        );
    }
    let lines = "klamm.broker.silence.timeout.ms=9000\nklamm.broker.connection.loss.grace.ms=0";
    let risks = read(lines).failure_detection.risks();
    assert!(
        risks[0].contains("fences no broker"),
        "the warning must say that the configured timeout has no effect: {risks:?}"
    );
}

#[test]
fn hung_broker_and_unclean_recovery_timeouts_default_from_broker_session_timeout_ms() {
    for (lines, stall, recovery) in [
        ("", Some(9_000), Some(9_000)),
        ("broker.session.timeout.ms=3000", Some(4_000), Some(3_000)),
        ("klamm.broker.stall.timeout.ms=0", None, Some(9_000)),
        ("klamm.unclean.recovery.timeout.ms=0", Some(9_000), None),
        ("klamm.broker.connection.loss.grace.ms=0", None, None),
        (
            "klamm.broker.connection.loss.grace.ms=0\nklamm.unclean.recovery.timeout.ms=700",
            None,
            Some(700),
        ),
    ] {
        let settings = read(lines);
        let timeouts = [
            settings.failure_detection.stall_timeout,
            settings.failure_detection.unclean_recovery_timeout,
        ];
        let expected = [stall, recovery].map(|millis| millis.map(Duration::from_millis));
        assert_eq!(
            timeouts, expected,
            "wrong failure detection timeouts for the config {lines}"
        );
    }
}

#[test]
fn zero_or_minus_one_disables_optional_timeouts_and_retention_limits() {
    let settings = read(
        "klamm.broker.connection.loss.grace.ms=0\nconnections.max.idle.ms=-1\n\
         auto.leader.rebalance.enable=false\nmetadata.max.idle.interval.ms=0\n\
         metadata.log.max.snapshot.interval.ms=0\nmetadata.max.retention.bytes=-1\n\
         metadata.max.retention.ms=-1\n",
    );
    assert!(!settings.failure_detection.probes);
    assert_eq!(settings.connections.max_idle, None);
    assert_eq!(settings.leader_rebalance_interval, None);
    assert_eq!(settings.metadata_log.max_idle_interval, None);
    assert_eq!(settings.metadata_log.max_snapshot_interval, None);
    assert_eq!(settings.metadata_log.max_retention_bytes, None);
    assert_eq!(settings.metadata_log.max_retention, None);
}

#[test]
fn empty_config_file_reports_every_missing_required_key() {
    says(
        "",
        &expect![[r#"
        server.properties: node.id: is missing: give the node an id that is unique in the cluster
        server.properties: process.roles: must be controller, broker, or broker,controller
        server.properties: controller.quorum.bootstrap.servers: must name the controllers as host:port,host:port (or set controller.quorum.voters for a static quorum)
        server.properties: controller.listener.names: must name the listeners of controllers, such as CONTROLLER
    "#]],
    );
}

#[test]
fn all_config_errors_are_reported_together() {
    says_of(
        "num.partitions=0\nmin.insync.replicas=two\nbroker.id=2\nlog.dirs=\n\
         controller.quorum.voters=2@localhost:9093,x@y:1,2@b:1\nsuper.users=admin\n\
         create.topic.policy.class.name=com.example.Policy\nsocket.request.max.bytes=1.5\n\
         authorizer.class.name=com.example.Authorizer\nmax.connections.per.ip=0\n\
         delegation.token.max.lifetime.ms=hunter2\n",
        &expect![[r#"
            server.properties:7: num.partitions=0: the value must be a whole number from 1 to 2147483647
            server.properties:8: min.insync.replicas=two: the value must be a whole number from 1 to 2147483647
            server.properties:14: socket.request.max.bytes=1.5: the value must be a whole number from 1 to 2147483647
            server.properties:17: delegation.token.max.lifetime.ms: the value must be a whole number from 1 to 9223372036854775807
            server.properties:9: broker.id=2: node.id is 1: keep that one and remove this
            server.properties:10: log.dirs=: must name a directory
            server.properties:11: controller.quorum.voters=2@localhost:9093,x@y:1,2@b:1: "x@y:1" must be ID@HOST:PORT, such as 1@localhost:9093
            server.properties:11: controller.quorum.voters=2@localhost:9093,x@y:1,2@b:1: duplicate voter 2
            server.properties:11: controller.quorum.voters=2@localhost:9093,x@y:1,2@b:1: node.id 1 is a controller by process.roles, but not among the voters
            server.properties:16: max.connections.per.ip=0: 0 allows no connection at all; it needs max.connections.per.ip.overrides
            server.properties:12: super.users=admin: "admin" must be a principal such as User:admin; ';' separates several
            server.properties:15: authorizer.class.name=com.example.Authorizer: klamm cannot load a Java authorizer; use the built-in org.apache.kafka.metadata.authorizer.StandardAuthorizer, or remove the key
            server.properties:13: create.topic.policy.class.name=com.example.Policy: klamm cannot load a Java policy; remove the key to create topics without it
        "#]],
    );
}

#[test]
fn malformed_or_conflicting_listener_configs_are_rejected() {
    for listeners in [
        "CONTROLLER://localhost",
        "CONTROLLER:localhost:9093",
        "://localhost:9093",
        "CONTROLLER://localhost:65536",
        "CONTROLLER://[::1:9093",
        "CONTROLLER://a b:9093",
        "CONTROLLER://a:1,CONTROLLER://a:2",
        "CONTROLLER://a:1,OTHER://a:2",
        "CONTROLLER://a:1,PLAINTEXT://b:1",
        "PLAINTEXT://a:1",
        "",
    ] {
        let text = format!("{CONTROLLER}listeners={listeners}\n");
        let error = ControllerSettings::read_secured(&properties(&text));
        let error = error.expect_err(listeners).to_string();
        assert!(
            error.contains("listeners"),
            "the error for {listeners} must name the listeners config: {error}"
        );
    }
    says_of(
        "listeners=CONTROLLER://a:1,PLAINTEXT://b:1\n\
         advertised.listeners=CONTROLLER://0.0.0.0:1\n",
        &expect![[r#"
            server.properties:7: listeners=CONTROLLER://a:1,PLAINTEXT://b:1: CONTROLLER and PLAINTEXT have the same port
            server.properties:8: advertised.listeners=CONTROLLER://0.0.0.0:1: CONTROLLER must advertise a routable address
        "#]],
    );
    says_of(
        "listener.security.protocol.map=CONTROLLER:SSL,X:Y\n",
        &expect![[r#"
            server.properties:7: listener.security.protocol.map=CONTROLLER:SSL,X:Y: "X:Y" must be NAME:PROTOCOL, with one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL
        "#]],
    );
}

#[test]
fn wildcard_controller_listener_advertises_the_address_from_controller_quorum_voters() {
    let advertised = |more: &str| {
        let voters = "controller.quorum.voters=1@ctl-1:19093,2@ctl-2:19093";
        let node = read(&format!("{voters}\n{more}\n")).node;
        let listener = node.controller_listeners.last().unwrap();
        let host = listener.advertised_host.as_deref().unwrap_or_default();
        format!("{host}:{}", listener.advertised_port)
    };
    for (more, expected) in [
        ("listeners=CONTROLLER://:9093", "ctl-1:19093"),
        ("listeners=CONTROLLER://0.0.0.0:9093", "ctl-1:19093"),
        ("listeners=CONTROLLER://[::]:9093", "ctl-1:19093"),
        ("listeners=CONTROLLER://:0", "ctl-1:0"),
        ("listeners=CONTROLLER://own:9093", "own:9093"),
        (
            "listeners=CONTROLLER://:9093\nadvertised.listeners=CONTROLLER://:1",
            ":1",
        ),
        (
            "listeners=CONTROLLER://:9093\ncontroller.quorum.voters=1@0.0.0.0:9093",
            ":9093",
        ),
        (
            "listeners=CONTROLLER://:9093,B://:9094\ncontroller.listener.names=CONTROLLER,B",
            ":9094",
        ),
    ] {
        assert_eq!(
            advertised(more),
            expected,
            "wrong advertised address for the config {more}"
        );
    }
}

#[test]
fn bind_and_advertised_addresses_are_parsed_from_the_listener_configs() {
    let listeners = |more: &str| read(more).node.controller_listeners;
    let only = |more: &str| listeners(more).remove(0);

    let everywhere = only("listeners=controller://0.0.0.0:0\n");
    assert_eq!(everywhere.name, "CONTROLLER");
    assert_eq!((everywhere.host, everywhere.port), (None, 0));
    assert_eq!(everywhere.advertised_host, None);

    let elsewhere = only("listeners=CONTROLLER://:9093\nadvertised.listeners=CONTROLLER://k:1\n");
    assert_eq!(elsewhere.host, None);
    assert_eq!(elsewhere.advertised_host.as_deref(), Some("k"));
    assert_eq!(elsewhere.advertised_port, 1);

    // The order of the names is kept. An IPv4 and an IPv6 listener may share a port.
    let two = listeners(
        "controller.listener.names=B,A\nlisteners=A://127.0.0.1:1,B://[::1]:1\n\
         listener.security.protocol.map=A:PLAINTEXT,b:plaintext\n",
    );
    let names: Vec<&str> = two.iter().map(|listener| &*listener.name).collect();
    assert_eq!(names, ["B", "A"]);
    assert_eq!(two[0].host.as_deref(), Some("::1"));
}

#[test]
fn duplicate_paths_in_log_dirs_and_metadata_log_dir_are_listed_once() {
    let node = |more: &str| read(more).node;
    let of = |more: &str| {
        let node = node(more);
        let dirs: Vec<String> = node
            .directories()
            .map(|dir| dir.display().to_string())
            .collect();
        (node.metadata_log_dir.display().to_string(), dirs.join(" "))
    };
    let two = |dir: &str, dirs: &str| (dir.to_owned(), dirs.to_owned());
    assert_eq!(of("log.dirs=/a,/b,/a\n"), two("/a", "/a /b"));
    assert_eq!(of("metadata.log.dir=/m\n"), two("/m", "/data /m"));
    assert_eq!(of("metadata.log.dir=/data\n"), two("/data", "/data"));
    assert_eq!(of("metadata.log.dir=\n"), two("/data", "/data"));
    assert_eq!(of("log.dir=/x\n"), two("/data", "/data"));
    let without = CONTROLLER.replace("log.dirs=/data\n", "log.dir=/x,/y\n");
    let (settings, _) = ControllerSettings::read_secured(&properties(&without))
        .expect("the controller config should be valid");
    assert_eq!(settings.node.metadata_log_dir, Path::new("/x"));
}

#[test]
fn unused_and_unknown_controller_configs_cause_warnings() {
    says_of(
        "num.io.threads=8\nlog.retention.hours=168\nssl.key.password=hunter2\n\
         num.partition=3\nlog.retention.hour=1\nklamm.broker.conection.loss.grace.ms=1\n\
         foo=bar\nmetric.reporters=com.example.Reporter\n",
        &expect![[r#"
            warning: server.properties:10: num.partition is not a known key: ignored (did you mean num.partitions?)
            warning: server.properties:11: log.retention.hour is not a known key: ignored (did you mean log.retention.hours?)
            warning: server.properties:12: klamm.broker.conection.loss.grace.ms is not a known key: ignored (did you mean klamm.broker.connection.loss.grace.ms?)
            warning: server.properties:13: foo is not a known key: ignored
            warning: server.properties:14: metric.reporters has no effect here: ignored
            warning: server.properties:7: num.io.threads has no effect on a controller, except to validate and describe configs
            warning: server.properties:8: log.retention.hours has no effect on a controller, except to validate and describe configs
            warning: server.properties:9: ssl.key.password has no effect here: ignored
        "#]],
    );
}

#[test]
fn http_listener_on_the_same_address_and_port_as_a_kafka_listener_is_rejected() {
    for (listener, http, is_rejected) in [
        ("localhost:9093", "localhost:9093", true),
        (":9093", "127.0.0.1:9093", true),
        ("127.0.0.1:9093", "0.0.0.0:9093", true),
        ("127.0.0.1:9093", "127.0.0.2:9093", false),
        ("0.0.0.0:9093", "[::1]:9093", false),
        ("localhost:9093", "localhost:9094", false),
    ] {
        let text = format!(
            "{CONTROLLER}listeners=CONTROLLER://{listener}\nklamm.http.listener={http}\n\
             advertised.listeners=CONTROLLER://localhost:9093\n"
        );
        let error = ControllerSettings::read_secured(&properties(&text)).err();
        let overlaps = error.map(|error| error.to_string().contains("CONTROLLER has this port"));
        assert_eq!(
            overlaps,
            is_rejected.then_some(true),
            "wrong port conflict result for listener {listener} and HTTP listener {http}"
        );
    }
}

#[test]
fn http_listener_config_is_optional_and_must_be_host_and_port() {
    let address = |value: &str| read(&format!("klamm.http.listener={value}\n")).http_listener;
    assert_eq!(read("").http_listener, None);
    assert_eq!(address(""), None);
    assert_eq!(
        address("127.0.0.1:0"),
        Some(ServerAddress::new("127.0.0.1", 0))
    );
    assert_eq!(address("[::1]:9101"), Some(ServerAddress::new("::1", 9101)));
    let text = format!("{CONTROLLER}klamm.http.listener=9101\n");
    let error = ControllerSettings::read_secured(&properties(&text))
        .expect_err("an HTTP listener that is not HOST:PORT must be rejected");
    let error = error.to_string();
    assert!(
        error.contains("klamm.http.listener"),
        "the error must name klamm.http.listener: {error}"
    );
    assert!(
        error.contains("give HOST:PORT, such as 127.0.0.1:9101"),
        "the error must show the HOST:PORT format: {error}"
    );
}

#[test]
fn controller_quorum_append_linger_ms_causes_an_unused_config_warning() {
    let text = format!("{CONTROLLER}controller.quorum.append.linger.ms=25\n");
    let (_, warnings) = ControllerSettings::read_secured(&properties(&text))
        .expect("the controller config should be valid");
    let [warning] = &warnings[..] else {
        panic!("expected exactly one warning, got {warnings:?}");
    };
    let warning = warning.to_string();
    assert!(
        warning.contains("controller.quorum.append.linger.ms"),
        "the warning must name the unused config: {warning}"
    );
}

#[test]
fn broker_session_timeout_below_twice_the_heartbeat_interval_causes_a_warning() {
    says_of(
        "broker.session.timeout.ms=3000\n",
        &expect![[r#"
            warning: server.properties:7: broker.session.timeout.ms may fence healthy brokers: broker.session.timeout.ms should be at least twice broker.heartbeat.interval.ms
        "#]],
    );
    says_of("broker.session.timeout.ms=4000\n", &expect![[""]]);
}

#[test]
fn klamm_controller_command_rejects_process_roles_that_include_broker() {
    let broker = CONTROLLER
        .replace("roles=controller", "roles=broker")
        .replace("listeners=CONTROLLER", "listeners=PLAINTEXT");
    says(
        &broker,
        &expect![[r#"
            server.properties:2: process.roles=broker: must be controller for klamm controller; use klamm broker with this file
        "#]],
    );
    let (node, warnings) =
        NodeSettings::read(&properties(&broker)).expect("the node settings should be valid");
    assert_eq!(warnings, []);
    assert_eq!(node.controller_listeners, []);
    assert!(!node.is_controller());
    let both = CONTROLLER
        .replace("roles=controller", "roles=controller,broker")
        .replace("listeners=", "listeners=PLAINTEXT://:9092,");
    says(
        &both,
        &expect![[r#"
            server.properties:2: process.roles=controller,broker: must be controller for klamm controller; klamm server runs both in one process
        "#]],
    );
    let (node, _) =
        NodeSettings::read(&properties(&both)).expect("the node settings should be valid");
    assert!(node.is_controller());
    assert_eq!(node.controller_listeners.len(), 1);
}

#[test]
fn super_users_config_is_parsed_as_a_semicolon_separated_list_of_principals() {
    let settings = read(&format!(
        "authorizer.class.name={}\nsuper.users= User:a;User:CN=b,OU=c ;;Group:d\n",
        authorization::STANDARD_AUTHORIZER
    ));
    let authorizer = settings
        .authorizer
        .expect("an authorizer should be configured");
    let users: Vec<&str> = authorizer.super_users.iter().map(|user| &**user).collect();
    assert_eq!(users, ["Group:d", "User:CN=b,OU=c", "User:a"]);
    assert!(!authorizer.allow_everyone_if_no_acl_found);
    let everyone = "authorizer.class.name=\nallow.everyone.if.no.acl.found=true\n";
    assert_eq!(read(everyone).authorizer, None);
}

#[test]
fn settings_debug_output_contains_no_secrets() {
    let settings = read("delegation.token.secret.key=hunter2\nssl.key.password=hunter2\n");
    let secret = settings.tokens.config.secret_key.as_deref();
    assert_eq!(secret, Some("hunter2"));
    assert!(!format!("{settings:?}").contains("hunter2"));
}

#[test]
fn per_ip_connection_limit_overrides_are_parsed() {
    let settings =
        read("max.connections.per.ip=0\nmax.connections.per.ip.overrides=::1:5, kafka-1:2\n");
    let overrides = settings.connections.limits.max_per_ip_overrides;
    assert_eq!(overrides["::1"], 5);
    assert_eq!(overrides["kafka-1"], 2);
}

#[test]
fn describe_configs_omits_only_sensitive_static_configs() {
    let text = "delegation.token.max.lifetime.ms=1\ndelegation.token.secret.key=s\n\
                listener.name.a.plain.sasl.jaas.config=s\nplugin.token=s";
    let described = configured(&properties(text));
    assert_eq!(
        Vec::from_iter(described.keys()),
        ["delegation.token.max.lifetime.ms"]
    );
}

#[test]
fn config_key_table_has_no_duplicates() {
    let table = &*keys::KEYS;
    let lists = [table.unused, table.silent].concat();
    let names: Vec<&str> = table.keys.iter().map(|key| key.name).chain(lists).collect();
    let distinct: BTreeSet<&str> = names.iter().copied().collect();
    assert_eq!(distinct.len(), names.len());
    assert!(table.silent.is_sorted() && table.unused.is_sorted());
    for key in table.keys {
        assert!(
            !is_secret(key.name) || key.kind == klamm_config::Kind::Password || {
                // Its value is a number.
                key.name.starts_with("delegation.token.")
            },
            "secret config {} must have the password type",
            key.name
        );
    }
}
