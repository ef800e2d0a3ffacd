//! Renders a [`Report`] as a table, JSON or plain lines.

use std::collections::BTreeMap;

use super::report::{Replica, Report, Row, RowResult};
use crate::ui::escape::json_line;
use crate::ui::output::Format;
use crate::ui::table::{
    Align, Cell, Look, Style, Table, closing, plural, printable, word, wrapped,
};

/// The maximum number of partitions under each note, and before the confirmation prompt.
const MAX_NAMED: usize = 10;

/// Renders the report for standard output.
pub(super) fn results(report: &Report, format: Format, look: Look) -> String {
    match format {
        Format::Json => json_line(report),
        Format::Plain => report.partitions.iter().map(plain).collect(),
        Format::Table if report.partitions.is_empty() => summary(report, look),
        Format::Table => {
            let table = table(&report.partitions, report.dry_run, look);
            format!("{table}\n{}", summary(report, look))
        }
    }
}

/// Renders the forecast that precedes the confirmation prompt.
pub(super) fn preview(report: &Report, look: Look) -> String {
    let (shown, omitted) = (report.partitions).split_at(report.partitions.len().min(MAX_NAMED));
    let mut text = table(shown, true, look);
    if !omitted.is_empty() {
        text += &format!("and {} more (--dry-run lists them all)\n", omitted.len());
    }
    format!("{text}\n{}", summary(report, look).trim_end())
}

/// Renders the notes, each with the partitions that it applies to, and the totals.
pub(super) fn summary(report: &Report, look: Look) -> String {
    let mut notes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for row in &report.partitions {
        for (note, subject) in notes_on(row, report.dry_run) {
            notes.entry(note).or_default().push(subject);
        }
    }
    let mut text = String::new();
    for (note, subjects) in notes {
        let heading = format!("{}: {}", plural(subjects.len(), "partition"), note.text);
        let style = [Style::Warn, Style::Bad][usize::from(note.is_failure)];
        text += &closing(&printable(&heading), style, look);
        text += &wrapped(&printable(&abridged(subjects)), "  ", look.width);
        text += &wrapped(&format!("next step: {}", note.advice), "  ", look.width);
    }
    let style = [Style::Bad, Style::Bold][usize::from(report.is_complete())];
    text + &closing(&totals(report), style, look)
}

/// Lists the first few names.
pub(super) fn abridged(mut names: Vec<String>) -> String {
    if names.len() > MAX_NAMED {
        let more = names.drain(MAX_NAMED..).len();
        names.push(format!("and {more} more"));
    }
    names.join(", ")
}

/// Failures sort last, next to the totals.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Note {
    is_failure: bool,
    text: String,
    advice: &'static str,
}

fn notes_on(row: &Row, dry_run: bool) -> Vec<(Note, String)> {
    let mut notes = Vec::new();
    let mut add = |is_failure, text, advice, subject| {
        let note = Note {
            is_failure,
            text,
            advice,
        };
        notes.push((note, subject));
    };
    let missing = row.replicas.iter().filter(|it| it.end_offset.is_none());
    let clean: Vec<_> = missing.clone().filter(|it| it.clean_candidate).collect();
    let is_offline = match row.result {
        RowResult::Recovered => dry_run,
        result => result == RowResult::Skipped || result == RowResult::Failed,
    };
    if is_offline && !clean.is_empty() {
        let text = format!(
            "broker {} would allow a clean election, and the loss relative to its log is unknown",
            brokers(clean, " or ")
        );
        let advice =
            "if that replica can be brought back intact, do so instead of an unclean election";
        add(false, text, advice, row.name());
    } else if row.result == RowResult::Recovered && missing.clone().next().is_some() {
        let text = format!(
            "the loss relative to broker {} is unknown",
            brokers(missing, " and broker ")
        );
        let advice = "copy that log before the broker starts again: it will be truncated";
        add(false, text, advice, row.name());
    }
    if row.result == RowResult::Recovered && row.chosen().and_then(|it| it.discards) > Some(0) {
        let text = "the election discards records that another running replica has".to_owned();
        let advice = match dry_run {
            true => "if you need those records, copy that replica's log first",
            false => "have the producers send those records again",
        };
        add(false, text, advice, row.name());
    }
    if !row.removed_replicas.is_empty() {
        let removed = row.removed_replicas.iter().map(i32::to_string);
        let removed = removed.collect::<Vec<_>>().join(" and ");
        let text = format!("removing broker {removed} lowers the replication factor");
        add(false, text, "add a replica with a reassignment", row.name());
    }
    for group in &row.groups_beyond_end {
        let text = format!(
            "group {} has committed an offset beyond the new log end",
            group.group
        );
        let advice = "reset the group's offsets before new records arrive, or it may skip them";
        let subject = format!("{} at {}", row.name(), group.committed_offset);
        add(false, text, advice, subject);
    }
    if row.unrestored_order.is_some() {
        let text = "the original replica order is not yet restored".to_owned();
        let advice = "'klamm recover' restores it once the partition has a leader";
        add(false, text, advice, row.name());
    }
    if let Some(detail) = &row.detail {
        add(true, detail.clone(), row.advice, row.name());
    }
    notes
}

fn brokers<'a>(replicas: impl IntoIterator<Item = &'a Replica>, separator: &str) -> String {
    let mut ids: Vec<_> = replicas.into_iter().map(|it| it.broker).collect();
    ids.sort_unstable();
    Vec::from_iter(ids.iter().map(i32::to_string)).join(separator)
}

fn totals(report: &Report) -> String {
    if report.partitions.is_empty() {
        return "no selected partition is offline".to_owned();
    }
    let mut counts = BTreeMap::from([(RowResult::Recovered, 0)]);
    for row in &report.partitions {
        *counts.entry(row.result).or_default() += 1;
    }
    let counts = counts.into_iter().map(|(result, count)| match result {
        RowResult::Recovered if report.dry_run => {
            format!("{} would be recovered", plural(count, "partition"))
        }
        RowResult::Recovered => format!("{} recovered", plural(count, "partition")),
        RowResult::Failed if report.dry_run => format!("{count} would fail"),
        RowResult::HasLeader => format!("{count} no longer offline"),
        RowResult::OtherLeader => format!("{count} with another leader"),
        result => format!("{count} {}", <&str>::from(result)),
    });
    let counts = counts.collect::<Vec<_>>().join(", ");
    match report
        .partitions
        .iter()
        .filter(|row| row.order_restored)
        .count()
    {
        0 => counts,
        restored => format!("{counts}; {} restored", plural(restored, "replica order")),
    }
}

/// Has one line for each replica.
fn table(rows: &[Row], dry_run: bool, look: Look) -> String {
    let mut table = Table::new(&[
        ("PARTITION", Align::Text),
        ("RESULT", Align::Left),
        ("REPLICA", Align::Right),
        ("STATE", Align::Left),
        ("LAST EPOCH", Align::Right),
        ("END OFFSET", Align::Right),
        ("DISCARDS", Align::Right),
        ("CHOICE OF", Align::Left),
    ]);
    for row in rows {
        let result = <&str>::from(row.result).replace('_', " ");
        let result = match row.result {
            RowResult::Recovered if dry_run => Cell::new("would recover", Style::Good),
            RowResult::Failed if dry_run => Cell::new("would fail", Style::Bad),
            RowResult::Recovered | RowResult::HasLeader => Cell::new(result, Style::Good),
            _ => Cell::new(result, Style::Bad),
        };
        let mut heading = vec![row.name().into(), result];
        if row.choice.is_none() && row.result.is_success() {
            // The replicas of a partition with a leader are not read.
            table.row(heading);
            continue;
        }
        for replica in &row.replicas {
            let choosers = [(row.choice, "klamm"), (row.kafka_choice, "Kafka")].into_iter();
            let choosers = choosers.filter(|(choice, _)| *choice == Some(replica.broker));
            let mut cells = std::mem::replace(&mut heading, vec![Cell::default(); 2]);
            cells.extend([
                Cell::from(replica.broker),
                replica.state.replace('_', " ").into(),
                optional(replica.last_epoch).into(),
                optional(replica.end_offset).into(),
                optional(replica.discards).into(),
                Vec::from_iter(choosers.map(|it| it.1)).join(", ").into(),
            ]);
            table.row(cells);
        }
    }
    table.render(look)
}

fn plain(row: &Row) -> String {
    let chosen = row.chosen();
    format!(
        "topic={} partition={} result={} reason={} leader={} choice={} kafka_choice={} \
         last_epoch={} end_offset={} discards={}\n",
        word(&row.topic),
        row.partition,
        <&str>::from(row.result),
        optional(row.reason),
        optional(row.leader),
        optional(row.choice),
        optional(row.kafka_choice),
        optional(chosen.and_then(|it| it.last_epoch)),
        optional(chosen.and_then(|it| it.end_offset)),
        optional(chosen.and_then(|it| it.discards)),
    )
}

fn optional(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
