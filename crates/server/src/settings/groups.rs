//! Group coordinator settings.

use std::time::Duration;

use klamm_config::Reading;
use klamm_group::{Assignor, GroupSettings};
use klamm_protocol::BrokerId;

use super::{int, long_millis, millis};

pub(super) fn parse(broker: BrokerId, reading: &mut Reading<'_>) -> GroupSettings {
    check_timeouts(reading);
    let mut settings = GroupSettings::default();
    settings.broker = broker;
    settings.assignors = assignors(reading);

    // `effects::check_file` validates this topic default.
    let max_bytes = reading.properties().get("message.max.bytes");
    if let Some(bytes) = max_bytes.and_then(|entry| entry.value.trim().parse().ok()) {
        settings.max_batch_bytes = bytes;
    }

    let values = reading.values();
    let count = |key| int(values, key).unsigned_abs();
    let bounds = |min, max| millis(values, min)..=millis(values, max);
    let policy = values.word("group.consumer.migration.policy");
    settings.initial_rebalance_delay = millis(values, "group.initial.rebalance.delay.ms");
    settings.min_session_timeout = millis(values, "group.min.session.timeout.ms");
    settings.max_session_timeout = millis(values, "group.max.session.timeout.ms");
    settings.classic_max_size = count("group.max.size") as usize;
    settings.consumer_max_size = count("group.consumer.max.size") as usize;
    settings.consumer_session_timeout = millis(values, SESSION);
    settings.consumer_session_timeout_bounds = bounds(MIN_SESSION, MAX_SESSION);
    settings.consumer_heartbeat_interval = millis(values, HEARTBEAT);
    settings.consumer_heartbeat_interval_bounds = bounds(MIN_HEARTBEAT, MAX_HEARTBEAT);
    settings.regex_refresh_interval = millis(values, "group.consumer.regex.refresh.interval.ms");
    settings.allows_upgrade = matches!(policy, Some("bidirectional" | "upgrade"));
    settings.allows_downgrade = matches!(policy, Some("bidirectional" | "downgrade"));
    settings.offset_metadata_max_len = count("offset.metadata.max.bytes") as usize;
    settings.offsets_retention = Duration::from_secs(60) * count("offsets.retention.minutes");
    settings.retention_check_interval = long_millis(values, "offsets.retention.check.interval.ms");
    settings
}

const SESSION: &str = "group.consumer.session.timeout.ms";
const MIN_SESSION: &str = "group.consumer.min.session.timeout.ms";
const MAX_SESSION: &str = "group.consumer.max.session.timeout.ms";
const HEARTBEAT: &str = "group.consumer.heartbeat.interval.ms";
const MIN_HEARTBEAT: &str = "group.consumer.min.heartbeat.interval.ms";
const MAX_HEARTBEAT: &str = "group.consumer.max.heartbeat.interval.ms";

fn check_timeouts(reading: &mut Reading<'_>) {
    let ordered = [
        (
            "group.min.session.timeout.ms",
            "group.max.session.timeout.ms",
        ),
        (MIN_SESSION, SESSION),
        (SESSION, MAX_SESSION),
        (MIN_HEARTBEAT, HEARTBEAT),
        (HEARTBEAT, MAX_HEARTBEAT),
    ];
    for (lower, upper) in ordered {
        let [low, high] = [lower, upper].map(|key| millis(reading.values(), key).as_millis());
        if low > high && reading.has(upper) {
            reading.wrong(upper, format!("must be at least {lower} ({low})"));
        } else if low > high {
            reading.wrong(lower, format!("must be at most {upper} ({high})"));
        }
    }
    if millis(reading.values(), HEARTBEAT) >= millis(reading.values(), SESSION) {
        reading.wrong(HEARTBEAT, format!("must be less than {SESSION}"));
    }
}

fn assignors(reading: &mut Reading<'_>) -> Vec<Assignor> {
    const KEY: &str = "group.consumer.assignors";
    let names = reading.values().list(KEY).iter();
    let assignors = names.map(|name| match name.as_str() {
        "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => {
            Some(Assignor::Uniform)
        }
        "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => {
            Some(Assignor::Range)
        }
        _ => None,
    });
    let assignors = assignors.collect::<Option<Vec<_>>>().unwrap_or_default();
    if assignors.is_empty() {
        reading.wrong(
            KEY,
            "must list uniform, range or both; klamm cannot load Java classes",
        );
    }
    assignors
}

#[cfg(test)]
mod tests {
    use klamm_config::Properties;

    use super::*;
    use crate::settings::BrokerSettings;

    fn read(line: &str) -> Result<GroupSettings, klamm_config::ConfigError> {
        let text = format!(
            "node.id=1\nprocess.roles=broker\nlisteners=PLAINTEXT://h:1\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=h:2\n{line}"
        );
        Ok(
            BrokerSettings::read_secured(&Properties::parse("file", &text)?)?
                .0
                .groups,
        )
    }

    #[test]
    fn empty_server_properties_yield_the_default_group_coordinator_config() {
        let mut expected = GroupSettings::default();
        expected.broker = BrokerId(1);
        assert_eq!(read("").unwrap(), expected);
    }

    #[test]
    fn invalid_group_config_error_includes_the_key_and_value() {
        for line in [
            "group.max.size=many",
            "group.min.session.timeout.ms=soon",
            "group.max.session.timeout.ms=100",
            "group.consumer.session.timeout.ms=10000",
            "group.consumer.heartbeat.interval.ms=20000",
            "group.consumer.assignors=range,com.example.Assignor",
        ] {
            let error = read(line).unwrap_err().to_string();
            assert!(
                error.contains(line),
                "the error must include the key and value: {error}"
            );
        }
    }
}
