//! The timeline figure of the page: the leaders of each partition over time, the unclean
//! elections, and the time below the min ISR.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use klamm_client::BrokerId;
use klamm_explain::html::Html;

use super::axis::ticks;
use crate::engines::history::{Cause, Change, Filter, History};
use crate::ui::html::{
    LANE, MAX_PARTITIONS, WIDTH, colour, heading, place, row, segment, short, svg, widen,
};

/// The width that one digit of a broker id needs in a span, in SVG units.
const DIGIT_WIDTH: f64 = 20.0;
/// Axis labels this close to the right edge are right-aligned, in SVG units.
const EDGE: f64 = 40.0;
/// The width of the mark of an unclean election, in SVG units.
const MARK_WIDTH: f64 = 6.0;

/// CSS classes with their labels.
const UNCLEAN: (&str, &str) = ("unclean", "unclean election");
const BELOW_MIN_ISR: (&str, &str) = ("below", "below min ISR");

/// A period with one leader, or with none: its start, its end and the leader.
type Span = (Timestamp, Timestamp, Option<i32>);

/// One row of the timeline: a partition and its leader changes, of which there is at least one.
struct Lane<'a> {
    topic: &'a str,
    partition: i32,
    changes: Vec<&'a Change>,
}

impl Lane<'_> {
    fn unclean_elections(&self) -> impl Iterator<Item = &Change> {
        self.changes.iter().copied().filter(|change| change.unclean)
    }
}

pub(super) struct Timeline<'a> {
    filter: &'a Filter,
    start: Timestamp,
    end: Timestamp,
    lanes: Vec<Lane<'a>>,
    partition_count: usize,
    /// The intervals in which at least one partition was below its min ISR.
    below_min_isr: Vec<(Timestamp, Timestamp)>,
    /// The brokers shown. A broker's position in the list determines its colour.
    brokers: Vec<BrokerId>,
}

impl<'a> Timeline<'a> {
    /// Builds a timeline of the partitions with the most unclean elections, and then the most
    /// leader changes. Returns `None` if there is nothing to draw.
    pub(super) fn new(history: &'a History, filter: &'a Filter) -> Option<Self> {
        let mut lanes = BTreeMap::new();
        for change in history
            .changes
            .iter()
            .filter(|change| change.is_leader_change())
        {
            let (topic, partition) = (change.topic.as_str(), change.partition);
            let empty = Lane {
                topic,
                partition,
                changes: Vec::new(),
            };
            let lane = lanes.entry((topic, partition)).or_insert(empty);
            lane.changes.push(change);
        }
        let partition_count = lanes.len();
        let mut lanes = Vec::from_iter(lanes.into_values());
        lanes.sort_by_key(|lane| Reverse((lane.unclean_elections().count(), lane.changes.len())));
        lanes.truncate(MAX_PARTITIONS);
        lanes.sort_by_key(|lane| (lane.topic, lane.partition));
        let brokers: BTreeSet<i32> = lanes
            .iter()
            .flat_map(|lane| &lane.changes)
            .flat_map(|change| [change.previous_leader, change.leader])
            .filter(|&leader| filter.matches_leader(leader))
            .flatten()
            .collect();

        let outages = history.summary.below_min_isr.iter();
        let mut below_min_isr = Vec::from_iter(outages.flat_map(|it| it.spans.iter().copied()));
        let first_change = history.changes.front().map(|change| change.time);
        // The leaders before the first listed change are unknown if earlier changes were omitted.
        let first_outage = below_min_isr.first().filter(|_| history.omitted == 0);
        let first_outage = first_outage.map(|&(from, _)| from);
        let start = first_change.into_iter().chain(first_outage).min()?;
        below_min_isr.retain(|&(_, until)| until >= start);

        Some(Self {
            filter,
            start,
            end: history.range.end_time?,
            below_min_isr,
            lanes,
            partition_count,
            brokers: brokers.into_iter().map(BrokerId).collect(),
        })
    }

    pub(super) fn render(&self, html: &mut Html) {
        let mut note = format!("From {:.0} to {:.0}.", self.start, self.end);
        if self.partition_count > MAX_PARTITIONS {
            let count = self.partition_count;
            note += &format!(
                " The {MAX_PARTITIONS} of {count} partitions with the most unclean elections and \
                 changes."
            );
        }
        if self.filter.selects_causes() {
            note += " Each mark is a change with a selected cause, in its new leader's colour.";
        }
        html.leaf("p", &[("class", "quiet")], &note);
        html.element("figure", &[], |html| {
            let label = "Partition leaders over time. The table below has the same data.";
            let attributes = [("class", "plot"), ("role", "img"), ("aria-label", label)];
            html.element("div", &attributes, |html| self.plot(html));
            html.element("figcaption", &[], |html| self.legend(html));
        });
    }

    fn plot(&self, html: &mut Html) {
        if !self.below_min_isr.is_empty() {
            heading("Any partition below its min ISR", html);
            row("lane", "", html, |html| self.min_isr_lane(html));
        }
        for lanes in self.lanes.chunk_by(|a, b| a.topic == b.topic) {
            heading(lanes[0].topic, html);
            for lane in lanes {
                row("lane labelled", &lane.partition.to_string(), html, |html| {
                    self.lane(lane, html);
                });
            }
        }
        self.axis(html);
    }

    fn spans(&self, changes: &[&Change]) -> Vec<Span> {
        let first = changes[0];
        let ends = changes[1..].iter().map(|next| next.time).chain([self.end]);
        let later = changes
            .iter()
            .zip(ends)
            .filter(|(change, _)| change.cause != Cause::Deleted)
            .map(|(change, until)| (change.time, until, change.leader));
        let mut spans: Vec<Span> = if self.filter.selects_causes() {
            // The filter hides the changes that end these spans.
            later
                .map(|(from, _, leader)| (from, from, leader))
                .collect()
        } else {
            let initial = (self.start, first.time, first.previous_leader);
            let initial = (first.cause != Cause::Created).then_some(initial);
            initial.into_iter().chain(later).collect()
        };
        // A broker filter hides the changes that end the spans of other leaders.
        spans.retain(|&(_, _, leader)| self.filter.matches_leader(leader));
        // Leaderless spans are drawn last, on top of their neighbours.
        spans.sort_by_key(|(_, _, leader)| leader.is_none());
        spans
    }

    fn min_isr_lane(&self, html: &mut Html) {
        let (class, label) = BELOW_MIN_ISR;
        svg(LANE, html, |html| {
            for &(from, until) in &self.below_min_isr {
                let tooltip = format!("{label}, {from:.3} to {until:.3}");
                segment(class, widen(self.x(from), self.x(until)), &tooltip, html);
            }
        });
    }

    fn lane(&self, lane: &Lane<'_>, html: &mut Html) {
        let spans = self.spans(&lane.changes);
        svg(LANE, html, |html| {
            for &(from, until, leader) in &spans {
                let (class, label) = self.key(leader.map(BrokerId));
                let tooltip = match from == until {
                    true => format!("{label}, at {from:.3}"),
                    false => format!("{label}, {from:.3} to {until:.3}"),
                };
                segment(class, widen(self.x(from), self.x(until)), &tooltip, html);
            }
            for change in lane.unclean_elections() {
                let (class, label) = UNCLEAN;
                // The mark ends at the election, so that it does not cover the new leader's id.
                let x = self.x(change.time).max(MARK_WIDTH);
                let tooltip = format!("{label}, at {:.3}", change.time);
                segment(class, (x - MARK_WIDTH, x), &tooltip, html);
            }
        });
        // Colours alone cannot identify the brokers of a large cluster.
        for &(from, until, leader) in &spans {
            if let Some(id) = leader.map(|id| id.to_string())
                && self.x(until) - self.x(from) >= DIGIT_WIDTH * id.len() as f64
            {
                html.leaf("span", &[("style", &left(self.x(from)))], &id);
            }
        }
    }

    fn axis(&self, html: &mut Html) {
        let ticks = ticks(self.start, self.end);
        html.element("div", &[("class", "lines")], |html| {
            svg(LANE, html, |html| {
                for (time, _) in &ticks {
                    let line = format!("M{} 0V{LANE}", short(self.x(*time)));
                    html.leaf("path", &[("d", &line)], "");
                }
            });
        });
        row("axis", "UTC", html, |html| {
            for (time, label) in &ticks {
                let x = self.x(*time);
                let class = if x > WIDTH - EDGE {
                    "tick late"
                } else {
                    "tick"
                };
                html.leaf("span", &[("class", class), ("style", &left(x))], label);
            }
        });
    }

    fn x(&self, time: Timestamp) -> f64 {
        let elapsed = |time: Timestamp| time.max(self.start).duration_since(self.start);
        place(
            elapsed(time).unsigned_abs(),
            elapsed(self.end).unsigned_abs(),
        )
    }

    fn legend(&self, html: &mut Html) {
        let leaderless = self.filter.matches_leader(None).then_some(None);
        let leaders = self.brokers.iter().copied().map(Some).chain(leaderless);
        let mut keys = Vec::from_iter(leaders.map(|leader| self.key(leader)));
        let has_unclean = |lane: &Lane<'_>| lane.unclean_elections().next().is_some();
        if self.lanes.iter().any(has_unclean) {
            keys.push((UNCLEAN.0, UNCLEAN.1.to_owned()));
        }
        if !self.below_min_isr.is_empty() {
            keys.push((BELOW_MIN_ISR.0, BELOW_MIN_ISR.1.to_owned()));
        }

        for (class, label) in keys {
            html.element("span", &[("class", "item")], |html| {
                html.leaf("i", &[("class", class)], "");
                html.text(&label);
            });
        }
    }

    /// The CSS class and the label of a leader.
    fn key(&self, leader: Option<BrokerId>) -> (&'static str, String) {
        match leader {
            Some(id) => (colour(&self.brokers, id), format!("broker {id}")),
            None => ("gap", "no leader".to_owned()),
        }
    }
}

/// The CSS that positions a label at an x coordinate.
fn left(x: f64) -> String {
    format!("left:{}%", short(x * 100.0 / WIDTH))
}
