//! Healthy followers that lack records of their leaders, which no lookup shows to have expired.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use crate::configs::Entity;
use crate::constant::{COMPACTION_LAG, EAGER_CLEANING, SIZE_LIMIT, SMALL_SEGMENTS};
use crate::operator::{GAP, Operator};
use crate::topic::{Topic, batch, now_ms};
use crate::{Fixture, LONG_RETENTION_MS};

/// Two such records fill a segment.
const RECORD_BYTES: usize = 400_000;

/// The cleaner of broker 2 is late. Its log therefore reaches the size limit, and loses its first
/// segments, before it is compacted to below that limit.
pub(crate) fn full_log(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    Entity::Broker(2).set(cluster, COMPACTION_LAG, LONG_RETENTION_MS);

    let configs = [
        ("cleanup.policy", "compact,delete"),
        EAGER_CLEANING,
        SMALL_SEGMENTS,
    ];
    let topic = Topic::create(cluster, "full", &[&[1, 2, 3]], &configs);
    topic.append(&[batch(&[now_ms()], "cold", RECORD_BYTES)]);
    topic.append(&vec![batch(&[now_ms()], "hot", RECORD_BYTES); 9]);

    let is_below_limit = |broker: u32| {
        let files = cluster.segments(broker, topic.name, 0).unwrap();
        let bytes: Option<u64> = files
            .iter()
            .map(|file| Some(fs::metadata(file).ok()?.len()))
            .sum();
        bytes.is_some_and(|bytes| bytes < SIZE_LIMIT)
    };
    cluster.wait("the compaction", || is_below_limit(1) && is_below_limit(3));

    let partition = &topic.partitions()[0];
    Entity::Topic(topic.name).set(cluster, "retention.bytes", SIZE_LIMIT as i64);
    cluster.wait("the retention by size", || topic.start(2, partition) > 0);
    Entity::Broker(2).delete(cluster, COMPACTION_LAG);
    cluster.wait("the late compaction", || is_below_limit(2));

    topic.prefer_latest_follower();
    topic.require_later_successors();
    for output in Operator::new(cluster).check_and_elect() {
        assert!(!output.contains(GAP), "{output}");
    }
}

/// Kafka expires a segment without timestamps by the time of its file, which each replica sets.
pub(crate) fn untimed_log(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    let topic = Topic::create(cluster, "untimed", &[&[1, 2, 3]], &[SMALL_SEGMENTS]);
    topic.append(&vec![batch(&[-1], "key", RECORD_BYTES); 6]);

    let expired = SystemTime::now() - Duration::from_millis(LONG_RETENTION_MS as u64);
    let files = cluster.segments(2, topic.name, 0).unwrap();
    let first = File::open(&files[0]).unwrap();
    first.set_modified(expired).unwrap();

    let partition = &topic.partitions()[0];
    cluster.wait("the expiry", || topic.start(2, partition) > 0);
    topic.prefer_latest_follower();

    let operator = Operator::new(cluster);
    let listed = operator.run("klamm check --gaps --output plain", 0);
    let row = "broker=2 topic=untimed partition=0 unjudged=no_timestamps";
    assert!(listed.contains(row), "{listed}");

    for output in operator.check_and_elect() {
        let note = "note: not verified: that broker 2 has all retained records of untimed-0";
        assert!(output.contains(note) && !output.contains(GAP), "{output}");
    }
}
