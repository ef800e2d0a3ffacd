//! Moves leadership during a roll: away from a broker, and back to it. The [`Executor`] decides
//! whether a broker may lead.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::{
    Obstacle, Operation, Partition, PartitionId, Plan, RollNode, RollState, Step, Unverified, View,
};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

use super::run::{Run, SETTLE_INTERVAL};
use super::{Roll, RollEvent, StopCause, Topics, WaitReason};
use crate::client::Route;
use crate::leadership::moves::reorder::reorder;
use crate::leadership::moves::request::elect;
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::forwarder;
use crate::leadership::{
    Event, ExecuteOptions, Executor, LeadershipError, Outcome, Poller, ViewOptions, read_view,
};
use crate::{ElectionType, TopicPartition, TopicSelection};

/// Why leadership has not moved.
pub(super) enum Setback {
    /// Another attempt may succeed.
    Retry(String),
    Stop(LeadershipError),
}

impl<E: Into<LeadershipError>> From<E> for Setback {
    fn from(error: E) -> Self {
        match error.into() {
            error @ (LeadershipError::Roll { .. } | LeadershipError::Journal(_)) => {
                Self::Stop(error)
            }
            error => Self::Retry(error.to_string()),
        }
    }
}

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
        let plan = self.begin_drain(&view, &brokers)?;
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

    /// Drains a broker that does not replicate, and describes the result. This is unpaced and
    /// ignores lag, because the broker will soon remove the other replicas from its ISRs.
    ///
    /// The other brokers of its step have the same change. Those that are untested or have failed
    /// are drained too, which also keeps the automatic rebalancer from electing them.
    pub(super) async fn evacuate(&mut self, id: BrokerId) -> String {
        let step_time = self.node_mut(id).requested_at_ms;
        let suspects = self.roll.plan.in_state(RollState::Restarted).filter(|it| {
            it.requested_at_ms == step_time
                && (it.failure.is_some() || !self.passed.contains(&it.id))
        });
        let suspects = BTreeSet::from_iter(suspects.map(|it| it.id));
        let remaining = async {
            let view = read_view(self.roll.admin, ViewOptions::METADATA)
                .await?
                .for_moves();
            let plan = self.begin_drain(&view, &(&suspects & &view.cluster.broker_ids()))?;
            let mut executor = self.roll.executor(plan, view);
            let options = ExecuteOptions {
                batch_size: NonZeroUsize::MAX,
                recovery_wait: Duration::ZERO,
                ..Default::default()
            };
            executor.run(options, |_| {}).await?;
            Ok::<_, LeadershipError>(executor.finish().view.leaderships(&[id].into()).len())
        };
        let result = match remaining.await {
            Ok(0) => "klamm has drained it".to_owned(),
            Ok(count) => format!("after a drain, it still leads {count} of its partitions"),
            Err(error) => format!("failed to drain it: {error}"),
        };
        format!("{result}; the acks=1 records that it accepted as the leader may be lost")
    }

    /// Saves the original replica orders, and returns the drain.
    fn begin_drain(
        &mut self,
        view: &View,
        brokers: &BTreeSet<BrokerId>,
    ) -> Result<Plan, LeadershipError> {
        // A restore waits for the broker's replicas, which an excluded topic must not prolong.
        let is_selected = |topic: &str, index| {
            let leader = view
                .cluster
                .partition(topic, index)
                .and_then(|it| it.leader);
            (self.roll.is_checked)(topic) || leader.is_some_and(|id| brokers.contains(&id))
        };
        self.roll.plan.verify_cluster(view)?;
        let plan = self
            .roll
            .plan
            .begin_drain(&view.cluster, brokers, is_selected)?;
        self.save()?;
        (self.notify)(RollEvent::Draining(brokers.clone()));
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

    /// Returns the leadership of restarted brokers, if their listeners work and they pass a trial.
    pub(super) async fn return_leadership(
        &mut self,
        mut view: View,
        brokers: &BTreeSet<BrokerId>,
    ) -> Result<(), LeadershipError> {
        let first = *brokers.first().expect("the step has a broker");
        let (mut untried, mut left) = (brokers.clone(), self.roll.options.wait);
        loop {
            let attempt = async {
                self.check_listeners(&view, brokers.clone()).await?;
                while let Some(&id) = untried.first() {
                    self.run_trial(view, id).await?;
                    untried.remove(&id);
                    view = self.settle(first, Duration::ZERO).await?;
                }
                if !self.roll.drained().is_disjoint(brokers) {
                    let is_repairing = self.roll.nodes().iter().any(RollNode::is_repeat_pending);
                    match self.restore(brokers).await {
                        // A leader that awaits its repair can keep the broker out of an ISR. The
                        // restore is repeated after that repair.
                        Err(Setback::Retry(_)) if is_repairing => {}
                        result => result?,
                    }
                    view = self.settle(first, Duration::ZERO).await?;
                }
                let displaced = view.cluster.partitions().filter(|(_, _, it)| {
                    it.preferred_leader()
                        .is_some_and(|id| brokers.contains(&id) && it.isr.contains(&id))
                        && it.leader.is_some()
                        && !it.is_led_by_preferred()
                        && !it.reassigning
                });
                let displaced = displaced.map(|(name, _, it)| (name.as_str(), it.index));
                let mut plan = klamm_plan::elect(&view.cluster, displaced)?;
                plan.begin_apply(&view.cluster)?;
                self.execute(plan, view, self.roll.options.pace).await
            };
            let detail = match attempt.await {
                Ok(()) => return Ok(()),
                Err(Setback::Stop(error)) => return Err(error),
                Err(Setback::Retry(cause)) => format!("failed to return leadership: {cause}"),
            };
            // Only the time between the attempts counts, because paced elections can take long.
            let (started, mut poller) = (Instant::now(), Poller::new(left));
            self.retry(&mut poller, WaitReason::Election.at(first, detail))
                .await?;
            let settle = self.roll.options.settle.max(SETTLE_INTERVAL);
            let settled =
                self.wait_until(&mut poller, first, Topics::Awaited, settle, |_, _| Ok(()));
            view = settled.await?;
            left = left.saturating_sub(started.elapsed());
        }
    }

    /// Returns the leadership of one partition to `broker`. The caller may cancel this.
    pub(super) async fn return_partition(
        &mut self,
        broker: BrokerId,
        (topic, index): &PartitionId,
    ) -> Result<(), Setback> {
        let view = self.roll.view_for_return().await?;
        let warnings = view.unverified.iter().cloned().map(RollEvent::Unverified);
        warnings.for_each(&mut self.notify);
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

    async fn restore(&mut self, brokers: &BTreeSet<BrokerId>) -> Result<(), Setback> {
        if let Some(plan) = self.roll.plan.plan_restore(brokers, |_, _| true) {
            let view = self.roll.view_for_return().await?;
            self.execute(plan, view, self.roll.options.pace).await?;
            self.roll.plan.finish_restore(brokers);
            self.save()?;
        }
        Ok(())
    }

    /// Executes a plan on a `view` that has just been read.
    async fn execute(&mut self, plan: Plan, view: View, pace: bool) -> Result<(), Setback> {
        if plan.moves().is_empty() {
            return Ok(());
        }
        let is_drain = matches!(plan.operation(), Operation::Drain(_)) && !plan.is_restore();
        let steps = plan.moves().iter().map(|it| plan.step(it, &view.cluster));
        let total = steps
            .filter(|it| matches!(it, Step::Change { elect: true, .. }))
            .count();
        if !is_drain && total > 0 {
            (self.notify)(RollEvent::Electing { done: 0, total });
        }
        let mut executor = self.roll.executor(plan, view);
        if !is_drain {
            executor.admitted = self.roll.nodes().iter().map(|it| it.id).collect();
        }
        if !is_drain && !self.roll.options.strict {
            // These brokers were just as unreachable when they last led.
            let nodes = self
                .roll
                .nodes()
                .iter()
                .filter(|it| it.is_firewalled && !it.is_reachable);
            executor.firewalled = nodes.map(|it| it.id).collect();
        }
        // The roll does the waiting, so that it also watches the rest of the cluster.
        let options = ExecuteOptions {
            pace,
            leader_wait: Some(Duration::ZERO),
            recovery_wait: Duration::ZERO,
            ..Default::default()
        };
        let result = executor.run(options, |event| {
            if let Event::Paced {
                done: done @ 1..,
                total,
                ..
            } = event
            {
                (self.notify)(RollEvent::Electing { done, total });
            }
        });
        match Box::pin(result).await {
            Err(error @ LeadershipError::NotServing { broker, .. })
                if self
                    .roll
                    .nodes()
                    .iter()
                    .any(|it| it.id == broker && it.is_touched()) =>
            {
                return Err(self
                    .fail(broker, StopCause::NodeFailed, error.to_string())
                    .into());
            }
            // The executor may have seen a problem that the roll's partial views lack.
            result => result.inspect_err(|_| self.roll.views.reset())?,
        }
        let execution = executor.finish();
        // These results are final, so a strict roll would gain no evidence by stopping.
        let mut notes = Vec::from_iter(execution.lagging_leaders.into_iter().map(|id| {
            let subject = format!("that broker {id} has the latest acks=1 records");
            Unverified::new(
                Some(id),
                subject,
                "all followers of a drained leader were behind",
            )
        }));
        for (change, outcome) in execution.plan.moves().iter().zip(execution.outcomes) {
            let partition = format!("{}-{}", change.topic, change.partition);
            let cause = match outcome {
                Outcome::Changed
                | Outcome::NotNeeded
                | Outcome::Skipped(Obstacle::TopicDeleted | Obstacle::UnknownPartition) => continue,
                // The check of the stop covers these partitions.
                Outcome::Skipped(
                    Obstacle::NoOtherReplica | Obstacle::NotInSync(_) | Obstacle::Reassigning,
                ) if is_drain => continue,
                // Another tool's later change takes precedence.
                Outcome::Skipped(obstacle @ (Obstacle::Reassigned | Obstacle::Reordered))
                    if execution.plan.is_restore() =>
                {
                    let subject = "that all partitions have their original replica order";
                    notes.push(Unverified::new(
                        None,
                        subject,
                        format!("{partition}: {obstacle}"),
                    ));
                    continue;
                }
                Outcome::Skipped(_) if execution.plan.is_unrelated(change, &execution.after) => {
                    continue;
                }
                Outcome::Skipped(obstacle) => obstacle.to_string(),
                Outcome::Failed(error) => error.to_string(),
                Outcome::Unknown | Outcome::Pending => "the change was not observed".to_owned(),
            };
            return Err(Setback::Retry(format!("{partition}: {cause}")));
        }
        let warnings = execution
            .view
            .unverified
            .into_iter()
            .map(RollEvent::Unverified);
        let notes = notes.into_iter().map(RollEvent::Inconclusive);
        warnings.chain(notes).for_each(&mut self.notify);
        Ok(())
    }
}

impl<'a> Roll<'a> {
    /// Returns a view with the excluded topics, which would otherwise look deleted. The last poll
    /// serves for a large cluster, where the executor reads the partitions of each wave again.
    async fn view_for_return(&self) -> Result<View, LeadershipError> {
        match self.views.view().filter(|_| self.views.is_partial()) {
            Some(view) => Ok(view.clone()),
            None => read_view(self.admin, Default::default()).await,
        }
    }

    fn executor(&self, plan: Plan, view: View) -> Executor<'a> {
        Executor::with_view(self.admin, plan, view, Instant::now().into_std())
    }
}
