//! What a roll reports about all its runs: the remaining time, and the missing evidence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use super::{RollNode, RollPhase, RollPlan, RollState};
use crate::Unverified;

/// The progress of a roll, including its earlier runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RollProgress {
    /// The number of nodes in the plan.
    pub total: usize,
    /// The number of nodes that have left [`RollPhase::Waiting`].
    pub begun: usize,
    /// The time that the unfinished steps need at the pace of the finished ones, if there are any.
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
        let begun = self
            .nodes
            .iter()
            .filter(|node| node.phase() > RollPhase::Waiting)
            .count();

        RollProgress {
            total: self.nodes.len(),
            begun,
            remaining: self.remaining_time(),
        }
    }

    /// Records a [forecast](Self::forecast), so that the plan alone gives the remaining time.
    pub fn record_forecast(&mut self, steps: &[BTreeSet<BrokerId>]) {
        let pending: BTreeSet<_> = self
            .in_state(RollState::Pending)
            .map(|node| node.id)
            .collect();
        let step_sizes = steps.iter().map(|step| step.intersection(&pending).count());
        let saved_steps: usize = step_sizes.map(|nodes| nodes.saturating_sub(1)).sum();

        self.pending_steps = (saved_steps > 0).then(|| pending.len().saturating_sub(saved_steps));
    }

    fn remaining_time(&self) -> Option<Duration> {
        let finished = self.in_state(RollState::Finished);
        let finished_ms = time_of_each_step(finished.filter(|node| node.spent_ms > 0));
        let mean_ms = finished_ms
            .iter()
            .copied()
            .fold(0, u64::saturating_add)
            .checked_div(finished_ms.len() as u64)?;

        let pending_nodes = self.in_state(RollState::Pending).count();
        let pending_steps = self.pending_steps.unwrap_or(pending_nodes);
        let pending_ms = mean_ms.saturating_mul(pending_steps as u64);

        let running = self
            .in_state(RollState::Restarting)
            .chain(self.in_state(RollState::Restarted));
        let remaining_ms = time_of_each_step(running)
            .into_iter()
            .map(|spent_ms| mean_ms.saturating_sub(spent_ms))
            .fold(pending_ms, u64::saturating_add);
        Some(Duration::from_millis(remaining_ms))
    }

    /// Iterates over the evidence without which the roll has proceeded. A
    /// [repeated restart](Self::repeat) discards the items about its node.
    pub fn unverified(&self) -> impl Iterator<Item = Unverified> {
        self.unverified.iter().map(|item| {
            Unverified::new(item.node.map(BrokerId), item.subject.as_str(), &item.reason)
        })
    }

    /// Iterates over the restarted brokers that were admitted as leaders although no trial has
    /// shown that they accept the producers' records.
    pub fn untested_leaders(&self) -> impl Iterator<Item = BrokerId> {
        self.untested_leaders.iter().copied().map(BrokerId)
    }

    /// Updates [`Self::untested_leaders`].
    pub fn set_untested(&mut self, broker: BrokerId, is_untested: bool) {
        if is_untested {
            self.untested_leaders.insert(broker.0);
        } else {
            self.untested_leaders.remove(&broker.0);
        }
    }

    /// Adds to [`Self::unverified`], which has each subject once. The file stores it as text.
    pub fn record_unverified(&mut self, item: &Unverified) {
        let subject = item.subject.to_string();
        if self
            .unverified
            .iter()
            .all(|recorded| recorded.subject != subject)
        {
            self.unverified.push(MissingEvidence {
                node: item.broker.map(|id| id.0),
                subject,
                reason: item.reason.clone(),
            });
        }
    }
}

/// Sums the milliseconds that the `nodes` of each step have spent.
fn time_of_each_step<'a>(nodes: impl Iterator<Item = &'a RollNode>) -> Vec<u64> {
    let mut steps = BTreeMap::new();
    for node in nodes {
        // In a plan without `step`, each node counts as one.
        let spent_ms: &mut u64 = steps.entry(node.step.ok_or(node.id)).or_default();
        *spent_ms = spent_ms.saturating_add(node.spent_ms);
    }
    steps.into_values().collect()
}
