//! The reasons for which an admission has no trial, or a trial no result.

use std::fmt;

use klamm_plan::Ground;

use super::activity::Silence;
use crate::ClientError;
use crate::leadership::read::view::failure_reason;

/// Why a trial does not begin.
pub(super) enum NoTrial {
    Untested(Untested),
    /// A read has failed, as described. The broker might fail the trial, so this never admits it.
    Unread(String),
}

/// Every reason to admit a broker that has not passed its trial. A failed read is none.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Untested {
    Idle(Silence),
    /// The view shows that this client cannot reach it. The command's flags decide whether it may
    /// lead.
    Unreachable,
    /// It does not support ListOffsets for a replica.
    Unsupported,
    /// No partition has an in-sync follower, its min ISR, and no running reassignment.
    NoPartition,
    /// A healthy follower could back off for as long as a trial may last.
    LongBackoff,
    /// Nothing was committed, and no follower is to blame. The trial of an idle partition has ended
    /// before its ISR would have shrunk.
    NoCommit,
    /// A partition that had just grown has received no record in its trial.
    NoRecord,
}

impl NoTrial {
    pub(super) fn unread_offsets(cause: Option<String>) -> Self {
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        Self::Unread(format!(
            "stopped reporting its log end offsets before its trial{cause}"
        ))
    }

    /// Interprets the failure of a whole ListOffsets request.
    pub(super) fn failed_request(error: ClientError) -> Self {
        match error {
            ClientError::Unsupported { .. } => Untested::Unsupported.into(),
            error => Self::unread_offsets(Some(failure_reason(&error))),
        }
    }
}

impl Untested {
    pub(super) fn ground(&self) -> Option<Ground> {
        match self {
            Self::Idle(_) => Some(Ground::Idle),
            Self::Unreachable => Some(Ground::Unreachable),
            _ => None,
        }
    }
}

impl From<Untested> for NoTrial {
    fn from(reason: Untested) -> Self {
        Self::Untested(reason)
    }
}

impl fmt::Display for Untested {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Idle(_) => "its partitions are idle",
            Self::Unreachable => "klamm cannot connect to it",
            Self::Unsupported => "it does not support the request for its log end offsets",
            Self::NoPartition => "it has no replicated partition to lead",
            Self::LongBackoff => "replica.fetch.backoff.ms is too close to replica.lag.time.max.ms",
            Self::NoCommit => "no record was committed to its first partition",
            Self::NoRecord => {
                "its first partition was being written, but has received no record since; check \
                 that producers can write to the broker"
            }
        })
    }
}
