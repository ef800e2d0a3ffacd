//! Moves leadership during a roll: away from a broker, and back to it.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{DrainReason, Gap, Partition, View};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

use super::execute::Setback;
use super::run::{Run, SETTLE_INTERVAL, first};
use super::{Roll, RollEvent, StopCause, Topics, WaitReason};
use crate::leadership::moves::demotion::demote;
use crate::leadership::{
    Admission, Drain, LeadershipError, Poller, boxed, postcondition, read_view,
};

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Drains the brokers of a step before their restart.
    pub(super) async fn drain(&mut self, step: &BTreeSet<BrokerId>) -> Result<(), Setback> {
        let view = read_view(self.roll.admin, Default::default())
            .await?
            .for_moves();
        let brokers = step & &view.cluster.broker_ids();
        if brokers.is_empty() {
            return Ok(());
        }
        self.roll.plan.verify_cluster(&view)?;

        let mut drain = Drain::of_selected(brokers.clone(), |topic, index| {
            let partition = view.cluster.partition(topic, index);
            partition.is_some_and(|partition| {
                is_drained(&*self.roll.is_checked, &brokers, topic, partition)
            })
        });
        let earlier = self.roll.plan.drain().cloned();
        let refusals = self.roll.plan.refusals.clone();
        let planning = drain.plan_with(
            self.roll.admin,
            &view,
            earlier.as_ref(),
            self.roll.policy(),
            refusals,
        );
        let mut plan = boxed(planning).await?;
        let followers = drain.followers().to_vec();
        drop(drain);

        // The original replica orders must be saved before any of them changes.
        self.drain_record()
            .begin(&mut plan, DrainReason::Maintenance, &view.cluster)?;
        self.report_followers(&followers);
        self.emit(RollEvent::Draining(brokers));
        let result = self.move_leaders(plan, view.clone()).await;

        // Nothing has moved if a successor was refused, so the drain is discarded.
        if let Some(StopCause::Refused(_) | StopCause::IncompleteReplicas) = self.roll.stop_cause()
        {
            self.drain_record().reset(earlier, &view.cluster)?;
        }

        result
    }

    /// Restores what is still drained: the brokers whose restart is no longer planned, and the
    /// partitions that waited for a broker with gaps.
    pub(super) async fn restore_remaining(&mut self) -> Result<(), LeadershipError> {
        let brokers = self.roll.drained();
        let id = first(&brokers);
        let mut poller = Poller::new(self.roll.options.wait);

        loop {
            let setback = match self.restore(&brokers).await {
                Ok(true) => return Ok(()),
                Ok(false) => Setback::Retry("some partitions lack their followers".to_owned()),
                Err(setback) => setback,
            };
            let wait = setback.into_wait(self.roll, |cause| {
                WaitReason::Election.at(id, format!("failed to restore broker {id}: {cause}"))
            })?;
            self.retry(&mut poller, wait).await?;
        }
    }

    /// Takes `step` to [`RollPhase::Tested`](klamm_plan::RollPhase::Tested).
    pub(super) async fn test(&mut self, step: &BTreeSet<BrokerId>) -> Result<(), LeadershipError> {
        let brokers = self.roll.brokers_in(step);
        self.wait_for_address_caches(&brokers).await?;

        let voters = self
            .roll
            .select(|node| node.is_controller && step.contains(&node.id));
        for id in voters {
            self.check_voter_listeners(id).await?;
        }
        self.check_listeners(brokers.clone()).await?;

        let mut time_left = self.roll.options.wait;
        for &id in &brokers {
            while let Err(setback) = self.admit(id).await {
                self.prepare_retry(&[id].into(), setback, &mut time_left)
                    .await?;
            }
            self.traffic.remove(&id);
            self.settle(id, Duration::ZERO).await?;
        }
        Ok(())
    }

    /// Takes `step` to [`RollPhase::Leading`](klamm_plan::RollPhase::Leading).
    pub(super) async fn return_leadership(
        &mut self,
        step: &BTreeSet<BrokerId>,
    ) -> Result<(), LeadershipError> {
        let brokers = self.roll.brokers_in(step);
        let Some(&first) = brokers.first() else {
            return Ok(());
        };

        let mut time_left = self.roll.options.wait;
        while let Err(setback) = self.elect_preferred(&brokers).await {
            self.prepare_retry(&brokers, setback, &mut time_left)
                .await?;
        }

        // Some faults appear only once the broker serves clients.
        self.settle(first, self.roll.options.settle).await?;
        self.wait_for_coordinators(first).await?;
        self.verify_leaders(&brokers).await
    }

    /// Ends a step with the postcondition, also if Kafka's rebalancer has made the elections.
    async fn verify_leaders(
        &mut self,
        brokers: &BTreeSet<BrokerId>,
    ) -> Result<(), LeadershipError> {
        let result = postcondition::verify(self.roll.admin, &self.view, |_, partition| {
            partition.leader.is_some_and(|id| brokers.contains(&id))
        });
        let warnings = match result.await {
            Ok(warnings) => warnings,
            Err(error @ LeadershipError::NotServing { broker, .. }) => {
                return Err(self.fail(broker, StopCause::NodeFailed, error.to_string()));
            }
            Err(error) => return Err(error),
        };

        for warning in warnings {
            self.emit(RollEvent::Inconclusive(warning));
        }
        Ok(())
    }

    /// Restores the drain of `brokers`, and elects them wherever they are the preferred leader.
    async fn elect_preferred(&mut self, brokers: &BTreeSet<BrokerId>) -> Result<(), Setback> {
        let is_any_drained = !self.roll.drained().is_disjoint(brokers);
        if is_any_drained {
            self.restore(brokers).await?;
            self.settle(first(brokers), Duration::ZERO).await?;
        }

        let cluster = &self.view.cluster;
        let displaced = cluster
            .partitions()
            .filter(|(.., partition)| needs_election(partition, brokers))
            .map(|(name, _, partition)| (name.as_str(), partition.index));
        let mut plan = klamm_plan::elect(cluster, displaced)?;
        plan.begin_apply(cluster)?;

        let result = self.move_leaders(plan, self.view.clone()).await;
        self.demote_incomplete(brokers).await;
        result
    }

    /// Keeps Kafka's rebalancer from electing the replicas of `brokers` that have gaps. They are
    /// still preferred if the roll has not drained them.
    async fn demote_incomplete(&mut self, brokers: &BTreeSet<BrokerId>) {
        let latest = self.view.clone();
        for &broker in brokers {
            let is_preferred = |gap: &Gap| {
                let partition = latest.cluster.partition(&gap.partition.0, gap.partition.1);
                partition.is_some_and(|partition| needs_election(partition, &[broker].into()))
            };
            let mut gaps = self.roll.gaps.clone();
            gaps.retain(|gap| gap.broker == broker);
            if !gaps.iter().any(is_preferred) {
                continue;
            }

            let mut refusal = Admission::of_gaps(broker, gaps);
            let (admin, policy) = (self.roll.admin, self.roll.policy());
            let own = Some(self.drain_record());
            demote(admin, &latest, &policy, &mut refusal, own).await;
            self.report_demotion(&refusal);
        }
    }

    /// Waits until `brokers` are ready for another attempt. Only the time between the attempts is
    /// deducted from `time_left`, because paced elections can take long.
    async fn prepare_retry(
        &mut self,
        brokers: &BTreeSet<BrokerId>,
        setback: Setback,
        time_left: &mut Duration,
    ) -> Result<(), LeadershipError> {
        let node = first(brokers);
        let wait = setback.into_wait(self.roll, |cause| {
            WaitReason::Election.at(node, format!("failed to return leadership: {cause}"))
        })?;

        let started = Instant::now();
        let mut poller = Poller::new(*time_left);
        self.retry(&mut poller, wait).await?;

        let settle = self.roll.options.settle.max(SETTLE_INTERVAL);
        self.wait_until(&mut poller, node, Topics::Awaited, settle, |_, _| Ok(()))
            .await?;
        *time_left = time_left.saturating_sub(started.elapsed());

        self.check_listeners(brokers.clone()).await
    }

    /// Returns the original replica orders and their leadership to the drained `brokers`. Returns
    /// whether that is done, apart from the partitions of [`Roll::gaps`].
    async fn restore(&mut self, brokers: &BTreeSet<BrokerId>) -> Result<bool, Setback> {
        // The drain also covers excluded topics, which the run's own view lacks.
        let all_topics = self.roll.views.view().unwrap_or(&self.view);
        let stranded = self.roll.plan.stranded_partitions(all_topics);
        let is_selected = |topic: &str, index| !stranded.contains(&(topic.into(), index));
        let Some(mut plan) = self.roll.plan.plan_restore(brokers, is_selected) else {
            return Ok(true);
        };

        let view = self.roll.view_for_return().await?;
        if let Some(drain) = self.roll.plan.drain() {
            plan.yield_first_place(drain.excess(&view.cluster));
        }
        self.move_leaders(plan, view).await?;

        // The brokers count as drained until they could also join the stranded partitions.
        if stranded.is_empty() {
            self.roll.plan.finish_restore(brokers, &self.roll.gaps);
            self.save()?;
        }
        Ok(stranded.is_empty())
    }
}

impl Roll<'_> {
    /// Returns a view with the excluded topics, which would otherwise look deleted. The last poll
    /// serves for a large cluster, where the executor reads the partitions of each wave again.
    pub(super) async fn view_for_return(&self) -> Result<View, LeadershipError> {
        match self.views.view() {
            Some(view) if self.views.is_partial() => Ok(view.clone()),
            _ => read_view(self.admin, Default::default()).await,
        }
    }
}

/// Whether one of `brokers` is the in-sync preferred leader of a partition that another broker
/// leads.
fn needs_election(partition: &Partition, brokers: &BTreeSet<BrokerId>) -> bool {
    let Some(preferred) = partition.preferred_leader() else {
        return false;
    };

    let is_eligible = brokers.contains(&preferred) && partition.isr.contains(&preferred);
    let has_other_leader = partition.leader.is_some() && !partition.is_led_by_preferred();
    is_eligible && has_other_leader && !partition.reassigning
}

/// Whether a drain of `brokers` includes a partition. Their restore waits for their replicas, which
/// an excluded topic must not prolong.
pub(super) fn is_drained(
    is_checked: impl Fn(&str) -> bool,
    brokers: &BTreeSet<BrokerId>,
    topic: &str,
    partition: &Partition,
) -> bool {
    is_checked(topic) || partition.leader.is_some_and(|id| brokers.contains(&id))
}
