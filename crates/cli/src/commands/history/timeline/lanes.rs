//! Selects the partitions of the timeline, and the time at which it begins.
//!
//! Partitions with unclean elections come first, then those with the worst kind of outage, those of
//! application topics, and those that changed leaders most often. If `--limit` omits changes, the
//! timeline begins at the first listed one.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use klamm_plan::advice::is_internal_topic;

use crate::commands::history::outages::{self, Effect};
use crate::engines::history::{Change, History, Period};
use crate::ui::html::MAX_PARTITIONS;

/// The time before the first change is this fraction of the time after it.
const LEAD_IN_DIVISOR: i32 = 10;
const MIN_LEAD_IN: SignedDuration = SignedDuration::from_secs(1);

/// One row of the timeline: a partition with at least one leader change or outage.
pub(super) struct Lane<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) changes: Vec<&'a Change>,
    /// The mildest first.
    pub(super) outages: Vec<(Effect, &'a Period)>,
}

impl<'a> Lane<'a> {
    fn new((topic, partition): (&'a str, i32)) -> Self {
        Self {
            topic,
            partition,
            changes: Vec::new(),
            outages: Vec::new(),
        }
    }

    pub(super) fn unclean_elections(&self) -> impl Iterator<Item = &Change> {
        self.changes.iter().copied().filter(|change| change.unclean)
    }
}

/// The start of the timeline, or `None` if there is nothing to draw.
///
/// It precedes the first change, so that the leaders before a failure are visible.
pub(super) fn start(history: &History) -> Option<Timestamp> {
    let first_change = history.changes.front().map(|change| change.time);

    // The leaders before the first listed change are unknown if earlier changes were omitted.
    if history.omitted > 0 {
        return first_change;
    }

    let partitions = outages::listed(&history.summary).map(|(_, period)| period.start_time);
    let brokers = history
        .broker_outages
        .iter()
        .map(|outage| outage.start_time);
    let first = partitions.chain(brokers).chain(first_change).min()?;

    let lead_in = history.range.end_time?.duration_since(first) / LEAD_IN_DIVISOR;
    let start = first.checked_sub(lead_in.max(MIN_LEAD_IN)).unwrap_or(first);
    Some(start.max(history.range.start_time?).min(first))
}

/// Returns the lanes of the most affected partitions, and the number of all candidates.
pub(super) fn select(history: &History, start: Timestamp) -> (Vec<Lane<'_>>, usize) {
    let mut lanes = BTreeMap::new();
    for change in &history.changes {
        if change.is_leader_change() {
            let key = (change.topic.as_str(), change.partition);
            let lane = lanes.entry(key).or_insert_with(|| Lane::new(key));
            lane.changes.push(change);
        }
    }
    for (effect, period) in outages::listed(&history.summary) {
        if period.end_time >= start {
            let key = (period.topic.as_str(), period.partition);
            let lane = lanes.entry(key).or_insert_with(|| Lane::new(key));
            lane.outages.push((effect, period));
        }
    }

    let count = lanes.len();
    let mut lanes: Vec<_> = lanes.into_values().collect();
    lanes.sort_by_cached_key(|lane| {
        let worst = lane.outages.iter().map(|&(effect, _)| effect).max();
        let is_application = !is_internal_topic(lane.topic);
        Reverse((
            lane.unclean_elections().count(),
            worst,
            is_application,
            lane.changes.len(),
        ))
    });
    lanes.truncate(MAX_PARTITIONS);

    lanes.sort_by_key(|lane| (is_internal_topic(lane.topic), lane.topic, lane.partition));
    (lanes, count)
}
