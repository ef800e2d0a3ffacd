//! The drains that this user has saved in [default files](DrainFiles), and the commands that restore
//! them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use klamm_client::leadership::{DrainFile, DrainFiles};
use klamm_plan::{BrokerId, Cluster};

use crate::ui::errors::Problem;
use crate::ui::table::id_list;
use crate::ui::{command, state};

/// A drain that this user has not restored.
pub(crate) struct SavedDrain {
    pub(crate) brokers: BTreeSet<BrokerId>,
    pub(crate) path: PathBuf,
}

/// Returns this user's default files. There are none without a state directory.
pub(crate) fn files() -> DrainFiles {
    state::directory().map(DrainFiles::new).unwrap_or_default()
}

/// Lists the readable drains of `cluster`.
pub(crate) fn list(cluster: &Cluster) -> Vec<SavedDrain> {
    let mut drains = Vec::new();
    for (path, plan) in files().list(cluster) {
        let brokers = plan.drained();
        if !brokers.is_empty() {
            drains.push(SavedDrain { brokers, path });
        }
    }
    drains
}

/// Ends the compactions of the `recopied` brokers that `files` record.
pub(crate) fn confirm_copies(
    files: DrainFiles,
    recopied: &BTreeSet<BrokerId>,
    cluster: &Cluster,
) -> Result<(), Problem> {
    let confirmed = files.with_recopied(recopied).confirm_copies(cluster);
    confirmed.map_err(|error| {
        Problem::failure("failed to end a recorded compaction in a drain's default file")
            .because(error.to_string())
            .next("wait for any other klamm command to finish, and repeat this one")
    })
}

/// Returns the commands that end the drains of `brokers`. A broker without a saved drain gets one
/// too, because its plan may be on another host.
pub(crate) fn restore_commands(cluster: &Cluster, brokers: &BTreeSet<BrokerId>) -> Vec<String> {
    let mut drains: Vec<_> = list(cluster)
        .into_iter()
        .map(|drain| drain.brokers)
        .filter(|saved| !saved.is_disjoint(brokers))
        .collect();
    for &id in brokers {
        if !drains.iter().any(|saved| saved.contains(&id)) {
            drains.push([id].into());
        }
    }

    drains.iter().map(restore_command).collect()
}

/// Builds the command that restores the saved drain of exactly these `brokers`.
pub(crate) fn restore_command(brokers: &BTreeSet<BrokerId>) -> String {
    command::planned(&format!("restore {}", id_list(brokers)))
}

/// Builds the command that restores `file`.
pub(crate) fn restore_of(file: &DrainFile) -> String {
    match file {
        DrainFile::Default(brokers) => restore_command(brokers),
        DrainFile::Named(path) => command::restore(path),
    }
}
