//! The timeline figure of the page: the fenced brokers, and each partition's leaders, outages and
//! unclean elections.

mod lanes;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use klamm_client::BrokerId;
use klamm_explain::html::Html;

use super::axis::ticks;
use super::outages::Effect;
use crate::engines::history::{BrokerOutage, Cause, Filter, History};
use crate::ui::html::{
    LANE, MAX_PARTITIONS, WIDTH, colour, heading, place, row, segment, short, strip, svg, widen,
};
use lanes::Lane;

/// The width that one digit of a broker id needs in a span, in SVG units.
const DIGIT_WIDTH: f64 = 20.0;
/// The width that the cause of a broker's outage needs in its span, in SVG units.
const CAUSE_WIDTH: f64 = 140.0;
/// Axis labels this close to the right edge are right-aligned, in SVG units.
const EDGE: f64 = 40.0;
/// The width of the mark of an unclean election, in SVG units.
const MARK_WIDTH: f64 = 6.0;
/// The top and the bottom of the strip that marks outages under a partition's leaders, in SVG units.
const STRIP: (f64, f64) = (LANE + 1.0, LANE + 5.0);

/// CSS classes with their labels.
const UNCLEAN: (&str, &str) = ("unclean", "unclean election");

/// A period with one leader, or with none: its start, its end and the leader.
type Span = (Timestamp, Timestamp, Option<i32>);

pub(super) struct Timeline<'a> {
    filter: &'a Filter,
    start: Timestamp,
    end: Timestamp,
    lanes: Vec<Lane<'a>>,
    partition_count: usize,
    broker_outages: BTreeMap<i32, Vec<&'a BrokerOutage>>,
    /// The intervals in which at least one partition was below its min ISR.
    below_min_isr: Vec<(Timestamp, Timestamp)>,
    /// The brokers shown. A broker's position in the list determines its colour.
    brokers: Vec<BrokerId>,
}

impl<'a> Timeline<'a> {
    /// Returns `None` if there is nothing to draw.
    pub(super) fn new(history: &'a History, filter: &'a Filter) -> Option<Self> {
        let start = lanes::start(history)?;
        let (lanes, partition_count) = lanes::select(history, start);

        let mut broker_outages = BTreeMap::<_, Vec<_>>::new();
        for outage in &history.broker_outages {
            if outage.end_time >= start {
                broker_outages
                    .entry(outage.broker)
                    .or_default()
                    .push(outage);
            }
        }

        let below_min_isr = history
            .summary
            .below_min_isr
            .iter()
            .flat_map(|outages| outages.spans.iter().copied())
            .filter(|&(_, until)| until >= start)
            .collect();

        let mut timeline = Self {
            filter,
            start,
            end: history.range.end_time?,
            below_min_isr,
            lanes,
            partition_count,
            broker_outages,
            brokers: Vec::new(),
        };
        let spans = timeline.lanes.iter().flat_map(|lane| timeline.spans(lane));
        let leaders: BTreeSet<_> = spans.filter_map(|(_, _, leader)| leader).collect();
        timeline.brokers = leaders.into_iter().map(BrokerId).collect();
        Some(timeline)
    }

    pub(super) fn render(&self, html: &mut Html) {
        let mut note = format!("From {:.0} to {:.0}.", self.start, self.end);
        if self.partition_count > MAX_PARTITIONS {
            let count = self.partition_count;
            note += &format!(" The {MAX_PARTITIONS} most affected of {count} partitions.");
        }
        if self.filter.selects_causes() {
            note += " Each mark is a change with a selected cause, in its new leader's colour.";
        }
        html.leaf("p", &[("class", "quiet")], &note);
        html.element("figure", &[], |html| {
            let label = "Partition leaders over time. The tables below have the same data.";
            let attributes = [("class", "plot"), ("role", "img"), ("aria-label", label)];
            html.element("div", &attributes, |html| self.plot(html));
            html.element("figcaption", &[], |html| self.legend(html));
        });
    }

    fn plot(&self, html: &mut Html) {
        if !self.broker_outages.is_empty() {
            heading("Brokers that were down", html);
        }
        for (broker, outages) in &self.broker_outages {
            row("lane labelled", &format!("broker {broker}"), html, |html| {
                self.broker_lane(outages, html);
            });
        }
        if !self.below_min_isr.is_empty() {
            heading("Any partition below its min ISR", html);
            row("lane", "", html, |html| self.min_isr_lane(html));
        }
        for lanes in self.lanes.chunk_by(|a, b| a.topic == b.topic) {
            heading(lanes[0].topic, html);
            for lane in lanes {
                let class = match lane.outages.is_empty() {
                    true => "lane labelled",
                    false => "lane labelled affected",
                };
                row(class, &lane.partition.to_string(), html, |html| {
                    self.lane(lane, html);
                });
            }
        }
        self.axis(html);
    }

    fn spans(&self, lane: &Lane<'_>) -> Vec<Span> {
        let changes = &lane.changes;
        let Some(first) = changes.first() else {
            // The leader has not changed, unless a filter hides that.
            let is_filtered = self.filter.selects_brokers() || self.filter.selects_causes();
            let outage = lane.outages.first().filter(|_| !is_filtered);
            return Vec::from_iter(outage.map(|(_, period)| (self.start, self.end, period.leader)));
        };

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

    fn broker_lane(&self, outages: &[&BrokerOutage], html: &mut Html) {
        svg(LANE, html, |html| {
            for outage in outages {
                let (from, until) = (outage.start_time, outage.end_time);
                let tooltip = format!("{}, {from:.3} to {until:.3}", outage.cause.label());
                let (class, _) = outage_key(outage);
                segment(class, widen(self.x(from), self.x(until)), &tooltip, html);
            }
        });

        for outage in outages {
            let x = self.x(outage.start_time);
            if self.x(outage.end_time) - x >= CAUSE_WIDTH {
                html.leaf("span", &[("style", &left(x))], &outage.cause.label());
            }
        }
    }

    fn min_isr_lane(&self, html: &mut Html) {
        let (class, label) = (Effect::BelowMinIsr.class(), Effect::BelowMinIsr.label());
        svg(LANE, html, |html| {
            for &(from, until) in &self.below_min_isr {
                let tooltip = format!("{label}, {from:.3} to {until:.3}");
                segment(class, widen(self.x(from), self.x(until)), &tooltip, html);
            }
        });
    }

    fn lane(&self, lane: &Lane<'_>, html: &mut Html) {
        let spans = self.spans(lane);
        let height = if lane.outages.is_empty() {
            LANE
        } else {
            STRIP.1
        };
        svg(height, html, |html| {
            for &(from, until, leader) in &spans {
                let (class, label) = self.key(leader.map(BrokerId));
                let tooltip = match from == until {
                    true => format!("{label}, at {from:.3}"),
                    false => format!("{label}, {from:.3} to {until:.3}"),
                };
                segment(class, widen(self.x(from), self.x(until)), &tooltip, html);
            }
            for (effect, period) in &lane.outages {
                let (from, until) = (period.start_time, period.end_time);
                let tooltip = format!("{}, {from:.3} to {until:.3}", effect.label());
                let interval = widen(self.x(from), self.x(until));
                strip(effect.class(), interval, STRIP, &tooltip, html);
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
        let mut keys = Vec::from_iter(self.brokers.iter().map(|&id| self.key(Some(id))));

        let outages = self.lanes.iter().flat_map(|lane| &lane.outages);
        let mut effects: BTreeSet<_> = outages.map(|&(effect, _)| effect).collect();
        effects.extend(
            self.filter
                .matches_leader(None)
                .then_some(Effect::Leaderless),
        );
        effects.extend((!self.below_min_isr.is_empty()).then_some(Effect::BelowMinIsr));
        let effects = effects
            .into_iter()
            .rev()
            .map(|effect| (effect.class(), effect.label()));

        let has_unclean = |lane: &Lane<'_>| lane.unclean_elections().next().is_some();
        let unclean = self.lanes.iter().any(has_unclean).then_some(UNCLEAN);

        let broker_outages = self.broker_outages.values().flatten().copied();
        let downtimes: BTreeSet<_> = broker_outages.map(outage_key).collect();

        let marks = effects.chain(unclean).chain(downtimes);
        keys.extend(marks.map(|(class, label)| (class, label.to_owned())));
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
            None => (
                Effect::Leaderless.class(),
                Effect::Leaderless.label().to_owned(),
            ),
        }
    }
}

/// The CSS class and the label of a broker's outage.
fn outage_key(outage: &BrokerOutage) -> (&'static str, &'static str) {
    match outage.cause {
        Cause::ControlledShutdown => ("stopped", "broker shut down"),
        _ => ("failed", "broker fenced"),
    }
}

/// The CSS that positions a label at an x coordinate.
fn left(x: f64) -> String {
    format!("left:{}%", short(x * 100.0 / WIDTH))
}
