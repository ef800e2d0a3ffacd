//! Moves leadership during a roll: away from a broker, and back to it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Partition, PartitionId, Plan, Step, View};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

use super::execute::Setback;
use super::run::{Run, SETTLE_INTERVAL, first};
use super::{Roll, RollEvent, Topics, WaitReason};
use crate::client::Route;
use crate::leadership::moves::reorder::reorder;
use crate::leadership::moves::request::elect;
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::forwarder;
use crate::leadership::{LeadershipError, Poller, read_view};
use crate::{ElectionType, TopicPartition, TopicSelection};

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
        let plan = self.begin_drain(&view, &brokers, &BTreeSet::new())?;
        self.execute(plan, view, self.roll.options.pace).await
    }

    /// Moves the partition of a failed trial from broker `id` to a follower that `works`. A new view
    /// of a large cluster could outlast the ISR, so this updates only that partition of `view`.
    pub(super) async fn take_back(
        &mut self,
        view: &View,
        id: BrokerId,
        name: &TopicPartition,
        works: impl Fn(BrokerId) -> bool,
    ) -> Result<(), LeadershipError> {
        let (admin, topic, index) = (forwarder(self.roll.admin), &name.topic, name.partition.0);
        let latest = read_metadata(
            &admin,
            Route::Node(id),
            &TopicSelection::named([topic.clone()]),
        )
        .await?;
        let mut cluster = view.usable_cluster();
        let replicas = |it: &Partition| BTreeSet::from_iter(it.replicas.clone());
        match (
            cluster.partition_mut(topic, index),
            latest.partition(topic, index),
        ) {
            (Some(old), Some(new)) if replicas(old) == replicas(new) => {
                old.clone_from(new);
                old.isr.retain(|&it| it == id || works(it));
            }
            // A new order would replace the reassignment that has begun since.
            _ => return Ok(()),
        }
        let is_selected = |it: &str, at| it == topic.as_str() && at == index;
        let plan = self
            .roll
            .plan
            .begin_drain(&cluster, &[id].into(), is_selected)?;
        self.save()?;
        if let [change] = plan.moves()
            && let Step::Change { elect: true, .. } = plan.step(change, &cluster)
        {
            let orders = [(name.clone(), Some(plan.goal(change).to_vec()))].into();
            let (names, outcomes) = (std::slice::from_ref(name), &mut BTreeMap::new());
            reorder(&admin, &orders, false, outcomes).await?;
            elect(&admin, ElectionType::Preferred, names, false, outcomes).await?;
        }
        Ok(())
    }

    /// Saves the original replica orders, and returns the drain of all but the `kept` partitions.
    pub(super) fn begin_drain(
        &mut self,
        view: &View,
        brokers: &BTreeSet<BrokerId>,
        kept: &BTreeSet<PartitionId>,
    ) -> Result<Plan, LeadershipError> {
        // A restore waits for the broker's replicas, which an excluded topic must not prolong.
        let is_selected = |topic: &str, index| {
            let leader = view
                .cluster
                .partition(topic, index)
                .and_then(|it| it.leader);
            let is_led = leader.is_some_and(|id| brokers.contains(&id));
            (is_led || (self.roll.is_checked)(topic)) && !kept.contains(&(topic.into(), index))
        };
        self.roll.plan.verify_cluster(view)?;
        let plan = self
            .roll
            .plan
            .begin_drain(&view.cluster, brokers, is_selected)?;
        self.save()?;
        self.emit(RollEvent::Draining(brokers.clone()));
        Ok(plan)
    }

    /// Restores the brokers that were drained for a restart that is no longer planned.
    pub(super) async fn restore_remaining(&mut self) -> Result<(), LeadershipError> {
        let (brokers, mut poller) = (self.roll.drained(), Poller::new(self.roll.options.wait));
        while let Some(&id) = self.roll.drained().first() {
            match self.restore(&brokers).await {
                Ok(()) => {}
                Err(Setback::Stop(error)) => return Err(error),
                Err(Setback::Retry(cause)) => {
                    let detail = format!("failed to restore broker {id}: {cause}");
                    self.retry(&mut poller, WaitReason::Election.at(id, detail))
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Takes `step` to [`RollPhase::Tested`](klamm_plan::RollPhase::Tested).
    pub(super) async fn test(&mut self, step: &BTreeSet<BrokerId>) -> Result<(), LeadershipError> {
        let brokers = self.roll.brokers_in(step);
        self.wait_for_address_caches(&brokers).await?;
        for id in self
            .roll
            .select(|it| it.is_controller && step.contains(&it.id))
        {
            self.check_voter_listeners(id).await?;
        }
        self.check_listeners(brokers.clone()).await?;
        let mut left = self.roll.options.wait;
        for &id in &brokers {
            while let Err(setback) = self.run_trial(self.view.clone(), id).await {
                self.prepare_retry(&[id].into(), setback, &mut left).await?;
            }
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
        let mut left = self.roll.options.wait;
        while let Err(setback) = self.elect_preferred(&brokers).await {
            self.prepare_retry(&brokers, setback, &mut left).await?;
        }
        // Some faults appear only once the broker serves clients.
        self.settle(first, self.roll.options.settle).await?;
        self.wait_for_coordinators(first).await
    }

    async fn elect_preferred(&mut self, brokers: &BTreeSet<BrokerId>) -> Result<(), Setback> {
        if !self.roll.drained().is_disjoint(brokers) {
            self.restore(brokers).await?;
            self.settle(first(brokers), Duration::ZERO).await?;
        }
        let cluster = &self.view.cluster;
        let displaced = cluster.partitions().filter(|(_, _, it)| {
            it.preferred_leader()
                .is_some_and(|id| brokers.contains(&id) && it.isr.contains(&id))
                && it.leader.is_some()
                && !it.is_led_by_preferred()
                && !it.reassigning
        });
        let displaced = displaced.map(|(name, _, it)| (name.as_str(), it.index));
        let mut plan = klamm_plan::elect(cluster, displaced)?;
        plan.begin_apply(cluster)?;
        self.execute(plan, self.view.clone(), self.roll.options.pace)
            .await
    }

    /// Waits until `brokers` are ready for another attempt. Only the time between the attempts is
    /// deducted from `left`, because paced elections can take long.
    async fn prepare_retry(
        &mut self,
        brokers: &BTreeSet<BrokerId>,
        setback: Setback,
        left: &mut Duration,
    ) -> Result<(), LeadershipError> {
        let detail = match setback {
            Setback::Stop(error) => return Err(error),
            Setback::Retry(cause) => format!("failed to return leadership: {cause}"),
        };
        let node = first(brokers);
        let started = Instant::now();
        let mut poller = Poller::new(*left);
        self.retry(&mut poller, WaitReason::Election.at(node, detail))
            .await?;
        let settle = self.roll.options.settle.max(SETTLE_INTERVAL);
        self.wait_until(&mut poller, node, Topics::Awaited, settle, |_, _| Ok(()))
            .await?;
        *left = left.saturating_sub(started.elapsed());
        self.check_listeners(brokers.clone()).await
    }

    /// Returns the leadership of one partition to `broker`. The caller may cancel this.
    pub(super) async fn return_partition(
        &mut self,
        broker: BrokerId,
        (topic, index): &PartitionId,
    ) -> Result<(), Setback> {
        let view = self.roll.view_for_return().await?;
        let warnings = view.unverified.iter().cloned().map(RollEvent::Unverified);
        warnings.for_each(|it| self.emit(it));
        let is_selected = |name: &str, it| name == topic.as_str() && it == *index;
        let plan = match self.roll.plan.plan_restore(&[broker].into(), is_selected) {
            Some(plan) if !plan.moves().is_empty() => plan,
            _ => {
                let mut plan = klamm_plan::elect(&view.cluster, [(topic.as_str(), *index)])?;
                plan.begin_apply(&view.cluster)?;
                plan
            }
        };
        self.execute(plan, view, false).await
    }

    /// The brokers count as drained until they could also join the stranded partitions.
    async fn restore(&mut self, brokers: &BTreeSet<BrokerId>) -> Result<(), Setback> {
        // The drain also covers excluded topics, which the run's own view lacks.
        let unfiltered = self.roll.views.view().unwrap_or(&self.view);
        let stranded = self.roll.plan.stranded_partitions(unfiltered);
        let is_selected = |topic: &str, index| !stranded.contains(&(topic.into(), index));
        if let Some(plan) = self.roll.plan.plan_restore(brokers, is_selected) {
            let view = self.roll.view_for_return().await?;
            self.execute(plan, view, self.roll.options.pace).await?;
            if stranded.is_empty() {
                self.roll.plan.finish_restore(brokers);
                self.save()?;
            }
        }
        Ok(())
    }
}

impl Roll<'_> {
    /// Returns a view with the excluded topics, which would otherwise look deleted. The last poll
    /// serves for a large cluster, where the executor reads the partitions of each wave again.
    async fn view_for_return(&self) -> Result<View, LeadershipError> {
        match self.views.view().filter(|_| self.views.is_partial()) {
            Some(view) => Ok(view.clone()),
            None => read_view(self.admin, Default::default()).await,
        }
    }
}
