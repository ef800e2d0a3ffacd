//! The table, JSON and plain output.

use jiff::Timestamp;

use crate::engines::history::{Cause, Change, History};
use crate::ui::escape::json_line;
use crate::ui::output::Format;
use crate::ui::table::{Align, Cell, Look, Style, Table, closing, plural, word};

pub(super) const COLUMNS: [(&str, Align); 7] = [
    ("TIME", Align::Left),
    ("OFFSET", Align::Right),
    ("PARTITION", Align::Text),
    ("FROM", Align::Right),
    ("TO", Align::Right),
    ("EPOCH", Align::Right),
    ("CAUSE", Align::Wrap),
];

pub(super) fn render(history: &History, format: Format, look: Look) -> String {
    match format {
        Format::Table => table(history, look) + &closing(&summary(history), Style::Plain, look),
        Format::Json => json_line(history),
        Format::Plain => plain(history),
    }
}

fn table(history: &History, look: Look) -> String {
    if history.changes.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&COLUMNS);
    for change in &history.changes {
        let is_offline = change.leader.is_none() && change.cause != Cause::Deleted;
        let style = if is_offline || change.unclean {
            Style::Bad
        } else {
            Style::Plain
        };
        table.row(cells(change).map(|text| Cell::new(text, style)).into());
    }
    table.render(look) + "\n"
}

pub(super) fn cells(change: &Change) -> [String; COLUMNS.len()] {
    let mut cause = change.cause.name().replace('_', " ");
    if change.unclean && change.cause != Cause::UncleanElection {
        cause += " (unclean)";
    }
    [
        format!("{:.3}", change.time),
        change.offset.to_string(),
        format!("{}-{}", change.topic, change.partition),
        or_none(change.previous_leader),
        or_none(change.leader),
        change.leader_epoch.to_string(),
        cause,
    ]
}

/// Renders a summary with the number of leader changes and the offset range that was read.
pub(super) fn summary(history: &History) -> String {
    let log = &history.log;
    let shown = history.changes.len();
    let mut count = plural(shown + history.omitted, "leader change");
    if history.omitted > 0 {
        count += &format!("; showing the latest {shown} (see --limit)");
    }
    let at = |time: Option<Timestamp>| time.map_or(String::new(), |time| format!(" ({time:.0})"));
    format!(
        "{count}.\nThe retained log begins at offset {}{}; read up to offset {}{}.",
        log.start_offset,
        at(log.start_time),
        log.end_offset,
        at(log.end_time),
    )
}

fn plain(history: &History) -> String {
    let changes = history.changes.iter().map(|change| {
        format!(
            "change time={:.3} offset={} topic={} partition={} previous_leader={} leader={} \
             leader_epoch={} cause={} unclean={}\n",
            change.time,
            change.offset,
            word(&change.topic),
            change.partition,
            or_none(change.previous_leader),
            or_none(change.leader),
            change.leader_epoch,
            change.cause.name(),
            change.unclean,
        )
    });
    let log = &history.log;
    let range = format!(
        "log start_offset={} start_time={} end_offset={} end_time={} omitted={}\n",
        log.start_offset,
        or_none(log.start_time),
        log.end_offset,
        or_none(log.end_time),
        history.omitted,
    );
    changes.chain([range]).collect()
}

fn or_none(value: Option<impl ToString>) -> String {
    value.map_or("none".to_owned(), |value| value.to_string())
}
