//! The timeline figure: broker liveness, leaders, throughput, latency and event markers.

use std::time::Duration;

use klamm_client::BrokerId;
use klamm_explain::html::Html;

use super::plot::{Buckets, HEIGHT, ticks};
use super::{Scene, seconds};
use crate::engines::drill::history::spans;
use crate::ui::html::{
    LANE, WIDTH, colour, heading, place, places, row, segment, short, svg, widen,
};

/// The minimum distance between event markers on the timeline, in SVG units. Events that are closer
/// together share one marker.
const MARK: f64 = 60.0;

pub(super) fn picture(scene: &Scene<'_>, html: &mut Html) {
    let about = format!(
        "A timeline of {}: brokers, leaders of partitions, throughput and latency. \
         The tables below contain the same data.",
        seconds(scene.end)
    );
    html.element("figure", &[], |html| {
        let attributes = [("class", "plot"), ("role", "img"), ("aria-label", &*about)];
        html.element("div", &attributes, |html| {
            marks(scene, html);
            brokers(scene, html);
            partitions(scene, html);
            load(scene, html);
            axis(scene.end, html);
        });
        html.element("figcaption", &[], |html| legend(scene, html));
    });
}

fn brokers(scene: &Scene<'_>, html: &mut Html) {
    heading("Brokers online", html);
    for id in &scene.brokers {
        row("lane", &format!("broker {id}"), html, |html| {
            svg(LANE, html, |html| {
                let changes = scene.data.history.brokers.get(id);
                let changes = changes.map_or(&[][..], Vec::as_slice);
                for (from, until, is_online) in spans(changes, scene.end) {
                    let (x, to) = places(from, until, scene.end);
                    let when = format!("{} to {}", seconds(from), seconds(until));
                    if is_online {
                        let about = format!("broker {id} online, {when}");
                        segment(colour(&scene.brokers, *id), (x, to), &about, html);
                    } else {
                        let about = format!("broker {id} offline, {when}");
                        segment("away", widen(x, to), &about, html);
                    }
                }
            });
        });
    }
}

fn partitions(scene: &Scene<'_>, html: &mut Html) {
    match scene.chosen() {
        Some(chosen) => heading(&format!("Leaders of {chosen}"), html),
        None => heading("Leaders of partitions", html),
    }
    for (partition, _) in &scene.partitions {
        row("lane thin", &partition.to_string(), html, |html| {
            svg(LANE, html, |html| leaders(scene, *partition, html));
        });
    }
}

fn leaders(scene: &Scene<'_>, partition: usize, html: &mut Html) {
    let leaders = scene.data.history.partitions.get(partition);
    let leaders = leaders.map_or(&[][..], Vec::as_slice);
    let all = || spans(leaders, scene.end);
    let mut draw = |(from, until, leader): (Duration, Duration, Option<BrokerId>)| {
        let (x, to) = places(from, until, scene.end);
        let when = format!("{} to {}", seconds(from), seconds(until));
        match leader {
            Some(id) => {
                let about = format!("partition {partition} led by broker {id}, {when}");
                segment(colour(&scene.brokers, id), (x, to), &about, html);
            }
            None => {
                let about = format!("partition {partition} without a leader, {when}");
                segment("gap", widen(x, to), &about, html);
            }
        }
    };
    // Draw leaderless intervals last so that they cover their neighbours.
    all().filter(|span| span.2.is_some()).for_each(&mut draw);
    all().filter(|span| span.2.is_none()).for_each(&mut draw);
}

fn load(scene: &Scene<'_>, html: &mut Html) {
    let buckets = Buckets::of(scene.data.sent, scene.end);
    heading("Records acknowledged per second", html);
    row("curve", "", html, |html| {
        scale(
            &[
                (HEIGHT, format!("{:.0}", buckets.most())),
                (0.0, "0".to_owned()),
            ],
            html,
        );
        svg(HEIGHT, html, |html| {
            html.leaf(
                "path",
                &[("class", "area"), ("d", &buckets.throughput())],
                "",
            );
        });
    });
    heading("Produce latency by send time: median and maximum", html);
    row("curve", "", html, |html| {
        let Some((low, high)) = buckets.decades() else {
            return;
        };
        let part = |decade: i32| f64::from(decade - low) / f64::from(high - low) * HEIGHT;
        let lines: Vec<_> = (low..=high)
            .map(|decade| (part(decade), power(decade)))
            .collect();
        scale(&lines, html);
        svg(HEIGHT, html, |html| {
            for (height, _) in &lines {
                let y = short(HEIGHT - height);
                let line = format!("M0 {y}H{WIDTH}");
                html.leaf("path", &[("class", "grid"), ("d", &line)], "");
            }
            let (middle, longest) = buckets.latency((low, high));
            html.leaf("path", &[("class", "longest"), ("d", &longest)], "");
            html.leaf("path", &[("class", "middle"), ("d", &middle)], "");
        });
    });
}

/// Formats the label for 10^`decade` milliseconds on the logarithmic latency axis. For example, 2
/// gives "100 ms".
fn power(decade: i32) -> String {
    match decade {
        ..0 => "0.1 ms".to_owned(),
        0..3 => format!("{} ms", 10u64.pow(decade.unsigned_abs())),
        _ => format!("{} s", 10u64.saturating_pow(decade.unsigned_abs() - 3)),
    }
}

/// Renders the y-axis labels.
fn scale(lines: &[(f64, String)], html: &mut Html) {
    for (height, text) in lines {
        let style = format!("bottom:{}%", short(*height));
        html.leaf("span", &[("class", "scale"), ("style", &style)], text);
    }
}

/// Renders the timeline's event markers. Each is a vertical line, labelled with the event's number
/// in the report's event table.
fn marks(scene: &Scene<'_>, html: &mut Html) {
    let groups = groups(scene);
    row("marks", "", html, |html| {
        for (at, first, last) in &groups {
            let left = format!("left:{}%", short(*at * 100.0 / WIDTH));
            let text = match first == last {
                true => first.to_string(),
                false => format!("{first}–{last}"),
            };
            html.leaf("span", &[("class", side(*at)), ("style", &left)], &text);
        }
    });
    html.element("div", &[("class", "lines")], |html| {
        svg(LANE, html, |html| {
            for (at, ..) in &groups {
                let line = format!("M{} 0V{LANE}", short(*at));
                html.leaf("path", &[("d", &line)], "");
            }
        });
    });
}

/// Groups events that are so close on the timeline that they share one marker. Returns (x
/// coordinate, first event number, last event number) for each group. Event numbers start at 1.
fn groups(scene: &Scene<'_>) -> Vec<(f64, usize, usize)> {
    let mut groups: Vec<(f64, usize, usize)> = Vec::new();
    for (index, event) in scene.data.report.events.iter().enumerate() {
        let at = place(event.at, scene.end);
        match groups.last_mut() {
            Some((first, _, last)) if at - *first < MARK => *last = index + 1,
            _ => groups.push((at, index + 1, index + 1)),
        }
    }
    groups
}

fn axis(end: Duration, html: &mut Html) {
    row("axis", "", html, |html| {
        for tick in ticks(end) {
            let at = place(tick, end);
            let left = format!("left:{}%", short(at * 100.0 / WIDTH));
            let text = format!("{} s", tick.as_secs());
            html.leaf("span", &[("class", side(at)), ("style", &left)], &text);
        }
    });
}

/// The CSS class of a label; labels near the right edge are right-aligned.
fn side(at: f64) -> &'static str {
    match at > WIDTH - MARK {
        true => "late",
        false => "at",
    }
}

fn legend(scene: &Scene<'_>, html: &mut Html) {
    let mut item = |class: &str, text: &str| {
        html.element("span", &[("class", "item")], |html| {
            html.leaf("i", &[("class", class)], "");
            html.text(text);
        });
    };
    for id in &scene.brokers {
        item(colour(&scene.brokers, *id), &format!("broker {id}"));
    }
    item("away", "offline");
    item("gap", "no leader");
    item("middle", "median latency");
    item("longest", "max latency");
}
