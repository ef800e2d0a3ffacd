use std::collections::BTreeMap;
use std::fmt::Write as _;

use klamm_client::leadership::Outcome;
use klamm_plan::Obstacle;
use serde::Serialize;

use crate::engines::leadership::{AdmissionRow, PartitionResult, summarize_by_topic};
use crate::ui::chart::{BrokerRow, chart};
use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::escape::json_line;
use crate::ui::output::{self, Format, Output};
use crate::ui::table::{Align, Cell, Look, Style, Table, closing, plural, printable, wrapped};

use super::advice::advice;
use super::failure::{Failure, NOT_ASKED, OUTCOME_UNKNOWN};
use super::report::{Counts, Report, Row};
use super::unclean;

/// The maximum number of partitions printed for each error, and in the preview before the
/// confirmation prompt.
const MAX_NAMED: usize = 10;

/// Prints the report. For machine-readable formats, advice and the summary go to standard error.
pub(super) fn show(report: &Report, format: Format, out: &Output) -> Result<(), Problem> {
    show_limits(report, format, out);

    let written = output::show(&results(report, format, out.look()), out);
    // If standard output fails, the summary must still reach the user.
    if format != Format::Table || written.is_err() {
        let look = out.talk_look();
        let advice = failures(report, look);
        out.talk(format!("{advice}{}", summary(report, look)).trim_end());
    }
    written
}

/// Says what the report does not cover.
fn show_limits(report: &Report, format: Format, out: &Output) {
    if report.visible_only {
        out.talk("This covers only the topics that this user may describe.");
    }

    if report.brokers.is_none() && format == Format::Table {
        out.talk("Controllers serve no metadata: leaders before and after are not known.");
    }
}

/// Renders the report in `format`, for standard output.
pub(crate) fn results(report: &Report, format: Format, look: Look) -> String {
    match format {
        Format::Table => table(report, look),
        Format::Json => json(report),
        Format::Plain => report.rows.iter().map(plain).collect(),
    }
}

fn table(report: &Report, look: Look) -> String {
    let mut out = String::new();
    if !report.rows.is_empty() {
        let results: Vec<_> = report
            .rows
            .iter()
            .map(|row| shown(row, report.dry_run))
            .collect();
        out += &summarize_by_topic(&results, look).unwrap_or_else(|| partitions(report, look));
        out.push('\n');
    }
    if let Some(brokers) = report
        .brokers
        .as_deref()
        .filter(|brokers| !brokers.is_empty())
    {
        let scope = if report.is_all {
            "all topics"
        } else {
            "the selected topics"
        };
        let caption = format!("Partitions of {scope} that each broker leads:\n");
        out.push_str(&caption);
        out.push_str(&chart(brokers, look));
        out.push('\n');
    }
    let advice = failures(report, look);
    if !advice.is_empty() {
        out.push_str(&advice);
        out.push('\n');
    }
    out.push_str(&summary(report, look));
    out
}

/// Renders the forecast shown before the confirmation prompt. Lists up to `MAX_NAMED` partitions,
/// starting with those that would get a new leader.
pub(crate) fn preview(mut forecast: Report, look: Look) -> String {
    let total = plural(forecast.rows.len(), "partition");
    let elected = forecast.counts().elected;
    let omitted = forecast.rows.len().saturating_sub(MAX_NAMED);
    forecast
        .rows
        .sort_by_key(|row| row.outcome != Outcome::Changed);
    forecast.rows.truncate(MAX_NAMED);
    let mut out = String::new();
    if !forecast.rows.is_empty() {
        out.push_str(&partitions(&forecast, look));
    }
    if omitted > 0 {
        let _ = writeln!(
            out,
            "and {omitted} more (--dry-run --output plain lists them all)"
        );
    }
    format!("{out}Forecast: {elected} of {total} would get a leader.")
}

fn partitions(report: &Report, look: Look) -> String {
    let after = if report.dry_run {
        "WOULD LEAD"
    } else {
        "LEADER AFTER"
    };
    let failed = report.rows.iter().any(|row| row.failure().is_some());
    let mut columns = vec![
        ("PARTITION", Align::Text),
        ("RESULT", Align::Left),
        ("LEADER BEFORE", Align::Right),
        (after, Align::Right),
    ];
    if failed {
        columns.push(("ERROR", Align::Text));
    }
    let mut table = Table::new(&columns);
    for row in &report.rows {
        let PartitionResult { result, style, .. } = shown(row, report.dry_run);
        let mut cells = vec![
            (&row.partition).into(),
            Cell::new(result, style),
            row.before.word().into(),
            row.after.word().into(),
        ];
        if failed {
            cells.push(
                row.failure()
                    .map(|failure| failure.to_string())
                    .unwrap_or_default()
                    .into(),
            );
        }
        table.row(cells);
    }
    table.render(look)
}

fn shown(row: &Row, is_dry_run: bool) -> PartitionResult<'_> {
    let is_unknown = row
        .failure()
        .is_some_and(|failure| failure.prevents_forecast());
    let (result, style) = match (&row.outcome, is_dry_run) {
        (Outcome::Changed, false) => ("elected", Style::Good),
        (Outcome::Changed, true) => ("would elect", Style::Good),
        (Outcome::NotNeeded, _) => ("not needed", Style::Dim),
        (_, false) if row.is_skipped => ("skipped", Style::Dim),
        (_, true) if row.is_skipped => ("would skip", Style::Dim),
        (_, false) => ("failed", Style::Bad),
        (_, true) if is_unknown => ("unknown", Style::Warn),
        (_, true) => ("would fail", Style::Bad),
    };

    PartitionResult {
        topic: &row.partition.topic,
        result,
        style,
        has_new_leader: row.outcome == Outcome::Changed,
    }
}

/// Renders the failures, grouped by error and with advice.
pub(crate) fn failures(report: &Report, look: Look) -> String {
    let mut groups: BTreeMap<Reason<'_>, Vec<(&Row, Failure<'_>)>> = BTreeMap::new();
    for row in &report.rows {
        if let Some(failure) = row.failure() {
            let reason = Reason {
                no_response: failure.code.is_none(),
                code: failure.code,
                name: failure.name,
                unclean_advice: match row.outcome {
                    Outcome::Skipped(Obstacle::Unclean(obstacle)) => {
                        Some(unclean::advice(obstacle))
                    }
                    _ => None,
                },
            };
            groups.entry(reason).or_default().push((row, failure));
        }
    }
    groups
        .into_values()
        .map(|rows| group(&rows, look))
        .collect()
}

/// The key by which failed partitions are grouped. Server errors sort before missing responses.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Reason<'a> {
    no_response: bool,
    code: Option<i16>,
    name: &'a str,
    /// This names brokers, so it can differ between partitions with the same error.
    unclean_advice: Option<String>,
}

fn group(rows: &[(&Row, Failure<'_>)], look: Look) -> String {
    let Some(&(first, failure)) = rows.first() else {
        return String::new();
    };
    let heading = format!("{failure}: {}", plural(rows.len(), "partition"));
    let mut out = format!("{}\n", Style::Bad.paint(&heading, look));
    // A message shared by the whole group is printed once.
    let same_message = rows
        .iter()
        .all(|(_, other)| other.message == failure.message);
    for (row, failure) in rows.iter().take(MAX_NAMED) {
        let message = if same_message { None } else { failure.message };
        let detail = row
            .detail
            .as_deref()
            .or(message)
            .map(|detail| format!(": {detail}"));
        let line = format!("{}{}", row.partition, detail.unwrap_or_default());
        let _ = writeln!(out, "  {}", printable(&line));
    }
    if rows.len() > MAX_NAMED {
        let _ = writeln!(out, "  and {} more", rows.len() - MAX_NAMED);
    }
    if same_message && let Some(message) = failure.message {
        out.push_str(&wrapped(
            &format!("Server message: {}", printable(message)),
            "  ",
            look.width,
        ));
    }
    out.push_str(&wrapped(
        &format!("What to do: {}", advice(&first.outcome)),
        "  ",
        look.width,
    ));

    // A command stays on one line, so that it can be copied.
    if let Some(command) = unclean::grant(rows.iter().map(|&(row, _)| row)) {
        let _ = writeln!(out, "    {}", printable(&command));
    }
    out
}

/// Formats a suffix for the summary line, such as `(of these 2 not requested, 1 unknown)`. The
/// suffix counts the failed elections that were never requested or got no response. Returns an
/// empty string if there are none.
fn without_response(report: &Report) -> String {
    let count = |name: &str| {
        let failures = report.rows.iter().filter_map(Row::failure);
        failures
            .filter(|failure| failure.code.is_none() && failure.name == name)
            .count()
    };
    let parts = [
        (count(NOT_ASKED), "not requested"),
        (count(OUTCOME_UNKNOWN), "unknown"),
    ];
    let parts: Vec<_> = parts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    if parts.is_empty() {
        String::new()
    } else {
        format!(" (of these {})", parts.join(", "))
    }
}

/// Renders the report's last line, which counts the partitions by outcome.
pub(crate) fn summary(report: &Report, look: Look) -> String {
    let Counts {
        elected,
        not_needed,
        failed,
        skipped,
    } = report.counts();
    let election = report.election.name();
    let mut text = if report.rows.is_empty() {
        let reason = if report.has_exclusions {
            "no selected partition needs one"
        } else if report.visible_only {
            "no visible partition needs one"
        } else if report.is_all {
            "no partition needs one"
        } else {
            "no partition was listed"
        };
        format!("{election} election: {reason}")
    } else if report.dry_run {
        let failures = report.rows.iter().filter_map(Row::failure);
        let unknown = failures
            .filter(|failure| failure.prevents_forecast())
            .count();
        let failed = failed - unknown;
        let unknown = match unknown {
            0 => String::new(),
            count => format!(", {count} unknown"),
        };
        format!(
            "dry run of the {election} election, nothing was changed: \
             {elected} would be elected, {not_needed} not needed, {failed} would fail{unknown}"
        )
    } else {
        let without_response = without_response(report);
        format!(
            "{election} election: {elected} elected, {not_needed} not needed, {failed} failed{without_response}"
        )
    };
    if skipped > 0 {
        let _ = write!(
            text,
            ", {skipped} skipped (preferred replica down, out of sync or with a gap)"
        );
    }
    if report.interrupted {
        text.push_str("; interrupted before the end");
    }
    text += &report.caveats;
    let style = if failed > 0 || report.interrupted {
        Style::Bad
    } else {
        Style::Bold
    };
    closing(&text, style, look)
}

fn plain(row: &Row) -> String {
    let (result, code, name) = result_code_and_name(row);
    let line = format!(
        "topic={} partition={} result={result} error_code={} error_name={name} leader_before={} \
         leader_after={}",
        row.partition.topic,
        row.partition.partition,
        code.map_or("-".to_owned(), |code| code.to_string()),
        row.before.word(),
        row.after.word(),
    );
    format!("{}\n", printable(&line))
}

fn result_code_and_name(row: &Row) -> (&'static str, Option<i16>, &'static str) {
    match Failure::of(&row.outcome) {
        Some(failure) if row.is_skipped => ("skipped", failure.code, failure.name),
        Some(failure) => ("failed", failure.code, failure.name),
        None if row.outcome == Outcome::Changed => ("elected", Some(0), "NONE"),
        None => ("not_needed", Some(84), "ELECTION_NOT_NEEDED"),
    }
}

/// The top-level object of `--output json`, described in `docs/reference/klamm-elect.md`.
#[derive(Serialize)]
struct Document<'a> {
    election_type: &'static str,
    dry_run: bool,
    interrupted: bool,
    counts: Counts,
    partitions: Vec<PartitionDocument<'a>>,
    brokers: Option<&'a [BrokerRow]>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    admissions: &'a [AdmissionRow],
}

#[derive(Serialize)]
struct PartitionDocument<'a> {
    topic: &'a str,
    partition: i32,
    result: &'static str,
    error_code: Option<i16>,
    error_name: &'a str,
    error_message: Option<&'a str>,
    detail: Option<&'a str>,
    advice: Option<String>,
    leader_before: Option<i32>,
    leader_after: Option<i32>,
}

fn json(report: &Report) -> String {
    let partitions = report.rows.iter().map(|row| {
        let (result, error_code, error_name) = result_code_and_name(row);
        let failure = row.failure();
        PartitionDocument {
            topic: &row.partition.topic,
            partition: row.partition.partition.0,
            result,
            error_code,
            error_name,
            error_message: failure.and_then(|failure| failure.message),
            detail: row.detail.as_deref(),
            advice: failure.map(|_| command::complete(&advice(&row.outcome))),
            leader_before: row.before.id(),
            leader_after: row.after.id(),
        }
    });
    let document = Document {
        election_type: report.election.name(),
        dry_run: report.dry_run,
        interrupted: report.interrupted,
        counts: report.counts(),
        partitions: partitions.collect(),
        brokers: report.brokers.as_deref(),
        admissions: &report.admissions,
    };
    json_line(&document)
}

#[cfg(test)]
mod tests;
