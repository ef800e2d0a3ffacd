//! The progress and the output of `klamm roll`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use klamm_client::leadership::{RollEvent, WaitReason};
use klamm_plan::{BrokerId, RollNode, RollState};
use serde::Serialize;

use crate::ui::escape::json_line;
use crate::ui::output::{Format, Output};
use crate::ui::table::{Align, Look, Style, Table, closing, first_rows, plural, printable, word};
use crate::ui::unverified;

/// How long a wait lasts before it is reported, and again.
const FIRST_REPORT: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

/// A node that is not in sync after this long may have failed to start.
const SLOW_START: Duration = Duration::from_secs(60);

/// Prints a line for each event. Nothing is redrawn, because the restart command prints too.
pub(super) struct Progress<'a> {
    out: &'a Output,
    /// The steps that this run has begun.
    pub(super) steps: Vec<BTreeSet<BrokerId>>,
    warned: BTreeSet<String>,
    next_report: Instant,
    phase_started: Instant,
    /// The reason of the latest wait in this phase of a step.
    waiting_for: Option<WaitReason>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(out: &'a Output) -> Self {
        Self {
            out,
            steps: Vec::new(),
            warned: BTreeSet::new(),
            next_report: Instant::now(),
            phase_started: Instant::now(),
            waiting_for: None,
        }
    }

    pub(super) fn update(&mut self, event: RollEvent) {
        let is_due = Instant::now() >= self.next_report;
        let (line, pause) = match event {
            RollEvent::Restarting(step) => {
                let nodes = Vec::from_iter(step.iter().map(|id| format!("node {id}"))).join(", ");
                self.steps.push(step);
                let number = self.steps.len();
                (format!("step {number}: restarting {nodes}"), FIRST_REPORT)
            }
            RollEvent::Draining(brokers) => {
                let names = Vec::from_iter(brokers.iter().map(|id| format!("broker {id}")));
                (format!("draining {}", names.join(", ")), FIRST_REPORT)
            }
            RollEvent::Restarted(id) => (format!("  node {id} has stopped"), FIRST_REPORT),
            RollEvent::Finished(id) => (format!("  node {id} is back in sync"), FIRST_REPORT),
            RollEvent::Electing { done: 0, total } => (
                format!(
                    "  returning the leadership of {}",
                    plural(total, "partition")
                ),
                FIRST_REPORT,
            ),
            RollEvent::Electing { done, total } if is_due => (
                format!("  {done} of {total} leaders elected"),
                REPORT_INTERVAL,
            ),
            RollEvent::WaitingFor(wait) if wait.reason == WaitReason::Reading && !is_due => return,
            RollEvent::WaitingFor(wait) => {
                // A setback may last for only one check.
                let previous = self.waiting_for.replace(wait.reason);
                let is_new =
                    previous.map_or(wait.reason == WaitReason::Degraded, |it| it != wait.reason);
                if is_due || is_new {
                    let is_overdue = self.phase_started.elapsed() > SLOW_START;
                    let hint = match wait.reason {
                        WaitReason::NotInSync if is_overdue => {
                            "; read its log, and press Ctrl-C to correct or revert the change"
                        }
                        WaitReason::NoSuccessor => "; --exclude-topic accepts this risk",
                        _ => "",
                    };
                    self.out
                        .talk(&format!("  waiting: {}{hint}", printable(&wait.detail)));
                    self.next_report = Instant::now() + REPORT_INTERVAL;
                }
                return;
            }
            RollEvent::ForeignRestart(id) => {
                return self.out.warn(&format!(
                    "node {id} has returned, but this roll did not restart it; make sure that no \
                     other roll is running"
                ));
            }
            RollEvent::Unverified(item) if self.warned.insert(item.subject.clone()) => {
                return unverified::warn(&[item], self.out);
            }
            RollEvent::Inconclusive(item) if self.warned.insert(item.subject.clone()) => {
                return self
                    .out
                    .talk(&printable(&format!("  note: not verified: {item}")));
            }
            _ => return,
        };
        self.out.talk(&line);
        self.phase_started = Instant::now();
        (self.next_report, self.waiting_for) = (Instant::now() + pause, None);
    }
}

#[derive(Serialize)]
pub(super) struct Report<'a> {
    dry_run: bool,
    pub(super) interrupted: bool,
    steps: usize,
    nodes: Vec<Row<'a>>,
}

#[derive(Serialize)]
struct Row<'a> {
    node: i32,
    roles: &'static str,
    host: Option<&'a str>,
    rack: Option<&'a str>,
    /// The step of this run, from 1.
    step: Option<usize>,
    state: &'static str,
    failure: Option<&'a str>,
}

impl<'a> Report<'a> {
    pub(super) fn new(nodes: &'a [RollNode], steps: &[BTreeSet<BrokerId>], dry_run: bool) -> Self {
        let mut rows = Vec::from_iter(nodes.iter().map(|node| Row {
            node: node.id.0,
            roles: node.roles(),
            host: node.host.as_deref(),
            rack: node.rack.as_deref(),
            step: (steps.iter().position(|step| step.contains(&node.id))).map(|index| index + 1),
            state: node.state.name(),
            failure: node.failure.as_deref(),
        }));
        // The nodes of earlier runs come first, and those that this run has not reached last.
        let is_pending = |row: &Row<'_>| row.state == RollState::Pending.name();
        rows.sort_by_key(|row| (is_pending(row), row.step));
        Self {
            dry_run,
            interrupted: false,
            steps: steps.len(),
            nodes: rows,
        }
    }

    pub(super) fn render(&self, format: Format, look: Look) -> String {
        match format {
            Format::Json => json_line(self),
            Format::Plain => self.nodes.iter().map(Row::plain).collect(),
            Format::Table => format!("{}\n{}", self.table(look), self.totals(look)),
        }
    }

    fn table(&self, look: Look) -> String {
        let mut table = Table::new(&[
            ("STEP", Align::Right),
            ("NODE", Align::Right),
            ("ROLES", Align::Left),
            ("HOST", Align::Text),
            ("RACK", Align::Text),
            ("STATE", Align::Left),
        ]);
        for row in &self.nodes {
            table.row(vec![
                row.step().into(),
                row.node.into(),
                row.roles.into(),
                row.host.unwrap_or("-").into(),
                row.rack.unwrap_or("-").into(),
                match row.failure {
                    Some(_) => format!("{} (failed)", row.state).into(),
                    None => row.state.into(),
                },
            ]);
        }
        first_rows(table.render(look), look)
    }

    fn totals(&self, look: Look) -> String {
        let count = |holds: fn(&&Row<'_>) -> bool| self.nodes.iter().filter(holds).count();
        if self.dry_run {
            let nodes = plural(count(|row| row.step.is_some()), "node");
            let text = format!(
                "{nodes} would be restarted in {}",
                plural(self.steps, "step")
            );
            return closing(&text, Style::Bold, look);
        }
        let finished = count(|row| row.state == RollState::Finished.name());
        let style = [Style::Bad, Style::Bold][usize::from(finished == self.nodes.len())];
        let nodes = plural(self.nodes.len(), "node");
        let verb = ["finished", "restarted"][usize::from(finished == self.nodes.len())];
        let mut text = format!("roll: {finished} of {nodes} {verb}");
        let is_earlier =
            |row: &&Row<'_>| row.state == RollState::Finished.name() && row.step.is_none();
        if let earlier @ 1.. = count(is_earlier) {
            text += &format!(", {earlier} of them by an earlier run");
        }
        closing(&text, style, look)
    }
}

impl Row<'_> {
    fn step(&self) -> String {
        self.step.map_or("-".to_owned(), |step| step.to_string())
    }

    fn plain(&self) -> String {
        format!(
            "node={} roles={} host={} rack={} step={} state={}\n",
            self.node,
            self.roles,
            word(self.host.unwrap_or("-")),
            word(self.rack.unwrap_or("none")),
            self.step(),
            self.state
        )
    }
}
