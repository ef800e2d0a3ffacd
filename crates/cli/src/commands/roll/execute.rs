//! Runs the steps of a confirmed roll, and reports how it has ended.

use std::collections::BTreeSet;
use std::path::Path;

use klamm_client::Admin;
use klamm_client::leadership::{
    LeadershipError, Roll, RollFile, RollPart, StopCause, ViewOptions, read_view,
};
use klamm_plan::{BrokerId, Expectation};

use super::advice::{Advisor, extent};
use super::args::RollArgs;
use super::progress::Progress;
use super::report::Report;
use super::shell::Shell;
use super::variables::explained;
use super::{changes, lost_plan};
use crate::connect::add_fallback_server;
use crate::engines::leadership::{Trials, conclude, execution_problem, save_problem};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Format, Output, show};

const INCOMPLETE: &str = "the roll is incomplete";

pub(super) async fn run(
    advisor: &Advisor<'_>,
    roll: &mut Roll<'_>,
    path: &Path,
    mut file: RollFile,
    interrupt: &mut Interrupt,
    out: &Output,
) -> Result<Exit, Problem> {
    let args = advisor.args;
    let trials = Trials::new(out);
    let mut progress = Progress::new(&trials, out);
    let restarted = restart_nodes(args, roll, &mut file, &mut progress);
    let result = trials.race(advisor.admin, interrupt, restarted).await;

    let mut report = Report::new(roll.current_plan(), &progress.steps, false);
    report.differing = progress.differing;
    report.add_gaps(roll.gaps());
    report.interrupted = result.is_err();
    report.completed = matches!(result, Ok(Ok(()))).then(|| args.part());
    if matches!(report.completed, Some(RollPart::Whole | RollPart::After(_))) {
        match read_drains(advisor.admin, interrupt).await {
            Ok(drained) => report.still_drained = drained,
            Err(cause) => out.note(&format!("not verified: that no broker is drained: {cause}")),
        }
    }
    let shown = show_report(&report, args.output, out);
    warn_about_changes(args, roll, out);

    // A bad change may take down every node that has it.
    let changed = roll.nodes().iter().filter(|node| node.is_touched());
    add_fallback_server(roll.view(), &changed.map(|node| node.id).collect());

    let result = match result {
        Ok(Ok(())) => Ok(Exit::Done),
        Ok(Err(error)) => Err(explain_stop(advisor, roll, path, error, interrupt).await),
        Err(by) => {
            let problem = Problem::interrupted(by, format!("{INCOMPLETE}; {}", extent(roll)));
            Err(advisor.interrupted(problem, roll))
        }
    };
    conclude(result, shown, out)
}

/// Runs the roll with the user's commands.
async fn restart_nodes(
    args: &RollArgs,
    roll: &mut Roll<'_>,
    file: &mut RollFile,
    progress: &mut Progress<'_>,
) -> Result<(), LeadershipError> {
    let shell = Shell::new(args.parallel.get() == 1);
    let restart = |node: &_| {
        let command = args.restart.as_deref();
        shell.restart(command.expect("a whole roll requires --restart"), node)
    };
    let verify = |node: &_| shell.verify(args.verify.as_deref(), node);
    let notify = |event| progress.update(event);

    roll.run_verified(file, restart, verify, notify).await
}

/// Returns the brokers that appear drained now. The roll's own view is older than its restores.
async fn read_drains(
    admin: &Admin,
    interrupt: &mut Interrupt,
) -> Result<BTreeSet<BrokerId>, String> {
    let mut options = ViewOptions::default();
    options.replication = false;

    // The roll has succeeded, so a signal ends only this read.
    match interrupt.race(read_view(admin, options)).await {
        Ok(Ok(view)) => Ok(view.drained_to_report()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("the read was interrupted".to_owned()),
    }
}

/// For machine-readable formats, the caveats go to standard error.
fn show_report(report: &Report<'_>, format: Format, out: &Output) -> Result<(), Problem> {
    let shown = show(&report.render(format, out.look()), out);
    if format != Format::Table
        && let Some(caveats) = report.caveats().strip_prefix("; ")
    {
        out.talk(&format!("roll: {caveats}"));
    }
    shown
}

fn warn_about_changes(args: &RollArgs, roll: &Roll<'_>, out: &Output) {
    for name in roll.removed_listeners() {
        out.warn(&format!("this roll has removed listener {name}"));
    }

    // A pattern may cover more than the operator had in mind.
    let has_pattern = args.expect.iter().any(Expectation::is_pattern);
    if has_pattern && let Some(hazards) = changes::hazards(roll.current_plan()) {
        out.warn(&hazards);
    }
}

async fn explain_stop(
    advisor: &Advisor<'_>,
    roll: &Roll<'_>,
    path: &Path,
    error: LeadershipError,
    interrupt: &mut Interrupt,
) -> Problem {
    let has_lost_plan = roll.stop_cause() == Some(&StopCause::LostPlan);
    match error {
        LeadershipError::Roll { node, cause } if has_lost_plan => {
            lost_plan::problem(advisor.args, node, &cause)
        }
        LeadershipError::Roll { node, cause } => {
            let problem = interrupt.race(advisor.stopped(roll, node, &cause)).await;
            problem.unwrap_or_else(|by| Problem::interrupted(by, INCOMPLETE).because(cause))
        }
        LeadershipError::Journal(error) => save_problem(path, &error),
        error => {
            let what = format!("{INCOMPLETE}; {}", extent(roll));
            execution_problem(&what, "remove the cause, and choose one command:", error)
                .commands(explained(advisor.continuations(roll)))
        }
    }
}
