//! `klamm reassignments --cancel`: shows the results of the library's cancellation.

use std::path::PathBuf;

use klamm_client::leadership::{
    CancelError, CancelOptions, CancelResult, CancelRun, CancelSelection, CancelShortfall,
    JournalUse, LeadershipError,
};
use klamm_client::{Admin, ClientError, ErrorCode};
use serde::Serialize;

use super::progress::Progress;
use super::report::Report;
use super::{ReassignmentsArgs, journal};
use crate::connect::client_problem;
use crate::engines::leadership::not_authorized;
use crate::engines::reassignment::COMMAND;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::Output;
use crate::ui::progress::reading;
use crate::ui::saved_drains;
use crate::ui::state::journal_problem;

pub(super) const LIST_AGAIN: &str = "run 'klamm reassignments' to see which are still running";

/// A [`CancelResult`] as the reports show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "result", content = "detail", rename_all = "snake_case")]
pub(super) enum CancelStatus {
    Pending,
    Skipped(String),
    Failed(String),
    Unknown,
    Cancelled,
}

impl From<&CancelResult> for CancelStatus {
    fn from(result: &CancelResult) -> Self {
        match result {
            CancelResult::Pending => Self::Pending,
            CancelResult::Skipped(cause) => Self::Skipped(cause.clone()),
            CancelResult::Failed(error) if error.code == ErrorCode::NO_REASSIGNMENT_IN_PROGRESS => {
                Self::Failed("the reassignment ended before the request arrived".to_owned())
            }
            CancelResult::Failed(error) => Self::Failed(error.to_string()),
            CancelResult::NotReverted(cause) => Self::Failed(cause.clone()),
            CancelResult::Cancelled => Self::Cancelled,
            _ => Self::Unknown,
        }
    }
}

pub(super) fn options(args: &ReassignmentsArgs) -> CancelOptions {
    let mut options = CancelOptions::default();
    options.overrides = args.overrides.overrides();
    options.drain_files = saved_drains::files();
    options
}

/// Selects what `report` lists.
pub(super) fn select(report: &Report) -> CancelSelection {
    let mut selection = CancelSelection::default();
    selection.partitions = report.rows.iter().map(Progress::key).collect();
    selection.dir_moves = report
        .dir_moves
        .iter()
        .map(|row| row.dir_move.clone())
        .collect();
    selection.unstarted_topics.clone_from(&report.unstarted);
    selection
}

/// Copies the results of `run` into `report`.
pub(super) fn record(report: &mut Report, run: &CancelRun<'_>) {
    let results = run.partition_results();
    for row in &mut report.rows {
        row.status = Some(match &results[&row.key()] {
            CancelResult::Skipped(cause) if row.is_offline => {
                CancelStatus::Skipped(format!("{cause}; run 'klamm recover'"))
            }
            result => result.into(),
        });
    }

    for row in &mut report.dir_moves {
        let result = &run.dir_results()[&row.dir_move.replica()];
        row.status = Some(result.into());
    }
}

/// Executes a confirmed `run`, and shows its `report` however it ends.
pub(super) async fn execute(
    admin: &Admin,
    mut run: CancelRun<'_>,
    mut report: Report,
    args: &ReassignmentsArgs,
    interrupt: &mut Interrupt,
    out: &Output,
) -> Result<Exit, Problem> {
    let path = journal::path(args, &report.cluster_id);
    let execution = reading(admin, out, run.execute(path.as_deref().ok()));
    let result = Box::pin(interrupt.race(execution)).await;

    for warning in run.warnings() {
        out.warn(warning);
    }
    match (&result, &args.journal) {
        (Ok(Ok(JournalUse::Absent)), Some(named)) => out.warn(&format!(
            "{} does not exist, so this run restores no config",
            named.display()
        )),
        (Ok(Ok(JournalUse::Locked)), _) => {
            out.note("the running --execute restores the configs that it changed");
        }
        _ => {}
    }

    report.dry_run = false;
    record(&mut report, &run);
    let shown = report.show(args.output, out);

    let interrupted =
        |by| Problem::interrupted(by, "the cancellation is incomplete").next("repeat this command");
    if let Err(error) = result.map_err(interrupted)? {
        return Err(problem(error, path));
    }

    if let Some(reassigner) = run.reassigner() {
        let configs = reassigner.report();
        out.talk(&journal::restored(&configs));
        journal::warn_of_unrestored(&configs, out);
    }
    match run.shortfalls(args.strict.strict).first() {
        Some(CancelShortfall::Unrestored) => Err(journal::unrestored_problem()),
        Some(CancelShortfall::Unfinished) => shown.map(|()| Exit::Failed),
        None => shown.map(|()| Exit::Done),
    }
}

/// `path` is that of the journal, or the reason why this host has none.
fn problem(error: CancelError, path: Result<PathBuf, Problem>) -> Problem {
    match (error, path) {
        (CancelError::NoJournal, Err(problem)) => problem,
        (CancelError::Journal(error), Ok(path)) => journal_problem(COMMAND, &path, &error),
        (CancelError::Read(error), Ok(path)) => journal::opening_problem(&path, error),
        (CancelError::Cordon(error), _) => {
            Problem::failure("failed to change the cordon of a log directory")
                .because(error.to_string())
                .next("resolve that cause, and repeat this command")
        }
        (CancelError::Request(error), _) => request_problem(error),
        (CancelError::StillExecuting, _) => {
            Problem::failure("the running --execute was not stopped")
                .because("it can start further partitions, and finishes those that it has copied")
                .next("interrupt it, and repeat this command")
        }
        (CancelError::BackOut(error), _) => journal::restoration_problem(error),
        (error, _) => Problem::failure(error.to_string()),
    }
}

fn request_problem(error: LeadershipError) -> Problem {
    let what = "failed to cancel the reassignments";
    match error {
        LeadershipError::Client(ClientError::NotAuthorized { code, .. }) => {
            not_authorized(what, code)
        }
        LeadershipError::Client(error) => client_problem(what, &error).next(LIST_AGAIN),
        error => Problem::failure("the cancellation is unconfirmed")
            .because(error.to_string())
            .next(LIST_AGAIN),
    }
}
