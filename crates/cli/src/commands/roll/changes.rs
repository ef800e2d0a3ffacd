//! The output about what the restarts have changed.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerId, Change, RollPlan};

use super::advice::named;
use crate::ui::table::printable;

const UNCHANGED: &str = "nothing visible changed";

/// The differences that a run has printed.
#[derive(Default)]
pub(super) struct Printed(BTreeMap<BrokerId, Vec<Change>>);

impl Printed {
    /// Returns the progress lines for a node's `changes`, without repeating a difference.
    pub(super) fn add(&mut self, id: BrokerId, changes: Vec<Change>) -> Vec<String> {
        let lines = match self.0.iter().find(|it| *it.1 == changes) {
            _ if self.0.get(&id) == Some(&changes) => Vec::new(),
            Some((peer, _)) if !changes.is_empty() => {
                vec![format!("changed on node {id}: the same as on node {peer}")]
            }
            _ => describe(&[id].into(), &changes),
        };
        self.0.insert(id, changes);
        lines
    }
}

/// Lists each change once, under the nodes that have it, so that a deviating node stands out.
pub(super) fn summary(plan: &RollPlan) -> String {
    let mut nodes_with = BTreeMap::<_, BTreeSet<_>>::new();
    for node in &plan.nodes {
        for change in node.changes().unwrap_or_default() {
            nodes_with.entry(change).or_default().insert(node.id);
        }
    }
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (change, nodes) in nodes_with {
        groups.entry(nodes).or_default().push(change.clone());
    }
    let unchanged = plan.nodes.iter().filter(|it| it.changes() == Some(&[]));
    groups.insert(unchanged.map(|it| it.id).collect(), Vec::new());
    groups.retain(|nodes, _| !nodes.is_empty());
    let lines = groups
        .iter()
        .flat_map(|(nodes, changes)| describe(nodes, changes));
    lines.map(|line| line + "\n").collect()
}

/// Names the changes that are probably mistakes, in one line.
pub(super) fn hazards(plan: &RollPlan) -> Option<String> {
    let mut nodes_with = BTreeMap::<_, BTreeSet<_>>::new();
    for node in &plan.nodes {
        for (hazard, change) in node.hazards() {
            nodes_with
                .entry((hazard, &change.key))
                .or_default()
                .insert(node.id);
        }
    }
    let parts = nodes_with.iter();
    let parts =
        parts.map(|((hazard, key), nodes)| format!("{} with {hazard} ({key})", named(nodes)));
    let parts = Vec::from_iter(parts);
    (!parts.is_empty()).then(|| format!("this roll has left {}", parts.join(", and ")))
}

fn describe(nodes: &BTreeSet<BrokerId>, changes: &[Change]) -> Vec<String> {
    if changes.is_empty() {
        return vec![format!(
            "{UNCHANGED} on {}, compared with before the roll",
            named(nodes)
        )];
    }
    let mut lines = vec![format!("changed on {}:", named(nodes))];
    lines.extend(
        changes
            .iter()
            .map(|it| format!("  {}", printable(&it.to_string()))),
    );
    lines
}
