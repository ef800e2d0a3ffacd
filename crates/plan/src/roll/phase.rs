//! The phase of each node of a roll, and the purpose of its restart.

use serde::{Deserialize, Serialize};

use super::{RollNode, RollState};

/// The progress of the restart of a [`RollNode`]. A node passes through all phases in this order.
///
/// After an interruption, the next run requests the restart of a node in [`Self::Stopping`] again.
/// A node in [`Self::Starting`] to [`Self::Leading`] is not restarted, but repeats all its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RollPhase {
    /// The restart has not been requested, or is to be repeated.
    Waiting,
    /// The restart has been requested, but the old process may still run.
    Stopping,
    /// The old process has ended.
    Starting,
    /// The new process is in sync, and the cluster has settled.
    InSync,
    /// The node has the expected change, and has not deleted records that it should retain.
    Compared,
    /// The node's listeners work, and a broker has had its trial as the leader of one partition.
    Tested,
    /// A broker has its leadership back, and the cluster has settled again.
    Leading,
    /// The node has passed all checks, including the caller's.
    Verified,
}

/// Why a node is restarted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Purpose {
    #[default]
    First,
    Correction,
    Revert,
}

/// How the checks after a restart have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum CheckResult {
    Passed,
    Failed,
}

impl RollPhase {
    /// Returns a stable identifier for use in reports, such as `in_sync`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Stopping => "stopping",
            Self::Starting => "starting",
            Self::InSync => "in_sync",
            Self::Compared => "compared",
            Self::Tested => "tested",
            Self::Leading => "leading",
            Self::Verified => "verified",
        }
    }
}

impl RollNode {
    /// Returns the phase, which refines [`Self::state`].
    pub fn phase(&self) -> RollPhase {
        match self.state {
            RollState::Pending => RollPhase::Waiting,
            RollState::Restarting => RollPhase::Stopping,
            RollState::Restarted => self.phase.unwrap_or(RollPhase::Starting),
            RollState::Finished => RollPhase::Verified,
        }
    }

    /// Sets the phase and the state.
    pub fn enter(&mut self, phase: RollPhase) {
        self.state = match phase {
            RollPhase::Waiting => RollState::Pending,
            RollPhase::Stopping => RollState::Restarting,
            RollPhase::Verified => RollState::Finished,
            _ => RollState::Restarted,
        };
        self.phase = (self.state == RollState::Restarted).then_some(phase);

        if phase == RollPhase::Verified {
            self.failure = None;
            self.last_checks = None;
        } else {
            self.finished_at_ms = None;
        }
    }

    /// Records a fault. A finished node must then pass the checks after its restart again.
    pub fn fail(&mut self, cause: String) {
        if self.phase() == RollPhase::Verified {
            self.enter(RollPhase::Starting);
        }

        // A restart that has failed, or has not happened, says nothing about the node.
        if self.phase() != RollPhase::Stopping {
            self.last_checks = Some(CheckResult::Failed);
        }
        self.failure = Some(cause);
    }

    /// Remembers the result of the node's checks, before another restart replaces its phase.
    pub(super) fn record_checks(&mut self) {
        if self.state == RollState::Finished {
            self.last_checks = Some(CheckResult::Passed);
        } else if self.has_failed_check() {
            self.last_checks = Some(CheckResult::Failed);
        }
    }

    /// Whether the node had passed its checks before its latest restart was requested, and has
    /// failed none since.
    pub fn was_verified(&self) -> bool {
        self.last_checks == Some(CheckResult::Passed)
    }

    /// Whether the node has failed a check, and has not been verified since.
    pub fn has_failed_check(&self) -> bool {
        // A plan without `last_checks` has only the failure.
        let has_failed_since_restart = self.state == RollState::Restarted && self.failure.is_some();

        self.last_checks == Some(CheckResult::Failed) || has_failed_since_restart
    }

    /// Whether the roll has ever requested a restart of this node, so that it may have the change.
    pub fn is_touched(&self) -> bool {
        self.state != RollState::Pending || self.requested_at_ms.is_some()
    }

    /// Whether the node's latest or next restart applies a correction or a revert.
    pub fn is_repeated(&self) -> bool {
        // In a plan without `purpose`, only the state shows a repetition.
        let is_pending_again = self.state == RollState::Pending && self.is_touched();

        self.purpose != Purpose::First || is_pending_again
    }

    /// Whether the node is waiting to be [restarted again](crate::RollPlan::repeat), or that
    /// restart is not confirmed.
    pub fn is_repeat_pending(&self) -> bool {
        self.is_repeated() && self.phase() < RollPhase::Starting
    }

    /// Whether the node awaits the restart that removes a change which is known to be bad: the node
    /// has failed, or the change is being reverted.
    pub fn awaits_repair(&self) -> bool {
        self.is_repeat_pending() && (self.failure.is_some() || self.purpose == Purpose::Revert)
    }
}
