//! The rule that decides whether a follower has deleted records too early. Followers adopt their
//! leader's log start, so the election of such a follower deletes those records on every replica.
//!
//! A later log start proves nothing by itself, because each replica rolls and deletes its own
//! segments. A follower has a [`Gap`] only if its own limits cover a record that it lacks.
//!
//! Raising a retention leaves gaps on healthy brokers too, but only inside the leader's oldest
//! segment. Kafka does not report segment boundaries, so `segment.ms` and `segment.bytes` bound
//! that segment. A gap that cannot end inside it is *wide*. That is so in any of these cases:
//!
//! - The follower's log is empty.
//! - The leader's log is larger by over one and a half times `segment.bytes`.
//! - The follower's first record is newer than the leader's by over `segment.ms` plus ten minutes,
//!   or by over twice `segment.ms`.
//!
//! The follower may have had one more retention check under the old limit than the leader, so both
//! bounds have a margin. Neither margin hides a second full segment: in a busy partition, such a
//! check and a faulty limit leave the same logs, and only a refusal keeps the records in both cases.

use std::ops::Range;
use std::time::Duration;

use crate::{NodeProfile, PartitionId};

/// Twice the default interval of Kafka's retention checks. This also absorbs clock skew.
const GRACE_MS: i64 = 10 * 60 * 1_000;

/// Records that a leader has, and that a follower lacks although its retention covers them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The partition.
    pub partition: PartitionId,
    /// The offsets of the records. They end at the follower's log start.
    pub offsets: Range<i64>,
    /// The age of the first of these records, or zero if it is unknown.
    pub age: Duration,
    /// Whether the gap extends beyond the leader's oldest segment, which a raised retention
    /// rarely causes.
    pub is_wide: bool,
}

/// The result of a lookup by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedOffset {
    /// The record's offset.
    pub offset: i64,
    /// The record's timestamp, in Unix milliseconds.
    pub timestamp_ms: i64,
}

/// A topic's limits, as one broker applies them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLimits {
    deletes: bool,
    compacts: bool,
    is_tiered: bool,
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
    segment_ms: i64,
    segment_bytes: i64,
}

impl LogLimits {
    /// The topic configs that [`Self::of_topic`] reads.
    pub const KEYS: [&str; 6] = [
        "cleanup.policy",
        "remote.storage.enable",
        "retention.bytes",
        "retention.ms",
        "segment.bytes",
        "segment.ms",
    ];

    /// Reads the limits from the effective `value` of each topic config.
    pub fn of_topic<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Self {
        let policy = value("cleanup.policy").unwrap_or_default();
        let deletes = policy.contains("delete");

        // A negative limit is unlimited.
        let limit = |key| value(key)?.parse().ok().filter(|&limit: &i64| limit >= 0);
        Self {
            deletes,
            compacts: policy.contains("compact"),
            is_tiered: value("remote.storage.enable") == Some("true"),
            retention_ms: limit("retention.ms").filter(|_| deletes),
            retention_bytes: limit("retention.bytes").filter(|_| deletes),
            segment_ms: limit("segment.ms").unwrap_or(i64::MAX),
            segment_bytes: limit("segment.bytes").unwrap_or(i64::MAX),
        }
    }

    /// Returns the limits of a topic that sets nothing itself.
    pub fn of_broker(profile: &NodeProfile) -> Self {
        Self::of_topic(|key| match key {
            "segment.ms" => profile.value("log.roll.ms"),
            _ => profile.value(&format!("log.{key}")),
        })
    }

    /// Whether the cleanup policy includes compaction.
    pub fn compacts(&self) -> bool {
        self.compacts
    }

    /// Whether a later log start can be evidence against a broker, which `is_refused` if a recorded
    /// refusal or a wide gap already shows its shorter retention.
    pub fn is_comparable(&self, is_refused: bool) -> bool {
        // The remote log keeps the records, and a lookup by timestamp would download a segment.
        if self.is_tiered {
            return false;
        }

        // The replica that compacts first can expire a segment sooner, and then lacks only
        // superseded records.
        let may_lack_superseded = self.compacts && self.deletes;
        is_refused || !may_lack_superseded
    }

    /// Returns the earliest timestamp that the time limit covers for ten more minutes.
    pub fn covered_since(&self, now_ms: i64) -> i64 {
        match self.retention_ms {
            Some(retention) => (now_ms.saturating_add(GRACE_MS) - retention).max(0),
            None => 0,
        }
    }

    /// Returns the first record that the time limit covers, in a log that begins at `start`. `found`
    /// is the result of a lookup of [`Self::covered_since`].
    pub fn first_covered(
        &self,
        start: i64,
        found: Option<TimedOffset>,
        now_ms: i64,
    ) -> Option<TimedOffset> {
        if self.covered_since(now_ms) > 0 {
            return found;
        }

        // A lookup misses the records without a timestamp.
        Some(TimedOffset {
            offset: start,
            timestamp_ms: found.map_or(-1, |record| record.timestamp_ms),
        })
    }

    /// Whether the size limit explains the deletions from a log of `bytes`. Retention by size never
    /// takes a log below its limit.
    pub fn is_full(&self, bytes: i64) -> bool {
        self.retention_bytes.is_some_and(|limit| bytes >= limit)
    }

    /// Returns a timestamp that is too late, by a margin, for the segment that begins with `oldest`.
    pub fn after_oldest_segment(&self, oldest: TimedOffset) -> i64 {
        let margin_ms = self.segment_ms.min(GRACE_MS);

        oldest
            .timestamp_ms
            .max(0)
            .saturating_add(self.segment_ms)
            .saturating_add(margin_ms + 1)
    }
}

impl Gap {
    /// Returns the gap of a follower whose log begins at `start`, if it has one. `covered` is the
    /// leader's first record [that the follower's limits cover](LogLimits::first_covered).
    pub fn find(
        partition: PartitionId,
        covered: TimedOffset,
        start: i64,
        now_ms: i64,
    ) -> Option<Self> {
        let age_ms = match covered.timestamp_ms {
            ..0 => 0,
            timestamp_ms => now_ms.saturating_sub(timestamp_ms).max(0),
        };
        (covered.offset < start).then(|| Self {
            partition,
            offsets: covered.offset..start,
            age: Duration::from_millis(age_ms.unsigned_abs()),
            is_wide: false,
        })
    }

    /// Decides whether the gap is wide. The leader has these `limits`, and a log that is
    /// `surplus_bytes` larger than the follower's. `later` is its first record
    /// [after its oldest segment](LogLimits::after_oldest_segment), if it has one.
    pub fn measure(
        &mut self,
        limits: &LogLimits,
        surplus_bytes: i64,
        later: Option<TimedOffset>,
        follower_end: i64,
    ) {
        let start = self.offsets.end;
        let is_empty = follower_end <= start;

        // Offsets are compared, because the timestamps of producers can be out of order.
        let exceeds_segment_ms = later.is_some_and(|record| record.offset <= start);

        // Timestamps show no boundary between the segments of a bulk load.
        let margin_bytes = limits.segment_bytes / 2;
        let exceeds_segment_bytes =
            surplus_bytes > limits.segment_bytes.saturating_add(margin_bytes);

        self.is_wide = is_empty || exceeds_segment_ms || exceeds_segment_bytes;
    }
}
