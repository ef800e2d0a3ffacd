//! The parts of the HTML timelines that `klamm drill` and `klamm history` share.

mod file;

use std::time::Duration;

use klamm_client::BrokerId;
use klamm_explain::html::{BASE_STYLE, Html};

pub(crate) use file::PageFile;

pub(crate) const STYLE: &str = include_str!("html/page.css");
/// Maximum number of partitions shown.
pub(crate) const MAX_PARTITIONS: usize = 48;
/// Plot width in SVG units.
pub(crate) const WIDTH: f64 = 1_000.0;
/// Number of distinct broker colours.
const COLOURS: usize = 16;
/// Minimum drawn width of an outage, in SVG units, so that short ones stay visible.
const MIN_WIDTH: f64 = 2.0;
/// The height of one broker's or partition's timeline bar, in SVG units.
pub(crate) const LANE: f64 = 10.0;

pub(crate) fn head(title: &str, html: &mut Html) {
    html.void("meta", &[("charset", "utf-8")]);
    let viewport = "width=device-width, initial-scale=1";
    html.void("meta", &[("name", "viewport"), ("content", viewport)]);
    html.void(
        "meta",
        &[("name", "color-scheme"), ("content", "light dark")],
    );
    html.leaf("title", &[], title);
    html.element("style", &[], |html| {
        html.asset(BASE_STYLE);
        html.asset(STYLE);
    });
}

/// Renders a row with a label on the left and a graphic on the right.
pub(crate) fn row(
    class: &'static str,
    name: &str,
    html: &mut Html,
    content: impl FnOnce(&mut Html),
) {
    html.element("div", &[("class", "row")], |html| {
        html.leaf("span", &[("class", "name")], name);
        html.element("div", &[("class", class)], content);
    });
}

pub(crate) fn heading(text: &str, html: &mut Html) {
    html.leaf("div", &[("class", "heading")], text);
}

pub(crate) fn svg(height: f64, html: &mut Html, content: impl FnOnce(&mut Html)) {
    let size = format!("0 0 {WIDTH} {height}");
    let attributes = [("viewBox", &*size), ("preserveAspectRatio", "none")];
    html.element("svg", &attributes, content);
}

/// Renders one time interval of a timeline bar, with a tooltip.
pub(crate) fn segment(class: &str, (from, to): (f64, f64), about: &str, html: &mut Html) {
    let (x, width, height) = (short(from), short(to - from), short(LANE));
    let attributes = [
        ("class", class),
        ("x", &*x),
        ("width", &*width),
        ("height", &*height),
    ];
    html.element("rect", &attributes, |html| html.leaf("title", &[], about));
}

/// Renders one time interval between two y coordinates, with a tooltip.
pub(crate) fn strip(
    class: &str,
    (from, to): (f64, f64),
    (top, bottom): (f64, f64),
    about: &str,
    html: &mut Html,
) {
    let [x, y, width, height] = [from, top, to - from, bottom - top].map(short);
    let attributes = [
        ("class", class),
        ("x", &*x),
        ("y", &*y),
        ("width", &*width),
        ("height", &*height),
    ];
    html.element("rect", &attributes, |html| html.leaf("title", &[], about));
}

/// Widens an interval on the timeline to the minimum visible width.
pub(crate) fn widen(from: f64, to: f64) -> (f64, f64) {
    let from = from.min(WIDTH - MIN_WIDTH);
    (from, to.max(from + MIN_WIDTH))
}

/// The CSS class of a broker's colour. Colours repeat beyond [`COLOURS`] brokers.
pub(crate) fn colour(brokers: &[BrokerId], id: BrokerId) -> &'static str {
    const CLASSES: [&str; COLOURS] = [
        "b0", "b1", "b2", "b3", "b4", "b5", "b6", "b7", "b8", "b9", "b10", "b11", "b12", "b13",
        "b14", "b15",
    ];
    let index = brokers.iter().position(|broker| *broker == id);
    CLASSES[index.unwrap_or(0) % COLOURS]
}

pub(crate) fn places(from: Duration, until: Duration, end: Duration) -> (f64, f64) {
    (place(from, end), place(until, end))
}

/// Formats a number with at most one decimal.
pub(crate) fn short(number: f64) -> String {
    let text = format!("{number:.1}");
    text.strip_suffix(".0").map_or(text.clone(), str::to_owned)
}

/// Returns the x coordinate of time `at` on an axis that runs from zero to `end`.
pub(crate) fn place(at: Duration, end: Duration) -> f64 {
    let end = end.as_secs_f64().max(f64::MIN_POSITIVE);
    (at.as_secs_f64() / end).clamp(0.0, 1.0) * WIDTH
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn html_reports_give_sixteen_brokers_distinct_colours() {
        let brokers = Vec::from_iter((1..=16).map(BrokerId));
        let values = brokers.iter().map(|&id| {
            let class = colour(&brokers, id);
            assert!(STYLE.contains(&format!(".{class} {{ fill: var(--{class});")));
            let (_, rest) = STYLE.split_once(&format!("--{class}:")).unwrap();
            rest.lines().next().unwrap()
        });
        assert_eq!(BTreeSet::from_iter(values).len(), brokers.len());
    }
}
