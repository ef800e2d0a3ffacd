//! Prints the election of the preferred leaders that a run has set, but not elected.

use std::path::Path;

use klamm_client::leadership::ReassignReport;
use klamm_plan::View;

use crate::commands::reassignments::file::Targets;
use crate::ui::command;
use crate::ui::escape::quoted;
use crate::ui::output::Output;
use crate::ui::table::plural;

/// A run elects only the leaders that it must test, or whose predecessors it removes.
pub(super) fn show_remaining(
    path: &Path,
    targets: &Targets,
    report: &ReassignReport,
    view: &View,
    out: &Output,
) {
    let count = targets
        .keys()
        .filter(|id| !report.in_place.contains(id))
        .filter_map(|(name, index)| view.cluster.partition(name, *index))
        .filter(|partition| !partition.is_led_by_preferred())
        .count();
    if count == 0 {
        return;
    }

    // A pipe cannot be read again.
    let file = if path.is_file() {
        path.to_string_lossy()
    } else {
        "FILE".into()
    };
    out.talk(&format!(
        "The preferred leader does not lead {} of the file yet. To elect it:",
        plural(count, "partition")
    ));
    let election = format!("elect --path-to-json-file {}", quoted(&file));
    out.commands(&[command::planned(&election)]);
}
