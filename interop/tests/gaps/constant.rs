//! Healthy histories in which no limit is raised. Only one of them leaves a gap.

use std::fs;

use klamm_harness::{Cluster, Partition};

use crate::configs::Entity;
use crate::operator::{GAP, Operator};
use crate::topic::{Topic, age_of_day, batch, daily, now_ms, write_all};
use crate::{Fixture, HOUR_MS, LONG_RETENTION_MS, RETENTION_MS};

pub(crate) const COMPACTION_LAG: &str = "log.cleaner.min.compaction.lag.ms";
pub(crate) const EAGER_CLEANING: (&str, &str) = ("min.cleanable.dirty.ratio", "0.01");
/// The smallest `segment.bytes` that Kafka allows.
pub(crate) const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "1048576");
pub(crate) const SIZE_LIMIT: u64 = 2 << 20;

pub(crate) fn histories(fixture: &mut Fixture) {
    let cluster = &fixture.cluster;
    Entity::AllBrokers.set(cluster, "log.retention.ms", LONG_RETENTION_MS);
    // This only prolongs the time before the leader's cleaner comes to a log.
    Entity::Broker(1).set(cluster, COMPACTION_LAG, LONG_RETENTION_MS);

    let [lowered, superseded, busy, trimmed, compacted, tiered] = write_all(
        cluster,
        [
            lowered,
            superseded,
            rolled_by_size,
            trimmed,
            compacted,
            tiered,
        ],
    );
    Entity::AllBrokers.delete(cluster, "log.retention.ms");
    lowered.wait_for_expiry(RETENTION_MS);
    cluster.wait("the expiry of a compacted segment", || {
        superseded.later_successors() > 0
    });

    for topic in [&lowered, &superseded, &busy] {
        topic.prefer_latest_follower();
        topic.require_later_successors();
    }
    // A new replica begins at its leader's log start, so these differ only in their segments.
    for topic in [&trimmed, &compacted, &tiered] {
        topic.reassign(|_| vec![3, 2, 1]);
    }

    // Offsets do not show that the missing record is superseded.
    let operator = Operator::new(cluster);
    let listed = operator.run("klamm check --gaps --output plain", 1);
    let mut rows = listed.lines().filter(|line| line.starts_with("broker="));
    assert!(rows.all(|row| row.contains("topic=superseded")), "{listed}");
    operator.give_up_records();

    let complete = [&lowered, &trimmed, &compacted, &tiered];
    let retained = || complete.map(|topic| topic.count_younger_than(RETENTION_MS));
    let before = retained();
    for output in operator.check_and_elect() {
        assert!(!output.contains(GAP), "{output}");
    }
    assert_eq!(retained(), before);
    Entity::Broker(1).delete(cluster, COMPACTION_LAG);
}

fn lowered(cluster: &Cluster) -> Topic<'_> {
    let topic = Topic::uneven(cluster, "lowered", &[]);
    topic.write(&daily(45, 21));
    topic
}

/// The first segment has two records. Compaction removes the younger one on the followers, where
/// the segment then expires. The leader still has that record, and its retention covers it.
fn superseded(cluster: &Cluster) -> Topic<'_> {
    let configs = [
        ("cleanup.policy", "compact,delete"),
        EAGER_CLEANING,
        SMALL_SEGMENTS,
    ];
    let topic = Topic::create(cluster, "superseded", &[&[1, 2, 3]], &configs);

    let records = [(32, "a"), (28, "b"), (20, "b"), (19, "c"), (1, "d")];
    let batches = records.map(|(day, key)| batch(&[now_ms() - age_of_day(day)], key, 400_000));
    topic.append(&batches);
    topic
}

/// Each burst is larger than a segment. Between two bursts, each replica also rolls by time in half
/// of the cases, so that its later segments have other boundaries.
pub(crate) fn rolled_by_size(cluster: &Cluster) -> Topic<'_> {
    let configs = [
        SMALL_SEGMENTS,
        ("segment.ms", "5400000"),
        ("segment.jitter.ms", "3600000"),
        ("retention.bytes", &SIZE_LIMIT.to_string()),
    ];
    let topic = Topic::create(cluster, "busy", &[&[1, 2, 3], &[1, 3, 2]], &configs);

    let mut timestamp = now_ms() - age_of_day(20);
    cluster.wait("a later start under a size limit", || {
        timestamp += HOUR_MS;
        topic.append(&vec![batch(&[timestamp], "key", 150_000); 9]);
        for partition in topic.partitions() {
            cluster.wait("the retention by size", || is_trimmed(cluster, &partition));
        }
        topic.later_successors() > 0
    });
    topic
}

/// Whether no replica can delete its oldest segment without falling below the size limit.
fn is_trimmed(cluster: &Cluster, partition: &Partition) -> bool {
    partition.replicas.iter().all(|&id| {
        let files = cluster.segments(id as u32, &partition.topic, partition.partition as usize);
        let newer_bytes: Option<u64> = files.unwrap()[1..]
            .iter()
            .map(|file| Some(fs::metadata(file).ok()?.len()))
            .sum();
        newer_bytes.is_some_and(|bytes| bytes < SIZE_LIMIT)
    })
}

/// DeleteRecords ends inside a batch of one partition, and between two batches of the other.
fn trimmed(cluster: &Cluster) -> Topic<'_> {
    let topic = Topic::create(cluster, "trimmed", &[&[1, 2], &[1, 2]], &[]);
    let batches = [25, 17, 9, 1].map(|day| batch(&[now_ms() - age_of_day(day); 10], "key", 1));
    topic.append(&batches);

    let starts = [15, 20];
    for (partition, start) in topic.partitions().iter().zip(starts) {
        topic.delete_records(partition, start);
    }
    topic.reassign(|_| vec![1, 2, 3]);
    for (partition, start) in topic.partitions().iter().zip(starts) {
        cluster.wait("the new replica's start", || {
            topic.start(3, partition) == start
        });
    }
    topic
}

/// The new replica copies a log from which compaction has removed the first records.
fn compacted(cluster: &Cluster) -> Topic<'_> {
    let configs = [
        ("cleanup.policy", "compact"),
        ("min.compaction.lag.ms", "0"),
        EAGER_CLEANING,
    ];
    let topic = Topic::create(cluster, "compacted", &[&[1, 2]], &configs);

    // Each record has its own segment. Only the active one and the one before it keep theirs.
    topic.write(&[45, 37, 29, 21, 13].map(age_of_day));
    cluster.wait("the compaction", || topic.count() == 2);
    topic.reassign(|_| vec![1, 2, 3]);
    topic
}

/// The new replica copies only the local segments.
fn tiered(cluster: &Cluster) -> Topic<'_> {
    let configs = [
        ("remote.storage.enable", "true"),
        ("local.retention.ms", "1000"),
    ];
    let topic = Topic::create(cluster, "tiered", &[&[1, 2]], &configs);
    topic.write(&[daily(28, 1), vec![0]].concat());

    let partition = &topic.partitions()[0];
    let has_only_remote_start = |id| topic.segment_bases(id, partition)[0] > 0;
    cluster.wait("the upload", || {
        has_only_remote_start(1) && has_only_remote_start(2)
    });
    topic.reassign(|_| vec![1, 2, 3]);
    assert!(has_only_remote_start(3));
    assert_eq!(topic.count(), 29);
    topic
}
