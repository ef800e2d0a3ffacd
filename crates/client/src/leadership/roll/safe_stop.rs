//! Chooses the nodes of the next step, and waits until they can stop.
//!
//! A step can stop once the check of `klamm check --stop` accepts it, also after the drain, and no
//! partition below its min ISR waits for one of its nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{Assessment, BrokerStatus, Cause, Finding, PartitionId, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::execute::Setback;
use super::exit_proof::Watch;
use super::rivals::QUIET_PERIODS;
use super::run::{Run, first};
use super::{Roll, RollEvent, RollPart, RollWait, Topics, WaitReason};
use crate::leadership::read::view::{Scope, confirm_voters, forwarder, reread_brokers};
use crate::leadership::{LeadershipError, Poller};

/// The brokers are read again after a confirmation of the voters that took longer than this.
const MAX_QUORUM_TIME: Duration = Duration::from_secs(1);

/// The nodes of a step, and the evidence that their stop lacks.
type Step = (BTreeSet<BrokerId>, Vec<Unverified>);

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Begins to watch node `id` if it is still down. Its restart then stops nothing.
    pub(super) async fn watch_if_down(
        &mut self,
        id: BrokerId,
    ) -> Result<Option<Watch>, LeadershipError> {
        // The repair proceeds even if this drain is incomplete, or the controller refuses it.
        if self.roll.endangers_records(id)
            && !self.roll.drained().contains(&id)
            && let Err(Setback::Stop(error)) = self.drain(&[id].into()).await
            && matches!(
                error,
                LeadershipError::Roll { .. } | LeadershipError::Journal(_)
            )
        {
            return Err(error);
        }
        self.roll.views.reset();
        let view = self.read(id, Topics::Checked).await?;
        let roll = &*self.roll;
        Ok(match roll.plan.node(id).filter(|it| it.is_down(&view)) {
            Some(node) => {
                Some(Watch::start(roll.admin, node, roll.addresses.get(&id), &view).await)
            }
            None => None,
        })
    }

    /// Waits until the nodes of the next step can stop, and begins to watch them.
    pub(super) async fn wait_for_safe_stop(&mut self) -> Result<Vec<Watch>, LeadershipError> {
        let mut poller = Poller::new(self.roll.options.wait);
        let first = first(&self.roll.forecast()[0]);
        let mut drained = BTreeSet::new();
        self.compared.clear();
        self.roll.views.reset();
        loop {
            let check = |roll: &Roll<'_>, view: &View| roll.safe_step(view).map(drop);
            self.wait_until(&mut poller, first, Topics::Checked, Duration::ZERO, check)
                .await?;
            if let Some(left) = self.rivals.remaining(self.roll.options.settle) {
                let left = klamm_net::seconds(left);
                let detail = format!("no node may restart and no leader change for another {left}");
                self.report(WaitReason::OtherRoll.at(first, detail));
                poller.postpone(self.roll.views.pause());
                if poller.tick().await {
                    continue;
                }
                // Leader changes alone must not fail the roll, so only a restart counts now.
                let quiet = self.roll.options.settle.saturating_mul(QUIET_PERIODS);
                self.wait_until(&mut poller, first, Topics::Checked, quiet, check)
                    .await?;
            }
            self.require_no_lost_plan().await?;
            let view = self.view.clone();
            let wait = match self.choose_step(first, &view).await {
                Ok((step, _)) if self.roll.needs_drain(&step) && step != drained => {
                    match self.drain(&step).await {
                        // The stop is checked again, and the drain does not count as waiting.
                        Ok(()) => {
                            (drained, poller) = (step, Poller::new(self.roll.options.wait));
                            continue;
                        }
                        Err(Setback::Retry(cause)) => {
                            WaitReason::Drain.at(first, format!("failed to drain: {cause}"))
                        }
                        Err(Setback::Stop(error)) => return Err(error),
                    }
                }
                Ok(step) => match self.screen_stop(&step.0).await {
                    Ok(()) => match self.watch(first, step, &view).await {
                        Ok(watches) => return Ok(watches),
                        Err(wait) => wait,
                    },
                    Err(Setback::Retry(cause)) => WaitReason::Unverified.at(first, cause),
                    Err(Setback::Stop(error)) => return Err(error),
                },
                Err(wait) => wait,
            };
            self.retry(&mut poller, wait).await?;
        }
    }

    async fn choose_step(&mut self, first: BrokerId, view: &View) -> Result<Step, RollWait> {
        let located = self.roll.locate_nodes(view).await;
        located.map_err(|error| WaitReason::Unreadable.at(first, error))?;
        let (step, mut unverified) = self.roll.safe_step(view)?;
        let recorded = self.roll.record_recovered_voters(&step).await;
        recorded.map_err(|error| WaitReason::Unreadable.at(first, error))?;
        unverified.extend(self.roll.doubtful_successors(view, &step).await);
        unverified.extend(self.roll.doubtful_voters(&step).await);
        self.roll.require_evidence(first, &unverified)?;
        self.roll.record_profiles(view, &step).await?;
        for &id in &step {
            let is_refusing = view.brokers.get(&id).is_some_and(|it| it.is_refusing);
            let mut partitions = view.cluster.partitions();
            self.node_mut(id).is_firewalled |=
                is_refusing && partitions.any(|(.., it)| it.leader == Some(id) && it.isr.len() > 1);
        }
        Ok((step, unverified))
    }

    async fn watch(
        &mut self,
        first: BrokerId,
        (step, mut unverified): Step,
        view: &View,
    ) -> Result<Vec<Watch>, RollWait> {
        for &id in &step {
            let (addresses, node) = (self.roll.lookup(id).await, self.node_mut(id));
            if node.is_broker && node.old_addresses.is_empty() {
                node.old_addresses = addresses;
            }
        }
        unverified.extend(
            self.roll
                .record_listeners(view, |id| step.contains(&id))
                .await,
        );
        let view = match self.roll.views.is_large() {
            true => {
                &self
                    .roll
                    .recheck_large(first, &step, &mut unverified, view)
                    .await?
            }
            false => view,
        };
        let nodes = self.roll.nodes().iter().filter(|it| step.contains(&it.id));
        let (admin, addresses) = (self.roll.admin, &self.roll.addresses);
        let watches = nodes.map(|node| Watch::start(admin, node, addresses.get(&node.id), view));
        let watches = JoinSet::from_iter(watches).join_all().await;
        for watch in watches.iter().filter(|watch| !watch.is_reachable) {
            let subject = format!("that the process of node {} ends", watch.node);
            let reason = "klamm cannot connect to its address, and has only indirect evidence";
            unverified.push(Unverified::new(Some(watch.node), subject, reason));
        }
        if let Err(wait) = self
            .roll
            .confirm_stop(first, &step, &unverified, view)
            .await
        {
            JoinSet::from_iter(watches.into_iter().map(Watch::close))
                .join_all()
                .await;
            return Err(wait);
        }
        let warnings = unverified.into_iter().map(RollEvent::Unverified);
        warnings.for_each(|it| self.emit(it));
        Ok(watches)
    }
}

impl Roll<'_> {
    /// Without a drain, Kafka's automatic rebalancer could elect a broker before its comparison.
    /// If the cluster has no other broker, there is nothing to drain to.
    pub(super) fn needs_drain(&self, step: &BTreeSet<BrokerId>) -> bool {
        if self.latest_view().cluster.broker_ids().is_subset(step) {
            return false;
        }
        self.options.drain
            || !self.options.expect.is_empty()
            || !self.plan.refusals.is_empty()
            || step.iter().any(|&id| self.endangers_records(id))
    }

    fn endangers_records(&self, id: BrokerId) -> bool {
        self.plan
            .node(id)
            .is_some_and(|node| self.plan.endangers_records(node))
    }

    /// Returns the next step and the evidence that it lacks, if its nodes run and can stop now.
    fn safe_step(&self, view: &View) -> Result<Step, RollWait> {
        let step = match self.options.part {
            RollPart::Before(id) => [id].into(),
            _ => (self.plan).next_step(view, self.active_controller, self.options.parallel),
        };
        self.check_step(&step, view)
            .map(|unverified| (step, unverified))
    }

    fn check_step(
        &self,
        step: &BTreeSet<BrokerId>,
        view: &View,
    ) -> Result<Vec<Unverified>, RollWait> {
        if let Some((node, detail)) = self.plan.obstacle(step, view, &self.view) {
            return Err(WaitReason::UnsafeStop.at(node, detail));
        }
        if let Some(id) = self.lost_between_halves(step, view) {
            let detail = format!(
                "broker {id} no longer responds: {}",
                view.brokers[&id].reason
            );
            return Err(WaitReason::UnsafeStop.at(id, detail));
        }
        let first = first(step);
        let assessment = self.assess_stop(step, view);
        if let Some((cause, finding)) = assessment.problems.first() {
            if let Some(partition) = &finding.partition
                && self.without_successor(first, view).contains(partition)
            {
                let detail = format!(
                    "node {first} cannot stop: {finding}; no other responding replica is known to \
                     have its committed records and to be next in an election, so they may be \
                     lost if the node does not return"
                );
                return Err(WaitReason::NoSuccessor.at(first, detail));
            }
            let mut wait = cannot_stop(first, finding);
            if *cause == Cause::TooFewReplicas {
                wait.waiver = self.waive_too_few_replicas();
            }
            return Err(wait);
        }
        self.require_evidence(first, &assessment.unverified)?;
        Ok(assessment.unverified)
    }

    /// Returns an unreachable broker that may have to take over. An earlier half has recorded its
    /// listeners, which rules out a firewall.
    fn lost_between_halves(&self, step: &BTreeSet<BrokerId>, view: &View) -> Option<BrokerId> {
        let mut others = view.brokers.keys().copied().filter(|id| !step.contains(id));
        others.find(|&id| {
            self.options.part != RollPart::Whole
                && view.status(id) == Some(BrokerStatus::Unreachable)
                && self.plan.listeners.of(id).is_some()
                && !self.is_touched(id)
        })
    }

    fn assess_stop(&self, step: &BTreeSet<BrokerId>, view: &View) -> Assessment {
        match self.plan.node(first(step)) {
            Some(node) if node.is_repeat_pending() && step.len() == 1 => {
                node.check_repeated_stop(view, &self.with_elr)
            }
            _ => view.check_stop(step),
        }
    }

    /// Returns the unwritable partitions that keep their leader `id` from restarting again.
    pub(super) fn without_successor(&self, id: BrokerId, view: &View) -> BTreeSet<PartitionId> {
        let Some(node) = self.plan.node(id).filter(|it| it.is_repeat_pending()) else {
            return BTreeSet::new();
        };
        let problems = node.check_repeated_stop(view, &self.with_elr).problems;
        let blocking = problems.into_iter().filter_map(|(_, it)| it.partition);
        &BTreeSet::from_iter(blocking) & &node.unwritable(view)
    }

    /// The last check before a stop. Another node may have failed since `view` was read.
    async fn confirm_stop(
        &self,
        first: BrokerId,
        step: &BTreeSet<BrokerId>,
        unverified: &[Unverified],
        view: &View,
    ) -> Result<(), RollWait> {
        self.require_evidence(first, unverified)?;
        let unreadable = |error: &dyn std::error::Error| WaitReason::Unreadable.at(first, error);
        // A download of a large cluster's topics would leave time for another failure.
        let scope = match self.views.is_large() {
            true => Scope::Partitions(BTreeSet::new()),
            false => Scope::Everything,
        };
        let confirm_brokers = || async {
            let latest = reread_brokers(self.admin, &scope, view).await;
            require_no_regression(first, view, &latest.map_err(|error| unreadable(&error))?)
        };
        confirm_brokers().await?;
        if !self
            .nodes()
            .iter()
            .any(|it| it.is_controller && step.contains(&it.id))
        {
            return Ok(());
        }
        let started = Instant::now();
        let quorum = confirm_voters(&forwarder(self.admin)).await;
        let mut quorum = (quorum.map_err(|error| unreadable(&error))?).unwrap_or_default();
        quorum.caught_up.retain(|id| !step.contains(id));
        quorum
            .require_majority()
            .map_err(|it| cannot_stop(first, &it))?;
        // The quorum may have been replacing a leader that was also a broker.
        if started.elapsed() > MAX_QUORUM_TIME {
            confirm_brokers().await?;
        }
        Ok(())
    }

    /// Checks a stop again, because the `view` of a large cluster is old or partial. Returns the
    /// partitions that are on the step's nodes or unavailable. Some other ISR is always changing,
    /// and the next wait covers that.
    async fn recheck_large(
        &mut self,
        first: BrokerId,
        step: &BTreeSet<BrokerId>,
        unverified: &mut Vec<Unverified>,
        view: &View,
    ) -> Result<View, RollWait> {
        let unreadable = |error| WaitReason::Unreadable.at(first, error);
        let latest = self.views.confirm(self.admin, step).await;
        let latest = latest.map_err(unreadable)?.clone();
        let mut latest = (self.select_topics(latest, Topics::Checked).await).map_err(unreadable)?;
        let mut missing = self.check_step(step, &latest)?;
        missing.retain(|item| !unverified.contains(item));
        unverified.append(&mut missing);
        for topic in latest.cluster.topics.values_mut() {
            (topic.partitions).retain(|it| {
                it.isr.len() < topic.min_isr || it.replicas.iter().any(|id| step.contains(id))
            });
        }
        require_no_regression(first, view, &latest).map(|()| latest)
    }

    /// Fails in a strict roll if evidence is missing. A node that is to be restarted again is
    /// exempt, because its fault may be the cause.
    fn require_evidence(&self, node: BrokerId, unverified: &[Unverified]) -> Result<(), RollWait> {
        if !self.options.strict {
            return Ok(());
        }
        let repeated = self.nodes().iter().filter(|it| it.is_repeat_pending());
        let counts = |item: &&Unverified| repeated.clone().all(|it| item.broker != Some(it.id));
        match unverified.iter().find(counts) {
            Some(item) => Err(WaitReason::Unverified.at(node, format!("not verified: {item}"))),
            None => Ok(()),
        }
    }
}

fn require_no_regression(node: BrokerId, before: &View, after: &View) -> Result<(), RollWait> {
    let finding = after.regression(before, &BTreeSet::new());
    finding.map_or(Ok(()), |it| Err(WaitReason::Degraded.at(node, it)))
}

fn cannot_stop(node: BrokerId, finding: &Finding) -> RollWait {
    WaitReason::UnsafeStop.at(node, format!("node {node} cannot stop: {finding}"))
}
