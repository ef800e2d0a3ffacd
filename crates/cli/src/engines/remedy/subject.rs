//! How a sentence refers to nodes.

use std::fmt;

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
