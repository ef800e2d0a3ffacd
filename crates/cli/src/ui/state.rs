//! The journals that a command keeps for each cluster, unless `--journal` names another file.

use std::path::{Path, PathBuf};

use klamm_client::leadership::PlanFileError;

use crate::ui::errors::Problem;

/// Why there is no state directory.
pub(crate) const NO_DIRECTORY: &str =
    "the user has no home directory, and XDG_STATE_HOME is not set";

pub(crate) fn default_journal(command: &str, cluster_id: &str) -> Result<PathBuf, Problem> {
    default_file(command, cluster_id).ok_or_else(|| {
        Problem::misuse("there is no directory for the journal")
            .because(NO_DIRECTORY)
            .next("pass --journal FILE")
    })
}

/// Returns the directory of the default files. They must outlive the process and its working
/// directory, so that a second run finds them.
pub(super) fn directory() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state
        .filter(|path| path.is_absolute())
        .or_else(|| Some(std::env::home_dir()?.join(".local/state")))?;
    Some(state.join("klamm"))
}

fn default_file(command: &str, cluster_id: &str) -> Option<PathBuf> {
    let name = cluster_id.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
    Some(directory()?.join(format!("{command}-{name}.json")))
}

/// Explains why the journal of `command` could not be opened.
pub(crate) fn journal_problem(command: &str, path: &Path, error: &PlanFileError) -> Problem {
    let what = format!("failed to open journal {}", path.display());
    let problem = match error {
        PlanFileError::Locked => {
            Problem::failure(what).next(format!("wait for the other klamm {command} to finish"))
        }
        _ => Problem::misuse(what).next("check the file, or pass another one to --journal"),
    };
    problem.because(error.to_string())
}
