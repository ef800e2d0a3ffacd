//! The state of a guard that is not armed.

use std::fmt;

/// What the guard waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// A background job has not reported yet.
    Pending,
    /// The guard cannot proceed, for this reason.
    Blocked(String),
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pending => "the guard is still looking for the broker",
            Self::Blocked(reason) => reason,
        })
    }
}
