//! The journals that a command keeps for each cluster, unless `--journal` names another file.

use std::path::{Path, PathBuf};

use klamm_client::leadership::PlanFileError;

use crate::ui::errors::Problem;

/// The journal must outlive the process and its working directory, so that a second run finds it.
pub(crate) fn default_journal(command: &str, cluster_id: &str) -> Result<PathBuf, Problem> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.filter(|path| path.is_absolute());
    let Some(state) = state.or_else(|| Some(std::env::home_dir()?.join(".local/state"))) else {
        return Err(Problem::misuse("there is no directory for the journal")
            .because("the user has no home directory, and XDG_STATE_HOME is not set")
            .next("pass --journal FILE"));
    };
    let name = cluster_id.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
    Ok(state.join("klamm").join(format!("{command}-{name}.json")))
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
