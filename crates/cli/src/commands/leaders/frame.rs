//! The output of `klamm leaders --watch`. On a terminal, each report replaces the previous one. In
//! a pipe or file, reports are appended.

use std::time::{Duration, Instant};

use console::truncate_str;

use crate::ui::duration::Shown;
use crate::ui::errors::Problem;
use crate::ui::output::{Format, Output, WriteError};
use crate::ui::table::{Style, reflowed};

/// How often `--watch` updates the displayed age of its report.
pub(super) const TICK: Duration = Duration::from_secs(1);

const CLEAR_SCREEN: &str = "\x1b[2J";
const HOME: &str = "\x1b[H";
const CLEAR_LINE_REST: &str = "\x1b[K";
const CLEAR_BELOW: &str = "\x1b[J";

/// The `--watch` display, which shows the latest report and its age. It leaves the cursor visible,
/// so there is no terminal state to restore when the process is suspended or killed.
pub(super) struct Frame<'a> {
    out: &'a Output,
    format: Format,
    interval: Duration,
    report: String,
    updated_at: Instant,
    status: Status,
}

enum Status {
    Fresh,
    /// The current refresh is late, so the displayed report is marked as stale.
    Overdue,
    Failed(Problem),
}

impl<'a> Frame<'a> {
    /// Shows the first report.
    pub(super) fn start(
        out: &'a Output,
        format: Format,
        interval: Duration,
        report: String,
    ) -> Result<Self, WriteError> {
        match out.size() {
            Some(_) => out.results(CLEAR_SCREEN)?,
            None => out.results(&report)?,
        }
        let frame = Self {
            out,
            format,
            interval,
            report,
            updated_at: Instant::now(),
            status: Status::Fresh,
        };
        frame.redraw()?;
        Ok(frame)
    }

    /// Shows the result of a refresh. After a failure, the previous report stays on the screen.
    pub(super) fn update(&mut self, result: Result<String, Problem>) -> Result<(), WriteError> {
        if self.out.size().is_none() {
            match &result {
                Ok(report) if self.format == Format::Json => self.out.results(report)?,
                Ok(report) => self.out.results(&format_args!("\n{report}"))?,
                Err(problem) => self.out.problem(problem),
            }
        }
        match result {
            Ok(report) => {
                self.report = report;
                self.updated_at = Instant::now();
                self.status = Status::Fresh;
            }
            Err(problem) => self.status = Status::Failed(problem),
        }
        self.redraw()
    }

    /// Updates the report's displayed age, and marks the report as stale once a refresh is overdue.
    pub(super) fn tick(&mut self) -> Result<(), WriteError> {
        let age = self.updated_at.elapsed();
        if matches!(self.status, Status::Fresh) && age > self.interval + self.interval.max(TICK) {
            self.status = Status::Overdue;
            if self.out.size().is_none() {
                let age = age.as_secs();
                self.out
                    .warn(&format!("the last result is stale: no response for {age}s"));
            }
        }
        self.redraw()
    }

    fn redraw(&self) -> Result<(), WriteError> {
        let Some((width, height)) = self.out.size() else {
            return Ok(());
        };
        let caption = format!(
            "updated {}s ago, every {}; Ctrl-C to quit",
            self.updated_at.elapsed().as_secs(),
            Shown(self.interval)
        );
        let (style, header) = match &self.status {
            Status::Fresh => (Style::Dim, format!("klamm leaders: {caption}")),
            Status::Overdue => (Style::Bad, format!("STALE: {caption}")),
            Status::Failed(problem) => (Style::Bad, format!("STALE: {caption}\n{problem}")),
        };
        let header = style.paint(&reflowed(&header, width), self.out.look());
        self.out
            .results(&screen(&header, &self.report, width, height))
    }
}

/// Renders `header` and `report` with escape sequences that redraw the terminal without flicker. If
/// the report is taller than the terminal, table rows are omitted so that its last paragraph, the
/// totals, stays visible.
fn screen(header: &str, report: &str, width: usize, height: usize) -> String {
    let note;
    let mut lines: Vec<&str> = header.lines().chain([""]).chain(report.lines()).collect();
    // The last row stays empty, so that the terminal does not scroll.
    let rows = height.saturating_sub(1).max(1);
    if lines.len() > rows {
        let totals = report
            .rsplit_once("\n\n")
            .map_or(0, |(_, totals)| totals.lines().count())
            .min(rows - 1);
        let omitted = rows - 1 - totals..lines.len() - totals;
        note = format!("({} more lines: enlarge the terminal)", omitted.len());
        lines.splice(omitted, [note.as_str()]);
    }
    let mut out = HOME.to_owned();
    for line in lines {
        out.extend([&*truncate_str(line, width, "…"), CLEAR_LINE_REST, "\r\n"]);
    }
    out + CLEAR_BELOW
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaders_watch_mode_overwrites_the_previous_screen_line_by_line() {
        assert_eq!(
            screen("header", "one\n", 4, 24),
            "\x1b[Hhea…\x1b[K\r\n\x1b[K\r\none\x1b[K\r\n\x1b[J"
        );
    }

    #[test]
    fn leaders_report_is_truncated_to_the_terminal_height_but_keeps_its_totals() {
        let report = "row\n".repeat(50) + "\nwrapped\ntotals\n";
        for height in 0..=55 {
            let screen = screen("header", &report, 80, height);
            assert_eq!(screen.matches("\r\n").count(), height.max(2) - 1);
            assert!(screen.contains("more lines"));
            assert_eq!(screen.contains("wrapped"), height >= 4);
        }
    }
}
