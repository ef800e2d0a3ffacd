//! What a roll reports about all its runs: the remaining time, and the missing evidence.

use std::time::Duration;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use super::{RollPhase, RollPlan, RollState};
use crate::Unverified;

/// How far a roll has got, including its earlier runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RollProgress {
    /// The number of nodes in the plan.
    pub total: usize,
    /// The number of nodes that have left [`RollPhase::Waiting`].
    pub begun: usize,
    /// The time that the unfinished nodes need at the pace of the finished ones, if there are any.
    pub remaining: Option<Duration>,
}

/// The stored form of [`Unverified`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object that names missing evidence"
)]
pub(super) struct MissingEvidence {
    pub(super) node: Option<i32>,
    subject: String,
    reason: String,
}

impl RollPlan {
    /// Returns the progress. The time between two runs does not count.
    pub fn progress(&self) -> RollProgress {
        let times = self.in_state(RollState::Finished).map(|it| it.spent_ms);
        let times = times.filter(|&it| it > 0);
        let count = times.clone().count() as u64;
        let mean = times.fold(0, u64::saturating_add).checked_div(count);
        let remaining = mean.map(|mean| {
            let open = self
                .nodes
                .iter()
                .filter(|it| it.state != RollState::Finished);
            let left = open.map(|it| mean.saturating_sub(it.spent_ms));
            Duration::from_millis(left.fold(0, u64::saturating_add))
        });
        let begun = self
            .nodes
            .iter()
            .filter(|it| it.phase() > RollPhase::Waiting);
        RollProgress {
            total: self.nodes.len(),
            begun: begun.count(),
            remaining,
        }
    }

    /// Iterates over the evidence without which the roll has proceeded. A
    /// [repeated restart](Self::repeat) discards the items about its node.
    pub fn unverified(&self) -> impl Iterator<Item = Unverified> {
        (self.unverified.iter())
            .map(|it| Unverified::new(it.node.map(BrokerId), &it.subject, &it.reason))
    }

    /// Iterates over the restarted brokers that were admitted as leaders although no trial has
    /// shown that they accept the producers' records.
    pub fn untested_leaders(&self) -> impl Iterator<Item = BrokerId> {
        self.untested_leaders.iter().copied().map(BrokerId)
    }

    /// Updates [`Self::untested_leaders`]. This method is only for `klamm-client`.
    #[doc(hidden)]
    pub fn set_untested(&mut self, broker: BrokerId, is_untested: bool) {
        match is_untested {
            true => self.untested_leaders.insert(broker.0),
            false => self.untested_leaders.remove(&broker.0),
        };
    }

    /// Adds to [`Self::unverified`], which has each subject once.
    pub fn record_unverified(&mut self, item: &Unverified) {
        if self.unverified.iter().all(|it| it.subject != item.subject) {
            self.unverified.push(MissingEvidence {
                node: item.broker.map(|it| it.0),
                subject: item.subject.clone(),
                reason: item.reason.clone(),
            });
        }
    }
}
