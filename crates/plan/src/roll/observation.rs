//! Records whether a roll has read a node's settings after each restart that it has requested.
//!
//! If it has not, the node may have run with a shorter retention, which was corrected unseen. A
//! later run cannot make up for the read, because the metadata does not count a broker's restarts.

use serde::{Deserialize, Serialize};

use super::{RollNode, RollState};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Observation {
    /// No restart has been requested, or the plan has no `observation`.
    #[default]
    Unknown,
    /// Only the read after the latest restart is outstanding.
    Pending,
    Complete,
    /// A restart was not observed. This state is final.
    Missed,
}

impl RollNode {
    /// Records that a restart is about to be requested.
    pub fn begin_observation(&mut self) {
        self.observation = if !self.is_touched() || self.is_fully_observed() {
            Observation::Pending
        } else {
            Observation::Missed
        };
    }

    /// Records that the settings of the new process have been read.
    pub fn complete_observation(&mut self) {
        if self.observation == Observation::Pending {
            self.observation = Observation::Complete;
        }
    }

    /// Records that the previous run has ended.
    pub fn interrupt_observation(&mut self) {
        let is_in_progress = self.is_touched() && self.state != RollState::Finished;
        let is_unread = self.observation == Observation::Pending || self.changes().is_none();

        // The second half of a step observes the restart by another tool.
        let awaits_second_half = self.external.is_some() && self.failure.is_none();

        if is_in_progress && is_unread && !awaits_second_half {
            self.observation = Observation::Missed;
        }
    }

    /// Whether the roll has read the node's settings after each restart that it has requested.
    pub fn is_fully_observed(&self) -> bool {
        self.observation == Observation::Complete
    }

    /// Whether an operator may have corrected the node's settings since its first restart.
    pub fn may_be_corrected(&self) -> bool {
        self.is_repeated() || self.failure.is_some() || self.observation == Observation::Missed
    }
}
