//! How a sentence of advice names nodes, topics and the manual.

use std::collections::BTreeSet;

use klamm_plan::BrokerId;

use crate::ui::table::abridged;

pub(crate) const GUIDE: &str = "docs/guides/incidents.md";
/// The number of topics that a sentence names.
pub(crate) const MAX_TOPICS: usize = 20;
/// The number of nodes that a sentence names.
const MAX_NODES: usize = 12;

/// Returns "broker 3", or "brokers 1, 2 and 3".
pub(crate) fn name_nodes(role: &str, nodes: &BTreeSet<BrokerId>) -> String {
    let ids: Vec<_> = nodes.iter().collect();
    match &ids[..] {
        [] => format!("the {role}s"),
        [id] => format!("{role} {id}"),
        _ if ids.len() > MAX_NODES => format!("{role}s {}", abridged(ids, MAX_NODES)),
        [others @ .., last] => format!("{role}s {} and {last}", abridged(others, MAX_NODES)),
    }
}
