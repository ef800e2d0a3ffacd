//! The progress notifications of a roll.

use std::collections::BTreeSet;

use klamm_plan::Unverified;
use klamm_protocol::BrokerId;

/// A progress notification of a [`Roll`](super::Roll).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RollEvent {
    /// A step begins to restart these nodes.
    Restarting(BTreeSet<BrokerId>),
    /// The node has reached [`RollState::Restarted`](klamm_plan::RollState::Restarted).
    Restarted(BrokerId),
    /// The node has reached [`RollState::Finished`](klamm_plan::RollState::Finished).
    Finished(BrokerId),
    /// The roll cannot continue yet, for this reason. This is repeated while it waits.
    Waiting(String),
    /// A step proceeds without this evidence.
    Unverified(Unverified),
    /// Precedes each [`Self::Waiting`], with the reason in a form for programs.
    WaitingFor(RollWait),
    /// Leadership is returning to the restarted nodes.
    Electing {
        /// The number of finished elections.
        done: usize,
        /// The number of elections in this step.
        total: usize,
    },
    /// A node that this roll did not restart has returned, so another roll may be running.
    ForeignRestart(BrokerId),
}

/// Why a roll cannot continue yet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RollWait {
    /// The node at which the roll would stop if the wait expired.
    pub node: BrokerId,
    /// The kind of the reason.
    pub reason: WaitReason,
    /// A description for operators.
    pub detail: String,
}

/// The kinds of [`RollWait`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitReason {
    /// The cluster could not be read.
    Unreadable,
    /// The next node is not running, or cannot stop safely.
    UnsafeStop,
    /// A strict roll lacks evidence.
    Unverified,
    /// The restart command has not returned, or the old process still runs.
    Restart,
    /// A restarted node is not in sync.
    NotInSync,
    /// A listener of a restarted broker cannot be reached.
    Listener,
    /// Leadership could not be returned.
    Election,
    /// The cluster is worse than it was earlier in this run.
    Degraded,
    /// The cluster has not been stable for the settling time.
    Settling,
    /// Another roll may be running.
    OtherRoll,
    /// The caller's verification of a node has not returned.
    Verification,
}

impl WaitReason {
    pub(super) fn at(self, node: BrokerId, detail: impl ToString) -> RollWait {
        RollWait {
            node,
            reason: self,
            detail: detail.to_string(),
        }
    }
}
