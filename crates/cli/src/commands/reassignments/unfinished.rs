//! Warns before a new reassignment if one with another journal may be unfinished.

use std::collections::BTreeSet;

use klamm_plan::View;
use klamm_plan::advice::ReassignmentTraces;

use crate::ui::output::Output;
use crate::ui::unfinished::{continue_elsewhere, describe};

/// The caller must have found no journal, which would explain the traces.
pub(super) fn warn(view: &View, out: &Output) {
    if let Some(traces) = ReassignmentTraces::find(view) {
        out.warn(&format!(
            "{}. Another file can give replicas to a broker that is being retired; {}",
            describe(&traces),
            continue_elsewhere(&BTreeSet::new())
        ));
    } else if ReassignmentTraces::are_unknown(view) {
        out.warn(
            "some partitions have surplus replicas, and the throttles that would show an \
             unfinished reassignment could not be read, which needs DESCRIBE_CONFIGS on the \
             cluster. Check that no broker that is being retired gets a replica",
        );
    }
}
