//! What the execution of a plan does before its first change: it verifies the plan, waits for its
//! replicas, puts the unfit followers last, and compares the brokers that it promotes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Move, Obstacle, Refusals, Step};

use super::{ExecuteOptions, Executor};
use crate::leadership::admission::followers::{compare_followers, followers, unfit_of};
use crate::leadership::admission::{
    Policy, Replicas, Terms, incoming_of, passed_replicas, screen_settings,
};
use crate::leadership::moves::health::{Gate, HealthCheck, LEADER_WAIT};
use crate::leadership::moves::screening::{require_admitted, screen_run};
use crate::leadership::read::view::{Focus, Scope};
use crate::leadership::{Admission, Event, LeadershipError, Poller, ViewOptions};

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
    /// Begins a run, which [`Self::continue_run`] completes. After a refusal, that moves only the
    /// partitions without a working leader.
    pub(crate) async fn begin_run(
        &mut self,
        options: ExecuteOptions,
        mut terms: Terms,
        notify: &mut impl FnMut(Event),
    ) -> Result<Start, LeadershipError> {
        self.firewalled.clone_from(&terms.firewalled);
        self.is_take_back = terms.is_take_back;
        terms.forced.extend(&options.overrides.brokers);
        self.forced.clone_from(&terms.forced);
        if self.plan.is_inferred() {
            terms.unproven.extend(self.plan.drained());
        }
        for &broker in &options.recopied {
            self.refusals_mut().confirm_copy(broker);
        }

        self.verify(&self.view.cluster).await?;
        self.is_verified = true;
        let policy = terms.policy.clone();
        Box::pin(self.wait_for_replicas(options.wait, policy.as_ref(), notify)).await?;

        // After a handover, other hosts may still be restarting.
        let mut recovery_wait = options.recovery_wait;
        if self.plan.is_handover() {
            recovery_wait = recovery_wait.max(options.wait);
        }
        let health = HealthCheck {
            baseline: self.view.clone(),
            ignored: self.drained(),
            strict: options.strict,
            recovery_wait,
        };
        let wait = options.leader_wait.unwrap_or(LEADER_WAIT);
        let mut gate = Gate::new(Some(health), Some(wait));
        gate.checks_result = terms.checks_result;

        if let Some(policy) = policy.as_ref().filter(|_| !terms.is_sorted) {
            Box::pin(self.sort_unfit(policy)).await;
        }

        let plan = Arc::clone(&self.plan);
        let mut open: Vec<_> = plan.moves().iter().collect();
        open.retain(|change| self.next_change(change).is_some());
        if let Some(policy) = &policy {
            let screening = screen_run(self, policy, &mut gate, &mut open, notify);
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

    /// Compares the settings of a broker that has started after a handover, as soon as it responds.
    /// It is still preferred, so Kafka's rebalancer can elect it once it is in one ISR.
    async fn refuse_early(
        &mut self,
        policy: &Policy,
        compared: &mut Replicas,
    ) -> Result<(), LeadershipError> {
        let mut incoming = incoming_of(&self.plan, &self.view);
        incoming.retain(|&broker, names| {
            names.retain(|name| !compared.contains(&(broker, name.clone())));
            self.view.status(broker) == Some(BrokerStatus::Responding) && !names.is_empty()
        });
        if incoming.is_empty() {
            return Ok(());
        }

        let refusals = Arc::make_mut(&mut self.plan).refusals_mut();
        let results = screen_settings(self.admin, &self.view, &incoming, policy, refusals).await;
        for result in results {
            if result.is_lasting() {
                result.merge_into(&mut self.admissions);
            } else if result.may_pass_later() {
                incoming.remove(&result.broker);
            }
        }

        compared.extend(passed_replicas(&incoming, &[]));
        require_admitted(&self.admissions)
    }

    async fn wait_for_replicas(
        &mut self,
        timeout: Duration,
        policy: Option<&Policy>,
        notify: &mut impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let mut poller = Poller::new(timeout);
        let mut is_partial = false;
        let mut compared = Replicas::new();
        loop {
            let lagging = self.plan.awaited(&self.view.cluster);
            if let Some(policy) = policy.filter(|_| self.plan.is_handover()) {
                Box::pin(self.refuse_early(policy, &mut compared)).await?;
            }

            poller.postpone(self.refresher.pause);
            let scope = if !lagging.is_empty() && poller.tick().await {
                notify(Event::Waiting(lagging.len()));
                Scope::Partitions(lagging)
            } else if is_partial {
                // The waves are chosen from this view, which is also the first baseline.
                Scope::Everything
            } else {
                return Ok(());
            };

            let mut focus = Focus::from(scope);
            focus.retested.extend(self.view.brokers.keys());
            let reading = self
                .refresher
                .read(self.admin, ViewOptions::default(), Some(&self.view), &focus)
                .await?;
            is_partial = self.adopt(reading).await?.is_partial();
        }
    }
}
