//! Finds the journal of `--execute`, and attends to what an interrupted run has left in it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use klamm_client::Admin;
use klamm_client::leadership::{
    LeadershipError, PlanFileError, ReassignError, ReassignReport, Reassigner,
    ReassignmentJournalFile,
};
use klamm_plan::{PartitionId, PlanError, ReassignmentJournal, TemporaryConfig, View};

use super::cancel::{self, CancelStatus};
use super::progress::Progress;
use super::report::Report;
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
    reassigner.map_err(|error| match error {
        LeadershipError::Plan(PlanError::ForeignCluster { planned, actual }) => {
            super::file::foreign_cluster(path, &planned, &actual)
        }
        error => read_problem(error),
    })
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
    let opened = existing(args, cluster_id).map(ReassignmentJournalFile::open);
    matches!(opened, Some(Err(PlanFileError::Locked)))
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

/// Cancels the pending moves between log directories in `report`. That needs the journal, because
/// it may lift a cordon.
pub(super) async fn cancel_dir_moves(
    admin: &Admin,
    args: &ReassignmentsArgs,
    report: &mut Report,
    out: &Output,
) -> Result<(), Problem> {
    let mut pending: Vec<_> = report
        .dir_moves
        .iter_mut()
        .filter(|row| row.status == Some(CancelStatus::Pending))
        .collect();
    if pending.is_empty() || is_in_use(args, &report.cluster_id) {
        return Ok(());
    }

    let mut reassigner = open(admin, &path(args, &report.cluster_id)?, out).await?;
    let moves: Vec<_> = pending.iter().map(|row| row.dir_move.clone()).collect();
    for row in &mut pending {
        row.status = Some(CancelStatus::Unknown);
    }

    let results = reassigner.cancel_dir_moves(&moves).await;
    for warning in reassigner.warnings() {
        out.warn(warning);
    }
    let results = results.map_err(|error| {
        Problem::failure("failed to change the cordon of a log directory")
            .because(error.to_string())
            .next("resolve that cause, and repeat this command")
    })?;
    for row in pending {
        row.record(&results[&row.dir_move.replica()]);
    }
    Ok(())
}

/// Gives the journal's partitions in `report` their original lists, and restores the configs that
/// they no longer need. Returns `None` if there is no journal to act on.
pub(super) async fn back_out<'a>(
    admin: &'a Admin,
    args: &ReassignmentsArgs,
    report: &mut Report,
    out: &Output,
) -> Result<Option<Reassigner<'a>>, Problem> {
    let Some(path) = existing(args, &report.cluster_id) else {
        if let Some(path) = &args.journal {
            out.warn(&format!(
                "{} does not exist, so this run restores no config",
                path.display()
            ));
        }
        return Ok(None);
    };
    if is_in_use(args, &report.cluster_id) {
        if report.rows.is_empty() || report.has_pending() {
            return Err(Problem::failure("the running --execute was not stopped")
                .because("it can start further partitions, and finishes those that it has copied")
                .next("interrupt it, and repeat this command"));
        }
        out.note("the running --execute restores the configs that it changed");
        return Ok(None);
    }
    let is_skipped = |row: &Progress| matches!(row.status, Some(CancelStatus::Skipped(_)));
    let listed = BTreeMap::from_iter(report.rows.iter().map(|it| (it.key(), !is_skipped(it))));
    let is_selected = |id: &PartitionId| match listed.get(id) {
        Some(&is_selected) => is_selected,
        None => report.unstarted.contains(id.0.as_str()),
    };
    let mut reassigner = open(admin, &path, out).await?;
    let result = reassigner
        .back_out(is_selected, cancel::options(args))
        .await;
    cancel::record_back_out(&mut report.rows, &reassigner.report());
    for warning in reassigner.warnings() {
        out.warn(warning);
    }
    result.map_err(restoration_problem)?;
    Ok(Some(reassigner))
}

/// Reports the configs after a cancellation, and fails if one remains that must not.
pub(super) fn require_clean(
    reassigner: &Reassigner<'_>,
    strict: bool,
    out: &Output,
) -> Result<(), Problem> {
    let report = reassigner.report();
    out.talk(&restored(&report));
    warn_of_unrestored(&report, out);
    let is_cordon = |config: &TemporaryConfig| matches!(config, TemporaryConfig::Cordon(_));
    let has_leftover = reassigner.has_leftover_min_isr() || report.unrestored.keys().any(is_cordon);
    if has_leftover || (strict && !report.unrestored.is_empty()) {
        return Err(unrestored_problem());
    }
    Ok(())
}

fn restoration_problem(error: ReassignError) -> Problem {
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
    // A file that has only refusals belongs to no unfinished run.
    let is_finished =
        |path: &PathBuf| ReassignmentJournalFile::read(path).is_ok_and(|it| it.is_empty());
    path(args, cluster_id)
        .ok()
        .filter(|path| path.exists() && !is_finished(path))
}
