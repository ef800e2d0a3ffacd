//! The table of events, which replaces the list of changes on a terminal.

use klamm_explain::text::table::display_width;

use super::summary::duration;
use crate::engines::history::{Cause, Event, EventKind, Filter, History};
use crate::ui::table::{Align, Cell, Look, Style, Table};

/// The changes of this many partitions are listed one by one.
const FEW_PARTITIONS: usize = 5;
const MAX_NODES: usize = 3;
/// The usual width of the columns before TOPICS.
const LEADING_WIDTH: usize = 55;

/// Whether to list events instead of changes.
pub(super) fn are_listed(history: &History, filter: &Filter, look: Look) -> bool {
    let is_terminal = look.width.is_some();
    is_terminal && history.selection.partitions > FEW_PARTITIONS && !filter.selects_only_unclean()
}

/// Lists one event per row, under its date.
pub(super) fn render(history: &History, look: Look) -> String {
    let mut table = Table::new(&[
        ("TIME (UTC)", Align::Left),
        ("EVENT", Align::Left),
        ("NODE", Align::Left),
        ("PARTITIONS", Align::Right),
        ("TOPICS", Align::Wrap),
    ]);
    let topics_width = look
        .width
        .unwrap_or(usize::MAX)
        .saturating_sub(LEADING_WIDTH);
    let mut previous_date = String::new();
    for event in history.events.iter() {
        let date = event.time.strftime("%F").to_string();
        if date != previous_date {
            table.row(vec![Cell::new(&date, Style::Bold)]);
            previous_date = date;
        }

        let (partitions, topics) = match event.kind {
            EventKind::ControllerChange { gap_ms } => {
                let gap = gap_ms.map(|millis| format!("(after a gap of {})", duration(millis)));
                (String::new(), gap.unwrap_or_default())
            }
            EventKind::Change(Cause::BrokerUnfenced) if event.partitions == 0 => {
                ("0".to_owned(), "(back as a follower)".to_owned())
            }
            _ if event.partitions == 0 => ("0".to_owned(), "(only a follower)".to_owned()),
            _ => (event.partitions.to_string(), topics(event, topics_width)),
        };
        let (name, style) = describe(event.kind);
        let time = event.time.strftime("%T%.3f").to_string();
        let cells = [time, name, nodes(event), partitions, topics];
        table.row(Vec::from(cells.map(|text| Cell::new(text, style))));
    }
    table.render(look)
}

fn describe(kind: EventKind) -> (String, Style) {
    match kind {
        EventKind::ControllerChange { .. } => ("controller change".to_owned(), Style::Plain),
        EventKind::Change(cause @ Cause::UncleanElection) => (cause.label(), Style::Bad),
        EventKind::Change(cause) => (cause.label(), Style::Plain),
        EventKind::Leaderless => ("leaderless".to_owned(), Style::Bad),
        EventKind::BelowMinIsr => ("below min ISR".to_owned(), Style::Bad),
        EventKind::MinIsrRestored => ("min ISR restored".to_owned(), Style::Good),
    }
}

fn nodes(event: &Event) -> String {
    match event.nodes.len() {
        ..=MAX_NODES => Vec::from_iter(event.nodes.iter().map(i32::to_string)).join(","),
        count => format!("{count} nodes"),
    }
}

/// Lists as many names as fit in `width`, and at least one.
fn topics(event: &Event, width: usize) -> String {
    let with_first = |count: usize| {
        let names = event.names[..count].join(", ");
        match event.names.len() - count + event.other_topics {
            0 => names,
            more => format!("{names} and {more} more"),
        }
    };
    let mut longer = (2..=event.names.len()).rev().map(with_first);
    let fitting = longer.find(|text| display_width(text) <= width);
    fitting.unwrap_or_else(|| with_first(1))
}
