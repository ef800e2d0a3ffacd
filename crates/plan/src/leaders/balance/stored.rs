//! Relates a new balance to the plan that its file already holds.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

use super::{BalanceOptions, plan_balance, sampled_weights};
use crate::leaders::drain::inference::drained_unless_busy;
use crate::{Cluster, LoadSample, Move, Operation, Plan, PlanError, State, Step, staying_behind};

impl Plan {
    /// Whether an interrupted balance can finish within the `options`, with a result that a new one
    /// would not change. A new plan would abandon its remaining moves if their gain alone is small.
    pub fn is_worth_finishing(
        &self,
        cluster: &Cluster,
        sample: &LoadSample,
        options: &BalanceOptions,
    ) -> bool {
        let Ok(weights) = sampled_weights(cluster, sample, options) else {
            return false;
        };
        let drained = drained_unless_busy(cluster, Some(&weights), options);

        let is_allowed = |change: &Move| match self.step(change, cluster) {
            Step::Done => true,
            Step::Change { .. } => {
                let ends_drain = drained.contains(&change.target[0]);
                !ends_drain && !options.fixed_topics.contains(&change.topic)
            }
            Step::Blocked(_) => false,
        };
        if self.operation != Operation::Balance || !self.moves.iter().all(is_allowed) {
            return false;
        }

        let remaining: usize = self.takeovers(cluster).values().sum();
        if options.max_moves.is_some_and(|limit| remaining > limit) {
            return false;
        }

        // A limit could leave the next balance without a move, although the result is uneven.
        let mut unlimited = options.clone();
        unlimited.max_moves = None;
        let next = plan_balance(&self.forecast(cluster), Some(sample), &unlimited);
        next.is_ok_and(|next| next.plan.moves.is_empty())
    }

    /// Fails if no balance can [supersede](Self::supersede) this plan. Otherwise, returns whether
    /// the restore of that balance would also undo an earlier, finished one.
    pub fn joins_new_balance(&self, cluster: &Cluster) -> Result<bool, PlanError> {
        let mut merged = Self::new(cluster, Operation::Balance, Vec::new());
        merged.supersede(self, cluster)?;
        Ok(self.state != State::Applying && !merged.moves.is_empty())
    }

    /// Counts the partitions that each broker has yet to take over, if the plan is applied.
    pub fn takeovers(&self, cluster: &Cluster) -> BTreeMap<BrokerId, usize> {
        let mut counts = BTreeMap::new();
        for change in self.moves.iter().filter(|change| change.elect) {
            let successor = change.target[0];
            let partition = change.locate(cluster);
            if partition.is_ok_and(|partition| partition.leader != Some(successor)) {
                *counts.entry(successor).or_default() += 1;
            }
        }
        counts
    }

    /// Fails if this is a saved balance that elects a broker which [stays behind](staying_behind).
    /// Another host may have refused that broker since the balance was planned.
    pub fn require_kept_drains(&self, cluster: &Cluster) -> Result<(), PlanError> {
        if self.operation != Operation::Balance {
            return Ok(());
        }

        let mut drained = staying_behind(cluster);
        drained.retain(|&id| self.moves.iter().any(|change| change.target[0] == id));
        if drained.is_empty() {
            return Ok(());
        }
        Err(PlanError::ElectsDrained(drained.into_iter().collect()))
    }
}
