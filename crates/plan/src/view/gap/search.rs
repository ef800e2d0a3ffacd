//! Finds a leader's first record that a retention covers.
//!
//! A lookup by timestamp searches only the first segment whose time is recent enough. That is the
//! segment's largest timestamp, or without one the time of its file. The lookup therefore has no
//! result, although later segments have records, if it ends in one of these:
//!
//! - a segment that compaction has emptied, or whose records have no timestamps;
//! - a segment below the log start, which remains until the next retention check.
//!
//! Later timestamps reach beyond such a segment. Those with a result and those without can
//! alternate, so a plain bisection could skip the records between two such segments. The search
//! also probes the earlier timestamps, and more densely near the first known result.
//!
//! Under a time limit, no lookup returns a record without a timestamp (-1), or one that is older
//! than an earlier segment that was emptied or awaits its deletion. The search can also miss a
//! segment that precedes an emptied one of over twice its time span, or before Kafka 3.0 such an
//! idle period.
//!
//! A log in which no record has a timestamp is [reported](LookupLimit::NoTimestamps), unless
//! compaction may have emptied it instead.

use std::collections::BTreeSet;

use super::{LogLimits, Tiering, TimedOffset};

/// Probes are at most this fraction of the searched period apart.
const MIN_PROBES: i64 = 16;

/// Probes need not be closer than this, except just before the first result.
const MIN_SPACING_MS: i64 = 1_000;

/// The search in one log. The caller makes each [lookup](Self::next_lookup), and
/// [records](Self::record) its result.
#[derive(Clone, Debug)]
pub struct RecordSearch {
    limits: LogLimits,
    start: i64,
    now_ms: i64,
    stage: Stage,
    /// The timestamps without a result.
    misses: BTreeSet<i64>,
    /// The earliest timestamp with a result, and that result.
    hit: Option<(i64, TimedOffset)>,
    /// Whether the lookup of the newest record had no result.
    seems_empty: bool,
}

/// The result of a [`RecordSearch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstCovered {
    /// The earliest covered record that the lookups have shown.
    pub record: Option<TimedOffset>,
    /// Why the lookups cannot judge some earlier records, if they have shown that.
    pub limit: Option<LookupLimit>,
}

/// Why a [`RecordSearch`] may have missed covered records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupLimit {
    /// The lookups end in a segment that hides them.
    HiddenRecords,
    /// The log has no record with a timestamp.
    NoTimestamps,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    First,
    Newest,
    /// Probes the timestamps up to that of the `newest` record, or without it up to the present.
    Probing {
        newest: Option<TimedOffset>,
    },
    /// No covered record was found. The oldest one shows whether the records have timestamps.
    Oldest,
    Untimed,
    Done(Option<TimedOffset>),
}

impl RecordSearch {
    /// The timestamp that stands for the record with the largest one (KIP-734).
    pub const NEWEST: i64 = -3;

    /// Begins the search in a log that starts at offset `start`.
    pub fn new(limits: LogLimits, start: i64, now_ms: i64) -> Self {
        Self {
            limits,
            start,
            now_ms,
            stage: Stage::First,
            misses: BTreeSet::new(),
            hit: None,
            seems_empty: false,
        }
    }

    /// Returns the timestamp to look up next, or `None` once the search has ended.
    pub fn next_lookup(&self) -> Option<i64> {
        match self.stage {
            Stage::First => Some(self.since()),
            Stage::Newest => Some(Self::NEWEST),
            Stage::Probing { newest } => {
                self.next_probe(newest.map_or(self.now_ms, |record| record.timestamp_ms))
            }
            Stage::Oldest => Some(0),
            Stage::Untimed | Stage::Done(_) => None,
        }
    }

    /// Records the result of the [next lookup](Self::next_lookup).
    pub fn record(&mut self, found: Option<TimedOffset>) {
        let Some(timestamp) = self.next_lookup() else {
            return;
        };

        match (self.stage, found) {
            (Stage::First, _) => {
                let covered = self.limits.first_covered(self.start, found, self.now_ms);
                self.stage = covered.map_or(Stage::Newest, |record| Stage::Done(Some(record)));
            }
            (Stage::Newest, Some(newest)) if newest.timestamp_ms >= self.since() => {
                self.stage = Stage::Probing { newest: found };
            }
            // The newest batch may be one that compaction has emptied, but kept for its producer.
            (Stage::Newest, None) if self.limits.compacts() => {
                self.seems_empty = true;
                self.skip_newest();
            }
            // Even the newest record has expired, so the first lookup was right.
            (Stage::Newest, Some(newest)) if newest.timestamp_ms >= 0 => {
                self.stage = Stage::Done(None);
            }
            // That lookup searches only the local segments, which may all have been uploaded.
            (Stage::Newest, _) if self.limits.tiering != Tiering::Off => self.stage = Stage::Oldest,
            (Stage::Newest, _) | (Stage::Oldest, None) => self.stage = Stage::Untimed,
            (Stage::Oldest, Some(_)) => self.stage = Stage::Done(None),
            (_, Some(record)) => self.hit = Some((timestamp, record)),
            (_, None) => {
                self.misses.insert(timestamp);
                self.end_blind_probing();
            }
        }
    }

    /// Continues without the lookup of [`Self::NEWEST`], which needs Kafka 3.0.
    pub fn skip_newest(&mut self) {
        if let Stage::Newest = self.stage {
            self.stage = Stage::Probing { newest: None };
            self.end_blind_probing();
        }
    }

    /// Returns the result of a search that has ended.
    pub fn result(&self) -> FirstCovered {
        let compacts = self.limits.compacts();
        let (record, has_hidden) = match (self.stage, self.hit) {
            (Stage::Untimed, _) => {
                return FirstCovered {
                    record: None,
                    limit: Some(LookupLimit::NoTimestamps),
                };
            }
            (Stage::Done(record), _) => (record, false),
            // Without compaction, every earlier offset has a record, whose age is unknown.
            (_, Some((_, record))) => (Some(record), !compacts && record.offset > self.start),
            // The newest record can lie below the log start.
            (Stage::Probing { newest: Some(last) }, None) => {
                ((last.offset >= self.start).then_some(last), true)
            }
            // Only the search in a compacted log ends without having seen a record.
            (_, None) => (None, !self.seems_empty),
        };
        FirstCovered {
            record,
            limit: has_hidden.then_some(LookupLimit::HiddenRecords),
        }
    }

    /// Turns to the oldest record once all probes have missed, and the newest record is unknown. In
    /// a compacted log, that lookup would prove nothing, because the first segment may be empty.
    fn end_blind_probing(&mut self) {
        let is_blind = matches!(self.stage, Stage::Probing { newest: None }) && self.hit.is_none();
        if is_blind && !self.limits.compacts() && self.next_lookup().is_none() {
            self.stage = Stage::Oldest;
        }
    }

    fn since(&self) -> i64 {
        self.limits.covered_since(self.now_ms)
    }

    /// Returns the middle of the earliest period between two lookups that is still too long.
    fn next_probe(&self, last_ms: i64) -> Option<i64> {
        let mut from = self.since();
        let max_spacing = last_ms.saturating_sub(from) / MIN_PROBES;
        let end = match self.hit {
            Some((timestamp, _)) => timestamp,
            None => last_ms.saturating_add(1),
        };

        for &to in self.misses.range(..end) {
            let spacing = ((end - to) / 2).min(max_spacing).max(MIN_SPACING_MS);
            if to - from > spacing {
                return Some(from.midpoint(to));
            }
            from = to;
        }
        (end.saturating_sub(from) > 1).then(|| from.midpoint(end))
    }
}
