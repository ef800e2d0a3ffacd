//! The HTML report: a timeline and equivalent tables in one file, without scripts or external
//! resources. The HTML builder of `klamm-explain` escapes all text.

mod picture;
mod plot;

use std::time::Duration;

use klamm_client::BrokerId;
use klamm_explain::html::{Html, table};

use crate::engines::drill::history::{History, spans};
use crate::engines::drill::load::Sent;
use crate::engines::drill::messages::format_duration;
use crate::engines::drill::report::{ClusterKind, Report};
use crate::engines::drill::spread::longest_wait;
use crate::ui::html::{MAX_PARTITIONS, head};
use picture::picture;

/// Maximum number of leaders listed in a partition's row.
const MAX_LEADERS: usize = 8;

/// The input of the HTML report.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageData<'a> {
    pub(super) report: &'a Report,
    pub(super) history: &'a History,
    /// The produced records, indexed by partition.
    pub(super) sent: &'a [Vec<Sent>],
}

/// The brokers, partitions and time range selected for display.
struct Scene<'a> {
    data: PageData<'a>,
    /// The brokers shown. A broker's position in the list determines its colour.
    brokers: Vec<BrokerId>,
    /// The partitions shown in the HTML report, as (partition index, maximum produce latency). Only
    /// the `MAX_PARTITIONS` partitions with the highest latency are shown.
    partitions: Vec<(usize, Option<Duration>)>,
    end: Duration,
}

impl<'a> Scene<'a> {
    fn new(data: PageData<'a>) -> Self {
        let always = (Duration::ZERO, Duration::MAX);
        let waits = data.sent.iter().map(|sent| longest_wait(sent, always));
        let mut partitions: Vec<_> = waits.enumerate().collect();
        partitions.sort_by_key(|(partition, wait)| (std::cmp::Reverse(*wait), *partition));
        partitions.truncate(MAX_PARTITIONS);
        partitions.sort_unstable();
        Self {
            brokers: data.report.brokers(),
            partitions,
            end: data.report.took,
            data,
        }
    }

    /// Returns a caption that says which partitions are shown, or `None` if all of them are.
    fn chosen(&self) -> Option<String> {
        let all = self.data.sent.len();
        let some = self.partitions.len();
        (some < all).then(|| format!("{some} of {all} partitions, those with the highest latency."))
    }
}

/// Renders the HTML document.
pub(super) fn page(data: PageData<'_>) -> String {
    let scene = Scene::new(data);
    let mut html = Html::new();
    html.void("!DOCTYPE", &[("html", "")]);
    html.element("html", &[("lang", "en")], |html| {
        html.element("head", &[], |html| head("Failover drill", html));
        html.element("body", &[], |html| {
            html.element("main", &[], |html| content(&scene, html));
            html.element("footer", &[], footer);
        });
    });
    html.into_string() + "\n"
}

fn content(scene: &Scene<'_>, html: &mut Html) {
    let report = scene.data.report;
    html.leaf("h1", &[], "Failover drill");
    html.leaf("p", &[("class", "lead")], &subject(report));
    let (class, verdict) = match (report.is_sound(), report.audit.acked) {
        (true, 0) => ("bad", "No record was acknowledged."),
        (true, _) if report.unwritable > 0 => ("bad", "Writes did not resume."),
        (true, _) => (
            "good",
            "Every acknowledged record was read back once and in order.",
        ),
        (false, _) if report.audit.is_sound() => ("bad", "Not all records could be read back."),
        (false, _) => ("bad", "Records were lost, duplicated or reordered."),
    };
    html.leaf("p", &[("class", class)], verdict);
    let lines = report.lines().into_iter();
    let mut facts: Vec<(&str, String)> = lines.collect();
    facts.push(("took", report.took_text()));
    html.facts(&facts);
    html.leaf("h2", &[], "Timeline");
    picture(scene, html);
    html.leaf("h2", &[], "Events");
    events(report, html);
    html.leaf("h2", &[], "Leaders by broker");
    leaders(report, html);
    html.leaf("h2", &[], "Leaders by partition");
    partitions(scene, html);
}

fn subject(report: &Report) -> String {
    let load = format!(
        "{} records/s to {} partitions with acks=all",
        report.rate, report.partitions
    );
    match &report.form {
        ClusterKind::Embedded { .. } => {
            let brokers = report.brokers().len();
            format!("{load}, on a cluster of {brokers} brokers that the drill started.")
        }
        ClusterKind::External { topic } => format!("{load}, in the topic {topic}."),
    }
}

/// Renders the event table, numbered like the timeline's markers.
fn events(report: &Report, html: &mut Html) {
    let headings = ["", "Time", "Event"];
    table("list", "Events", &headings, html, |html| {
        for (index, event) in report.events.iter().enumerate() {
            html.element("tr", &[], |html| {
                html.leaf("td", &[("class", "number")], &(index + 1).to_string());
                html.leaf("td", &[("class", "number")], &seconds(event.at));
                html.leaf("td", &[], &event.what);
            });
        }
    });
}

fn leaders(report: &Report, html: &mut Html) {
    let phases = report.leaders.iter().map(|(phase, _)| *phase);
    let headings: Vec<&str> = ["Broker"].into_iter().chain(phases).collect();
    table(
        "list",
        "Partitions led by each broker",
        &headings,
        html,
        |html| {
            for id in report.brokers() {
                html.element("tr", &[], |html| {
                    html.leaf("th", &[("scope", "row")], &id.to_string());
                    for (_, counts) in &report.leaders {
                        let count = counts.get(&id).copied().unwrap_or(0);
                        html.leaf("td", &[("class", "number")], &count.to_string());
                    }
                });
            }
        },
    );
}

fn partitions(scene: &Scene<'_>, html: &mut Html) {
    if let Some(chosen) = scene.chosen() {
        html.leaf("p", &[("class", "quiet")], &chosen);
    }
    let headings = ["Partition", "Led by", "Without a leader", "Max latency"];
    table(
        "list",
        "Leaders of each partition",
        &headings,
        html,
        |html| {
            for &(partition, wait) in &scene.partitions {
                let gaps = scene.data.history.gaps(partition, scene.end);
                let gap: Duration = gaps.map(|(from, until)| until.saturating_sub(from)).sum();
                html.element("tr", &[], |html| {
                    html.leaf("th", &[("scope", "row")], &partition.to_string());
                    html.leaf("td", &[("class", "leaders")], &led_by(scene, partition));
                    html.leaf("td", &[("class", "number")], &format_duration(gap));
                    let wait = wait.map_or("-".to_owned(), format_duration);
                    html.leaf("td", &[("class", "number")], &wait);
                });
            }
        },
    );
    if scene.data.history.is_truncated() {
        let cut = "History limit reached: later leader changes are omitted.";
        html.leaf("p", &[("class", "quiet")], cut);
    }
}

/// Lists a partition's leaders in chronological order.
fn led_by(scene: &Scene<'_>, partition: usize) -> String {
    let leaders = scene.data.history.partitions.get(partition);
    let leaders = leaders.map_or(&[][..], Vec::as_slice);
    let named = spans(leaders, scene.end).take(MAX_LEADERS);
    let named = named.enumerate().map(|(index, (from, _, leader))| {
        let leader = leader.map_or("none".to_owned(), |id| id.to_string());
        match index {
            0 => leader,
            _ => format!("{leader} from {}", seconds(from)),
        }
    });
    let named: Vec<String> = named.collect();
    let more = match leaders.len().saturating_sub(MAX_LEADERS) {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    named.join("; ") + &more
}

fn footer(html: &mut Html) {
    html.element("p", &[], |html| {
        html.text(concat!(
            "Generated by klamm drill ",
            env!("CARGO_PKG_VERSION"),
            "."
        ));
    });
}

fn seconds(at: Duration) -> String {
    format!("{:.2} s", at.as_secs_f64())
}

#[cfg(test)]
mod tests;
