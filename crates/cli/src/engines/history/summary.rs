//! Totals over the selected partitions and time range.
//!
//! `--broker`, `--cause` and `--limit` do not apply: a narrow listing must not hide an outage.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use klamm_metadata::Image;
use klamm_protocol::Uuid;
use serde::Serialize;

use super::cause::Cause;
use super::change::Change;
use super::filter::Filter;

#[derive(Debug, Default, Serialize)]
pub(crate) struct Summary {
    pub(crate) unclean_elections: usize,
    pub(crate) leaderless: Leaderless,
    /// The broker with the most departures comes first.
    pub(crate) isr_departures: Vec<IsrDepartures>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Leaderless {
    /// The time during which at least one partition had no leader.
    pub(crate) time_ms: i64,
    /// How often a partition was without a leader.
    pub(crate) periods: usize,
    /// The number of partitions without a leader at the end of the time range.
    pub(crate) ongoing: usize,
    pub(crate) longest: Option<Period>,
}

/// A period in which one partition had no leader.
#[derive(Debug, Serialize)]
pub(crate) struct Period {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) start_time: Timestamp,
    pub(crate) duration_ms: i64,
}

/// How often a broker left the ISR of a partition, other than by a reassignment.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct IsrDepartures {
    pub(crate) broker: i32,
    pub(crate) count: usize,
    /// The departures while the broker was active, which indicate a slow follower.
    pub(crate) shrinks: usize,
}

/// Builds a [`Summary`]. It keeps one entry per broker and per partition that is leaderless now.
pub(super) struct Summarizer<'a> {
    filter: &'a Filter,
    summary: Summary,
    departures: BTreeMap<i32, IsrDepartures>,
    /// The topic name of each leaderless partition, and when the partition lost its leader.
    leaderless: BTreeMap<(Uuid, i32), (String, Timestamp)>,
    /// When `leaderless` last became non-empty.
    outage_start: Timestamp,
}

impl<'a> Summarizer<'a> {
    pub(super) fn new(filter: &'a Filter) -> Self {
        Self {
            filter,
            summary: Summary::default(),
            departures: BTreeMap::new(),
            leaderless: BTreeMap::new(),
            outage_start: Timestamp::MIN,
        }
    }

    /// Counts the partitions that have no leader in `image` as leaderless from `time`.
    pub(super) fn start(&mut self, image: &Image, time: Timestamp) {
        for topic in image.topics().iter() {
            for (index, state) in topic.partitions() {
                if state.leader().known().is_none()
                    && self.filter.matches_partition(topic.name(), index.0)
                {
                    self.open((topic.id(), index.0), topic.name(), time);
                }
            }
        }
    }

    /// Counts a change of a selected partition. Changes must be added in log order.
    pub(super) fn add(&mut self, change: &Change) {
        if self.filter.until.is_some_and(|until| change.time >= until) {
            return;
        }
        let key = (change.topic_id, change.partition);
        if change.is_leaderless() {
            self.open(key, &change.topic, change.time);
        } else {
            self.close(key, change.time);
        }
        if !self.filter.matches_time(change.time) {
            return;
        }
        self.summary.unclean_elections += usize::from(change.unclean);
        if change.cause != Cause::Reassignment {
            for &broker in &change.isr_removed {
                let departures = self.departures.entry(broker).or_default();
                departures.broker = broker;
                departures.count += 1;
                departures.shrinks += usize::from(change.cause == Cause::IsrShrink);
            }
        }
    }

    /// `log_end` is the time of the last record.
    pub(super) fn finish(mut self, log_end: Option<Timestamp>) -> Summary {
        self.summary.leaderless.ongoing = self.leaderless.len();
        if let Some(log_end) = log_end {
            let end = log_end.min(self.filter.until.unwrap_or(Timestamp::MAX));
            // A partition that is still leaderless counts even if the log ends before `--since`.
            let end = end.max(self.since());
            while let Some(&key) = self.leaderless.keys().next() {
                self.close(key, end);
            }
        }
        let mut isr_departures = Vec::from_iter(self.departures.into_values());
        isr_departures.sort_by_key(|departures| Reverse(departures.count));
        Summary {
            isr_departures,
            ..self.summary
        }
    }

    fn since(&self) -> Timestamp {
        self.filter.since.unwrap_or(Timestamp::MIN)
    }

    fn open(&mut self, key: (Uuid, i32), topic: &str, time: Timestamp) {
        if self.filter.until.is_some_and(|until| time >= until) {
            return;
        }
        let start = time.max(self.since());
        if self.leaderless.is_empty() {
            self.outage_start = start;
        }
        let entry = self.leaderless.entry(key);
        entry.or_insert_with(|| (topic.to_owned(), start));
    }

    fn close(&mut self, key: (Uuid, i32), end: Timestamp) {
        let Some((topic, start_time)) = self.leaderless.remove(&key) else {
            return;
        };
        if end < self.since() {
            return;
        }
        // The clocks of successive controllers can disagree.
        let since = |start: Timestamp| (end.as_millisecond() - start.as_millisecond()).max(0);
        let total = &mut self.summary.leaderless;
        total.periods += 1;
        if self.leaderless.is_empty() {
            total.time_ms = total.time_ms.saturating_add(since(self.outage_start));
        }
        let duration_ms = since(start_time);
        if (total.longest.as_ref()).is_none_or(|longest| duration_ms > longest.duration_ms) {
            total.longest = Some(Period {
                topic,
                partition: key.1,
                start_time,
                duration_ms,
            });
        }
    }
}
