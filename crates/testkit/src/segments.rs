//! A model of a log's segments, and of Apache Kafka's lookups by timestamp in them. The interop
//! suite `gaps` checks it against a broker.

use std::collections::BTreeMap;

use fastrand::Rng;

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;
const NO_TIMESTAMP: i64 = -1;

/// One replica's log.
#[derive(Clone, Debug, Default)]
pub struct SegmentedLog {
    /// The log start offset. The segments below it remain until the next retention check.
    pub start: i64,
    /// The segments, of which the last one is active.
    pub segments: Vec<Segment>,
}

/// A segment of a [`SegmentedLog`].
#[derive(Clone, Debug)]
pub struct Segment {
    /// The offset at which the segment was rolled.
    pub base: i64,
    /// The records that compaction has left.
    pub records: Vec<LogRecord>,
    /// The time of the last append, which compaction keeps as that of the file.
    pub modified_ms: i64,
}

/// A record of a [`Segment`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRecord {
    /// The offset.
    pub offset: i64,
    /// The timestamp, or -1.
    pub timestamp_ms: i64,
    /// The key.
    pub key: i64,
}

impl SegmentedLog {
    /// Generates a log that was written in the 60 days before `now_ms`, and is not yet compacted.
    /// Its segments span minutes or days. Some have only a hot key, event times, or no timestamps.
    pub fn generate(rng: &mut Rng, now_ms: i64) -> Self {
        let has_event_times = rng.u8(..3) == 0;
        let mut segments = Vec::new();
        let (mut offset, mut clock_ms) = (0, 0);

        for _ in 0..rng.usize(2..=7) {
            let is_hot = rng.bool();
            let has_timestamps = rng.u8(..20) > 0;
            let max_pause_ms = [MINUTE_MS, 60 * MINUTE_MS, 2 * DAY_MS][rng.usize(..3)];

            let mut records = Vec::new();
            for _ in 0..rng.usize(1..=4) {
                clock_ms += rng.i64(max_pause_ms / 10..max_pause_ms);
                records.push(LogRecord {
                    offset,
                    timestamp_ms: if has_timestamps {
                        clock_ms
                    } else {
                        NO_TIMESTAMP
                    },
                    key: if is_hot { -1 } else { offset },
                });
                offset += 1;
            }
            segments.push(Segment {
                base: records[0].offset,
                records,
                modified_ms: clock_ms,
            });
        }

        let origin_ms = now_ms - clock_ms - rng.i64(0..DAY_MS);
        for segment in &mut segments {
            segment.modified_ms += origin_ms;
            for record in &mut segment.records {
                if record.timestamp_ms != NO_TIMESTAMP {
                    let delay_ms = i64::from(has_event_times) * rng.i64(0..3 * DAY_MS);
                    record.timestamp_ms += origin_ms - delay_ms;
                }
            }
        }
        Self { start: 0, segments }
    }

    /// Keeps only the last record of each key. The cleaner ignores the active segment.
    pub fn compact(&mut self) {
        let Some((_, closed)) = self.segments.split_last_mut() else {
            return;
        };

        let records = closed.iter().flat_map(|segment| &segment.records);
        let last: BTreeMap<_, _> = records.map(|record| (record.key, record.offset)).collect();
        for segment in closed {
            let records = &mut segment.records;
            records.retain(|record| last[&record.key] == record.offset);
        }
    }

    /// Deletes the segments below the log start, as a retention check does.
    pub fn delete_segments(&mut self) {
        let begun = self.segments.partition_point(|it| it.base <= self.start);
        self.segments.drain(..begun.saturating_sub(1));
    }

    /// Iterates over the records that a consumer can read.
    pub fn records(&self) -> impl Iterator<Item = LogRecord> {
        self.stored().filter(|record| record.offset >= self.start)
    }

    /// Returns the offset after the last record.
    pub fn end(&self) -> i64 {
        self.stored().last().map_or(0, |record| record.offset + 1)
    }

    /// Looks up a timestamp. Only the first segment that is recent enough is searched.
    pub fn look_up(&self, timestamp_ms: i64) -> Option<LogRecord> {
        let mut segments = self.segments.iter();
        let segment = segments.find(|segment| segment.time_ms() >= timestamp_ms)?;

        let mut records = segment.records.iter().copied();
        records.find(|record| record.timestamp_ms >= timestamp_ms && record.offset >= self.start)
    }

    /// Returns the first record with the largest timestamp, even if it is below the log start. If no
    /// record has a timestamp, this is the first one of the first segment.
    pub fn newest(&self) -> Option<LogRecord> {
        let timed = self.stored().filter(|record| record.timestamp_ms >= 0);
        let newest = timed.min_by_key(|record| -record.timestamp_ms);
        newest.or_else(|| self.segments.first()?.records.first().copied())
    }

    fn stored(&self) -> impl Iterator<Item = LogRecord> {
        let segments = self.segments.iter();
        segments.flat_map(|segment| segment.records.iter().copied())
    }
}

impl Segment {
    /// Returns the largest timestamp, or without one the time of the file.
    pub fn time_ms(&self) -> i64 {
        let timestamps = self.records.iter().map(|record| record.timestamp_ms);
        let largest = timestamps.filter(|&ms| ms >= 0).max();
        largest.unwrap_or(self.modified_ms)
    }
}
