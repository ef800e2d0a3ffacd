//! Renders the leader changes of `klamm history` as an HTML page.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use jiff::Timestamp;
use klamm_client::BrokerId;
use klamm_explain::html::{Html, table};

use super::report::{COLUMNS, cells, summary};
use crate::engines::history::{Cause, Change, Filter, History};
use crate::ui::errors::Problem;
use crate::ui::html::{
    LANE, MAX_PARTITIONS, PageFile, colour, head, heading, places, row, segment, svg, widen,
};

const TITLE: &str = "Leader history";

/// Opens the output file of `--html`. Refuses to overwrite a non-empty file that is not HTML, such
/// as a saved leadership plan.
pub(super) fn open(path: &Path) -> Result<PageFile, Problem> {
    let refusal = |cause: String| {
        Problem::misuse(format!("refusing to overwrite {}", path.display()))
            .because(cause)
            .next("choose another file for --html, or delete this one")
    };
    if path.is_file() && !is_empty_or_html(path).map_err(|error| refusal(error.to_string()))? {
        return Err(refusal("the file is not an HTML page".to_owned()));
    }
    PageFile::open(path)
}

fn is_empty_or_html(path: &Path) -> io::Result<bool> {
    let mut start = Vec::new();
    File::open(path)?.take(1024).read_to_end(&mut start)?;
    let text = String::from_utf8_lossy(&start).to_ascii_lowercase();
    let text = text.trim_start_matches('\u{feff}').trim_start();
    Ok(start.is_empty() || text.starts_with("<!doctype html") || text.starts_with("<html"))
}

pub(super) fn render(history: &History, filter: &Filter) -> String {
    let mut html = Html::new();
    html.void("!DOCTYPE", &[("html", "")]);
    html.element("html", &[("lang", "en")], |html| {
        html.element("head", &[], |html| head(TITLE, html));
        html.element("body", &[], |html| {
            html.element("main", &[], |html| content(history, filter, html));
        });
    });
    html.into_string() + "\n"
}

fn content(history: &History, filter: &Filter, html: &mut Html) {
    html.leaf("h1", &[], TITLE);
    html.leaf("p", &[("class", "lead")], &summary(history));
    let Some(timeline) = Timeline::new(history, filter) else {
        return;
    };
    html.leaf("h2", &[], "Timeline");
    if timeline.partition_count > MAX_PARTITIONS {
        let count = timeline.partition_count;
        let note = format!("The {MAX_PARTITIONS} of {count} partitions with the most changes.");
        html.leaf("p", &[("class", "quiet")], &note);
    }
    html.element("figure", &[], |html| {
        let label = "Partition leaders over time. The table below has the same data.";
        let attributes = [("class", "plot"), ("role", "img"), ("aria-label", label)];
        html.element("div", &attributes, |html| timeline.plot(html));
        html.element("figcaption", &[], |html| timeline.legend(html));
    });
    html.leaf("h2", &[], "Leader changes");
    let headings = COLUMNS.map(|(heading, _)| heading);
    table("list", "Leader changes", &headings, html, |html| {
        for change in &history.changes {
            html.element("tr", &[], |html| {
                for text in cells(change) {
                    html.leaf("td", &[], &text);
                }
            });
        }
    });
}

/// One row of the timeline: a partition and its leader changes, of which there is at least one.
struct Lane<'a> {
    topic: &'a str,
    partition: i32,
    changes: Vec<&'a Change>,
}

struct Timeline<'a> {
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
    /// are no changes.
    fn new(history: &'a History, filter: &'a Filter) -> Option<Self> {
        let mut lanes = BTreeMap::new();
        for change in &history.changes {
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

    fn plot(&self, html: &mut Html) {
        for lanes in self.lanes.chunk_by(|a, b| a.topic == b.topic) {
            heading(lanes[0].topic, html);
            for lane in lanes {
                row("lane thin", &lane.partition.to_string(), html, |html| {
                    svg(LANE, html, |html| self.lane(&lane.changes, html));
                });
            }
        }
        row("axis", "", html, |html| {
            html.leaf("span", &[], &format!("{:.0}", self.start));
            let right = [("class", "late"), ("style", "left:100%")];
            html.leaf("span", &right, &format!("{:.0}", self.end));
        });
    }

    fn lane(&self, changes: &[&Change], html: &mut Html) {
        let first = changes[0];
        let initial = (first.cause != Cause::Created).then_some((
            self.start,
            first.time,
            first.previous_leader,
        ));
        let ends = changes[1..].iter().map(|next| next.time).chain([self.end]);
        let later = changes
            .iter()
            .zip(ends)
            .filter(|(change, _)| change.cause != Cause::Deleted)
            .map(|(change, until)| (change.time, until, change.leader));
        let mut spans = Vec::from_iter(initial.into_iter().chain(later));
        // A broker filter hides the changes that end the spans of other leaders.
        spans.retain(|&(_, _, leader)| self.filter.matches_leader(leader));
        // Leaderless spans are drawn last, on top of their neighbours.
        spans.sort_by_key(|(_, _, leader)| leader.is_none());
        let elapsed = |time: Timestamp| {
            time.max(self.start)
                .duration_since(self.start)
                .unsigned_abs()
        };
        for (from, until, leader) in spans {
            let (left, right) = places(elapsed(from), elapsed(until), elapsed(self.end));
            let (class, label) = self.key(leader.map(BrokerId));
            let tooltip = format!("{label}, {from:.3} to {until:.3}");
            segment(class, widen(left, right), &tooltip, html);
        }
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
