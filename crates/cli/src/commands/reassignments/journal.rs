//! Finds the journal of `--execute`, and attends to what an interrupted run has left in it.

use std::path::{Path, PathBuf};

use klamm_client::Admin;
use klamm_client::leadership::{
    LeadershipError, ReassignError, ReassignReport, Reassigner, ReassignmentJournalFile,
};
use klamm_plan::{PlanError, ReassignmentJournal, View};

use super::{ReassignmentsArgs, by_cause};
use crate::connect::read_problem;
use crate::engines::reassignment::{COMMAND, UnfinishedRun, command_line, default_journal};
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::progress::reading;
use crate::ui::state::journal_problem;
use crate::ui::table::plural;

pub(super) fn path(args: &ReassignmentsArgs, cluster_id: &str) -> Result<PathBuf, Problem> {
    match &args.journal {
        Some(path) => Ok(path.clone()),
        None => default_journal(cluster_id),
    }
}

/// Locks the journal, and reads the cluster.
pub(super) async fn open<'a>(
    admin: &'a Admin,
    path: &Path,
    out: &Output,
) -> Result<Reassigner<'a>, Problem> {
    let file = ReassignmentJournalFile::open(path);
    let file = file.map_err(|error| journal_problem(COMMAND, path, &error))?;
    let reassigner = reading(admin, out, Reassigner::new(admin, file)).await;
    reassigner.map_err(|error| opening_problem(path, error))
}

/// Explains a failure of [`Reassigner::new`].
pub(super) fn opening_problem(path: &Path, error: LeadershipError) -> Problem {
    match error {
        LeadershipError::Plan(PlanError::ForeignCluster { planned, actual }) => {
            super::file::foreign_cluster(path, &planned, &actual)
        }
        error => read_problem(error),
    }
}

/// Says so if an `--execute` has not finished, and prints the command that continues it.
pub(super) fn mention(args: &ReassignmentsArgs, cluster_id: &str, out: &Output) {
    let Some(path) = existing(args, cluster_id) else {
        return;
    };
    let command = ReassignmentJournalFile::read(&path)
        .unwrap_or_default()
        .command;
    let text = format!(
        "a reassignment is unfinished: --execute has yet to restore the configs, or to finish the \
         partitions, in {}. Unless it is still running, repeat it",
        path.display()
    );
    if command.is_empty() {
        return out.warn(&text);
    }
    out.warn(&format!("{text}:"));
    out.commands(&[command_line(&command)]);
}

/// Whether an `--execute` is running.
pub(super) fn is_in_use(args: &ReassignmentsArgs, cluster_id: &str) -> bool {
    path(args, cluster_id).is_ok_and(|path| ReassignmentJournalFile::is_in_use(&path))
}

/// Reads the journal without locking it. It is empty if there is no file.
pub(super) fn read(args: &ReassignmentsArgs, view: &View, out: &Output) -> ReassignmentJournal {
    if let Ok(path) = path(args, &view.cluster.id) {
        match UnfinishedRun::read(&path, &view.cluster) {
            Ok(Some(run)) => return run.journal,
            Ok(None) => {}
            Err(warning) => out.warn(&warning),
        }
    }
    ReassignmentJournal::default()
}

pub(super) fn restoration_problem(error: ReassignError) -> Problem {
    Problem::failure("failed to restore what --execute changed")
        .because(error.to_string())
        .next("repeat this command")
}

pub(super) fn unrestored_problem() -> Problem {
    Problem::failure("not all configs were restored")
        .next("resolve the causes above, and repeat this command")
}

/// Cleans up after a failed preparation, and names the configs that remain.
pub(super) async fn abandon(
    reassigner: &mut Reassigner<'_>,
    error: &mut ReassignError,
    out: &Output,
) -> Result<(), Problem> {
    let had_configs = reassigner.abandon(error).await;
    if had_configs.map_err(restoration_problem)? {
        let report = reassigner.report();
        out.talk(&restored(&report));
        warn_of_unrestored(&report, out);
    }
    Ok(())
}

/// Summarizes the configs that a run has restored.
pub(super) fn restored(report: &ReassignReport) -> String {
    let min_isrs = report.restored.keys().filter(|it| it.is_min_isr()).count();
    let throttles = report.restored.keys().filter(|config| config.is_throttle());
    let throttles = plural(throttles.count(), "throttle config");
    match min_isrs {
        0 => format!("restored {throttles}"),
        _ => format!(
            "restored {throttles} and the min ISR of {}",
            plural(min_isrs, "topic")
        ),
    }
}

pub(super) fn warn_of_unrestored(report: &ReassignReport, out: &Output) {
    let configs = report.unrestored.iter();
    for line in by_cause(configs.map(|(config, cause)| (config.to_string(), cause))) {
        out.warn(&format!(
            "not restored, because {line}; repeat this command later"
        ));
    }
}

fn existing(args: &ReassignmentsArgs, cluster_id: &str) -> Option<PathBuf> {
    let path = path(args, cluster_id).ok();
    path.filter(|path| ReassignmentJournalFile::is_unfinished(path))
}
