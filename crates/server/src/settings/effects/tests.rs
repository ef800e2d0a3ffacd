use klamm_config::Properties;
use klamm_metadata::config_keys::{ConfigType, broker_keys, node_keys};

use super::*;
use crate::settings::ServerSettings;

const BROKER: &str = "process.roles=broker\nlisteners=PLAINTEXT://h:1";
const CONTROLLER: &str = "process.roles=controller\nlisteners=CONTROLLER://h:2";
const COMBINED: &str =
    "process.roles=broker,controller\nlisteners=PLAINTEXT://h:1,CONTROLLER://h:2";

/// A value other than the default, valid for every topic key and its synonyms.
pub(crate) fn other_value(name: &str, kind: ConfigType, default: Option<&str>) -> &'static str {
    match kind {
        ConfigType::Boolean if default == Some("true") => "false",
        ConfigType::Boolean => "true",
        ConfigType::Double => "0.25",
        ConfigType::Int | ConfigType::Long if name.ends_with("bytes") => "123456789",
        ConfigType::Short | ConfigType::Int | ConfigType::Long => "7",
        _ if name.ends_with("cleanup.policy") => "",
        _ if name.ends_with("timestamp.type") => "LogAppendTime",
        _ if name == "compression.type" => "snappy",
        _ => "1:1",
    }
}

/// The parsed settings as text, without their copies of the file, and the warnings.
fn read(role: &str, lines: &str) -> Result<(String, Vec<Warning>), klamm_config::ConfigError> {
    let text = format!(
        "node.id=1\ncontroller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers=h:2\n{role}\n{lines}\n"
    );
    let (settings, warnings) = ServerSettings::parse(&Properties::parse("file", &text)?)?;
    let (mut controller, mut broker) = match settings {
        ServerSettings::Controller(controller) => (Some(controller), None),
        ServerSettings::Broker(broker) => (None, Some(broker)),
        ServerSettings::Combined { controller, broker } => (Some(controller), Some(broker)),
    };
    let logs = broker
        .as_ref()
        .map(|it| crate::settings::logs::LogSettings::new(&it.replicas.properties));
    if let Some(controller) = &mut controller {
        controller.controller.properties.clear();
    }
    if let Some(broker) = &mut broker {
        // Brokers use the rest only to validate and describe configs.
        broker.configs = klamm_controller::ControllerConfig::new(broker.node.id);
        broker.replicas.properties.clear();
        // Nothing reads these fields, so a change in them is not an effect.
        broker.replicas.recovery_threads = 0;
        broker.replicas.dir_failure_timeout = Default::default();
    }
    let secret = controller.as_ref().map(|it| &it.tokens.config.secret_key);
    Ok((
        format!("{controller:?} {broker:?} {secret:?} {logs:?}"),
        warnings,
    ))
}

#[test]
fn every_static_config_is_applied_rejected_or_reported_as_ignored() {
    let mut ignored = Vec::new();
    for role in [BROKER, CONTROLLER, COMBINED] {
        let (defaults, _) = read(role, "").unwrap();
        for key in broker_keys() {
            // The tests of `TopicSettings` show the effect of these.
            let row = node_key(key.name).unwrap();
            if role != CONTROLLER && row.support == Support::Topic && row.roles != Roles::Controller
            {
                continue;
            }
            let value = match key.name {
                // A controller compares it with the session timeout.
                "broker.heartbeat.interval.ms" => "8000",
                // These only bound other settings.
                "group.consumer.min.session.timeout.ms"
                | "group.consumer.min.heartbeat.interval.ms" => "50000",
                name => other_value(name, key.kind, key.default),
            };
            let Ok((settings, warnings)) = read(role, &format!("{}={value}", key.name)) else {
                continue;
            };
            let is_reported = |it: &Warning| it.key == key.name && !it.what.contains("known key");
            if settings == defaults && !warnings.iter().any(is_reported) {
                ignored.push((role, key.name));
            }
        }
    }
    assert_eq!(ignored, []);
}

#[test]
fn klamm_specific_configs_are_recognized_by_every_process_role() {
    let own_keys = node_keys()
        .iter()
        .filter(|key| key.name.starts_with("klamm."));
    for key in own_keys {
        for role in [BROKER, CONTROLLER, COMBINED] {
            let line = format!("{}={}", key.name, key.default.unwrap_or("0"));
            let warnings = read(role, &line).map(|(_, it)| it).unwrap_or_default();
            let is_unknown = |it: &Warning| it.what.contains("known key");
            assert!(
                !warnings.iter().any(is_unknown),
                "a klamm.* config must not be reported as unknown: {warnings:?}"
            );
        }
    }
}

#[test]
fn authorizer_configs_cause_a_warning_without_an_authorizer_class() {
    for line in ["super.users=User:a", "allow.everyone.if.no.acl.found=true"] {
        let (_, warnings) = read(BROKER, line).unwrap();
        let reasons = Vec::from_iter(warnings.iter().map(|it| &it.what));
        assert_eq!(reasons, ["has no effect without authorizer.class.name"]);
    }
}

#[test]
fn topic_config_in_server_properties_gets_a_warning_with_its_broker_synonym() {
    let (_, warnings) = read(BROKER, "retention.ms=-1").unwrap();
    let names_key = |it: &Warning| it.what.contains("log.retention.ms");
    assert!(
        warnings.iter().any(names_key),
        "the warning must suggest log.retention.ms: {warnings:?}"
    );
}

#[test]
fn invalid_topic_defaults_are_rejected_for_every_process_role() {
    let synonyms = TOPIC_KEYS.iter().flat_map(|key| key.synonyms);
    let mistyped = synonyms.map(|it| format!("{}=72h", it.name));
    let out_of_range = [
        "log.cleanup.policy=Compact",
        "log.cleanup.policy=compact,",
        "log.message.timestamp.type=logappendtime",
        "log.retention.ms=0",
        "log.retention.hours=0",
        "log.retention.hours=2147483648",
        "log.roll.hours=-1",
        "log.flush.interval.ms=-1",
        "log.flush.interval.messages=0",
    ];
    for line in mistyped.chain(out_of_range.map(str::to_owned)) {
        for role in [BROKER, CONTROLLER, COMBINED] {
            let error = read(role, &line).unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("file:6: {line}: ")),
                "the error must start with the file, line and config: {error}"
            );
            assert_eq!(
                error.lines().count(),
                1,
                "expected exactly one config error: {error}"
            );
        }
    }
}

#[test]
fn negative_log_retention_configs_are_accepted_without_a_warning() {
    for unit in ["ms", "minutes", "hours", "bytes"] {
        let (_, warnings) = read(BROKER, &format!("log.retention.{unit}=-5")).unwrap();
        assert_eq!(warnings, []);
    }
}

#[test]
fn retention_hours_overridden_by_retention_minutes_causes_a_warning() {
    let lines = "log.retention.hours=0\nlog.retention.minutes=5";
    let (_, warnings) = read(BROKER, lines).unwrap();
    let keys: Vec<_> = warnings.iter().map(|it| &it.key).collect();
    assert_eq!(keys, ["log.retention.hours"]);
}

#[test]
fn log_cleaner_io_max_bytes_per_second_must_be_a_positive_number() {
    for (rate, is_valid) in [
        ("1.5E7", true),
        ("0", false),
        ("NaN", false),
        ("10MB", false),
    ] {
        assert_eq!(
            read(BROKER, &format!("{CLEANER_RATE}={rate}")).is_ok(),
            is_valid,
            "log cleaner I/O rate {rate} must be accepted only if it is a positive number"
        );
    }
}

#[test]
fn unsupported_dynamic_group_config_is_reported_as_ignored() {
    let group = ConfigResource::new(ConfigResourceKind::GROUP, "g");
    assert!(ignored_reason(&group, "consumer.assignment.interval.ms", "5").is_some());
    assert!(ignored_reason(&group, "consumer.session.timeout.ms", "50000").is_none());
}

#[test]
fn ignored_config_warnings_contain_no_secrets() {
    let secrets = broker_keys().filter(|key| key.kind.is_secret());
    for key in secrets.map(|key| key.name).chain(["plugin.password"]) {
        let reason = ignored_reason(&ConfigResource::all_nodes(), key, "hunter2").unwrap();
        assert!(
            !reason.contains("hunter2"),
            "the warning contains the secret: {reason}"
        );
    }
}

#[test]
fn only_connection_limits_min_isr_and_unclean_election_are_dynamic_on_a_controller() {
    let applied = broker_keys().filter(|key| {
        let value = other_value(key.name, key.kind, key.default);
        controller_reason(Scope::Node, key.name, value).is_none()
    });
    let applied: Vec<_> = applied.map(|key| key.name).collect();
    assert_eq!(
        applied,
        [
            "max.connection.creation.rate",
            "max.connections",
            "max.connections.per.ip",
            "max.connections.per.ip.overrides",
            "min.insync.replicas",
            "unclean.leader.election.enable"
        ]
    );
    let of_cluster = |key, value| controller_reason(Scope::Cluster, key, value);
    assert!(of_cluster("min.insync.replicas", "two").is_some());
    assert!(of_cluster("max.connections.per.ip.overrides", "5").is_some());
    assert!(of_cluster("listener.name.a.ssl.truststore.location", "/x").is_some());
    assert_eq!(of_cluster("log.retention.ms", "5"), None);
}
