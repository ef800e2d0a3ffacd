//! The rule that decides whether a follower has deleted records too early. Followers adopt their
//! leader's log start, so the election of such a follower deletes those records on every replica.
//!
//! A later log start proves nothing by itself, because each replica rolls and deletes its own
//! segments. A follower has a [`Gap`] only if its own limits cover a record that it lacks. A raised
//! retention leaves the same logs as a corrected fault, so the rule does not distinguish them.

mod describe;
mod search;

use std::ops::Range;
use std::time::Duration;

use klamm_protocol::BrokerId;

pub use self::search::{FirstCovered, LookupLimit, RecordSearch};
use crate::{LogSize, PartitionId};

/// Twice the default interval of Kafka's retention checks. This also absorbs the differences between
/// the clocks of the controller and the brokers.
const GRACE_MS: i64 = 10 * 60 * 1_000;

/// Records that a leader has, and that a follower lacks although its retention covers them. Such a
/// replica is *incomplete*, and must not lead.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The follower.
    pub broker: BrokerId,
    /// The partition.
    pub partition: PartitionId,
    /// The offsets of the records. They end at the follower's log start.
    pub offsets: Range<i64>,
    /// The age of the first of these records, or zero if it is unknown.
    pub age: Duration,
    /// The time within which these records expire, unless the topic has no time limit.
    pub ends_in: Option<Duration>,
    /// Whether Kafka accepts DeleteRecords for the partition, which would end the gap.
    pub is_deletable: bool,
    /// Whether this gap shows that a size limit does not explain its broker's other later starts.
    /// It does unless its own log [can shrink](LogLimits::can_shrink).
    pub confirms_others: bool,
}

/// A follower that starts later than its leader, and that may be healthy or have a [`Gap`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct UnjudgedReplica {
    /// The follower.
    pub broker: BrokerId,
    /// The partition.
    pub partition: PartitionId,
    /// Why the comparison cannot tell.
    pub cause: UnjudgedCause,
}

/// Why a replica is [unjudged](UnjudgedReplica).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum UnjudgedCause {
    /// Kafka expires records without timestamps by the times of their files, which no request shows.
    NoTimestamps,
    /// The log is below its size limit, but [may have been full](LogLimits::may_have_been_full).
    SizeLimit,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogLimits {
    compacts: bool,
    deletes: bool,
    tiering: Tiering,
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
}

/// How a topic uses remote storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Tiering {
    Off,
    /// The leader uploads the segments, and only the leader advances the log start.
    Copying,
    /// No further segment is uploaded. Each replica advances its log start, as without tiering.
    ReadOnly,
}

impl LogLimits {
    /// The topic configs that [`Self::of_topic`] reads.
    pub const KEYS: [&str; 5] = [
        "cleanup.policy",
        "remote.log.copy.disable",
        "remote.storage.enable",
        "retention.bytes",
        "retention.ms",
    ];

    /// The limits of a topic that keeps every record.
    pub const UNLIMITED: Self = Self {
        compacts: false,
        deletes: false,
        tiering: Tiering::Off,
        retention_ms: None,
        retention_bytes: None,
    };

    /// Reads the limits from the effective `value` of each topic config.
    pub fn of_topic<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Self {
        let policy = value("cleanup.policy").unwrap_or_default();
        let deletes = policy.contains("delete");

        let is_set = |key| value(key) == Some("true");
        let tiering = if !is_set("remote.storage.enable") {
            Tiering::Off
        } else if is_set("remote.log.copy.disable") {
            Tiering::ReadOnly
        } else {
            Tiering::Copying
        };

        // A negative limit is unlimited.
        let limit = |key| value(key)?.parse().ok().filter(|&limit: &i64| limit >= 0);
        Self {
            compacts: policy.contains("compact"),
            deletes,
            tiering,
            retention_ms: limit("retention.ms").filter(|_| deletes),
            retention_bytes: limit("retention.bytes").filter(|_| deletes),
        }
    }

    /// Whether the cleanup policy includes compaction.
    pub fn compacts(&self) -> bool {
        self.compacts
    }

    /// Whether the leader uploads segments. A broker reports only the size of its local ones.
    pub fn uploads(&self) -> bool {
        self.tiering == Tiering::Copying
    }

    /// Whether compaction can shrink a log to any size after a deletion by size.
    pub fn can_shrink(&self) -> bool {
        self.compacts && self.has_size_limit()
    }

    /// Whether a healthy replica may have deleted by size, although it is not [full](Self::is_full).
    /// What looks like a gap is then one only if another gap [confirms](Gap::confirms_others) it.
    /// `size` is that of the larger of the two replicas, including its remote segments.
    pub fn may_have_been_full(&self, size: LogSize) -> bool {
        let Some(limit) = self.retention_bytes else {
            return false;
        };

        // A former leader may have deleted remote segments just before its successor was elected.
        let can_seem_smaller = self.can_shrink() || self.uploads();
        let is_far_below = size.is_known() && size.lower_bound() < limit.unsigned_abs() / 4;

        can_seem_smaller && !is_far_below
    }

    /// Whether the cleanup policy allows DeleteRecords.
    pub fn allows_deletion(&self) -> bool {
        self.deletes || !self.compacts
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

    /// Whether [`Self::is_full`] depends on the size.
    pub fn has_size_limit(&self) -> bool {
        self.retention_bytes.is_some()
    }

    /// Returns the time until a record with this timestamp expires, if it ever does.
    pub fn time_to_expiry(&self, timestamp_ms: i64, now_ms: i64) -> Option<Duration> {
        let expiry_ms = timestamp_ms.checked_add(self.retention_ms?)?;
        Some(elapsed(now_ms, expiry_ms))
    }
}

impl Gap {
    /// Returns the gap of a follower whose log begins at `start`, if it has one. `covered` is the
    /// leader's first record [that the follower's limits cover](LogLimits::first_covered). The
    /// caller sets [`Self::ends_in`], [`Self::is_deletable`] and [`Self::confirms_others`].
    pub fn find(
        broker: BrokerId,
        partition: PartitionId,
        covered: TimedOffset,
        start: i64,
        now_ms: i64,
    ) -> Option<Self> {
        let age = match covered.timestamp_ms {
            ..0 => Duration::ZERO,
            timestamp_ms => elapsed(timestamp_ms, now_ms),
        };
        (covered.offset < start).then_some(Self {
            broker,
            partition,
            offsets: covered.offset..start,
            age,
            ends_in: None,
            is_deletable: false,
            confirms_others: false,
        })
    }
}

impl UnjudgedReplica {
    /// Returns the replica of `partition` on `broker`.
    pub fn new(broker: BrokerId, partition: PartitionId, cause: UnjudgedCause) -> Self {
        Self {
            broker,
            partition,
            cause,
        }
    }
}

fn elapsed(from_ms: i64, to_ms: i64) -> Duration {
    Duration::from_millis(to_ms.saturating_sub(from_ms).max(0).unsigned_abs())
}
