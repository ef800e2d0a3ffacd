//! Compares the requested time range with the part of the log that was read.
//!
//! A log from offset 0 covers all earlier time. A live read covers the present, and so does a
//! directory whose last record is at most 5 seconds old.

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use super::filter::Filter;
use super::replay::LogRange;

/// A directory whose last record is this recent reaches the present. By default, an idle controller
/// writes a record every 500 ms.
const MAX_RECORD_AGE: SignedDuration = SignedDuration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    /// The node may have stopped, so nothing is known after its last record.
    Directory,
    /// The active controller has every record up to the present.
    Controller,
}

/// The times that the report is about: the requested range, as far as the log covers it.
#[derive(Debug, Serialize)]
pub(crate) struct TimeRange {
    /// Both times are `None` if the log covers no time of the range.
    pub(crate) start_time: Option<Timestamp>,
    pub(crate) end_time: Option<Timestamp>,
    pub(crate) coverage: Coverage,
}

/// How much of the requested time range the log covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Coverage {
    Full,
    Partial,
    None,
}

impl TimeRange {
    /// `now` is the time at which the read began.
    pub(super) fn new(filter: &Filter, log: &LogRange, source: Source, now: Timestamp) -> Self {
        let (since, until) = (filter.since, filter.until);
        let is_requested = since.is_some() || until.is_some();
        let last = match (source, log.end_time) {
            (Source::Controller, last) => last.map_or(now, |last| last.max(now)),
            (Source::Directory, Some(last)) => last,
            (Source::Directory, None) if is_requested => return Self::empty(Coverage::None),
            (Source::Directory, None) => return Self::empty(Coverage::Full),
        };
        let first = log.start_time.unwrap_or(last);

        // Nothing has happened before offset 0.
        let earliest = match log.start_offset {
            0 => Timestamp::MIN,
            _ => first,
        };
        if until.is_some_and(|until| until <= earliest) || since.is_some_and(|since| since > last) {
            return Self::empty(Coverage::None);
        }

        let lacks_start = since.is_some_and(|since| since < earliest);
        let is_stale = now.duration_since(last) > MAX_RECORD_AGE;
        let lacks_end = is_requested && is_stale && until.is_none_or(|until| until > last);
        let end = until.map_or(last, |until| until.min(last));
        let start = since.map_or(first.min(end), |since| since.max(earliest));
        Self {
            start_time: Some(start),
            end_time: Some(end),
            coverage: match lacks_start || lacks_end {
                true => Coverage::Partial,
                false => Coverage::Full,
            },
        }
    }

    fn empty(coverage: Coverage) -> Self {
        Self {
            start_time: None,
            end_time: None,
            coverage,
        }
    }
}
