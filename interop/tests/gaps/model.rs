//! Checks the model of lookups by timestamp, against which the search for gaps is tested.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use fastrand::Rng;
use klamm_harness::{Cluster, Role, Spec};
use klamm_testkit::{LogRecord, SegmentedLog};

use crate::Fixture;
use crate::configs::Entity;
use crate::topic::{Topic, batch, now_ms};

const LOGS: u64 = 24;
const BROKER: u32 = 1;
const MAX_TIMESTAMP: i64 = -3;

/// Two such records exceed a segment. Each therefore rolls one, and the cleaner merges none.
const FIRST_RECORD_BYTES: usize = 600_000;

/// A lag that outlasts the test keeps the cleaner away until the history is complete.
const COMPACTION_LAG: &str = "log.cleaner.min.compaction.lag.ms";
const TOPIC_CONFIGS: [(&str, &str); 4] = [
    ("retention.ms", "-1"),
    ("segment.bytes", "1048576"),
    ("segment.ms", "31536000000"),
    ("min.cleanable.dirty.ratio", "0.01"),
];

pub(crate) fn lookups(_: &mut Fixture) {
    // The segments below a log start must remain, so this broker has no retention check.
    let cluster = &Spec::separate(1, 1)
        .role_property(Role::Broker, "log.initial.task.delay.ms", "3600000")
        .role_property(Role::Broker, "log.cleaner.backoff.ms", "200")
        .role_property(Role::Broker, COMPACTION_LAG, "31536000000")
        .start();

    let mut logs: Vec<_> = (0..LOGS).map(|seed| write(cluster, seed)).collect();
    Entity::Broker(BROKER).set(cluster, COMPACTION_LAG, 0);
    for (seed, (topic, log)) in (0..).zip(&mut logs) {
        if is_compacted(seed) {
            log.compact();
            wait_for_compaction(cluster, topic, log);
        }
    }

    // Each round of the cleaner also deletes the segments below the start of a compacted log.
    Entity::Broker(BROKER).set(cluster, "log.cleaner.backoff.ms", 3_600_000);

    let mut hidden = 0;
    for (seed, (topic, log)) in (0_u64..).zip(&mut logs) {
        if seed % 2 == 1 {
            log.start = Rng::with_seed(seed).i64(0..log.end());
            topic.delete_records(&topic.partitions()[0], log.start);
        }
        hidden += compare(topic, log);
    }

    println!("{hidden} lookups have no result, although a record is recent enough");
    assert!(hidden > 0);
}

fn is_compacted(seed: u64) -> bool {
    !seed.is_multiple_of(3)
}

/// Writes a generated log, and gives its files their times.
fn write(cluster: &Cluster, seed: u64) -> (Topic<'_>, SegmentedLog) {
    let log = SegmentedLog::generate(&mut Rng::with_seed(seed), now_ms());
    let policy = if is_compacted(seed) {
        "compact,delete"
    } else {
        "delete"
    };
    let configs = [&TOPIC_CONFIGS[..], &[("cleanup.policy", policy)]].concat();
    let name = format!("generated-{seed}").leak();
    let topic = Topic::create(cluster, name, &[&[BROKER as i32]], &configs);

    let mut batches = Vec::new();
    for segment in &log.segments {
        for record in &segment.records {
            let is_first = record.offset == segment.base;
            let bytes = if is_first { FIRST_RECORD_BYTES } else { 1 };
            batches.push(batch(
                &[record.timestamp_ms],
                &record.key.to_string(),
                bytes,
            ));
        }
    }
    topic.append(&batches);

    let bases: Vec<_> = log.segments.iter().map(|segment| segment.base).collect();
    let written = topic.segment_bases(BROKER as i32, &topic.partitions()[0]);
    assert_eq!(written, bases, "{name}");

    for (path, segment) in files(cluster, &topic).iter().zip(&log.segments) {
        let time = UNIX_EPOCH + Duration::from_millis(segment.modified_ms as u64);
        File::open(path).unwrap().set_modified(time).unwrap();
    }
    (topic, log)
}

/// Waits until the cleaner has passed all segments but the active one.
fn wait_for_compaction(cluster: &Cluster, topic: &Topic<'_>, log: &SegmentedLog) {
    let first = &files(cluster, topic)[0];
    let checkpoint = first
        .ancestors()
        .nth(2)
        .unwrap()
        .join("cleaner-offset-checkpoint");
    let entry = format!("{} 0 {}", topic.name, log.segments.last().unwrap().base);

    cluster.wait(&format!("the compaction of {}", topic.name), || {
        let text = fs::read_to_string(&checkpoint).unwrap_or_default();
        text.lines().any(|line| line == entry)
    });
}

/// Compares the lookups on both sides of every timestamp and file time. Returns how many of them
/// have missed a record.
fn compare(topic: &Topic<'_>, log: &SegmentedLog) -> usize {
    let mut timestamps = BTreeSet::from([0]);
    for segment in &log.segments {
        let own = segment.records.iter().map(|record| record.timestamp_ms);
        for ms in own.chain([segment.modified_ms]).filter(|&ms| ms >= 0) {
            timestamps.extend([ms, ms + 1]);
        }
    }

    let partition = &topic.partitions()[0];
    let require = |timestamp, expected: Option<LogRecord>| {
        let found = topic.look_up(BROKER as i32, partition, timestamp);
        let expected = expected.map_or((-1, -1), |record| (record.offset, record.timestamp_ms));
        let name = topic.name;
        assert_eq!(found, Some(expected), "{timestamp} in {name}: {log:#?}");
    };
    require(MAX_TIMESTAMP, log.newest());

    let mut hidden = 0;
    for timestamp in timestamps {
        let expected = log.look_up(timestamp);
        require(timestamp, expected);

        let exists = log.records().any(|record| record.timestamp_ms >= timestamp);
        hidden += usize::from(exists && expected.is_none());
    }
    hidden
}

fn files(cluster: &Cluster, topic: &Topic<'_>) -> Vec<PathBuf> {
    cluster.segments(BROKER, topic.name, 0).unwrap()
}
