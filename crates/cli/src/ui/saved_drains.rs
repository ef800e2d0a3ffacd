//! The drains that this user has saved in [default files](DrainFiles), and the commands that restore
//! them.

use std::collections::BTreeSet;

use klamm_client::leadership::{DrainFile, DrainFiles};
use klamm_plan::{BrokerId, Cluster};

use crate::ui::errors::Problem;
use crate::ui::table::{id_list, named_brokers};
use crate::ui::{command, state};

/// Returns this user's default files. There are none without a state directory.
pub(crate) fn files() -> DrainFiles {
    state::directory().map(DrainFiles::new).unwrap_or_default()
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

/// Returns the commands that end the drains of `brokers`. Without a saved drain, the reason is
/// unknown, so a comment precedes the command.
pub(crate) fn restore_commands(cluster: &Cluster, brokers: &BTreeSet<BrokerId>) -> Vec<String> {
    let saved: Vec<_> = files()
        .list(cluster)
        .into_iter()
        .filter(|(_, plan)| !plan.is_handover())
        .map(|(_, plan)| plan.drained())
        .filter(|drained| !drained.is_disjoint(brokers))
        .collect();
    let mut lines: Vec<_> = saved.iter().map(restore_command).collect();

    let mut others = brokers.clone();
    others.retain(|id| !saved.iter().any(|drained| drained.contains(id)));
    for id in others {
        lines.push(format!("# {}", repair_first(&[id].into())));
        lines.push(restore_command(&[id].into()));
    }
    lines
}

/// Says what must precede the restore of `brokers`, if no file on this host has their drain.
pub(crate) fn repair_first(brokers: &BTreeSet<BrokerId>) -> String {
    format!(
        "if klamm has refused {}, repair that first. If it has deleted or compacted records, copy \
         its replicas again before you stop a healthy broker (docs/guides/refused-broker.md)",
        named_brokers(brokers)
    )
}

/// Builds the command that restores `brokers`.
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
