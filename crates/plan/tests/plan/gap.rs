//! The rule for gaps, on a leader whose log is a list of ages, and what planners do about them.

use std::time::Duration;

use klamm_plan::policy::Evidence;
use klamm_plan::{
    BalanceOptions, BrokerId, Cluster, Gap, LogLimits, LogSize, LookupLimit, Plan, RecordSearch,
    TimedOffset,
};

use crate::{cluster, ids};

const MINUTE: i64 = 60_000;
const DAY: i64 = 24 * 60 * MINUTE;
const NOW: i64 = 1_000 * DAY;
const FOLLOWER: BrokerId = BrokerId(2);

/// A retention of 30 days, unless `own` sets other values.
fn limits(own: &str) -> LogLimits {
    let defaults = "cleanup.policy=delete retention.ms=2592000000";
    LogLimits::of_topic(|key| {
        let mut entries = own.split(' ').chain(defaults.split(' '));
        entries.find_map(|entry| entry.strip_prefix(key)?.strip_prefix('='))
    })
}

fn gap(limits: LogLimits, ages: &[i64], start: i64) -> Option<Gap> {
    let mut records = (0..).zip(ages).map(|(offset, age)| TimedOffset {
        offset,
        timestamp_ms: NOW - age,
    });
    let found = records.find(|record| record.timestamp_ms >= limits.covered_since(NOW));
    let covered = limits.first_covered(0, found, NOW)?;
    Gap::find(FOLLOWER, ("t".into(), 0), covered, start, NOW)
}

/// Returns a cluster in which broker 2 has a gap in each partition that it follows.
fn with_gaps(lists: &[&[i32]]) -> Cluster {
    let mut cluster = cluster(3, lists);
    let mut gaps = Vec::new();
    for (name, _, partition) in cluster.partitions() {
        let mut gap = gap(limits(""), &[DAY], 1).unwrap();
        gap.partition = (name.clone(), partition.index);
        gaps.extend((partition.leader != Some(FOLLOWER)).then_some(gap));
    }
    for gap in gaps {
        cluster.unfit.insert(gap.partition, FOLLOWER, Evidence::Gap);
    }
    cluster
}

fn targets(plan: &Plan) -> Vec<Vec<i32>> {
    let orders = plan.moves().iter().map(|change| &change.target);
    orders
        .map(|order| order.iter().map(|id| id.0).collect())
        .collect()
}

#[test]
fn one_covered_record_is_a_gap() {
    for (age, has_gap) in [
        (31 * DAY, false),
        (30 * DAY - 9 * MINUTE, false),
        (30 * DAY - 11 * MINUTE, true),
        (0, true),
    ] {
        assert_eq!(gap(limits(""), &[age, 0], 1).is_some(), has_gap, "{age}");
    }
}

#[test]
fn gap_has_only_the_covered_records() {
    let ages = [40 * DAY, 20 * DAY, 10 * DAY, 0];
    for (own, offsets, days) in [
        ("", 1..3, 20),
        ("cleanup.policy=compact,delete", 1..3, 20),
        ("retention.ms=-1", 0..3, 40),
        ("retention.ms=9223372036854775807", 0..3, 40),
        ("cleanup.policy=compact", 0..3, 40),
    ] {
        let found = gap(limits(own), &ages, 3).unwrap();
        assert_eq!(
            (found.offsets, found.age.as_secs()),
            (offsets, days * 86_400),
            "{own}"
        );
    }
}

#[test]
fn unlimited_retention_covers_records_without_timestamps() {
    for own in [
        "retention.ms=-1",
        "retention.ms=9223372036854775807",
        "cleanup.policy=compact",
    ] {
        let covered = limits(own).first_covered(2, None, NOW).unwrap();
        let found = Gap::find(FOLLOWER, ("t".into(), 0), covered, 5, NOW).unwrap();
        assert_eq!((found.offsets, found.age.as_secs()), (2..5, 0), "{own}");
        assert_eq!(limits(own).time_to_expiry(NOW, NOW), None, "{own}");
    }
    assert_eq!(limits("").first_covered(2, None, NOW), None);
}

#[test]
fn size_limit_explains_only_a_full_log() {
    assert!(limits("retention.bytes=500").is_full(500));
    assert!(!limits("retention.bytes=500").is_full(499));
    assert!(!limits("retention.bytes=-1").is_full(500));
}

#[test]
fn tiered_log_may_have_been_full_only_while_it_uploads_and_is_not_known_to_be_small() {
    for (own, size, expected) in [
        ("retention.bytes=500", LogSize::Unknown, true),
        ("retention.bytes=500", LogSize::AtLeast(1), true),
        ("retention.bytes=500", LogSize::Known(125), true),
        ("retention.bytes=500", LogSize::Known(124), false),
        (
            "retention.bytes=500 remote.log.copy.disable=true",
            LogSize::Unknown,
            false,
        ),
        ("retention.bytes=-1", LogSize::Unknown, false),
    ] {
        let limits = limits(&format!("remote.storage.enable=true {own}"));
        assert_eq!(limits.may_have_been_full(size), expected, "{own} {size:?}");
    }
}

/// The lookup of the newest record searches only the local segments.
#[test]
fn tiered_log_without_local_records_is_judged_by_its_oldest_one() {
    let expired = TimedOffset {
        offset: 0,
        timestamp_ms: NOW - 31 * DAY,
    };
    for (oldest, limit) in [
        (Some(expired), None),
        (None, Some(LookupLimit::NoTimestamps)),
    ] {
        let mut search = RecordSearch::new(limits("remote.storage.enable=true"), 0, NOW);
        while let Some(timestamp) = search.next_lookup() {
            search.record(oldest.filter(|_| timestamp == 0));
        }
        assert_eq!(search.result().record, None);
        assert_eq!(search.result().limit, limit);
    }
}

#[test]
fn only_a_compacted_log_shrinks_below_its_size_limit() {
    for (own, may_shrink) in [
        ("retention.bytes=500", false),
        ("cleanup.policy=compact,delete", false),
        ("cleanup.policy=compact retention.bytes=500", false),
        ("cleanup.policy=compact,delete retention.bytes=500", true),
    ] {
        assert_eq!(
            limits(own).may_have_been_full(LogSize::Known(400)),
            may_shrink,
            "{own}"
        );
    }
}

#[test]
fn size_limit_excuses_only_a_log_that_is_near_it() {
    let limits = limits("cleanup.policy=compact,delete retention.bytes=4000 segment.bytes=1000");
    assert!(!limits.may_have_been_full(LogSize::Known(999)));
    assert!(limits.may_have_been_full(LogSize::Known(1000)));
}

#[test]
fn description_says_when_the_gap_ends() {
    let mut found = gap(limits(""), &[20 * DAY, 10 * DAY], 1).unwrap();
    found.ends_in = limits("").time_to_expiry(NOW - 10 * DAY, NOW);
    assert_eq!(found.ends_in, Some(Duration::from_secs(20 * 86_400)));
    assert!(Gap::describe(&[found]).ends_with("the last of them expire within 20 days"));
}

#[test]
fn drain_chooses_a_complete_replica_and_puts_the_others_last() {
    let cluster = with_gaps(&[&[1, 2, 3], &[1, 2, 3], &[3, 2, 1], &[1, 2]]);
    for avoided in [ids(&[]), ids(&[3])] {
        let plan = klamm_plan::drain(&cluster, &ids(&[1]), &avoided, None).unwrap();

        // The run skips the last move, unless the broker is forced.
        let expected: [&[i32]; 4] = [&[3, 1, 2], &[3, 1, 2], &[3, 1, 2], &[2, 1]];
        assert_eq!(targets(&plan), expected);
    }
}

#[test]
fn drain_demotes_an_incomplete_preferred_replica_and_keeps_the_leader() {
    let mut cluster = with_gaps(&[&[3, 1, 2]]);
    cluster.partition_mut("t", 0).unwrap().replicas = ids(&[2, 1, 3]);
    let plan = klamm_plan::drain(&cluster, &ids(&[1]), &ids(&[]), None).unwrap();
    assert_eq!(targets(&plan), [[3, 1, 2]]);
}

#[test]
fn balance_chooses_only_complete_replicas() {
    let cluster = with_gaps(&[&[1, 2, 3][..]; 6]);
    let plan = crate::balance(&cluster, &BalanceOptions::default()).unwrap();
    assert_eq!(targets(&plan), [[3, 1, 2]; 3]);
}

#[test]
fn balance_does_not_wait_for_an_incomplete_preferred_replica() {
    let mut cluster = with_gaps(&[&[1, 2]]);
    cluster.partition_mut("t", 0).unwrap().replicas.reverse();
    let plan = crate::balance(&cluster, &BalanceOptions::default()).unwrap();
    assert_eq!(targets(&plan), [[1, 2]]);
}

/// The cleaner keeps a producer's last batch even without records, and Kafka then finds no newest one.
#[test]
fn empty_newest_batch_hides_no_record() {
    let (now_ms, emptied_ms) = (100 * DAY, 90 * DAY);
    let record = TimedOffset {
        offset: 7,
        timestamp_ms: 95 * DAY,
    };
    let limits = LogLimits::of_topic(|key| match key {
        "cleanup.policy" => Some("compact,delete"),
        "retention.ms" => Some("2592000000"),
        _ => None,
    });

    let mut search = RecordSearch::new(limits, 0, now_ms);
    while let Some(timestamp) = search.next_lookup() {
        let is_found = (emptied_ms..=record.timestamp_ms).contains(&timestamp);
        search.record(is_found.then_some(record));
    }
    assert_eq!(search.result().record, Some(record));
}
