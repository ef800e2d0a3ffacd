//! Finds the journal of `--execute`, and attends to what an interrupted run has left in it.

use std::path::{Path, PathBuf};

use klamm_client::Admin;
use klamm_client::leadership::{
    LeadershipError, PlanFileError, ReassignReport, Reassigner, ReassignmentJournalFile,
};
use klamm_plan::PlanError;

use super::{ReassignmentsArgs, by_cause};
use crate::connect::read_problem;
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::progress::reading;
use crate::ui::state::{default_journal, journal_problem};
use crate::ui::table::plural;

const COMMAND: &str = "reassignments";

pub(super) fn path(args: &ReassignmentsArgs, cluster_id: &str) -> Result<PathBuf, Problem> {
    match &args.journal {
        Some(path) => Ok(path.clone()),
        None => default_journal(COMMAND, cluster_id),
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

/// Says so if an `--execute` has yet to restore configs.
pub(super) fn mention(args: &ReassignmentsArgs, cluster_id: &str, out: &Output) {
    if let Some(path) = existing(args, cluster_id) {
        out.note(&format!(
            "--execute has yet to restore the throttles or the min ISR in {}; unless it is still \
             running, repeat it",
            path.display()
        ));
    }
}

/// Restores the configs that cancelled reassignments no longer need.
pub(super) async fn restore(
    admin: &Admin,
    args: &ReassignmentsArgs,
    cluster_id: &str,
    out: &Output,
) -> Result<(), Problem> {
    let Some(path) = existing(args, cluster_id) else {
        if let Some(path) = &args.journal {
            out.warn(&format!(
                "{} does not exist, so this run restores no config",
                path.display()
            ));
        }
        return Ok(());
    };
    if matches!(
        ReassignmentJournalFile::open(&path),
        Err(PlanFileError::Locked)
    ) {
        out.note("the running --execute restores the configs that it changed");
        return Ok(());
    }
    let mut reassigner = open(admin, &path, out).await?;
    clean_up(&mut reassigner, out).await?;
    let is_clean = reassigner.report().unrestored.is_empty();
    if reassigner.has_leftover_min_isr() || (args.strict.strict && !is_clean) {
        return Err(unrestored_problem());
    }
    Ok(())
}

pub(super) fn unrestored_problem() -> Problem {
    Problem::failure("not all configs were restored")
        .next("resolve the causes above, and repeat this command")
}

/// Restores the configs that are no longer needed, and names those that remain.
pub(super) async fn clean_up(reassigner: &mut Reassigner<'_>, out: &Output) -> Result<(), Problem> {
    reassigner.restore_configs().await.map_err(|error| {
        Problem::failure("failed to restore the configs that --execute changed")
            .because(error.to_string())
            .next("repeat this command")
    })?;
    let report = reassigner.report();
    out.talk(&restored(&report));
    warn_of_unrestored(&report, out);
    Ok(())
}

/// Summarizes the configs that a run has restored.
pub(super) fn restored(report: &ReassignReport) -> String {
    let min_isrs = report.restored.keys().filter(|it| it.is_min_isr()).count();
    let throttles = plural(report.restored.len() - min_isrs, "throttle config");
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
    path(args, cluster_id).ok().filter(|path| path.exists())
}
