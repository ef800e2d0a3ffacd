//! The timeline figure of the page: the leaders of each partition over time.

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

/// A period with one leader, or with none: its start, its end and the leader.
type Span = (Timestamp, Timestamp, Option<i32>);

/// One row of the timeline: a partition and its leader changes, of which there is at least one.
struct Lane<'a> {
    topic: &'a str,
    partition: i32,
    changes: Vec<&'a Change>,
}

pub(super) struct Timeline<'a> {
    filter: &'a Filter,
    start: Timestamp,
    end: Timestamp,
    lanes: Vec<Lane<'a>>,
    partition_count: usize,
    /// The brokers shown. A broker's position in the list determines its colour.
    brokers: Vec<BrokerId>,
}

impl<'a> Timeline<'a> {
    /// Builds a timeline of the partitions with the most leader changes. Returns `None` if there
    /// are no leader changes.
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
        lanes.sort_by_key(|lane| Reverse(lane.changes.len()));
        lanes.truncate(MAX_PARTITIONS);
        lanes.sort_by_key(|lane| (lane.topic, lane.partition));
        let brokers: BTreeSet<i32> = lanes
            .iter()
            .flat_map(|lane| &lane.changes)
            .flat_map(|change| [change.previous_leader, change.leader])
            .filter(|&leader| filter.matches_leader(leader))
            .flatten()
            .collect();
        Some(Self {
            filter,
            start: history.changes.front()?.time,
            end: history
                .log
                .end_time?
                .min(filter.until.unwrap_or(Timestamp::MAX)),
            lanes,
            partition_count,
            brokers: brokers.into_iter().map(BrokerId).collect(),
        })
    }

    pub(super) fn render(&self, html: &mut Html) {
        let mut note = format!("From {:.0} to {:.0}.", self.start, self.end);
        if self.partition_count > MAX_PARTITIONS {
            let count = self.partition_count;
            note += &format!(" The {MAX_PARTITIONS} of {count} partitions with the most changes.");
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
        for lanes in self.lanes.chunk_by(|a, b| a.topic == b.topic) {
            heading(lanes[0].topic, html);
            for lane in lanes {
                row("lane labelled", &lane.partition.to_string(), html, |html| {
                    self.lane(&self.spans(&lane.changes), html);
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

    fn lane(&self, spans: &[Span], html: &mut Html) {
        svg(LANE, html, |html| {
            for &(from, until, leader) in spans {
                let (class, label) = self.key(leader.map(BrokerId));
                let tooltip = match from == until {
                    true => format!("{label}, at {from:.3}"),
                    false => format!("{label}, {from:.3} to {until:.3}"),
                };
                segment(class, widen(self.x(from), self.x(until)), &tooltip, html);
            }
        });
        // Colours alone cannot identify the brokers of a large cluster.
        for &(from, until, leader) in spans {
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
        for leader in self.brokers.iter().copied().map(Some).chain(leaderless) {
            let (class, label) = self.key(leader);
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
