//! What the execution of a plan does before its first change: it verifies the plan, waits for its
//! replicas, and compares the brokers that it promotes. A refusal thus leaves nothing to undo.

use std::sync::Arc;
use std::time::Duration;

use klamm_plan::policy::Command;
use klamm_plan::{Move, Refusals};

use super::{ExecuteOptions, Executor};
use crate::leadership::admission::{Replicas, Terms};
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::health::{Gate, HealthCheck, Stage, leader_wait};
use crate::leadership::moves::screening::screen_run;
use crate::leadership::read::view::{Focus, Reading, Scope};
use crate::leadership::{Admission, Event, LeadershipError, Poller, ViewOptions, read_view};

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
        self.admissions.clear();
        self.firewalled.clone_from(&terms.firewalled);
        self.is_take_back = terms.is_take_back;

        self.verify(&self.view.cluster).await?;
        self.is_verified = true;
        Box::pin(self.wait_for_replicas(options.wait, notify)).await?;

        let health = HealthCheck {
            baseline: self.view.clone(),
            ignored: self.drained(),
            strict: options.strict,
            recovery_wait: options.recovery_wait,
        };
        let wait = leader_wait(options.leader_wait, options.pace, options.strict);
        let mut gate = Gate::new(Some(health), wait);
        gate.checks_result = terms.checks_result;

        terms
            .policy
            .take_if(|policy| policy.command == Command::OVERRIDE);
        if terms.policy.is_some() && self.view.brokers.is_empty() {
            // The caller's snapshot does not show which brokers respond.
            let everything = Scope::Everything.into();
            Box::pin(self.observe(Stage::BeforeWave, &everything)).await?;
        }

        let plan = Arc::clone(&self.plan);
        let mut open: Vec<_> = plan.moves().iter().collect();
        open.retain(|change| self.next_change(change).is_some());
        if let Some(policy) = &terms.policy {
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

    /// Returns the refusals to record, and the decisions that the run has made so far.
    pub(crate) fn screening(&self) -> (Refusals, Vec<Admission>) {
        (self.refusals.clone(), self.admissions.clone())
    }

    async fn wait_for_replicas(
        &mut self,
        timeout: Duration,
        notify: &mut impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        if self.view.brokers.is_empty() && !timeout.is_zero() {
            // The caller's snapshot does not show faulty brokers.
            let view = read_view(self.admin, Default::default()).await?;
            self.adopt(Reading::complete(view)).await?;
        }

        let mut poller = Poller::new(timeout);
        let mut is_partial = false;
        loop {
            let lagging = self.plan.awaited(&self.view.cluster);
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
