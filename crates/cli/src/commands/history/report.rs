//! The table, JSON and plain output.

use klamm_explain::text::table::display_width;

use super::events;
use super::summary::{Listing, extent, facts, headline};
use crate::engines::history::{Cause, Change, Filter, History};
use crate::ui::escape::json_line;
use crate::ui::output::Format;
use crate::ui::table::{Align, Cell, Look, Style, Table, closing, word};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    Time,
    Offset,
    Partition,
    From,
    To,
    Epoch,
    Isr,
    Cause,
}

impl Column {
    pub(super) fn all(filter: &Filter) -> Vec<Self> {
        use Column::*;
        let mut columns = vec![Time, Offset, Partition, From, To, Epoch, Isr, Cause];
        columns.retain(|&column| column != Isr || filter.shows_isr());
        columns
    }

    pub(super) fn heading(self) -> (&'static str, Align) {
        match self {
            Self::Time => ("TIME", Align::Left),
            Self::Offset => ("OFFSET", Align::Right),
            Self::Partition => ("PARTITION", Align::Left),
            Self::From => ("FROM", Align::Right),
            Self::To => ("TO", Align::Right),
            Self::Epoch => ("EPOCH", Align::Right),
            Self::Isr => ("ISR", Align::Left),
            Self::Cause => ("CAUSE", Align::Wrap),
        }
    }

    pub(super) fn text(self, change: &Change) -> String {
        match self {
            Self::Time => format!("{:.3}", change.time),
            Self::Offset => change.offset.to_string(),
            Self::Partition => change.partition_name(),
            Self::From => or_none(change.previous_leader),
            Self::To => or_none(change.leader),
            Self::Epoch => change.leader_epoch.to_string(),
            Self::Isr => {
                let added = change.isr_added.iter().map(|id| format!("+{id}"));
                let removed = change.isr_removed.iter().map(|id| format!("-{id}"));
                match Vec::from_iter(added.chain(removed)).join(" ") {
                    difference if difference.is_empty() => ids(&change.isr),
                    difference => format!("{} ({difference})", ids(&change.isr)),
                }
            }
            Self::Cause => {
                let name = change.cause.label();
                match change.unclean && change.cause != Cause::UncleanElection {
                    true => name + " (unclean)",
                    false => name,
                }
            }
        }
    }
}

pub(super) fn render(history: &History, filter: &Filter, format: Format, look: Look) -> String {
    match format {
        Format::Table => report(history, filter, look),
        Format::Json => json_line(history),
        Format::Plain => plain(history, filter),
    }
}

fn report(history: &History, filter: &Filter, look: Look) -> String {
    let listed = match events::are_listed(history, filter, look) {
        true => Listing::Events,
        false => Listing::Changes,
    };
    let mut text = closing(&headline(history, filter, listed), Style::Bold, look);
    for fact in facts(&history.summary) {
        let line = format!("{}: {}", fact.name, fact.text);
        text += &closing(&line, style(fact.is_bad), look);
    }

    match listed {
        Listing::Events if history.events.iter().len() > 0 => {
            text += "\n";
            text += &events::render(history, look);
            let hint = "A pipe or --output plain lists each change.";
            text += &closing(hint, Style::Dim, look);
        }
        Listing::Changes if !history.changes.is_empty() => {
            text += "\n";
            text += &listing(history, &Column::all(filter), look);
        }
        _ => {}
    }

    text += "\n";
    for sentence in extent(history) {
        text += &closing(&sentence, Style::Plain, look);
    }
    text
}

/// Lists one change per line, without shortening partition names. If that is too wide for the
/// terminal, the time and the cause become a heading above the changes that share them.
fn listing(history: &History, columns: &[Column], look: Look) -> String {
    let wide = table(history, columns);
    let unlimited = Look {
        width: None,
        ..look
    };
    let fits = |width: usize| {
        let text = wide.render(Look::default());
        text.lines().all(|line| display_width(line) <= width)
    };
    if look.width.is_none_or(fits) {
        return wide.render(unlimited);
    }
    // The name comes last, so that a long one does not widen the other rows.
    let mut columns = columns.to_vec();
    columns.retain(|column| !matches!(column, Column::Time | Column::Cause | Column::Partition));
    columns.push(Column::Partition);
    let narrow = table(history, &columns).render(unlimited);
    let mut rows = narrow.lines();
    let mut text = format!("  {}\n", rows.next().unwrap_or_default());
    let mut group = String::new();
    for (change, row) in history.changes.iter().zip(rows) {
        let heading = [Column::Time, Column::Cause].map(|column| column.text(change));
        let heading = heading.join("  ");
        if heading != group {
            text += &closing(&heading, Style::Bold, look);
            group = heading;
        }
        text.extend(["  ", row, "\n"]);
    }
    text
}

fn table(history: &History, columns: &[Column]) -> Table {
    let headings = Vec::from_iter(columns.iter().map(|column| column.heading()));
    let mut table = Table::new(&headings);
    for change in &history.changes {
        let style = style(change.is_leaderless() || change.unclean);
        let cell = |column: &Column| Cell::new(column.text(change), style);
        table.row(columns.iter().map(cell).collect());
    }
    table
}

fn style(is_bad: bool) -> Style {
    if is_bad { Style::Bad } else { Style::Plain }
}

fn plain(history: &History, filter: &Filter) -> String {
    let changes = history.changes.iter().map(|change| {
        let mut line = format!(
            "change time={:.3} offset={} topic={} partition={} previous_leader={} leader={} \
             leader_epoch={} cause={} unclean={}",
            change.time,
            change.offset,
            word(&change.topic),
            change.partition,
            or_none(change.previous_leader),
            or_none(change.leader),
            change.leader_epoch,
            change.cause.name(),
            change.unclean,
        );
        if filter.shows_isr() {
            line += &format!(
                " isr={} isr_added={} isr_removed={}",
                ids(&change.isr),
                ids(&change.isr_added),
                ids(&change.isr_removed),
            );
        }
        line + "\n"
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

fn ids(brokers: &[i32]) -> String {
    let ids = Vec::from_iter(brokers.iter().map(i32::to_string));
    or_none((!ids.is_empty()).then(|| ids.join(",")))
}

fn or_none(value: Option<impl ToString>) -> String {
    value.map_or("none".to_owned(), |value| value.to_string())
}
