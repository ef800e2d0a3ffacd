//! How a sentence refers to nodes.

use std::collections::BTreeSet;
use std::fmt;

use klamm_plan::BrokerId;

use crate::ui::table::abridged;

/// The number of nodes that a sentence names.
const MAX_NODES: usize = 12;

/// The nodes of a step, in the clause that has its action.
pub(super) enum Subject {
    /// Such as "brokers 2 and 3".
    Named(String),
    /// The condition has named the node.
    Pronoun,
}

impl Subject {
    /// Returns "its disks", or "the disks of broker 3".
    pub(super) fn own(&self, thing: &str) -> String {
        match self {
            Self::Named(name) => format!("the {thing} of {name}"),
            Self::Pronoun => format!("its {thing}"),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(name) => f.write_str(name),
            Self::Pronoun => f.write_str("it"),
        }
    }
}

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
