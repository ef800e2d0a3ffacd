//! What the execution of a plan does before its first change: it verifies the plan, waits for its
//! replicas, puts the unfit followers last, and compares the brokers that it promotes.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_plan::{Move, Obstacle, Refusals, Step};

use super::{ExecuteOptions, Executor, Purpose};
use crate::leadership::admission::followers::{compare_followers, followers, unfit_of};
use crate::leadership::admission::{Policy, Replicas, Terms};
use crate::leadership::moves::health::{Gate, HealthCheck, LEADER_WAIT};
use crate::leadership::moves::screening::screen_run;
use crate::leadership::{Admission, Event, LeadershipError};

/// A run that has begun, and has changed nothing yet.
pub(crate) struct Start {
    pub(super) options: ExecuteOptions,
    pub(super) terms: Terms,
    pub(super) gate: Gate,
    /// The moves that are neither done nor skipped.
    pub(super) open: Vec<Move>,
}

impl Start {
    /// Leaves any later comparison to the caller. Returns the replicas that have passed the first.
    pub(crate) fn end_screening(&mut self) -> Replicas {
        self.terms.policy = None;
        std::mem::take(&mut self.terms.screened)
    }
}

impl Executor<'_> {
    /// The first half of [`Self::execute`], which [`Self::proceed`] completes. After a refusal, that
    /// moves only the partitions without a working leader.
    pub(crate) async fn begin(
        &mut self,
        purpose: Purpose,
        options: ExecuteOptions,
        mut terms: Terms,
        notify: &mut impl FnMut(Event),
    ) -> Result<Start, LeadershipError> {
        self.procedure = purpose.procedure();
        terms.policy = purpose.policy().cloned();
        terms.forced.extend(&options.overrides.brokers);
        if self.plan.is_inferred() {
            terms.unproven.extend(self.plan.drained());
        }
        for &broker in &options.recopied {
            self.refusals_mut().confirm_copy(broker);
        }

        self.verify(&self.view.cluster).await?;
        self.is_verified = true;
        Box::pin(self.wait_for_replicas(options.wait, purpose.policy(), notify)).await?;

        let health = HealthCheck {
            baseline: self.view.clone(),
            ignored: self.drained(),
            strict: options.strict,
            recovery_wait: self.restore_rules.recovery_wait(&options),
        };
        let wait = options.leader_wait.unwrap_or(LEADER_WAIT);
        let mut gate = Gate::new(Some(health), Some(wait));
        gate.checks_result = self.procedure.checks_health;

        if let Purpose::Move(policy) = &purpose {
            Box::pin(self.sort_unfit(policy)).await;
        }

        let plan = Arc::clone(&self.plan);
        let mut open: Vec<_> = plan.moves().iter().collect();
        open.retain(|change| self.next_change(change).is_some());
        if let Some(policy) = purpose.policy() {
            let screening = screen_run(self, policy, &mut gate, &terms, &mut open, notify);
            terms.screened = Box::pin(screening).await?;
        }

        Ok(Start {
            options,
            terms,
            gate,
            open: open.into_iter().cloned().collect(),
        })
    }

    /// Compares the followers in the lists that the plan has yet to set, and puts the unfit ones
    /// last.
    pub(super) async fn sort_unfit(&mut self, policy: &Policy) {
        let cluster = &self.view.cluster;
        let is_open = |change: &&Move| {
            let present = cluster.partition(&change.topic, change.partition);
            let reorders =
                present.is_some_and(|now| now.replicas != *self.plan.goal(change, cluster));

            // A preview precedes the wait for the replicas.
            let step = self.step(change);
            reorders
                && matches!(
                    step,
                    Step::Change { .. } | Step::Blocked(Obstacle::NotInSync(_))
                )
        };
        let open: BTreeSet<_> = self
            .plan
            .moves()
            .iter()
            .filter(is_open)
            .map(Move::id)
            .collect();
        let followers = followers(&self.view, |topic, partition| {
            open.contains(&(topic.clone(), partition.index))
        });

        let refusals = Arc::make_mut(&mut self.plan).refusals_mut();
        let mut results =
            compare_followers(self.admin, &self.view, &followers, policy, refusals).await;
        let unrepaired = self.find_unrepaired(&results);
        results.retain(|result| !result.unfit.is_empty());
        if !results.is_empty() {
            Arc::make_mut(&mut self.plan).sort_unfit(&unfit_of(&results), cluster);
        }
        self.followers = results;
        for result in unrepaired {
            result.merge_into(&mut self.admissions);
        }
    }

    /// Returns the refusals to record, and the decisions that the run has made so far.
    pub(crate) fn screening(&self) -> (Refusals, Vec<Admission>) {
        (self.plan.refusals().clone(), self.admissions.clone())
    }
}
