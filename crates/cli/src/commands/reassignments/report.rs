//! Renders reassignments. `docs/reference/klamm-reassignments.md` specifies the formats.

use std::collections::BTreeSet;

use klamm_plan::advice::ReassignmentTraces;
use serde::Serialize;

use super::MAX_NAMED;
use super::cancel::CancelStatus;
use super::dir_moves::{self, DirMoveRow};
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
    #[serde(rename = "log_dir_moves")]
    pub(super) dir_moves: Vec<DirMoveRow>,
    pub(super) unverified: Vec<String>,
}

impl Report {
    pub(super) fn has_pending(&self) -> bool {
        self.count(&CancelStatus::Pending) > 0
    }

    /// Counts the reassignments and the moves between log directories.
    pub(super) fn total(&self) -> usize {
        self.rows.len() + self.dir_moves.len()
    }

    /// Counts those that have this status.
    pub(super) fn count(&self, status: &CancelStatus) -> usize {
        let rows = self.rows.iter().map(|row| &row.status);
        let dir_moves = self.dir_moves.iter().map(|row| &row.status);
        let statuses = rows.chain(dir_moves).flatten();
        statuses.filter(|&found| found == status).count()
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
            Format::Plain => {
                let dir_moves = self.dir_moves.iter().map(DirMoveRow::plain);
                self.rows.iter().map(plain).chain(dir_moves).collect()
            }
        };
        let shown = show(&text, out);
        out.talk(self.summary(out.talk_look()).trim_end());
        shown
    }

    pub(super) fn table(&self, look: Look) -> String {
        let mut sections = Vec::new();
        if !self.rows.is_empty() {
            sections.push(self.reassignments_table(look));
        }
        if !self.dir_moves.is_empty() {
            sections.push(dir_moves::table(&self.dir_moves, self.dry_run, look));
        }
        sections.push(self.summary(look));
        sections.join("\n")
    }

    fn reassignments_table(&self, look: Look) -> String {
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
        first_rows(table.render(look), look)
    }

    fn state(&self, row: &Progress) -> Cell {
        match (&row.status, &row.stuck) {
            (None, None) if row.original.is_none() => "hidden from this user".to_owned().into(),
            (None, None) if row.is_copied => "waits for --execute".to_owned().into(),
            (status, stuck) => state(status.as_ref(), stuck.as_deref(), self.dry_run),
        }
    }

    fn summary(&self, look: Look) -> String {
        let reassignments = plural(self.rows.len(), "reassignment");
        let dir_moves = plural(self.dir_moves.len(), "move") + " between log directories";
        let total = match (self.rows.len(), self.dir_moves.len()) {
            (_, 0) => reassignments,
            (0, _) => dir_moves,
            _ => format!(
                "{} reassignments and moves between log directories",
                self.total()
            ),
        };

        let mut text = String::new();
        let rows = self
            .rows
            .iter()
            .map(|row| (row.id().to_string(), &row.status));
        let dir_moves = self.dir_moves.iter().map(|row| (row.name(), &row.status));
        for (name, status) in rows.chain(dir_moves) {
            if let Some((result, Some(detail))) = status.as_ref().map(describe) {
                let line = format!("{name} {result}: {detail}");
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
        let count = |status| self.count(&status);
        let may_be_unfinished = !self.unstarted.is_empty() || self.traces.is_some();
        let line = if self.total() == 0 && may_be_unfinished {
            "no reassignment is running".to_owned()
        } else if self.total() == 0 {
            "no reassignments found".to_owned()
        } else if self.dry_run {
            format!("would cancel {} of {total}", count(CancelStatus::Pending))
        } else if self.cancel {
            format!("cancelled {} of {total}", count(CancelStatus::Cancelled))
        } else {
            let stuck_rows = self.rows.iter().filter(|row| row.stuck.is_some());
            let stuck_moves = self.dir_moves.iter().filter(|row| row.stuck.is_some());
            format!(
                "{total}, {} stuck",
                stuck_rows.count() + stuck_moves.count()
            )
        };
        text + &closing(&line, Style::Bold, look)
    }
}

pub(super) fn state(status: Option<&CancelStatus>, stuck: Option<&str>, dry_run: bool) -> Cell {
    match (status, stuck) {
        (None, None) => "running".to_owned().into(),
        (None, Some(cause)) => Cell::new(format!("stuck: {cause}"), Style::Bad),
        (Some(CancelStatus::Pending), _) if dry_run => Cell::new("would cancel", Style::Good),
        (Some(CancelStatus::Cancelled), _) => Cell::new("cancelled", Style::Good),
        (Some(status), _) => Cell::new(describe(status).0, Style::Bad),
    }
}

/// Returns a status's name and its reason, if it has one.
pub(super) fn describe(status: &CancelStatus) -> (&'static str, Option<&str>) {
    match status {
        CancelStatus::Pending => ("pending", None),
        CancelStatus::Skipped(reason) => ("skipped", Some(reason)),
        CancelStatus::Failed(reason) => ("failed", Some(reason)),
        CancelStatus::Unknown => ("unknown", None),
        CancelStatus::Cancelled => ("cancelled", None),
    }
}

fn copied(new: &NewReplica, leader_bytes: Option<u64>) -> String {
    let amount = match (new.in_sync, new.bytes) {
        (Some(true), _) => "in sync".to_owned(),
        (_, Some(bytes)) => portion(bytes, leader_bytes),
        (_, None) => "-".to_owned(),
    };
    format!("{}: {amount}", new.broker)
}

/// Compares an incomplete copy with its source.
pub(super) fn portion(bytes: u64, source_bytes: Option<u64>) -> String {
    let Some(total @ 1..) = source_bytes else {
        return size(bytes);
    };
    // Retention and compaction can leave the source smaller than the copy.
    let percent = (bytes.saturating_mul(100) / total).min(99);
    format!("{percent}% of {}", size(total))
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
    use klamm_plan::{BrokerId, DirMove, LogDir};

    use super::*;

    #[test]
    fn move_between_log_directories_is_listed_in_every_format() {
        let mut dirs = [LogDir::default(), LogDir::default()];
        (dirs[0].path, dirs[1].path) = ("/a".to_owned(), "/b".to_owned());
        dirs[0].replicas.insert(("t".into(), 0), 400);
        dirs[1].future_replicas.insert(("t".into(), 0), 100);
        let moves = DirMove::running(BrokerId(1), &dirs);
        let report = Report {
            cluster_id: String::new(),
            unstarted: BTreeSet::new(),
            traces: None,
            cancel: false,
            dry_run: false,
            rows: Vec::new(),
            dir_moves: moves.map(DirMoveRow::new).collect(),
            unverified: Vec::new(),
        };

        let table = report.table(Look::default());
        for text in [
            "/a -> /b",
            "25% of 400 B",
            "1 move between log directories, 0 stuck",
        ] {
            assert!(table.contains(text), "{table}");
        }
        let plain = report.dir_moves[0].plain();
        assert!(plain.contains("broker=1 source=/a destination=/b copied_bytes=100"));
        assert!(json_line(&report).contains(r#""log_dir_moves":[{"topic":"t""#));
    }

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
