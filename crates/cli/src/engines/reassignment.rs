//! Finds the journal of `reassignments --execute`, and the command that continues its run.

use std::path::{Path, PathBuf};

use klamm_client::leadership::ReassignmentJournalFile;
use klamm_plan::{Cluster, ReassignmentJournal};

use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;
use crate::ui::state;

/// The subcommand that keeps the journal.
pub(crate) const COMMAND: &str = "reassignments";

/// A run that has yet to finish its partitions, or to restore its configs. It may still be running.
pub(crate) struct UnfinishedRun {
    pub(crate) path: PathBuf,
    pub(crate) journal: ReassignmentJournal,
}

impl UnfinishedRun {
    /// Reads the journal at `path` without locking it. The error is a warning for the user.
    pub(crate) fn read(path: &Path, cluster: &Cluster) -> Result<Option<Self>, String> {
        if !path.exists() {
            return Ok(None);
        }

        let journal = ReassignmentJournalFile::read(path)
            .map_err(|error| format!("failed to read {}: {error}", path.display()))?;
        if journal.require_cluster(cluster).is_err() {
            return Err(format!("{} belongs to another cluster", path.display()));
        }

        // A file that has only refusals belongs to no unfinished run.
        let path = path.to_owned();
        Ok((!journal.is_empty()).then_some(Self { path, journal }))
    }

    /// Returns the command that continues the run. A run that read its file from a pipe has none.
    pub(crate) fn command(&self) -> Option<String> {
        // The file may have changed since, so the operator must see the preview.
        let mut arguments = self.journal.command.clone();
        arguments.retain(|word| word != "--yes");
        (!arguments.is_empty()).then(|| command_line(&arguments))
    }
}

/// Returns the path of a cluster's journal for a run without `--journal`.
pub(crate) fn default_journal(cluster_id: &str) -> Result<PathBuf, Problem> {
    state::default_journal(COMMAND, cluster_id)
}

/// Builds a klamm command from unquoted arguments, as a journal stores them.
pub(crate) fn command_line(arguments: &[String]) -> String {
    let words: Vec<_> = arguments.iter().map(|word| quoted(word)).collect();
    command::klamm(&words.join(" "))
}
