//! What a planned roll will expect and change, for the operator who confirms it.

use std::collections::BTreeSet;

use klamm_client::leadership::Roll;
use klamm_plan::{NodeProfile, RollNode};

use super::args::RollArgs;
use crate::ui::output::Output;
use crate::ui::table::printable;

/// Returns one line about the expected changes, and one about the drain.
pub(super) fn describe(args: &RollArgs, roll: &Roll<'_>) -> String {
    let expected = match args.expect.is_empty() {
        true => "not declared; --expect would stop the roll at any other change".to_owned(),
        false => Vec::from_iter(args.expect.iter().map(ToString::to_string)).join(", "),
    };
    let drain = if roll.view().cluster.broker_ids().len() == 1 {
        "none, because the cluster has only one broker"
    } else if args.options().drain || !args.expect.is_empty() {
        "each broker before its restart; its leaders return after its checks"
    } else {
        "only a broker that fails a check"
    };
    format!("Expected changes: {}\nDrain: {drain}", printable(&expected))
}

/// Names the settings in which a roll with `--expect` cannot see an unexpected change.
pub(super) fn note_hidden_settings(args: &RollArgs, roll: &Roll<'_>, out: &Output) {
    let baselines = roll.nodes().iter().filter_map(RollNode::baseline);
    let keys = BTreeSet::from_iter(baselines.flat_map(NodeProfile::hidden_keys));
    if !args.expect.is_empty() && !keys.is_empty() {
        out.note(&format!(
            "Kafka hides the values of {}, so --expect cannot compare them; use --verify",
            Vec::from_iter(keys).join(", ")
        ));
    }
}
