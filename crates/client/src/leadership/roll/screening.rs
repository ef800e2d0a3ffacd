//! Applies the [policy for records](screen) to a roll. Comparing a restarted broker with its own
//! past says nothing about its successors, or about a difference that it had before.

use std::collections::BTreeSet;

use klamm_plan::limits::relaxes_limit;
use klamm_plan::policy::{Overrides, Rules};
use klamm_plan::{Change, Expectation, Gap, Refusals, RollNode, RollPhase, RollState, View};
use klamm_protocol::BrokerId;
use tokio::time::sleep;

use super::execute::Setback;
use super::run::Run;
use super::{Roll, RollEvent, StopCause};
use crate::leadership::admission::followers::{compare_followers, followers, unfit_of};
use crate::leadership::admission::{
    Incoming, Policy, RETRY_PAUSE, Replicas, incoming_of, passed_replicas, screen, successors,
};
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{Admission, AdmissionStep, LeadershipError, topic_partition};

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Stops the roll if a broker must not receive its `incoming` partitions. `stopping` is the
    /// node that they are taken from, unless leadership is returning. A gap then only joins
    /// [`Roll::gaps`].
    pub(super) async fn screen(
        &mut self,
        view: &View,
        incoming: &Incoming,
        stopping: Option<BrokerId>,
    ) -> Result<(), Setback> {
        let policy = self.roll.policy();
        let mut refusals = self.roll.plan.refusals.clone();
        let screening = screen(self.roll.admin, view, incoming, &policy, &mut refusals);
        let admissions = Box::pin(screening).await;

        let passed = passed_replicas(incoming, &admissions);
        self.conclude_screening(refusals, admissions, passed, stopping)
            .await
    }

    /// Records the result of screening the `compared` replicas, and fails as [`Self::screen`] does.
    pub(super) async fn conclude_screening(
        &mut self,
        refusals: Refusals,
        admissions: Vec<Admission>,
        compared: Replicas,
        stopping: Option<BrokerId>,
    ) -> Result<(), Setback> {
        self.record_screening(refusals, &admissions)?;

        // A refusal without a step only lacks evidence, so any other comes first.
        let refusal = admissions
            .iter()
            .filter(|admission| !admission.is_admitted())
            .min_by_key(|admission| admission.step.is_none())
            .cloned();

        if let Some(refusal) = refusal.as_ref().filter(|refusal| refusal.step.is_some()) {
            self.note_refusals(&admissions);
            return Err(self.refuse(refusal.clone(), stopping).into());
        }

        self.record_gaps(&admissions, &compared, stopping).await?;

        for admission in admissions.into_iter().filter(Admission::is_admitted) {
            self.emit(RollEvent::Screened(admission));
        }

        let Some(inconclusive) = refusal else {
            return Ok(());
        };
        sleep(RETRY_PAUSE.min(self.roll.options.wait)).await;

        // No override gets a strict roll past a read that is ruled out.
        if self.roll.options.strict && !inconclusive.may_pass_later() {
            return Err(Setback::Retry(inconclusive.detail));
        }
        Err(Setback::Held(inconclusive.broker, inconclusive.detail))
    }

    /// Updates [`Roll::gaps`], and stops the roll if one of them is in a successor of `stopping`.
    async fn record_gaps(
        &mut self,
        admissions: &[Admission],
        passed: &Replicas,
        stopping: Option<BrokerId>,
    ) -> Result<(), LeadershipError> {
        let mut found: Vec<_> = admissions.iter().flat_map(|one| one.gaps.clone()).collect();
        let replica = |gap: &Gap| (gap.broker, topic_partition(&gap.partition));

        if let Some(node) = stopping
            && let Some(&Gap { broker: first, .. }) = found.first()
        {
            self.note_refusals(admissions);

            // One cure must complete the roll, so it includes the successors of the later steps.
            for admission in Box::pin(self.roll.compare_leaders()).await {
                found.extend(admission.gaps);
            }
            found.sort_by_key(|gap| (gap.broker != first, replica(gap)));
            found.dedup_by_key(|gap| replica(gap));
            self.roll.gaps = found;

            let what = format!("gaps keep node {node} from stopping, and possibly later ones");
            return Err(self.stop_for_gaps(node, &what));
        }

        let gaps = &mut self.roll.gaps;
        gaps.retain(|gap| !passed.contains(&replica(gap)));
        gaps.splice(..0, found);
        gaps.sort_by_key(replica);
        gaps.dedup_by_key(|gap| replica(gap));
        Ok(())
    }

    /// Warns of the unfit replicas that a drain or a restore has put last.
    pub(super) fn report_followers(&mut self, followers: &[Admission]) {
        for result in followers {
            let mut warning = Admission::compared(result.broker);
            warning.warnings.push(result.sort_warning());
            self.emit(RollEvent::Screened(warning));
        }
    }

    /// Ends the run at `node` because of [`Roll::gaps`], which is no failure of that node.
    pub(super) fn stop_for_gaps(&mut self, node: BrokerId, what: &str) -> LeadershipError {
        let by_broker = self.roll.gaps.chunk_by(|a, b| a.broker == b.broker);
        let details: Vec<_> = by_broker.map(Gap::describe).collect();
        let detail = format!("{what}: {}", details.join("; "));
        self.stop(node, StopCause::IncompleteReplicas, detail)
    }

    /// Updates the plan after a screening, and saves it if it may have changed.
    fn record_screening(
        &mut self,
        refusals: Refusals,
        admissions: &[Admission],
    ) -> Result<(), LeadershipError> {
        let mut is_changed = refusals != self.roll.plan.refusals;
        self.roll.plan.refusals = refusals;

        for admission in admissions {
            // The correction of a broker's settings must not count as a change of its restart.
            let is_planned = self.roll.plan.node(admission.broker).is_some();
            if is_planned && admission.step == Some(AdmissionStep::Settings) {
                self.node_mut(admission.broker).discard_unused_baseline();
                is_changed = true;
            }
        }

        if is_changed {
            self.save()?;
        }
        Ok(())
    }

    /// Ends the run because a broker must not receive leadership.
    fn refuse(&mut self, refusal: Admission, stopping: Option<BrokerId>) -> LeadershipError {
        let broker = refusal.broker;
        let detail = refusal.detail.clone();
        let cause = StopCause::Refused(Box::new(refusal));

        // A restarted broker fails, and so is drained. Then no other election returns its
        // leadership either.
        let state = self.roll.plan.node(broker).map(|node| node.state);
        if stopping.is_none() && state == Some(RollState::Restarted) {
            return self.fail(broker, cause, detail);
        }

        self.stop(stopping.unwrap_or(broker), cause, detail)
    }

    /// Screens the brokers that the controller will elect when `step` stops.
    pub(super) async fn screen_stop(&mut self, step: &BTreeSet<BrokerId>) -> Result<(), Setback> {
        let view = self.roll.latest_view().clone();
        let incoming = successors(&view, step);

        self.screen(&view, &incoming, step.first().copied()).await
    }
}

impl Roll<'_> {
    /// Compares the brokers that would take over in the remaining steps with the present leaders,
    /// and returns the refusals and warnings. This changes nothing.
    pub async fn compare_leaders(&self) -> Vec<Admission> {
        let mut view = self.view.clone().for_moves();
        let mut refusals = self.plan.refusals.clone();
        let policy = self.policy();
        let followers = followers(&view, |_, _| true);
        let results =
            compare_followers(self.admin, &view, &followers, &policy, &mut refusals).await;
        view.cluster.unfit = unfit_of(&results);

        let mut incoming = Incoming::new();
        for step in self.forecast() {
            for (broker, names) in self.forecast_successors(&step, &view) {
                incoming.entry(broker).or_default().extend(names);
            }
        }

        screen(self.admin, &view, &incoming, &policy, &mut refusals).await
    }

    /// Returns the brokers that the last run has refused and put last, apart from the nodes that it
    /// has restarted. Each needs its own restore.
    pub fn refused(&self) -> &[Admission] {
        &self.refused
    }

    /// Returns the brokers that would take over from `step`, in its drain or else at its stop.
    fn forecast_successors(&self, step: &BTreeSet<BrokerId>, view: &View) -> Incoming {
        let brokers = step & &view.cluster.broker_ids();
        if self.needs_drain(step)
            && let Ok(drain) = klamm_plan::drain(&view.cluster, &brokers, &[].into(), None)
        {
            return incoming_of(&drain, view);
        }

        successors(view, step)
    }

    /// Returns the forced brokers, except those that have not reached `phase` since their restart,
    /// which may be the cause of any evidence against them.
    pub(super) fn forced_from(&self, phase: RollPhase) -> BTreeSet<BrokerId> {
        let mut forced = self.options.forced_brokers.clone();
        forced.retain(|&id| !self.is_restarted_before(id, phase));
        forced
    }

    pub(super) fn policy(&self) -> Policy {
        let relaxed = self.relaxed_limits().map(Expectation::Key);

        let mut overrides = Overrides::default();
        overrides.keys = self.options.expect.iter().cloned().chain(relaxed).collect();
        overrides
            .listeners
            .clone_from(&self.options.excluded_listeners);

        // Since its restart, a resumed node may have had a shorter retention that is now corrected.
        overrides.brokers = &self.forced_from(RollPhase::Compared) - &self.resumed;

        let rules = Rules {
            strict: self.options.strict,
            overrides,
            is_urgent: false,
        };
        let files = self.options.drain_files.clone();
        let topics = self.latest_view().cluster.topics.keys();
        let excluded: Vec<_> = topics
            .filter(|topic| !(self.is_checked)(topic))
            .map(ToString::to_string)
            .collect();

        Policy::new(rules, TopicConfigs::Always)
            .with_files(&files.with_recopied(&self.options.recopied))
            .excluding(&excluded)
    }

    /// Iterates over the limits that the roll has only relaxed, from one common value. A correction
    /// or a revert must be able to move leaders back to the brokers that have that value.
    fn relaxed_limits(&self) -> impl Iterator<Item = String> {
        let brokers = || self.nodes().iter().filter(|node| node.is_broker);
        let changes = move || brokers().filter_map(RollNode::changes).flatten();

        let is_only_relaxed = move |change: &&Change| {
            let had_common_value = brokers()
                .filter_map(RollNode::baseline)
                .all(|baseline| baseline.value(&change.key) == Some(&change.before));
            let mut same_key = changes().filter(|other| other.key == change.key);

            had_common_value && same_key.all(relaxes_limit)
        };
        changes()
            .filter(is_only_relaxed)
            .map(|change| change.key.clone())
    }
}
