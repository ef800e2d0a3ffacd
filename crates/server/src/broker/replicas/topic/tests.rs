use klamm_metadata::config_keys::{TOPIC_KEYS, broker_keys};
use klamm_metadata::{ConfigResourceKind, Record};
use klamm_protocol::data::metadata::ConfigRecord;

use super::*;
use crate::settings::effects::ignored_reason;
use crate::settings::effects::tests::other_value;

const TOPIC: i8 = 2;
const NODE: i8 = 4;

fn settings(configs: &[(i8, &str, &str, &str)], file: &[(&str, &str)]) -> TopicSettings {
    let mut image = Image::new();
    for (resource_type, resource_name, name, value) in configs {
        let record = Record::Config(ConfigRecord {
            resource_type: *resource_type,
            resource_name: (*resource_name).into(),
            name: (*name).into(),
            value: Some((*value).into()),
            ..ConfigRecord::default()
        });
        image.apply(&record).unwrap();
    }
    let file = file.iter();
    let file = file.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    let node = NodeConfigs {
        broker: BrokerId(1),
        file: &file.collect(),
        lag_time_max: Duration::from_secs(30),
    };
    TopicSettings::new(&image, "orders", node)
}

#[test]
fn topic_config_defaults_match_apache_kafka() {
    let found = settings(&[], &[]);
    assert_eq!(found.log, LogOptions::TOPIC);
    assert_eq!(found.retention.ms, Some(7 * 24 * 60 * 60 * 1000));
    assert_eq!(found.retention.bytes, None);
    assert_eq!(found.replication.min_insync_replicas, 1);
    assert_eq!(found.max_batch_bytes, 1_048_588);
    assert!(found.deletes && !found.compacts && !found.append_time);
    assert_eq!(found.codec, None);
}

#[test]
fn config_precedence_is_topic_then_dynamic_broker_then_static_broker() {
    let file = [
        ("min.insync.replicas", "4"),
        ("log.retention.hours", "1"),
        ("log.segment.bytes", "2000000"),
    ];
    let found = settings(
        &[
            (TOPIC, "orders", "min.insync.replicas", "2"),
            (TOPIC, "other", "segment.bytes", "3000000"),
            (NODE, "", "min.insync.replicas", "3"),
            (NODE, "1", "log.retention.bytes", "5"),
            (TOPIC, "orders", "compression.type", "lz4"),
            (TOPIC, "orders", "cleanup.policy", "compact"),
            (TOPIC, "orders", "message.timestamp.type", "LogAppendTime"),
        ],
        &file,
    );
    assert_eq!(found.replication.min_insync_replicas, 2);
    assert_eq!(found.retention.bytes, Some(5));
    assert_eq!(found.retention.ms, Some(60 * 60 * 1000));
    assert_eq!(found.log.segment_bytes, 2_000_000);
    assert!(found.compacts && !found.deletes && found.append_time);
    assert_eq!(found.codec, Some(Codec::new(Compression::Lz4)));
}

#[test]
fn negative_log_retention_ms_minutes_or_hours_means_unlimited_retention() {
    for key in [
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
    ] {
        for value in ["-1", "-2", " -2147483648 "] {
            let found = settings(&[], &[(key, value)]);
            assert_eq!(
                found.retention.ms, None,
                "{key}={value} must make retention unlimited"
            );
            assert_eq!(
                found.retention_suspended_by, None,
                "{key}={value} must not be treated as an invalid retention config"
            );
        }
    }
}

#[test]
fn invalid_dynamic_retention_config_suspends_retention_unless_a_fallback_is_configured() {
    let forever = ("log.retention.ms", "-1");
    for (key, value, next) in [
        ("log.retention.hours", "72h", forever),
        ("log.retention.hours", "1", forever),
        ("log.retention.minutes", "", forever),
        ("log.retention.ms", "30d", forever),
        ("log.retention.ms", "0", ("log.retention.ms", "5")),
        ("log.retention.bytes", "1G", ("log.retention.bytes", "5")),
        (
            "log.cleanup.policy",
            "Compact",
            ("log.cleanup.policy", "compact"),
        ),
    ] {
        let expected = settings(&[], &[next]);
        for node in ["", "1"] {
            let stored = [(NODE, node, key, value)];
            assert!(
                settings(&stored, &[]).retention_suspended_by.is_some(),
                "{stored:?} must suspend retention"
            );
            assert_eq!(
                settings(&stored, &[next]),
                expected,
                "{stored:?} must fall back to the static broker config"
            );
            let resource = ConfigResource::new(ConfigResourceKind::BROKER, node);
            assert!(
                ignored_reason(&resource, key, value).is_some(),
                "{stored:?} must be reported as ignored"
            );
        }
        let stored = [(NODE, "1", key, value), (NODE, "", next.0, next.1)];
        assert_eq!(
            settings(&stored, &[]),
            expected,
            "{stored:?} must fall back to the cluster-wide default"
        );
    }
}

#[test]
fn ignoring_a_dynamic_retention_config_never_shortens_retention() {
    let week = [("log.retention.hours", "168")];
    for (key, value, is_suspended) in [
        ("log.retention.hours", "720", true),
        ("log.retention.hours", "-1", true),
        ("log.retention.minutes", "10081", true),
        ("log.retention.minutes", "10080", false),
        ("log.retention.hours", "1", false),
    ] {
        for node in ["", "1"] {
            let stored = (NODE, node, key, value);
            let suspended_by = settings(&[stored], &week).retention_suspended_by;
            assert_eq!(
                suspended_by.is_some(),
                is_suspended,
                "the ignored {stored:?} must pause deletion only if the static retention is shorter"
            );
            for higher in [
                (NODE, "", "log.retention.ms", "5"),
                (TOPIC, "orders", "retention.ms", "5"),
            ] {
                assert_eq!(settings(&[stored, higher], &week), settings(&[higher], &[]));
            }
        }
    }
}

/// A file with the codec that a compression level needs in order to take effect.
fn file_for(key: &str) -> Vec<(&str, &str)> {
    let codec = key
        .strip_prefix("compression.")
        .and_then(|rest| rest.strip_suffix(".level"));
    Vec::from_iter(codec.map(|codec| ("compression.type", codec)))
}

#[test]
fn every_dynamic_config_is_either_applied_or_reported_as_ignored() {
    let topic = TOPIC_KEYS
        .iter()
        .map(|key| (TOPIC, "orders", key.name, key.kind, key.default));
    let node = |name| broker_keys().map(move |key| (NODE, name, key.name, key.kind, key.default));
    for (resource_type, name, key, kind, default) in topic.chain(node("")).chain(node("1")) {
        let (value, file) = (other_value(key, kind, default), file_for(key));
        let by_broker =
            settings(&[(resource_type, name, key, value)], &file) != settings(&[], &file);
        let by_controller = key == "unclean.leader.election.enable" && name != "1";
        let resource = ConfigResource::new(ConfigResourceKind(resource_type), name);
        let reason = ignored_reason(&resource, key, value);
        if matches!(key, "log.retention.hours" | "log.retention.minutes") {
            // These are not dynamic: their only effect is to suspend retention.
            assert!(reason.is_some(), "{key} must be reported as ignored");
        } else if key.starts_with("max.connection") {
            // The listeners apply these, and `settings::effects` tests which values they report.
            assert!(!by_broker, "{key} must not change the topic settings");
        } else {
            assert_eq!(
                by_broker || by_controller,
                reason.is_none(),
                "{key} must be either applied or reported as ignored: {reason:?}"
            );
        }
    }
}

#[test]
fn topic_configs_inherit_from_every_static_broker_synonym() {
    for key in TOPIC_KEYS {
        let (value, file) = (
            other_value(key.name, key.kind, key.default),
            file_for(key.name),
        );
        for synonym in key.synonyms {
            let inherited = settings(&[], &[&file[..], &[(synonym.name, value)]].concat());
            let own = settings(
                &[(TOPIC, "orders", key.name, &synonym.convert(value))],
                &file,
            );
            assert_eq!(
                inherited, own,
                "the topic config must inherit the value of {}",
                synonym.name
            );
        }
    }
}
