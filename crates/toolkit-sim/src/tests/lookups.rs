//! The search for gaps, against the true contents of generated logs.

use std::collections::BTreeMap;

use fastrand::Rng;
use klamm_client::leadership::plan::{
    FirstCovered, LogLimits, LookupLimit, RecordSearch, TimedOffset,
};
use klamm_testkit::{LogRecord, Segment, SegmentedLog};

const NOW_MS: i64 = 1_800_000_000_000;

/// The limits of the comparison that the manual lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Limit {
    /// An earlier segment that no lookup can read is at least as recent as the record.
    Hidden,
    /// Such a segment follows the record's, and spans more than twice its time. Before Kafka 3.0,
    /// the time since the last record looks the same.
    Enclosed,
}

struct Case {
    log: SegmentedLog,
    limits: LogLimits,
    since_ms: i64,
}

impl Case {
    fn generate(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let mut log = SegmentedLog::generate(rng, NOW_MS);
        let max_retention_ms = 2 * (NOW_MS - log.segments[0].modified_ms) + 3_600_000;
        let retention_ms = rng.i64(0..max_retention_ms).to_string();

        let compacts = rng.bool();
        if compacts {
            log.compact();
        }
        if rng.bool() {
            log.start = rng.i64(0..log.end());
        }
        if rng.bool() {
            log.delete_segments();
        }

        let limits = LogLimits::of_topic(|key| match key {
            "cleanup.policy" if compacts => Some("compact,delete"),
            "cleanup.policy" => Some("delete"),
            "retention.ms" => Some(&retention_ms),
            _ => None,
        });
        Self {
            log,
            limits,
            since_ms: limits.covered_since(NOW_MS),
        }
    }

    /// Also returns the number of lookups.
    fn search(&self, has_newest: bool) -> (FirstCovered, usize) {
        let mut search = RecordSearch::new(self.limits, self.log.start, NOW_MS);
        let mut lookups = 0;
        while let Some(timestamp) = search.next_lookup() {
            let found = match timestamp {
                RecordSearch::NEWEST if has_newest => self.log.newest(),
                RecordSearch::NEWEST => {
                    search.skip_newest();
                    continue;
                }
                _ => self.log.look_up(timestamp),
            };
            search.record(found.map(timed));
            lookups += 1;
        }
        (search.result(), lookups)
    }

    /// A record without a timestamp has no age, so the time limit never covers it.
    fn covered(&self) -> impl Iterator<Item = LogRecord> {
        let records = self.log.records();
        records.filter(|record| record.timestamp_ms >= self.since_ms)
    }

    /// Returns why the search may return the later record `found` instead of `missed`.
    fn limit(
        &self,
        missed: LogRecord,
        found: Option<TimedOffset>,
        has_newest: bool,
    ) -> Option<Limit> {
        let segments = &self.log.segments;
        let own = segments.partition_point(|segment| segment.base <= missed.offset) - 1;
        let earlier = segments[..own].iter().map(Segment::time_ms);
        let reachable_from = earlier.max().unwrap_or(0).max(self.since_ms - 1);
        if missed.timestamp_ms <= reachable_from {
            return Some(Limit::Hidden);
        }

        // The timestamps up to this one have no result, or one that precedes `found`.
        let skipped = segments[own..].iter().take_while(|segment| {
            let is_found = |record: &LogRecord| Some(timed(*record)) == found;
            !segment.records.iter().any(is_found)
        });
        let skipped_until = match found {
            None if !has_newest => NOW_MS,
            _ => skipped.map(Segment::time_ms).max()?,
        };

        let own_span = missed.timestamp_ms - reachable_from;
        let following_span = skipped_until.min(NOW_MS) - missed.timestamp_ms;
        (following_span > 0 && own_span <= (following_span / 2).max(1_000))
            .then_some(Limit::Enclosed)
    }
}

fn timed(record: LogRecord) -> TimedOffset {
    TimedOffset {
        offset: record.offset,
        timestamp_ms: record.timestamp_ms,
    }
}

/// A follower has a gap if it starts after the first covered record, so this covers every start.
#[test]
fn search_invents_no_gap_and_misses_only_the_documented_ones() {
    let mut misses = BTreeMap::<_, usize>::new();
    let mut found_beyond_a_miss = 0;

    for seed in 0..5_000 {
        let case = Case::generate(seed);
        for has_newest in [true, false] {
            let (result, lookups) = case.search(has_newest);
            let context = format!("seed {seed}: {result:?} since {}", case.since_ms);
            assert!(lookups <= 150, "{context}: {lookups} lookups");

            if let Some(found) = result.record {
                let exists = case.covered().any(|record| timed(record) == found);
                assert!(exists, "{context} in {:#?}", case.log);
                found_beyond_a_miss += usize::from(lookups > 1);
            }

            let end = result.record.map_or(i64::MAX, |found| found.offset);
            for missed in case.covered().filter(|record| record.offset < end) {
                let limit = case.limit(missed, result.record, has_newest);
                assert!(limit.is_some(), "{context}: {missed:?} in {:#?}", case.log);
                *misses.entry(limit).or_default() += 1;

                // Only compaction can make a miss silent.
                let is_silent = has_newest && result.limit.is_none();
                assert!(case.limits.compacts() || !is_silent, "{context}");
            }
        }
    }

    assert!(found_beyond_a_miss > 1_000, "{found_beyond_a_miss}");
    assert_eq!(misses.len(), 2, "a limit no longer applies: {misses:?}");
}

#[test]
fn log_without_hidden_segments_needs_at_most_two_lookups() {
    for seed in 0..1_000 {
        let case = Case::generate(seed);
        let is_readable = |segment: &Segment| {
            let first = segment.records.first();
            first.is_some_and(|record| record.timestamp_ms >= 0 && record.offset >= case.log.start)
        };

        if case.log.segments.iter().all(is_readable) {
            let (result, lookups) = case.search(true);
            assert_eq!(result.record, case.covered().next().map(timed), "{seed}");
            assert!(result.limit.is_none() && lookups <= 2, "{seed}");
        }
    }
}

#[test]
fn search_reports_exactly_the_logs_without_timestamps() {
    for seed in 0..500 {
        let mut case = Case::generate(seed);
        let has_timestamps = case
            .log
            .newest()
            .is_some_and(|record| record.timestamp_ms >= 0);
        let is_reported = case.search(true).0.limit == Some(LookupLimit::NoTimestamps);
        assert!(!has_timestamps || !is_reported, "seed {seed}");

        for record in case
            .log
            .segments
            .iter_mut()
            .flat_map(|segment| &mut segment.records)
        {
            record.timestamp_ms = -1;
        }
        for has_newest in [true, false] {
            // A compacted log looks empty if its first segment is, and before Kafka 3.0.
            let is_visible = has_newest && !case.log.segments[0].records.is_empty();
            let limit = case.search(has_newest).0.limit;
            assert_eq!(
                limit == Some(LookupLimit::NoTimestamps),
                is_visible || !case.limits.compacts(),
                "seed {seed}"
            );
        }
    }
}
