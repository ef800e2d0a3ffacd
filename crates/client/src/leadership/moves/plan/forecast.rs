//! Predicts the result of a plan, for a dry run or a prompt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_plan::{Move, Refusal, Step};

use super::{ExecuteOptions, Executor};
use crate::leadership::Execution;
use crate::leadership::admission::{incoming_of, screen};
use crate::leadership::moves::name_of;
use crate::leadership::moves::screening::{missing_successor, objections_of, ruled_out};
use crate::leadership::request::Outcome;

impl Executor<'_> {
    /// Predicts the result of a run with `options`, without sending any request. The partitions for
    /// which that run would wait are shown as skipped.
    pub fn forecast(&self, options: &ExecuteOptions) -> Execution {
        let objections = objections_of(&self.admissions);

        let cluster = &self.view.cluster;
        let mut after = self.view.clone();
        after.cluster = self.plan.forecast(cluster);

        let mut unchanged = BTreeMap::new();
        let mut lagging_leaders = BTreeSet::new();
        for change in self.plan.moves() {
            let Step::Change { reorder, elect } = self.step(change) else {
                continue;
            };
            let failure = missing_successor(self, change)
                .or_else(|| ruled_out(self, &objections, change))
                .map(Outcome::Skipped)
                .or_else(|| self.predict_failure(change, reorder, options));
            if let Some(outcome) = failure
                && let Some(old) = cluster.partition(&change.topic, change.partition)
                && let Some(new) = after.cluster.partition_mut(&change.topic, change.partition)
            {
                new.clone_from(old);
                unchanged.insert(name_of(change), outcome);
            } else if elect {
                lagging_leaders.extend(self.lagging_leader(change));
            }
        }
        Execution {
            lagging_leaders,
            waived_trials: BTreeSet::new(),
            ..self.execution(after, &unchanged)
        }
    }

    /// Returns the outcome of `change` if it would wait in vain, or the controller reject it.
    fn predict_failure(
        &self,
        change: &Move,
        reorders: bool,
        options: &ExecuteOptions,
    ) -> Option<Outcome> {
        if !options.overrides.brokers.contains(&self.preferred(change))
            && let Some(obstacle) = self.plan.reason_to_wait(change, &self.view.cluster)
        {
            return Some(Outcome::Skipped(obstacle));
        }

        if !reorders {
            return None;
        }
        self.rejections
            .predict(&self.plan.goal(change, &self.view.cluster))
            .map(Outcome::Failed)
    }

    /// Looks for unregistered brokers in the replica lists, so that the forecast shows the changes
    /// that the controller will reject. Sends a request only if a replica's broker is not live.
    pub async fn read_registrations(&mut self) {
        self.rejections
            .read_registrations(self.admin, &self.view.cluster)
            .await;
    }

    /// Compares the new leaders with the present ones, so that the forecast has the refusals and
    /// warnings of a run with `options` in its [`Execution::admissions`]. This changes nothing in
    /// the cluster.
    pub async fn compare_leaders(&mut self, options: &ExecuteOptions) {
        let mut recopied = options.recopied.clone();
        recopied.retain(|&broker| self.plan.refusals().may_be_compacted(broker));
        for &broker in &recopied {
            self.refusals_mut().confirm_copy(broker);
        }

        let policy = options.policy();
        self.admissions.clear();
        if self.rivals.drain().is_none() {
            Box::pin(self.sort_unfit(&policy)).await;
        }

        let incoming = incoming_of(&self.plan, &self.view);
        let refusals = Arc::make_mut(&mut self.plan).refusals_mut();
        for result in screen(self.admin, &self.view, &incoming, &policy, refusals).await {
            result.merge_into(&mut self.admissions);
        }

        // Only a run ends the record of a compaction.
        for broker in recopied {
            self.refusals_mut().record(broker, &Refusal::compaction());
        }
    }
}
