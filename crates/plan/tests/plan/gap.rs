//! The rule for gaps, on a leader whose log is a list of ages.

use klamm_plan::{Gap, LogLimits, TimedOffset};

const MINUTE: i64 = 60_000;
const DAY: i64 = 24 * 60 * MINUTE;
const NOW: i64 = 1_000 * DAY;

/// A retention of 30 days and segments of 7 days or 100 bytes, unless `own` sets other values.
fn limits(own: &str) -> LogLimits {
    let defaults =
        "cleanup.policy=delete retention.ms=2592000000 segment.ms=604800000 segment.bytes=100";
    LogLimits::of_topic(|key| {
        let mut entries = own.split(' ').chain(defaults.split(' '));
        entries.find_map(|entry| entry.strip_prefix(key)?.strip_prefix('='))
    })
}

fn gap(limits: LogLimits, ages: &[i64], start: i64, surplus_bytes: i64) -> Option<Gap> {
    let look_up = |timestamp| {
        let mut records = (0..).zip(ages).map(|(offset, age)| TimedOffset {
            offset,
            timestamp_ms: NOW - age,
        });
        records.find(|record| record.timestamp_ms >= timestamp)
    };
    let covered = limits.first_covered(0, look_up(limits.covered_since(NOW)), NOW)?;
    let mut gap = Gap::find(("t".into(), 0), covered, start, NOW)?;

    let later = look_up(limits.after_oldest_segment(look_up(0)?));
    gap.measure(&limits, surplus_bytes, later, ages.len() as i64);
    Some(gap)
}

#[test]
fn gap_is_wide_only_beyond_the_oldest_segment() {
    const NARROW: Option<bool> = Some(false);
    const WIDE: Option<bool> = Some(true);
    #[rustfmt::skip]
    let cases: [(&str, &[i64], i64, i64, _); 9] = [
        ("expired",                  &[31 * DAY, 0],                   1, 0,   None),
        ("about to expire",          &[30 * DAY - 9 * MINUTE, 0],      1, 0,   None),
        ("covered",                  &[30 * DAY - 11 * MINUTE, 0],     1, 0,   WIDE),
        ("in one segment",           &[20 * DAY, 14 * DAY, 0],         1, 150, NARROW),
        ("within a retention check", &[20 * DAY, 13 * DAY - MINUTE],   1, 0,   NARROW),
        ("in the next segment",      &[20 * DAY, 14 * DAY, 12 * DAY],  2, 0,   WIDE),
        ("rolled by size",           &[20 * DAY, 19 * DAY],            1, 151, WIDE),
        ("emptied",                  &[DAY],                           1, 0,   WIDE),
        ("out of order",             &[20 * DAY, DAY, 20 * DAY],       2, 0,   WIDE),
    ];
    for (name, ages, start, surplus, expected) in cases {
        let found = gap(limits(""), ages, start, surplus);
        assert_eq!(found.map(|gap| gap.is_wide), expected, "{name}");
    }
}

#[test]
fn two_lost_segments_are_wide_at_any_rate_of_writes() {
    for interval in [0, 1, 1_000, MINUTE, 60 * MINUTE, DAY] {
        let ages: Vec<_> = (0..10).map(|index| 20 * DAY - index * interval).collect();

        // Each record fills a segment: by its size, or else by its time.
        let mut forms = vec![(limits(""), 90)];
        if interval > 1 {
            forms.push((limits(&format!("segment.ms={}", interval - 1)), 1));
        }
        for (limits, bytes) in forms {
            for lost in 1..10 {
                let found = gap(limits, &ages, lost, lost * bytes).unwrap();
                assert_eq!(found.is_wide, lost > 1, "{interval} ms, {limits:?}");
            }
        }
    }
}

#[test]
fn gap_has_only_the_covered_records() {
    let ages = [40 * DAY, 20 * DAY, 10 * DAY, 0];
    for (own, offsets, days) in [
        ("", 1..3, 20),
        ("retention.ms=-1", 0..3, 40),
        (
            "retention.ms=9223372036854775807 segment.ms=9223372036854775807",
            0..3,
            40,
        ),
        ("cleanup.policy=compact", 0..3, 40),
    ] {
        let found = gap(limits(own), &ages, 3, 0).unwrap();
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
        let found = Gap::find(("t".into(), 0), covered, 5, NOW).unwrap();
        assert_eq!((found.offsets, found.age.as_secs()), (2..5, 0), "{own}");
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
fn compacted_topic_is_compared_only_after_a_refusal() {
    let limits = limits("cleanup.policy=compact,delete");
    assert!(limits.is_comparable(true) && !limits.is_comparable(false));
}
