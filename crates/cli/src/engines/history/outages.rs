//! Measures how long partitions were in one state, such as leaderless, within the time range.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use jiff::Timestamp;
use klamm_metadata::{Partition, Topic};
use klamm_plan::advice::is_internal_topic;
use klamm_protocol::Uuid;
use serde::Serialize;

use super::change::{Change, leader_id};
use super::filter::Filter;

/// A timeline cannot resolve more spans than this.
const MAX_SPANS: usize = 10_000;

/// A topic id and a partition index.
type PartitionKey = (Uuid, i32);

/// A partition and its leader at some time.
#[derive(Clone, Copy)]
pub(super) struct Observation<'a> {
    key: PartitionKey,
    topic: &'a str,
    leader: Option<i32>,
    time: Timestamp,
}

impl<'a> Observation<'a> {
    pub(super) fn new(topic: &'a Topic, index: i32, state: &Partition, time: Timestamp) -> Self {
        Self {
            key: (topic.id(), index),
            topic: topic.name(),
            leader: leader_id(state),
            time,
        }
    }

    pub(super) fn after(change: &'a Change) -> Self {
        Self {
            key: (change.topic_id, change.partition),
            topic: &change.topic,
            leader: change.leader,
            time: change.time,
        }
    }
}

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
    /// The latest periods by their end, up to `--limit`.
    #[serde(rename = "outages")]
    pub(crate) latest: VecDeque<Period>,
    /// The start and end of the latest intervals that make up `time_ms`.
    #[serde(skip)]
    pub(crate) spans: VecDeque<(Timestamp, Timestamp)>,
}

/// An outage of one partition.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Period {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) start_time: Timestamp,
    /// The end of the time range if the outage is ongoing.
    pub(crate) end_time: Timestamp,
    pub(crate) duration_ms: i64,
    pub(crate) ongoing: bool,
    /// The leader at `end_time`.
    #[serde(skip)]
    pub(crate) leader: Option<i32>,
}

/// An outage that has not ended.
struct OpenPeriod {
    topic: String,
    start_time: Timestamp,
    leader: Option<i32>,
}

/// Builds [`Outages`]. Apart from the listed periods, it keeps one entry per affected topic, and
/// per partition affected now.
pub(super) struct OutageTracker<'a> {
    filter: &'a Filter,
    total: Outages,
    topics: BTreeSet<String>,
    open: BTreeMap<PartitionKey, OpenPeriod>,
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

    /// Notes a partition's new state. Returns whether that starts or ends an outage.
    pub(super) fn set(&mut self, observation: Observation<'_>, is_affected: bool) -> bool {
        let Observation {
            key,
            topic,
            leader,
            time,
        } = observation;
        if self.filter.until.is_some_and(|until| time >= until) {
            return false;
        }

        if let Some(period) = self.open.get_mut(&key) {
            period.leader = leader;
            if !is_affected {
                self.close(key, time, false);
            }
            return !is_affected;
        }

        if is_affected {
            let start_time = time.max(self.since());
            if self.open.is_empty() {
                self.span_start = start_time;
            }
            let topic = topic.to_owned();
            self.open.insert(
                key,
                OpenPeriod {
                    topic,
                    start_time,
                    leader,
                },
            );
        }
        is_affected
    }

    /// Ends the remaining outages at `end`, the end of the time range.
    pub(super) fn finish(mut self, end: Timestamp) -> Outages {
        self.total.ongoing = self.open.len();
        // An ongoing outage counts even if the log ends before `--since`.
        let end = end.max(self.since());
        while let Some(&key) = self.open.keys().next() {
            self.close(key, end, true);
        }

        self.total.topics = applications_first(self.topics);
        self.total
    }

    fn since(&self) -> Timestamp {
        self.filter.since.unwrap_or(Timestamp::MIN)
    }

    fn close(&mut self, key: PartitionKey, end: Timestamp, ongoing: bool) {
        let Some(open) = self.open.remove(&key) else {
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

        let period = Period {
            topic: open.topic.clone(),
            partition: key.1,
            start_time: open.start_time,
            end_time: end,
            duration_ms: millis_between(open.start_time, end),
            ongoing,
            leader: open.leader,
        };
        let longest_ms = total.longest.as_ref().map(|longest| longest.duration_ms);
        if longest_ms.is_none_or(|longest_ms| period.duration_ms > longest_ms) {
            total.longest = Some(period.clone());
        }
        if total.latest.len() == self.filter.limit.get() {
            total.latest.pop_front();
        }
        total.latest.push_back(period);
        self.topics.insert(open.topic);
    }
}

pub(super) fn applications_first(topics: BTreeSet<String>) -> Vec<String> {
    let mut topics = Vec::from_iter(topics);
    topics.sort_by_key(|topic| is_internal_topic(topic));
    topics
}

/// The result is never negative, although the clocks of successive controllers can disagree.
pub(super) fn millis_between(start: Timestamp, end: Timestamp) -> i64 {
    (end.as_millisecond() - start.as_millisecond()).max(0)
}
