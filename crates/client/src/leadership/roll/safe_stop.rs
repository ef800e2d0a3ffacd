//! Chooses the nodes of the next step, and waits until they can stop.
//!
//! A step can stop once the check of `klamm check --stop` accepts it, also after the drain, and no
//! partition below its min ISR waits for one of its nodes. [`Run::wait_for_safe_stop`] has the
//! order of the checks, and [`Roll::check_step`] the rules that a single view decides.
//!
//! The first step of a parallel roll prefers a broker with leaders, because it can have a trial.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::policy::Overrides;
use klamm_plan::{
    Assessment, BrokerStatus, Cause, Finding, PartitionId, RollNode, RollPhase, Subject,
    Unverified, View,
};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::execute::{Setback, rejects_reorder};
use super::exit_proof::Watch;
use super::monitor::leads_followers;
use super::rivals::QUIET_PERIODS;
use super::run::{Run, first};
use super::{Roll, RollEvent, RollPart, RollWait, StopCause, Topics, WaitReason};
use crate::leadership::read::view::{Scope, confirm_voters, forwarder, reread_brokers};
use crate::leadership::{LeadershipError, Poller};

/// The brokers are read again after a confirmation of the voters that took longer than this.
const MAX_QUORUM_TIME: Duration = Duration::from_secs(1);

/// The nodes that are to stop together.
struct Step {
    nodes: BTreeSet<BrokerId>,
    /// The evidence that their stop lacks.
    unverified: Vec<Unverified>,
}

/// The result of [`Run::prepare_stop`].
enum Preparation {
    /// The watched nodes can stop now.
    Ready(Vec<Watch>),
    /// These nodes have just been drained, so their stop must be checked again.
    Drained(BTreeSet<BrokerId>),
    Blocked(RollWait),
}

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Begins to watch node `id` if it is still down. Its restart then stops nothing.
    pub(super) async fn watch_if_down(
        &mut self,
        id: BrokerId,
    ) -> Result<Option<Watch>, LeadershipError> {
        // Kafka could elect the broker as soon as it returns, before it is compared.
        let is_drained =
            self.roll.drained().contains(&id) && !self.roll.latest_view().cluster.prefers(id);
        if self.roll.needs_drain(&[id].into()) && !is_drained {
            let result = self.drain(&[id].into()).await;

            // The repair proceeds even if the drain is incomplete, or the controller refuses it.
            if let Err(Setback::Stop(error)) = result
                && matches!(
                    error,
                    LeadershipError::Roll { .. } | LeadershipError::Journal(_)
                )
            {
                return Err(error);
            }
        }

        self.roll.views.reset();
        let view = self.read(id, Topics::Checked).await?;
        let node = self.node(id);
        if !node.is_down(&view) {
            return Ok(None);
        }

        let address = self.roll.addresses.get(&id);
        Ok(Some(
            Watch::start(self.roll.admin, node, address, &view).await,
        ))
    }

    /// Waits until the nodes of the next step can stop, and begins to watch them.
    pub(super) async fn wait_for_safe_stop(&mut self) -> Result<Vec<Watch>, LeadershipError> {
        let mut poller = Poller::new(self.roll.options.wait);
        self.forecast = self.roll.forecast();
        let first = first(&self.forecast[0]);
        let mut drained = BTreeSet::new();
        self.roll.views.reset();

        loop {
            let can_stop = |roll: &Roll<'_>, view: &View| roll.safe_step(view).map(drop);
            self.wait_until(
                &mut poller,
                first,
                Topics::Checked,
                Duration::ZERO,
                can_stop,
            )
            .await?;

            // Another roll could stop a node at the same moment as this one.
            if let Some(left) = self.rivals.remaining(self.roll.options.settle) {
                let left = klamm_net::seconds(left);
                let detail = format!("no node may restart and no leader change for another {left}");
                self.report(WaitReason::OtherRoll.at(first, detail));

                poller.postpone(self.roll.views.pause());
                if poller.tick().await {
                    continue;
                }

                // The wait has expired. Leader changes alone must not fail the roll, so only a
                // restart counts now.
                let quiet = self.roll.options.settle.saturating_mul(QUIET_PERIODS);
                self.wait_until(&mut poller, first, Topics::Checked, quiet, can_stop)
                    .await?;
            }

            self.require_no_lost_plan().await?;

            match self.prepare_stop(first, &drained).await? {
                Preparation::Ready(watches) => return Ok(watches),
                Preparation::Drained(nodes) => {
                    drained = nodes;
                    // The drain does not count as waiting.
                    poller = Poller::new(self.roll.options.wait);
                }
                Preparation::Blocked(wait) => self.retry(&mut poller, wait).await?,
            }
        }
    }

    /// Chooses a step, and drains it if it needs a drain and is not the one already `drained`.
    /// Otherwise, makes the last checks before its stop.
    async fn prepare_stop(
        &mut self,
        first: BrokerId,
        drained: &BTreeSet<BrokerId>,
    ) -> Result<Preparation, LeadershipError> {
        let view = self.view.clone();
        let step = match self.choose_step(first, &view).await {
            Ok(step) => step,
            Err(wait) => return Ok(Preparation::Blocked(wait)),
        };

        if self.roll.needs_drain(&step.nodes) && step.nodes != *drained {
            let describe = |cause| format!("failed to drain: {cause}");
            return match self.drain(&step.nodes).await {
                Ok(()) => Ok(Preparation::Drained(step.nodes)),
                Err(Setback::Stop(error)) if rejects_reorder(&error) => {
                    Err(self.stop(first, StopCause::DrainRejected, describe(error.to_string())))
                }
                Err(setback) => setback
                    .into_wait(self.roll, |cause| {
                        WaitReason::Drain.at(first, describe(cause))
                    })
                    .map(Preparation::Blocked),
            };
        }

        if let Err(wait) = self.roll.require_fit_successors(&step.nodes, &view) {
            return Ok(Preparation::Blocked(wait));
        }

        if let Err(setback) = self.screen_stop(&step.nodes).await {
            return setback
                .into_wait(self.roll, |cause| WaitReason::Unverified.at(first, cause))
                .map(Preparation::Blocked);
        }

        match self.watch_and_confirm(first, step, &view).await {
            Ok(watches) => Ok(Preparation::Ready(watches)),
            Err(wait) => Ok(Preparation::Blocked(wait)),
        }
    }

    /// Returns the next step if it can stop, and records its nodes' state from before the restart.
    async fn choose_step(&mut self, first: BrokerId, view: &View) -> Result<Step, RollWait> {
        let unreadable = |error| WaitReason::Unreadable.at(first, error);

        // The order of the nodes depends on the active controller, which may have changed.
        self.roll.locate_nodes(view).await.map_err(unreadable)?;
        // A retry can begin while the broker at which its first attempt stopped is restarting.
        self.roll.infer_baselines(view).await;

        let Step {
            nodes,
            mut unverified,
        } = self.roll.safe_step(view)?;
        self.roll
            .record_recovered_voters(&nodes)
            .await
            .map_err(unreadable)?;

        self.roll.require_working_successors(view, &nodes).await?;
        unverified.extend(self.roll.record_step_listeners(view, &nodes).await?);
        unverified.extend(self.roll.check_remaining_voters(&nodes).await?);
        self.roll.require_evidence(first, &unverified)?;

        self.roll.record_profiles(view, &nodes).await?;
        for &id in &nodes {
            self.node_mut(id).is_firewalled |= is_firewalled_leader(id, view);
        }

        Ok(Step { nodes, unverified })
    }

    /// Begins to watch the processes of `step`, and then confirms that it can still stop.
    async fn watch_and_confirm(
        &mut self,
        first: BrokerId,
        step: Step,
        view: &View,
    ) -> Result<Vec<Watch>, RollWait> {
        let Step {
            nodes,
            mut unverified,
        } = step;

        self.record_old_addresses(&nodes).await;

        let view = if self.roll.views.is_large() {
            &self
                .roll
                .recheck_large(first, &nodes, &mut unverified, view)
                .await?
        } else {
            view
        };

        let watches = self.roll.start_watches(&nodes, view).join_all().await;
        for watch in watches.iter().filter(|watch| !watch.is_reachable) {
            let subject = Subject::ProcessEnds(watch.node);
            let reason = "klamm cannot connect to its address, and has only indirect evidence";
            unverified.push(Unverified::new(Some(watch.node), subject, reason));
        }

        let confirmed = self
            .roll
            .confirm_stop(first, &nodes, &unverified, view)
            .await;
        if let Err(wait) = confirmed {
            // Each watch may hold a slot in a broker's fetch session cache.
            let closing: JoinSet<()> = watches.into_iter().map(Watch::close).collect();
            closing.join_all().await;
            return Err(wait);
        }

        for item in unverified {
            self.emit(RollEvent::Unverified(item));
        }
        Ok(watches)
    }

    /// Records the IP addresses that clients may have cached for the brokers of `step`.
    async fn record_old_addresses(&mut self, step: &BTreeSet<BrokerId>) {
        for &id in step {
            let addresses = self.roll.lookup(id).await;

            let node = self.node_mut(id);
            if node.is_broker && node.old_addresses.is_empty() {
                node.old_addresses = addresses;
            }
        }
    }
}

impl Roll<'_> {
    /// Whether `step` is drained before its stop.
    pub(super) fn needs_drain(&self, step: &BTreeSet<BrokerId>) -> bool {
        let has_other_broker = !self.latest_view().cluster.broker_ids().is_subset(step);
        self.options.drain && has_other_broker
    }

    fn start_watches(&self, step: &BTreeSet<BrokerId>, view: &View) -> JoinSet<Watch> {
        self.nodes()
            .iter()
            .filter(|node| step.contains(&node.id))
            .map(|node| Watch::start(self.admin, node, self.addresses.get(&node.id), view))
            .collect()
    }

    /// Returns the next step and the evidence that it lacks, if its nodes run and can stop now.
    fn safe_step(&self, view: &View) -> Result<Step, RollWait> {
        let nodes = match self.options.part {
            RollPart::Before(id) => [id].into(),
            _ => {
                let whole = &self.latest_view().cluster;
                self.plan
                    .next_step(view, whole, self.active_controller, self.options.parallel)
            }
        };

        let unverified = self.check_step(&nodes, view)?;
        Ok(Step { nodes, unverified })
    }

    /// Fails if `view` shows that `step` must not stop. Otherwise returns the missing evidence.
    fn check_step(
        &self,
        step: &BTreeSet<BrokerId>,
        view: &View,
    ) -> Result<Vec<Unverified>, RollWait> {
        if let Some((node, detail)) = self.plan.obstacle(step, view, &self.view) {
            return Err(WaitReason::UnsafeStop.at(node, detail));
        }

        if let Some(id) = self.lost_between_halves(step, view) {
            let reason = &view.brokers[&id].reason;
            let detail = format!("broker {id} no longer responds: {reason}");
            return Err(WaitReason::UnsafeStop.at(id, detail));
        }

        let first = first(step);
        let assessment = self.assess_stop(step, view);
        if let Some(problem) = assessment.problems.first() {
            return Err(self.explain_unsafe_stop(first, problem, view));
        }

        self.require_evidence(first, &assessment.unverified)?;
        Ok(assessment.unverified)
    }

    /// Fails if the controller would elect an unfit broker for a partition that a drain has skipped.
    fn require_fit_successors(
        &self,
        step: &BTreeSet<BrokerId>,
        view: &View,
    ) -> Result<(), RollWait> {
        if self.repeated_node(step).is_some() {
            return Ok(());
        }

        let mut assessment = Assessment::default();
        assessment.add_successors(view, step, &self.stop_overrides());
        match assessment.problems.first() {
            Some(problem) => Err(self.explain_unsafe_stop(first(step), problem, view)),
            None => Ok(()),
        }
    }

    /// Returns the only node of `step`, if its restart is being repeated.
    fn repeated_node(&self, step: &BTreeSet<BrokerId>) -> Option<&RollNode> {
        let node = self.plan.node(first(step))?;
        (node.is_repeat_pending() && step.len() == 1).then_some(node)
    }

    fn stop_overrides(&self) -> Overrides {
        let mut overrides = Overrides::default();
        overrides.brokers = self.forced_from(RollPhase::Verified);
        overrides
    }

    /// Turns a problem of the stop of `node` into a wait.
    fn explain_unsafe_stop(
        &self,
        node: BrokerId,
        problem: &(Cause, Finding),
        view: &View,
    ) -> RollWait {
        let (cause, finding) = problem;
        if let Some(partition) = &finding.partition
            && self.without_successor(node, view).contains(partition)
        {
            let detail = format!(
                "node {node} cannot stop: {finding}; no other responding replica is known to have \
                 its committed records and to be next in an election, so they may be lost if the \
                 node does not return"
            );
            return WaitReason::NoSuccessor.at(node, detail);
        }

        let waiver = match Assessment::broker_to_force(problem) {
            Some(id) => self.waive_broker(id),
            None if *cause == Cause::TooFewReplicas => self.waive_too_few_replicas(),
            None => None,
        };
        cannot_stop(node, finding).waived_by(waiver)
    }

    /// For half a step, returns an unreachable broker that may have to take over. Each half is a
    /// new run, so its first view cannot show that the broker responded earlier in the roll.
    fn lost_between_halves(&self, step: &BTreeSet<BrokerId>, view: &View) -> Option<BrokerId> {
        if self.options.part == RollPart::Whole {
            return None;
        }

        let mut others = view.brokers.keys().copied().filter(|id| !step.contains(id));
        others.find(|&id| {
            let is_unreachable = view.status(id) == Some(BrokerStatus::Unreachable);
            // An earlier half has recorded its listeners, which rules out a firewall.
            let was_reachable = self.plan.listeners.of(id).is_some();

            is_unreachable && was_reachable && !self.is_touched(id)
        })
    }

    fn assess_stop(&self, step: &BTreeSet<BrokerId>, view: &View) -> Assessment {
        if let Some(node) = self.repeated_node(step) {
            return node.check_repeated_stop(view, &self.with_elr);
        }

        let mut assessment = view.check_stop(step);
        let of_any_stop = assessment.problems.clone();
        assessment.add_successors(view, step, &self.stop_overrides());

        // A drain chooses its own successors, so `require_fit_successors` follows it.
        if self.needs_drain(step) {
            assessment
                .problems
                .retain(|problem| of_any_stop.contains(problem));
        }
        assessment
    }

    /// Returns the partitions that keep their leader `id` from restarting again, because they have
    /// lost their followers.
    pub(super) fn without_successor(&self, id: BrokerId, view: &View) -> BTreeSet<PartitionId> {
        let Some(node) = self.plan.node(id).filter(|node| node.is_repeat_pending()) else {
            return BTreeSet::new();
        };

        // With a min ISR of 1, such a partition is still writable.
        let is_alone_in_isr = |(name, index): &PartitionId| {
            let partition = view.cluster.partition(name, *index);
            partition.is_some_and(|partition| partition.isr == [id] && partition.replicas.len() > 1)
        };
        let unwritable = node.unwritable(view);

        let problems = node.check_repeated_stop(view, &self.with_elr).problems;
        problems
            .into_iter()
            .filter_map(|(_, finding)| finding.partition)
            .filter(|partition| unwritable.contains(partition) || is_alone_in_isr(partition))
            .collect()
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
        self.confirm_brokers(first, view).await?;

        let stops_voter = self
            .nodes()
            .iter()
            .any(|node| node.is_controller && step.contains(&node.id));
        if !stops_voter {
            return Ok(());
        }

        let started = Instant::now();
        let mut quorum = confirm_voters(&forwarder(self.admin))
            .await
            .map_err(|error| WaitReason::Unreadable.at(first, error))?
            .unwrap_or_default();
        quorum.caught_up.retain(|id| !step.contains(id));
        if let Err(finding) = quorum.require_majority() {
            return Err(cannot_stop(first, &finding));
        }

        // The quorum may have been replacing a leader that was also a broker.
        if started.elapsed() > MAX_QUORUM_TIME {
            self.confirm_brokers(first, view).await?;
        }
        Ok(())
    }

    /// Reads the brokers again, and fails if the cluster is worse than in `view`.
    async fn confirm_brokers(&self, first: BrokerId, view: &View) -> Result<(), RollWait> {
        // A download of a large cluster's topics would leave time for another failure.
        let scope = if self.views.is_large() {
            Scope::Partitions(BTreeSet::new())
        } else {
            Scope::Everything
        };

        let latest = reread_brokers(self.admin, &scope, view)
            .await
            .map_err(|error| WaitReason::Unreadable.at(first, error))?;
        require_no_regression(first, view, &latest)
    }

    /// Checks a stop again, because the `view` of a large cluster is old or partial. Returns a
    /// new view, with only the partitions that are on the step's nodes or below their min ISR.
    async fn recheck_large(
        &mut self,
        first: BrokerId,
        step: &BTreeSet<BrokerId>,
        unverified: &mut Vec<Unverified>,
        view: &View,
    ) -> Result<View, RollWait> {
        let unreadable = |error| WaitReason::Unreadable.at(first, error);
        let confirmed = self
            .views
            .confirm(self.admin, step)
            .await
            .map_err(unreadable)?
            .clone();
        let mut latest = self
            .select_topics(confirmed, Topics::Checked)
            .await
            .map_err(unreadable)?;

        let mut missing = self.check_step(step, &latest)?;
        missing.retain(|item| !unverified.contains(item));
        unverified.append(&mut missing);

        // In a large cluster, some other ISR is always changing. The next wait covers that.
        for topic in latest.cluster.topics.values_mut() {
            topic.partitions.retain(|partition| {
                let is_under_min_isr = partition.isr.len() < topic.min_isr;
                is_under_min_isr || partition.replicas.iter().any(|id| step.contains(id))
            });
        }

        require_no_regression(first, view, &latest)?;
        Ok(latest)
    }

    /// Fails in a strict roll if evidence is missing. A node that is to be restarted again is
    /// exempt, because its fault may be the cause.
    fn require_evidence(&self, node: BrokerId, unverified: &[Unverified]) -> Result<(), RollWait> {
        if !self.options.strict {
            return Ok(());
        }

        let repeated = self.select(RollNode::is_repeat_pending);
        let is_exempt = |item: &Unverified| item.broker.is_some_and(|id| repeated.contains(&id));

        match unverified.iter().find(|item| !is_exempt(item)) {
            Some(item) => Err(WaitReason::Unverified.at(node, format!("not verified: {item}"))),
            None => Ok(()),
        }
    }
}

/// Whether this client cannot connect to broker `id`, although it leads in-sync followers.
fn is_firewalled_leader(id: BrokerId, view: &View) -> bool {
    let is_blocked = view
        .brokers
        .get(&id)
        .is_some_and(|broker| broker.is_refusing || broker.is_timing_out);

    is_blocked && leads_followers(id, view)
}

fn require_no_regression(node: BrokerId, before: &View, after: &View) -> Result<(), RollWait> {
    match after.regression(before, &BTreeSet::new()) {
        Some(finding) => Err(WaitReason::Degraded.at(node, finding)),
        None => Ok(()),
    }
}

fn cannot_stop(node: BrokerId, finding: &Finding) -> RollWait {
    WaitReason::UnsafeStop.at(node, format!("node {node} cannot stop: {finding}"))
}
