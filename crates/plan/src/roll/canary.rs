//! Keeps a change on one broker until that broker has passed all its checks.

use klamm_protocol::BrokerId;

use super::{Purpose, RollNode, RollPlan, RollState};
use crate::View;

impl RollPlan {
    /// Whether a broker has passed all its checks with the change, in its latest correction. A
    /// broker that led nothing has had no trial, so it counts only if no other can have one.
    pub(super) fn has_passed_canary(&self, view: &View) -> bool {
        let mut passed = self.in_state(RollState::Finished).filter(|node| {
            let is_after_correction = self
                .corrected_after_step
                .is_none_or(|last| node.step > Some(last));

            node.is_broker && node.purpose != Purpose::Revert && is_after_correction
        });

        let drained = self.drained();
        let awaits_trial = |node: &RollNode| {
            node.state != RollState::Finished
                && (drained.contains(&node.id) || view.cluster.prefers(node.id))
        };
        passed.any(|node| !node.led_nothing || !self.nodes.iter().any(awaits_trial))
    }

    /// Returns the first of the `candidates` that can have a trial. A broker without partitions to
    /// lead would also pass with a change that breaks only leaders.
    pub(super) fn choose_canary<'a>(
        &self,
        mut candidates: impl Iterator<Item = &'a RollNode> + Clone,
        view: &View,
    ) -> Option<BrokerId> {
        // A step is chosen again after its drain, which may have promoted an earlier candidate.
        let drained = self.drained();
        let canary = candidates
            .clone()
            .find(|node| drained.contains(&node.id))
            .or_else(|| candidates.find(|node| view.cluster.prefers(node.id)))?;

        Some(canary.id)
    }

    /// Returns the number of the latest step that has begun, or 0.
    pub fn latest_step(&self) -> usize {
        let steps = self.nodes.iter().filter_map(|node| node.step);
        steps.chain(self.corrected_after_step).max().unwrap_or(0)
    }
}
