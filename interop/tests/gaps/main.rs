//! The comparison of logs on Apache Kafka. Strict commands must accept healthy replicas that start
//! later than their leaders, and elect no replica that lacks retained records.
//!
//! A gap needs records that stay within the retention for ten more minutes, so the tests write
//! records with timestamps in the past.

#![allow(clippy::unwrap_used, reason = "it is a test")]

mod configs;
mod constant;
mod corrected;
mod excused;
mod live;
mod model;
mod operator;
mod raised;
mod synonym;
mod topic;

use std::process::ExitCode;

use klamm_harness::{Cluster, Role, Spec, Test, prepared};
use tempfile::TempDir;

const BROKERS: [u32; 3] = [1, 2, 3];
const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// The retention in the brokers' files.
const RETENTION_MS: i64 = 30 * DAY_MS;
const LONG_RETENTION_MS: i64 = 90 * DAY_MS;

const BROKER_PROPERTIES: [(&str, &str); 11] = [
    ("log.retention.hours", "720"),
    ("log.retention.check.interval.ms", "1000"),
    ("log.initial.task.delay.ms", "0"),
    ("log.cleaner.backoff.ms", "1000"),
    ("log.index.size.max.bytes", "4096"),
    ("replica.fetch.backoff.ms", "50"),
    (
        "remote.log.storage.manager.class.name",
        "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
    ),
    ("remote.log.metadata.manager.listener.name", "PLAINTEXT"),
    ("remote.log.manager.task.interval.ms", "1000"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    (
        "rlmm.config.remote.log.metadata.initialization.retry.max.timeout.ms",
        "600000",
    ),
];

struct Fixture {
    cluster: Cluster,
    _remote_storage: TempDir,
}

impl Fixture {
    fn start() -> Self {
        let plugin = prepared(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/gaps/prepare"));
        let remote_storage = TempDir::new().unwrap();
        let paths = [
            ("remote.log.storage.manager.class.path", &*plugin),
            ("rsm.config.dir", remote_storage.path()),
        ];
        let paths = paths.map(|(key, path)| (key, path.to_str().unwrap()));

        let mut spec = Spec::separate(1, 3)
            .property("remote.log.storage.system.enable", "true")
            // A busy machine must not fence a broker, which would move the leaders.
            .property("broker.session.timeout.ms", "15000");
        for (key, value) in BROKER_PROPERTIES.into_iter().chain(paths) {
            spec = spec.role_property(Role::Broker, key, value);
        }
        Self {
            cluster: spec.start(),
            _remote_storage: remote_storage,
        }
    }
}

fn main() -> ExitCode {
    let tests = [
        Test("lookups_match_the_model", model::lookups),
        Test("live_retention_leaves_no_gap", live::retention),
        Test("healthy_histories_leave_no_gap", constant::histories),
        Test("compacted_full_log_leaves_no_gap", excused::full_log),
        Test("log_without_timestamps_is_noted", excused::untimed_log),
        Test("raised_limits_leave_gaps", raised::limits),
        Test("lost_bulk_load_is_refused", corrected::bulk_load),
        Test("lost_tiered_records_are_refused", corrected::tiered),
        Test("corrected_broker_is_refused", corrected::broker),
        // From here on, the brokers' files have another retention.
        Test("roll_raises_the_retention", raised::roll),
        Test("overridden_file_retention_is_read", synonym::file_retention),
    ];
    klamm_harness::run("gaps", &tests, Fixture::start)
}
