//! Runs the [admission](crate::leadership::admission) of a restarted broker. Unlike other commands, a
//! roll also tests a broker that already leads, and waits for the ISR of an idle partition.
//!
//! An idle partition is tested on the first broker of a run, and on a broker that has failed
//! before. It must keep its ISR for 1.5 times `replica.lag.time.max.ms`. A continued roll waits
//! while the broker is alone in an ISR whose other replicas are running. A deferred trial is
//! repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{
    Cluster, Move, Obstacle, PartitionId, Plan, RollNode, RollPhase, Step, Unverified, View,
    drained_brokers,
};
use klamm_protocol::BrokerId;

use super::execute::{Purpose, Setback};
use super::run::Run;
use super::{Roll, RollEvent, WaitReason};
use crate::TopicPartition;
use crate::leadership::AdmissionResult;
use crate::leadership::admission::{
    Candidate, Command, DrainRecord, Progress, TrafficWatch, Trial, admit, incoming,
};

/// The limits of the search for a partition that is being written.
const MIN_SEARCH: Duration = Duration::from_millis(500);
const MAX_SEARCH: Duration = Duration::from_secs(3);

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Begins to watch the traffic of the restarted brokers, which have just been found in sync.
    pub(super) fn watch_traffic(&mut self) {
        let roll = &*self.roll;
        if roll.options.is_hurried() {
            return;
        }
        for id in roll.select(|it| it.is_broker && it.phase() == RollPhase::Starting) {
            let start = || roll.start_traffic_watch(&self.view, id);
            self.traffic.entry(id).or_insert_with(start);
        }
    }

    /// Fails if broker `id` cannot lead, and reports a trial without a result.
    pub(super) async fn admit(&mut self, id: BrokerId) -> Result<(), Setback> {
        // If an earlier run has left this state, a trial would make another partition unwritable.
        if let Some(evidence) = self.roll.plan.missing_follower(id, &self.view) {
            return Err(Setback::Retry(evidence));
        }
        let (admin, candidate) = (self.roll.admin, self.candidate(id));
        let node = self
            .roll
            .plan
            .node(id)
            .expect("a step has only planned nodes");
        let unfiltered = self.roll.latest_view();
        if is_suspect(node)
            && !node.led_nothing
            && self.roll.partitions_of(unfiltered, id).is_empty()
            && drained_brokers(&unfiltered.cluster, None).contains(&id)
        {
            let subject = format!("that broker {id} works as a leader");
            let reason = "it was drained outside this roll, so restore that drain and test it";
            return Ok(self.warn_or_stop(id, vec![Unverified::new(Some(id), subject, reason)])?);
        }
        let view = self.view.clone();
        let elections = candidate.partitions.iter().map(|it| (it.clone(), id));
        self.screen(&view, &incoming(&view, elections), None)
            .await?;
        let will_lead = !candidate.partitions.is_empty();
        let tests_idle = candidate.idle_test.is_some();
        let mut step = RollStep {
            view,
            run: self,
            broker: id,
            has_watched: false,
        };
        let admission = admit(admin, &mut step, candidate).await;
        let has_watched = step.has_watched;
        if !matches!(&admission, Ok(Some(it)) if it.result == AdmissionResult::Failed) {
            self.emit(RollEvent::TrialEnded);
        }
        let Some(admission) = admission? else {
            return Err(Setback::Retry(
                "the topic of its trial was deleted".to_owned(),
            ));
        };
        let is_untested = will_lead && admission.is_admitted() && !admission.has_accepted_records;
        self.roll.plan.set_untested(id, is_untested);
        match admission.result {
            AdmissionResult::Passed => {
                self.require_followers_back(id).await?;
                self.has_tested_change = true;
            }
            AdmissionResult::Untested => {
                self.has_tested_change |= tests_idle && has_watched;
                let subject = format!("that followers can fetch from broker {id}");
                let note = Unverified::new(Some(id), subject, admission.detail);
                self.emit(RollEvent::Inconclusive(note));
            }
            AdmissionResult::Failed => return Err(self.fail_admission(&admission).into()),
            _ => return Err(Setback::Retry(admission.detail)),
        }
        Ok(())
    }

    fn candidate(&mut self, id: BrokerId) -> Candidate {
        // An idle partition takes long to test, and a bad change shows on the first broker.
        let tests_idle = !self.has_tested_change || self.node_mut(id).failure.is_some();
        let options = &self.roll.options;
        // The watch that began during the settling serves one trial.
        let traffic = match self.traffic.remove(&id) {
            _ if options.is_hurried() => None,
            Some(watch) if !watch.has_failed() => Some(watch),
            _ => Some(self.roll.start_traffic_watch(&self.view, id)),
        };
        Candidate {
            broker: id,
            partitions: self.roll.partitions_of(&self.view, id),
            policy: None,
            traffic,
            search_time: options.settle.clamp(MIN_SEARCH, MAX_SEARCH),
            idle_test: tests_idle.then(|| options.shorten(Duration::MAX)),
            doubt: None,
            may_reorder: true,
        }
    }

    /// A trial tests only the in-sync followers, but an earlier failure of broker `id` may have
    /// removed from the ISR the very follower that cannot fetch from it.
    async fn require_followers_back(&mut self, id: BrokerId) -> Result<(), Setback> {
        if self.roll.plan.node(id).is_some_and(is_suspect) {
            self.settle(id, Duration::ZERO).await?;
            if let Some(evidence) = self.roll.plan.missing_follower(id, &self.view) {
                return Err(Setback::Retry(evidence));
            }
        }
        Ok(())
    }
}

impl Roll<'_> {
    fn start_traffic_watch(&self, view: &View, id: BrokerId) -> TrafficWatch {
        TrafficWatch::start(self.admin, view, id, self.partitions_of(view, id))
    }

    /// Returns the partitions that broker `id` leads or is to lead.
    pub(super) fn partitions_of(&self, view: &View, id: BrokerId) -> Vec<TopicPartition> {
        let mut drained = BTreeSet::<PartitionId>::new();
        if let Some(drain) = self.plan.drain() {
            for change in drain.moves().iter().filter(|it| it.original[0] == id) {
                if is_restorable(drain, change, &view.cluster) {
                    drained.insert((change.topic.clone(), change.partition));
                }
            }
        }
        let own = view.cluster.partitions().filter(|&(name, _, it)| {
            [it.leader, it.preferred_leader()].contains(&Some(id))
                || drained.contains(&(name.clone(), it.index))
        });
        Vec::from_iter(own.map(|(name, _, it)| TopicPartition::new(name.clone(), it.index)))
    }
}

/// Whether a drained partition is to get its order back. Another tool's later list takes precedence.
fn is_restorable(drain: &Plan, change: &Move, cluster: &Cluster) -> bool {
    !matches!(
        drain.step(change, cluster),
        Step::Blocked(Obstacle::Reordered | Obstacle::Reassigned)
    )
}

/// Whether a node has failed, or has needed another restart.
fn is_suspect(node: &RollNode) -> bool {
    node.failure.is_some() || node.is_repeated()
}

/// A roll during the admission of one broker.
struct RollStep<'s, R> {
    run: &'s mut R,
    broker: BrokerId,
    view: View,
    /// Whether a trial has begun.
    has_watched: bool,
}

impl<N: FnMut(RollEvent)> Command for RollStep<'_, Run<'_, '_, N>> {
    type Error = Setback;

    fn view(&self) -> &View {
        &self.view
    }

    /// An obstacle fails the election instead, so that the roll waits with all its checks.
    async fn may_elect(&mut self, name: &TopicPartition) -> Result<bool, Setback> {
        let partition = self.view.cluster.partition(&name.topic, name.partition.0);
        if partition.is_some_and(|it| it.leader != Some(self.broker)) {
            self.view = self.run.roll.view_for_return().await?;
            for item in &self.view.unverified {
                self.run.emit(RollEvent::Unverified(item.clone()));
            }
        }
        self.has_watched = true;
        self.run.emit(RollEvent::Trial(self.broker));
        Ok(true)
    }

    async fn elect(&mut self, trial: &Trial) -> Result<bool, Setback> {
        let (cluster, brokers) = (&self.view.cluster, [self.broker].into());
        let partition = (trial.name.topic.as_str(), trial.name.partition.0);
        let is_selected = |topic: &str, index| (topic, index) == partition;
        let plan = match self.run.roll.plan.plan_restore(&brokers, is_selected) {
            Some(plan) if (plan.moves().iter()).any(|it| is_restorable(&plan, it, cluster)) => plan,
            _ => {
                let mut plan = klamm_plan::elect(cluster, [partition])?;
                plan.begin_apply(cluster)?;
                plan
            }
        };
        // The executor waits for the metadata of every broker, which can outlast the ISR.
        tokio::select! {
            biased;
            () = trial.wait_until_elected() => {}
            result = self.run.execute(plan, self.view.clone(), Purpose::Trial) => result?,
        }
        Ok(true)
    }

    fn drains(&mut self) -> Option<DrainRecord<'_>> {
        Some(self.run.drain_record())
    }

    fn report(&mut self, progress: Progress<'_>) {
        if let Progress::Watching(name) = progress {
            let id = self.broker;
            let detail = format!("testing whether followers fetch {name} from broker {id}");
            self.run.report(WaitReason::Trial.at(id, detail));
        }
    }
}
