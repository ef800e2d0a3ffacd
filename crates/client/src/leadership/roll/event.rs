//! The progress notifications of a roll, and the causes of its failure.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{Change, Mismatch, RollPhase, RollProgress, Unverified};
use klamm_protocol::BrokerId;

use super::Waiver;
use crate::leadership::Admission;

/// A progress notification of a [`Roll`](super::Roll).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(
    clippy::large_enum_variant,
    reason = "a roll has few events, and callers match on them"
)]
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
    /// Like [`Self::Unverified`], for evidence that even a strict roll does not require.
    Inconclusive(Unverified),
    /// Leadership begins to move away from these brokers.
    Draining(BTreeSet<BrokerId>),
    /// The node has entered this phase, and the plan has been saved.
    Entered(BrokerId, RollPhase),
    /// The progress of the whole roll. This precedes the other events of a new phase.
    Progress(RollProgress),
    /// The node has these changes since before its first restart. This can be reported twice: when
    /// a broker first responds, and when it is in sync.
    Compared(BrokerId, Vec<Change>),
    /// The expected duration of the remaining paced elections. This precedes [`Self::Electing`].
    ElectionTimeLeft(Duration),
    /// A broker is about to receive leadership despite these warnings, or except for its gaps.
    /// This can be repeated.
    Screened(Admission),
    /// The broker is tested as a leader. A run that is cancelled before [`Self::TrialEnded`] can
    /// leave partitions with a broken leader. If the broker fails, the run drains it and returns
    /// without that event.
    Trial(BrokerId),
    /// No trial is running, so the run can be cancelled safely.
    TrialEnded,
}

/// Why a roll has [stopped](crate::leadership::LeadershipError::Roll).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopCause {
    /// A wait for this reason has expired.
    Expired(WaitReason),
    /// The restart command failed, or did not end the node's process.
    Restart,
    /// The process of a restarted node was seen to end.
    NodeCrashed,
    /// A restarted node has become faulty, or has disappeared.
    NodeFailed,
    /// A restarted broker runs, but does not replicate.
    NotReplicating,
    /// The listener with this name is broken.
    ListenerBroken(String),
    /// A restarted broker lacks the listener with this name.
    ListenerRemoved(String),
    /// A strict roll lacks evidence about a listener.
    Unverified,
    /// The caller's verification of a node has failed.
    Verification,
    /// A partition that was written steadily has received no record under a restarted broker. The
    /// broker rejects its producers, or they have just finished.
    NotWritten,
    /// This broker was to take over in a drain, and was not
    /// [admitted](crate::leadership::Admission) as a leader.
    NotAdmitted(BrokerId),
    /// A restarted node differs from [`RollOptions::expect`](super::RollOptions::expect), or has a
    /// risky change that is not declared.
    Mismatch(Mismatch),
    /// The controller rejects the replica orders of a drain, as for a cordoned broker.
    DrainRejected,
    /// A partition has no complete successor, or [gaps](super::Roll::gaps) have kept a finished
    /// roll from returning partitions.
    IncompleteReplicas,
    /// A broker was to receive leadership, but would delete or reject records that the present
    /// leaders keep or accept.
    Refused(Box<Admission>),
    /// A new, strict roll has found a [drained broker](super::Roll::already_drained) with an
    /// expected value that another broker lacks, so an earlier roll may have stopped there. The
    /// next run with the same plan continues.
    LostPlan,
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
    /// How another run can avoid this wait, if it will not end by itself.
    pub waiver: Option<Waiver>,
}

/// The kinds of [`RollWait`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitReason {
    /// The cluster could not be read.
    Unreadable,
    /// The next node is not running, or cannot stop safely.
    UnsafeStop,
    /// A read keeps failing, or a strict roll lacks other evidence.
    Unverified,
    /// The restart command has not returned, or the old process was not seen to end.
    Restart,
    /// A restarted node is not in sync.
    NotInSync,
    /// A listener is broken on a restarted node, or on a broker that may have to take over.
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
    /// A node that is to be restarted again leads a partition that no other replica can take over.
    NoSuccessor,
    /// Clients may still have the old address of a restarted broker.
    AddressCache,
    /// A restarted broker leads its first partition, and its followers have yet to fetch from it.
    Trial,
    /// Leadership could not be moved away before a restart.
    Drain,
    /// A large cluster is being read.
    Reading,
    /// A group coordinator is loading, so its groups can neither commit offsets nor rebalance.
    Coordinator,
    /// The settings or the logs of a restarted node could not be read.
    Comparison,
}

impl StopCause {
    /// Whether a broker is refused until it has copied the replicas that it may have compacted.
    pub(super) fn needs_copy(&self) -> bool {
        matches!(self, Self::Refused(refusal) if !refusal.compacted.is_empty())
    }
}

impl WaitReason {
    pub(super) fn at(self, node: BrokerId, detail: impl ToString) -> RollWait {
        RollWait {
            node,
            reason: self,
            detail: detail.to_string(),
            waiver: None,
        }
    }
}

impl RollWait {
    pub(super) fn waived_by(self, waiver: Option<Waiver>) -> Self {
        Self { waiver, ..self }
    }
}
