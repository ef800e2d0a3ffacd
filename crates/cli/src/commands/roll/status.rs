//! `klamm roll --status`, which reads only the plan file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jiff::Timestamp;
use klamm_client::leadership::{PlanFileError, RollFile};
use klamm_plan::{RollPhase, RollPlan, RollState};
use serde::Serialize;

use super::advice::named;
use super::progress::time_left;
use super::report::Report;
use crate::engines::leadership::open_problem;
use crate::ui::errors::Problem;
use crate::ui::escape::json_line;
use crate::ui::exit::Exit;
use crate::ui::output::{Format, Output, show};
use crate::ui::table::{Look, Style, closing, plural, printable};

#[derive(Serialize)]
struct Status<'a> {
    status: &'static str,
    updated_at: Option<Timestamp>,
    remaining_seconds: Option<u64>,
    #[serde(flatten)]
    report: Report<'a>,
}

pub(super) fn run(path: &Path, format: Format, out: &Output) -> Result<Exit, Problem> {
    let unreadable = |error: PlanFileError| open_problem(path, &error);
    // In the other order, a roll that finishes in between would appear to have stopped.
    let is_running = RollFile::is_in_use(path).map_err(unreadable)?;
    let plan = RollFile::read(path).map_err(unreadable)?;
    let mut steps = BTreeMap::<_, BTreeSet<_>>::new();
    for node in plan
        .nodes
        .iter()
        .filter(|it| it.phase() > RollPhase::Waiting)
    {
        if let Some(step) = node.step {
            steps.entry(step).or_default().insert(node.id);
        }
    }
    let status = Status {
        status: if is_running {
            "running"
        } else {
            idle_status(&plan)
        },
        updated_at: modified_at(path),
        remaining_seconds: plan.progress().remaining.map(|it| it.as_secs()),
        report: Report::new(&plan, &Vec::from_iter(steps.into_values()), false),
    };
    let text = match format {
        Format::Json => json_line(&status),
        Format::Plain => status.report.render(format, out.look()),
        Format::Table => status.describe(&plan, out.look()),
    };
    show(&text, out).map(|()| Exit::Done)
}

/// Returns the status of a roll that no process is running.
fn idle_status(plan: &RollPlan) -> &'static str {
    let mut stopping = plan.in_state(RollState::Restarting);
    if plan.finished_at_ms().is_some() {
        "finished"
    } else if stopping.any(|it| it.external.is_some() && it.failure.is_none()) {
        "awaiting_restart"
    } else {
        "stopped"
    }
}

fn modified_at(path: &Path) -> Option<Timestamp> {
    let time = Timestamp::try_from(path.metadata().ok()?.modified().ok()?).ok()?;
    Timestamp::from_second(time.as_second()).ok()
}

impl Status<'_> {
    fn describe(&self, plan: &RollPlan, look: Look) -> String {
        let mut lines = Vec::from_iter(plan.unverified().map(|it| format!("not verified: {it}")));
        for node in &plan.nodes {
            lines.extend(
                node.failure
                    .iter()
                    .map(|it| format!("node {} failed: {it}", node.id)),
            );
        }
        if !plan.drained().is_empty() {
            lines.push(format!("drained: {}", named(&plan.drained())));
        }
        lines.extend(self.updated_at.map(|it| format!("last progress: {it}")));
        let totals = format!(
            "{}: {} of {} finished{}",
            self.status.replace('_', " "),
            plan.in_state(RollState::Finished).count(),
            plural(plan.nodes.len(), "node"),
            time_left(plan.progress())
        );
        let lines = String::from_iter(lines.iter().map(|it| format!("{}\n", printable(it))));
        format!(
            "{}\n{}{lines}{}",
            self.report.table(look, true),
            self.report.changes,
            closing(&totals, Style::Bold, look)
        )
    }
}
