//! Measures how long partitions were in one state, such as leaderless, within the time range.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use jiff::Timestamp;
use klamm_plan::advice::is_internal_topic;
use klamm_protocol::Uuid;
use serde::Serialize;

use super::filter::Filter;

/// A timeline cannot resolve more spans than this.
const MAX_SPANS: usize = 10_000;

/// A topic id and a partition index.
pub(super) type PartitionKey = (Uuid, i32);

#[derive(Debug, Default, Serialize)]
pub(crate) struct Outages {
    /// The time during which at least one partition was affected.
    pub(crate) time_ms: i64,
    /// How often a partition was affected.
    pub(crate) periods: usize,
    /// The number of partitions that were still affected at the end of the time range.
    pub(crate) ongoing: usize,
    pub(crate) longest: Option<Period>,
    /// Application topics come first.
    pub(crate) topics: Vec<String>,
    /// The start and end of the latest intervals that make up `time_ms`.
    #[serde(skip)]
    pub(crate) spans: VecDeque<(Timestamp, Timestamp)>,
}

/// An outage of one partition.
#[derive(Debug, Serialize)]
pub(crate) struct Period {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) start_time: Timestamp,
    pub(crate) duration_ms: i64,
}

/// Builds [`Outages`]. It keeps one entry per affected topic, and per partition affected now.
pub(super) struct OutageTracker<'a> {
    filter: &'a Filter,
    total: Outages,
    topics: BTreeSet<String>,
    /// The topic name of each affected partition, and the start of its outage.
    open: BTreeMap<PartitionKey, (String, Timestamp)>,
    /// When `open` last became non-empty.
    span_start: Timestamp,
}

impl<'a> OutageTracker<'a> {
    pub(super) fn new(filter: &'a Filter) -> Self {
        Self {
            filter,
            total: Outages::default(),
            topics: BTreeSet::new(),
            open: BTreeMap::new(),
            span_start: Timestamp::MIN,
        }
    }

    /// Notes a partition's state from `time` on. Returns whether that starts or ends an outage.
    pub(super) fn set(
        &mut self,
        key: PartitionKey,
        topic: &str,
        is_affected: bool,
        time: Timestamp,
    ) -> bool {
        let is_after_range = self.filter.until.is_some_and(|until| time >= until);
        if is_after_range || self.open.contains_key(&key) == is_affected {
            return false;
        }

        if is_affected {
            let start = time.max(self.since());
            if self.open.is_empty() {
                self.span_start = start;
            }
            self.open.insert(key, (topic.to_owned(), start));
        } else {
            self.close(key, time);
        }
        true
    }

    /// Ends the remaining outages at `end`, the end of the time range.
    pub(super) fn finish(mut self, end: Timestamp) -> Outages {
        self.total.ongoing = self.open.len();
        // An ongoing outage counts even if the log ends before `--since`.
        let end = end.max(self.since());
        while let Some(&key) = self.open.keys().next() {
            self.close(key, end);
        }

        self.total.topics = Vec::from_iter(self.topics);
        self.total
            .topics
            .sort_by_key(|topic| is_internal_topic(topic));
        self.total
    }

    fn since(&self) -> Timestamp {
        self.filter.since.unwrap_or(Timestamp::MIN)
    }

    fn close(&mut self, key: PartitionKey, end: Timestamp) {
        let Some((topic, start_time)) = self.open.remove(&key) else {
            return;
        };
        if end < self.since() {
            return;
        }

        let total = &mut self.total;
        total.periods += 1;
        if self.open.is_empty() {
            let span_ms = millis_between(self.span_start, end);
            total.time_ms = total.time_ms.saturating_add(span_ms);
            if total.spans.len() == MAX_SPANS {
                total.spans.pop_front();
            }
            total.spans.push_back((self.span_start, end));
        }

        let duration_ms = millis_between(start_time, end);
        let longest_ms = total.longest.as_ref().map(|longest| longest.duration_ms);
        if longest_ms.is_none_or(|longest_ms| duration_ms > longest_ms) {
            total.longest = Some(Period {
                topic: topic.clone(),
                partition: key.1,
                start_time,
                duration_ms,
            });
        }
        self.topics.insert(topic);
    }
}

/// The result is never negative, although the clocks of successive controllers can disagree.
pub(super) fn millis_between(start: Timestamp, end: Timestamp) -> i64 {
    (end.as_millisecond() - start.as_millisecond()).max(0)
}
