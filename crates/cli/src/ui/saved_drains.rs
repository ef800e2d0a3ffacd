//! The drains that this user has saved in [default files](DrainFiles), and the commands that restore
//! them.

use std::collections::BTreeSet;

use klamm_client::leadership::{DrainFile, DrainFiles, PlanFileError};
use klamm_plan::{BrokerId, Cluster};

use crate::ui::errors::Problem;
use crate::ui::table::{id_list, named_brokers};
use crate::ui::{command, state};

/// Returns this user's default files. There are none without a state directory.
pub(crate) fn files() -> DrainFiles {
    state::directory().map(DrainFiles::new).unwrap_or_default()
}

/// Explains why the compaction of a broker that has copied its replicas again is still recorded.
pub(crate) fn compaction_problem(error: &PlanFileError) -> Problem {
    Problem::failure("failed to end a recorded compaction in a drain's default file")
        .because(error.to_string())
        .next("wait for any other klamm command to finish, and repeat this one")
}

/// Returns the commands that end the drains of `brokers`. Those of saved drains without a refusal
/// come first. Each other one follows a comment about the repair.
pub(crate) fn restore_commands(cluster: &Cluster, brokers: &BTreeSet<BrokerId>) -> Vec<String> {
    let mut lines = Vec::new();
    let mut after_repair = Vec::new();
    let mut unsaved = brokers.clone();
    for (_, plan) in files().list(cluster) {
        let drained = plan.drained();
        if plan.is_handover() || drained.is_disjoint(brokers) {
            continue;
        }

        unsaved.retain(|id| !drained.contains(id));
        if plan.refused_brokers().is_empty() {
            lines.push(restore_command(&drained));
        } else {
            after_repair.push(drained);
        }
    }

    after_repair.extend(unsaved.into_iter().map(|id| BTreeSet::from([id])));
    for drained in after_repair {
        lines.push(format!("# {}", repair_first(&drained)));
        lines.push(restore_command(&drained));
    }
    lines
}

/// Says what must precede the restore of `brokers`, which may have been refused.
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
