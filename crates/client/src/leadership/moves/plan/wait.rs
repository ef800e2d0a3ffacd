//! Waits until the replicas that a plan elects are in sync.

use std::sync::Arc;
use std::time::Duration;

use klamm_plan::BrokerStatus;

use super::Executor;
use crate::leadership::admission::{
    Policy, Replicas, incoming_of, passed_replicas, screen_settings,
};
use crate::leadership::moves::screening::require_admitted;
use crate::leadership::read::view::{Focus, Scope};
use crate::leadership::{Event, LeadershipError, Poller, ViewOptions};

impl Executor<'_> {
    /// Waits for at most `timeout`, and screens under `policy` if the run [refuses
    /// early](super::RestoreRules::refuses_early).
    pub(super) async fn wait_for_replicas(
        &mut self,
        timeout: Duration,
        policy: Option<&Policy>,
        notify: &mut impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let early_policy = policy.filter(|_| self.restore_rules.refuses_early());

        let mut poller = Poller::new(timeout);
        let mut is_partial = false;
        let mut compared = Replicas::new();
        loop {
            let lagging = self.plan.awaited(&self.view.cluster);
            if let Some(policy) = early_policy {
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

    /// Compares the settings of each new leader that responds, for the replicas that are not yet in
    /// `compared`. Fails if the evidence against one of them lasts.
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
}
