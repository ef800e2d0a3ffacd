//! Renders reassignments. `docs/reference/klamm-reassignments.md` specifies the formats.

use std::collections::BTreeSet;

use klamm_plan::advice::ReassignmentTraces;
use serde::Serialize;

use super::MAX_NAMED;
use super::cancel::CancelStatus;
use super::progress::{NewReplica, Progress};
use crate::ui::errors::Problem;
use crate::ui::escape::json_line;
use crate::ui::number::size;
use crate::ui::output::{Format, Output, show};
use crate::ui::table::{
    Align, Cell, Look, Style, Table, abridged, closing, first_rows, plural, printable, word,
};
use crate::ui::unfinished;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    #[serde(skip)]
    pub(super) cluster_id: String,
    /// The selected topics with partitions that `--execute` has yet to start. Those have no rows.
    #[serde(skip)]
    pub(super) unstarted: BTreeSet<String>,
    /// What the cluster shows of an unfinished run whose journal is elsewhere.
    #[serde(skip)]
    pub(super) traces: Option<ReassignmentTraces>,
    pub(super) cancel: bool,
    pub(super) dry_run: bool,
    #[serde(rename = "reassignments")]
    pub(super) rows: Vec<Progress>,
    pub(super) unverified: Vec<String>,
}

impl Report {
    pub(super) fn has_pending(&self) -> bool {
        self.count(|row| row.status == Some(CancelStatus::Pending)) > 0
    }

    /// Prints the report. For machine-readable formats, the summary goes to standard error.
    pub(super) fn show(&self, format: Format, out: &Output) -> Result<(), Problem> {
        if let Some(traces) = &self.traces {
            let advice = unfinished::continue_elsewhere(&BTreeSet::new());
            out.warn(&format!("{}; {advice}", unfinished::describe(traces)));
        }

        let text = match format {
            Format::Table => return show(&self.table(out.look()), out),
            Format::Json => json_line(self),
            Format::Plain => self.rows.iter().map(plain).collect(),
        };
        let shown = show(&text, out);
        out.talk(self.summary(out.talk_look()).trim_end());
        shown
    }

    pub(super) fn table(&self, look: Look) -> String {
        if self.rows.is_empty() {
            return self.summary(look);
        }
        let mut table = Table::new(&[
            ("PARTITION", Align::Text),
            ("REPLICAS", Align::Left),
            ("COPIED", Align::Left),
            ("STATE", Align::Left),
        ]);
        for row in &self.rows {
            let copied = row.adding.iter().map(|new| copied(new, row.leader_bytes));
            let (original, target) = (list(row.original.as_deref()), list(row.target.as_deref()));
            table.row(vec![
                row.id().to_string().into(),
                format!("{original} -> {target}").into(),
                Vec::from_iter(copied).join(", ").into(),
                self.state(row),
            ]);
        }
        let table = first_rows(table.render(look), look);
        format!("{table}\n{}", self.summary(look))
    }

    fn state(&self, row: &Progress) -> Cell {
        match (&row.status, &row.stuck) {
            (None, None) if row.original.is_none() => "hidden from this user".to_owned().into(),
            (None, None) if row.is_copied => "waits for --execute".to_owned().into(),
            (None, None) => "running".to_owned().into(),
            (None, Some(cause)) => Cell::new(format!("stuck: {cause}"), Style::Bad),
            (Some(CancelStatus::Pending), _) if self.dry_run => {
                Cell::new("would cancel", Style::Good)
            }
            (Some(CancelStatus::Cancelled), _) => Cell::new("cancelled", Style::Good),
            (Some(status), _) => Cell::new(describe(status).0, Style::Bad),
        }
    }

    fn summary(&self, look: Look) -> String {
        let total = plural(self.rows.len(), "reassignment");
        let mut text = String::new();
        for row in &self.rows {
            if let Some((result, Some(detail))) = row.status.as_ref().map(describe) {
                let line = format!("{} {result}: {detail}", row.id());
                text += &closing(&printable(&line), Style::Bad, look);
            }
        }
        if !self.unstarted.is_empty() {
            let what = match self.cancel {
                true => "the cancellation includes the unstarted partitions of",
                false => "--execute has unstarted partitions in",
            };
            let line = format!("{what} {}", abridged(&self.unstarted, MAX_NAMED));
            text += &closing(&printable(&line), Style::Bold, look);
        }
        let count = |status| self.count(|row| row.status.as_ref() == Some(&status));
        let may_be_unfinished = !self.unstarted.is_empty() || self.traces.is_some();
        let line = if self.rows.is_empty() && may_be_unfinished {
            "no reassignment is running".to_owned()
        } else if self.rows.is_empty() {
            "no reassignments found".to_owned()
        } else if self.dry_run {
            format!("would cancel {} of {total}", count(CancelStatus::Pending))
        } else if self.cancel {
            format!("cancelled {} of {total}", count(CancelStatus::Cancelled))
        } else {
            format!("{total}, {} stuck", self.count(|row| row.stuck.is_some()))
        };
        text + &closing(&line, Style::Bold, look)
    }

    fn count(&self, condition: impl Fn(&Progress) -> bool) -> usize {
        self.rows.iter().filter(|row| condition(row)).count()
    }
}

/// Returns a status's name and its reason, if it has one.
fn describe(status: &CancelStatus) -> (&'static str, Option<&str>) {
    match status {
        CancelStatus::Pending => ("pending", None),
        CancelStatus::Skipped(reason) => ("skipped", Some(reason)),
        CancelStatus::Failed(reason) => ("failed", Some(reason)),
        CancelStatus::Unknown => ("unknown", None),
        CancelStatus::Cancelled => ("cancelled", None),
    }
}

fn copied(new: &NewReplica, leader_bytes: Option<u64>) -> String {
    let amount = match (new.in_sync, new.bytes, leader_bytes) {
        (Some(true), ..) => "in sync".to_owned(),
        (_, Some(bytes), Some(total @ 1..)) => {
            // Retention and compaction can leave the leader's log smaller than an incomplete copy.
            let percent = (bytes.saturating_mul(100) / total).min(99);
            format!("{percent}% of {}", size(total))
        }
        (_, Some(bytes), _) => size(bytes),
        (_, None, _) => "-".to_owned(),
    };
    format!("{}: {amount}", new.broker)
}

fn plain(row: &Progress) -> String {
    let number = |bytes: Option<u64>| bytes.map_or("-".to_owned(), |bytes| bytes.to_string());
    let adding = Vec::from_iter(row.adding.iter().map(|new| new.broker));
    let copied = Vec::from_iter(row.adding.iter().map(|new| number(new.bytes)));
    format!(
        "topic={} partition={} original={} target={} adding={} removing={} copied_bytes={} \
         leader_bytes={} stuck={} result={}\n",
        word(&row.topic),
        row.partition,
        list(row.original.as_deref()),
        list(row.target.as_deref()),
        list(Some(&adding)),
        list(Some(&row.removing)),
        list(Some(&copied)),
        number(row.leader_bytes),
        row.stuck.is_some(),
        row.status.as_ref().map_or("-", |status| describe(status).0),
    )
}

pub(super) fn list(values: Option<&[impl ToString]>) -> String {
    match values {
        None => "-".to_owned(),
        Some([]) => "none".to_owned(),
        Some(values) => Vec::from_iter(values.iter().map(ToString::to_string)).join(","),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reassignment_progress_stays_below_100_percent_until_the_replica_joins_the_isr() {
        let shown = |bytes, in_sync, total| {
            let (broker, in_sync) = (4, Some(in_sync));
            copied(
                &NewReplica {
                    broker,
                    bytes,
                    in_sync,
                },
                total,
            )
        };
        assert_eq!(
            shown(Some(1 << 29), false, Some(3 << 29)),
            "4: 33% of 1.5 GiB"
        );
        assert_eq!(shown(Some(900), false, Some(800)), "4: 99% of 800 B");
        assert_eq!(shown(Some(0), false, Some(0)), "4: 0 B");
        assert_eq!(shown(None, false, Some(1)), "4: -");
        assert_eq!(shown(Some(1), true, Some(2)), "4: in sync");
    }
}
