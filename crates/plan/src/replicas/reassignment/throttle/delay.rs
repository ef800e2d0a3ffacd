//! Measures how long the producers of one partition wait, from probes of its leader.
//!
//! The time to commit is too weak a signal, because a starving producer queues its records in the
//! client. The delay is therefore the age of the oldest record that a probe has seen and that is
//! still uncommitted. The lowest recent age is subtracted, which removes the offset of the
//! producer's clock.
//!
//! A busy link slows every commit down, whereas a paused follower holds up only one. So a delay
//! counts only as far as the previous commit has had it too. Even on a full link, a probe often
//! finds its record committed, so the age at which a record arrives counts towards that commit.
//!
//! Timestamps are of no use if one from the future hides the later records, or if they fall further
//! behind than a producer's queue can explain, as in a slow replay. From then on, a record's age
//! counts from the probe that first sees it.

use std::collections::VecDeque;
use std::time::Duration;

use klamm_protocol::Offset;

/// The time over which the lowest age is taken.
const BASELINE_TIME: Duration = Duration::from_secs(60);
/// A partition that commits nothing for this long waits for a fault, and not for bandwidth.
const MAX_COMMIT_INTERVAL: Duration = Duration::from_secs(12);
/// How long later records may commit with lower timestamps, as those of another producer can.
const MAX_HIDDEN_TIME: Duration = Duration::from_secs(5);
/// Exceeds the time for which a producer queues a record by default: two minutes in Java, and five
/// in librdkafka.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(360);
/// How long a measurement stands in for the next one.
const VALIDITY: Duration = Duration::from_secs(3);
/// Limits the memory for a partition that has stopped committing.
const MAX_UNCOMMITTED: usize = 256;

/// How a probe finds a partition's newest record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProbeKind {
    /// By the highest timestamp, if the broker can look that up.
    #[default]
    MaxTimestamp,
    /// By the log end offset.
    LogEnd,
}

/// A partition's newest record, and its high watermark a moment later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitProbe {
    /// When the high watermark was requested.
    pub sent_at: Duration,
    /// When both responses had arrived.
    pub received_at: Duration,
    /// The offset of the record with the highest timestamp, or else of the last record.
    pub newest: Offset,
    /// That record's timestamp in Unix milliseconds, if the broker reports it.
    pub timestamp_ms: Option<i64>,
    /// The high watermark.
    pub high_watermark: Offset,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DelayMeter {
    pub(super) kind: ProbeKind,
    previous: Option<CommitProbe>,
    /// The lowest age in milliseconds that a record has ever had.
    lowest_age: Option<i64>,
    /// When each recent record was first seen, and its age in milliseconds at that time.
    ages: VecDeque<(Duration, i64)>,
    /// The offset and the timestamp of each uncommitted record that was seen.
    uncommitted: Vec<(Offset, i64)>,
    /// When the high watermark last advanced, and the highest delay that preceded that.
    last_commit: Option<(Duration, Duration)>,
    /// The highest delay since then.
    peak: Duration,
    delay: Option<Duration>,
}

impl DelayMeter {
    pub(super) fn record(&mut self, probe: CommitProbe) {
        if self.has_useless_timestamp(probe) {
            *self = Self {
                kind: ProbeKind::LogEnd,
                ..Self::default()
            };
            return;
        }

        let previous = self.previous.replace(probe);
        if previous.is_none_or(|previous| previous.newest != probe.newest) {
            self.add_record(probe);
        }
        self.uncommitted
            .retain(|&(offset, _)| offset >= probe.high_watermark);
        let present = self.oldest_age(probe.sent_at);

        let recent_commit = self
            .last_commit
            .filter(|&(at, _)| probe.sent_at < at + MAX_COMMIT_INTERVAL);
        self.delay = Some(recent_commit.map_or(Duration::ZERO, |(_, peak)| peak.min(present)));

        self.peak = self.peak.max(present);
        if previous.is_some_and(|previous| previous.high_watermark < probe.high_watermark) {
            self.last_commit = Some((probe.sent_at, std::mem::take(&mut self.peak)));
        }
    }

    pub(super) fn record_failure(&mut self) {
        self.delay = None;
    }

    /// Returns `None` if the latest probe has failed, or is overdue.
    pub(super) fn delay(&self, now: Duration) -> Option<Duration> {
        let is_current = now <= self.previous?.received_at + VALIDITY;
        self.delay.filter(|_| is_current)
    }

    fn has_useless_timestamp(&self, probe: CommitProbe) -> bool {
        let (Some(previous), Some(lowest_age), Some(timestamp)) =
            (self.previous, self.lowest_age, probe.timestamp_ms)
        else {
            return false;
        };

        // A partition that is idle or blocked has an old newest record for a good reason.
        if probe.high_watermark <= previous.high_watermark {
            return false;
        }

        let is_stale = |&(seen_at, _): &(Duration, i64)| probe.sent_at > seen_at + MAX_HIDDEN_TIME;
        let is_unchanged =
            probe.newest == previous.newest && self.ages.back().is_some_and(is_stale);
        let hides_records =
            is_unchanged && probe.newest.0 < previous.high_watermark.0.saturating_sub(1);

        let age = millis(probe.sent_at).saturating_sub(timestamp);
        hides_records || age.saturating_sub(lowest_age) > millis(MAX_QUEUE_TIME)
    }

    /// The age counts until the response, and a delay only until the request. A slow probe can thus
    /// hide a delay, but never invent one.
    fn add_record(&mut self, probe: CommitProbe) {
        let seen_at = probe.received_at;
        let timestamp = probe.timestamp_ms.unwrap_or(millis(seen_at));
        let age = millis(seen_at).saturating_sub(timestamp);

        self.ages.retain(|&(at, _)| seen_at < at + BASELINE_TIME);
        self.ages.push_back((seen_at, age));
        self.lowest_age = Some(self.lowest_age.map_or(age, |lowest| lowest.min(age)));
        self.peak = self.peak.max(self.above_baseline(age));
        if self.uncommitted.len() < MAX_UNCOMMITTED {
            self.uncommitted.push((probe.newest, timestamp));
        }
    }

    fn oldest_age(&self, now: Duration) -> Duration {
        let Some(&(_, timestamp)) = self.uncommitted.first() else {
            return Duration::ZERO;
        };
        self.above_baseline(millis(now).saturating_sub(timestamp))
    }

    fn above_baseline(&self, age: i64) -> Duration {
        let baseline = self.ages.iter().map(|&(_, age)| age).min().unwrap_or(age);
        Duration::from_millis(age.saturating_sub(baseline).try_into().unwrap_or(0))
    }
}

fn millis(time: Duration) -> i64 {
    time.as_millis().try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD_MS: i64 = 500;
    const UNIX_MS: i64 = 1_800_000_000_000;

    /// Returns the highest delay in milliseconds. `state` maps the number of a probe to the newest
    /// offset, the time at which that record was created, and the high watermark.
    fn highest_delay(clock_offset: Option<i64>, state: impl Fn(i64) -> (i64, i64, i64)) -> u128 {
        let mut meter = DelayMeter::default();
        let delays = (0..40).map(|index| {
            let now = Duration::from_millis((index * PERIOD_MS).cast_unsigned());
            let (newest, created_ms, high_watermark) = state(index);
            meter.record(CommitProbe {
                sent_at: now,
                received_at: now,
                newest: Offset(newest),
                timestamp_ms: clock_offset.map(|offset| offset.saturating_add(created_ms)),
                high_watermark: Offset(high_watermark),
            });
            meter.delay(now).unwrap()
        });
        delays.max().unwrap().as_millis()
    }

    #[test]
    fn queue_in_the_client_counts_whatever_its_clock_shows() {
        // The producer's records leave its queue at half the rate at which they arrive.
        let starving = |index| (index, index * PERIOD_MS / 2, index);
        let punctual = |index| (index, index * PERIOD_MS, index);
        for offset in [0, UNIX_MS, UNIX_MS - 3_600_000, UNIX_MS + 3_600_000] {
            assert_eq!(highest_delay(Some(offset), starving), 9_500);
            assert_eq!(highest_delay(Some(offset), punctual), 0);
        }
    }

    #[test]
    fn slow_commits_count_without_timestamps() {
        assert_eq!(highest_delay(None, |index| (index, 0, index - 4)), 2_000);
    }

    #[test]
    fn large_batches_that_each_commit_slowly_count() {
        // Each batch arrives with fresh records, and commits whole after 2 s.
        let batched = |index| (index / 4, index / 4 * 4 * PERIOD_MS, index / 4);
        assert_eq!(highest_delay(Some(UNIX_MS), batched), 1_500);
    }

    #[test]
    fn queue_counts_although_most_probes_find_their_record_committed() {
        let starving = |index| {
            (
                index,
                index * PERIOD_MS / 2,
                index + i64::from(index % 3 != 0),
            )
        };
        assert_eq!(highest_delay(Some(UNIX_MS), starving), 9_500);
    }

    #[test]
    fn old_timestamps_of_committed_records_are_no_delay() {
        let replay = |index| (index, index, index + 1);
        assert_eq!(highest_delay(Some(UNIX_MS), replay), 0);
        assert_eq!(highest_delay(Some(i64::MAX), replay), 0);
    }

    #[test]
    fn pause_of_a_follower_is_no_delay() {
        for end in [14, 30, 100] {
            let paused = |index| {
                let committed = if (10..end).contains(&index) {
                    10
                } else {
                    index
                };
                (index, index * PERIOD_MS, committed)
            };
            assert_eq!(highest_delay(Some(UNIX_MS), paused), 0);
        }
    }

    #[test]
    fn slow_probe_invents_no_delay() {
        let mut meter = DelayMeter::default();
        for index in 0..10 {
            // The broker serves the first probe 2 s late, and so with a later record.
            let served_at = Duration::from_millis(2_000 + 500 * index);
            meter.record(CommitProbe {
                sent_at: if index == 0 {
                    Duration::ZERO
                } else {
                    served_at
                },
                received_at: served_at,
                newest: Offset(index.cast_signed()),
                timestamp_ms: Some(UNIX_MS + millis(served_at)),
                high_watermark: Offset(index.cast_signed()),
            });
            assert_eq!(meter.delay(served_at), Some(Duration::ZERO));
        }

        assert_eq!(meter.delay(Duration::from_secs(10)), None);
        meter.record_failure();
        assert_eq!(meter.delay(Duration::from_secs(7)), None);
    }
}
