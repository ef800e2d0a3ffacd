//! Renders a [`Report`] as a table, JSON or plain lines.

use std::collections::BTreeMap;

use super::notes::Section;
use super::report::{Replica, Report, Row, RowResult};
use crate::ui::escape::json_line;
use crate::ui::output::Format;
use crate::ui::table::{
    Align, Cell, Look, Style, Table, closing, first_rows, plural, printable, word, wrapped,
};

/// The maximum number of partitions, and of commands, under each note.
const MAX_NAMED: usize = 10;

const UNPLANNED_ADVICE: &str = "next step: if a broker has just crashed, repeat this command once \
    the controller has fenced it, usually within 20 s; otherwise run 'klamm check'";

const WIDER_STEPS: &str = "These steps omit your --topic, because the start of a damaged broker \
    can delete records in all of its offline partitions.";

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
    results(report, Format::Table, look).trim_end().to_owned()
}

/// Renders the notes, each with the partitions that it applies to, and the totals.
pub(super) fn summary(report: &Report, look: Look) -> String {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for note in report.partitions.iter().flat_map(|row| &row.notes) {
        groups.entry(&note.heading).or_default().push(note);
    }
    let mut text = String::new();
    for (heading, notes) in groups {
        let title = format!("{}: {}", plural(notes.len(), "partition"), heading.text);
        let style = [Style::Warn, Style::Bad][usize::from(heading.section == Section::Failures)];
        let subjects = abridged(notes.iter().map(|note| note.subject.clone()).collect());
        text += &closing(&printable(&title), style, look);
        text += &wrapped(&printable(&subjects), "  ", look.width);
        text += &wrapped(&format!("next step: {}", heading.advice), "  ", look.width);
        let mut commands: Vec<_> = notes.iter().flat_map(|note| &note.commands).collect();
        commands.dedup();
        // A command stays on one line, so that it can be copied.
        for command in commands.iter().take(MAX_NAMED) {
            text += &format!("    {}\n", printable(command));
        }
        if let more @ 1.. = commands.len().saturating_sub(MAX_NAMED) {
            text += &format!("    and {more} more; --output json lists all\n");
        }
    }
    if let Some(steps) = report.steps.render(look) {
        text += &steps;
        if report.has_selection {
            text += &wrapped(WIDER_STEPS, "  ", look.width);
        }
    }
    if !report.unplanned.is_empty() {
        let names = abridged(report.unplanned.clone());
        text += &closing(
            &printable(&format!("no working leader for {names}")),
            Style::Bad,
            look,
        );
        text += &wrapped(UNPLANNED_ADVICE, "  ", look.width);
    }
    let style = [Style::Bad, Style::Bold][usize::from(report.is_complete)];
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

fn totals(report: &Report) -> String {
    if report.partitions.is_empty() && report.unplanned.is_empty() {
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
    let mut text = counts.collect::<Vec<_>>().join(", ");
    let count = |holds: fn(&&Row) -> bool| report.partitions.iter().filter(holds).count();
    if let restored @ 1.. = count(|row| row.order_restored) {
        text += &format!("; {} restored", plural(restored, "replica order"));
    }
    if let unusable @ 1.. = count(|row| row.result.has_leader() && row.usable == Some(false)) {
        text += &format!("; {unusable} not usable without the steps above");
    }
    text
}

/// Has one line for each replica. A partition's result is on the line of the replica that klamm
/// elects, or on its first line.
fn table(rows: &[Row], dry_run: bool, look: Look) -> String {
    let mut table = Table::new(&[
        ("PARTITION", Align::Text),
        ("BROKER", Align::Right),
        ("STATE", Align::Left),
        ("EPOCH", Align::Right),
        ("END OFFSET", Align::Right),
        ("DISCARDS", Align::Right),
        ("RESULT", Align::Left),
    ]);
    for row in rows {
        let result = <&str>::from(row.result).replace('_', " ");
        let mut result = match row.result {
            RowResult::Recovered if dry_run => Cell::new("would recover", Style::Good),
            RowResult::Failed if dry_run => Cell::new("would fail", Style::Bad),
            RowResult::Recovered | RowResult::HasLeader => Cell::new(result, Style::Good),
            _ => Cell::new(result, Style::Bad),
        };
        let mut name = Cell::from(row.name());
        if row.choice.is_none() && row.result.is_success() {
            // The replicas of a partition with a leader are not read.
            table.row([vec![name], vec![Cell::default(); 5], vec![result]].concat());
            continue;
        }
        let subject = (row.leader.or(row.choice)).or(row.replicas.first().map(|it| it.broker));
        for replica in &row.replicas {
            let state = match replica.state {
                "broker_down" if replica.may_be_running => "fenced",
                "log_dir_offline" => "disk failed",
                state => state.trim_start_matches("broker_"),
            };
            table.row(vec![
                std::mem::take(&mut name),
                replica.broker.into(),
                state.into(),
                optional(replica.last_epoch).into(),
                optional(replica.end_offset).into(),
                discards(row, replica).into(),
                match Some(replica.broker) {
                    broker if broker == subject => std::mem::take(&mut result),
                    broker if broker == row.kafka_choice => "Kafka's choice".into(),
                    _ => Cell::default(),
                },
            ]);
        }
    }
    first_rows(table.render(look), look)
}

/// The number covers only the logs that were read, so it is a lower bound if one is missing.
fn discards(row: &Row, replica: &Replica) -> String {
    let lacks_log = row.replicas.iter().any(|other| other.end_offset.is_none());

    match replica.discards {
        Some(0) if lacks_log => "unknown".to_owned(),
        Some(count) if lacks_log => format!("{count}+"),
        count => optional(count),
    }
}

fn plain(row: &Row) -> String {
    let chosen = row.chosen();
    format!(
        "topic={} partition={} result={} reason={} leader={} choice={} kafka_choice={} \
         last_epoch={} end_offset={} discards={} usable={}\n",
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
        optional(row.usable),
    )
}

fn optional(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
