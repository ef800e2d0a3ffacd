//! Runs the [admission](crate::leadership::admission) of a restarted broker. Unlike other commands,
//! a roll also tests a broker that already leads, and waits for the ISR of an idle partition.
//!
//! An idle partition is tested on the first broker of a run, and on a broker that has failed
//! before. It must keep its ISR for 1.5 times `replica.lag.time.max.ms`. A continued roll waits
//! while the broker is alone in an ISR whose other replicas are running. A deferred trial is
//! repeated. A trial without a result admits the broker, unless it is drained for a failed one,
//! and has not restarted since its last failure.
//!
//! A broker that another plan has drained cannot be tested as a leader. If it led partitions before
//! this roll, that is a warning, and stops a strict roll.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{
    Cluster, DrainReason, Move, Obstacle, PartitionId, Plan, PlanError, RollNode, RollPhase, Step,
    Subject, Unverified, View, drained_by_order,
};
use klamm_protocol::BrokerId;

use super::execute::Setback;
use super::run::Run;
use super::{Roll, RollEvent, WaitReason};
use crate::TopicPartition;
use crate::leadership::admission::{
    Candidate, Command, Doubt, DrainRecord, Progress, Trial, admit, incoming,
};
use crate::leadership::moves::plan::Purpose;
use crate::leadership::{AdmissionResult, topic_partition};

/// The limits of the silence after which a hurried roll takes partitions for idle.
const MIN_HURRIED_SILENCE: Duration = Duration::from_millis(500);
const MAX_HURRIED_SILENCE: Duration = Duration::from_secs(3);

/// That silence for any other roll. It passes while the cluster settles, and outlasts the pause of
/// a producer after the restart.
const MIN_SILENCE: Duration = Duration::from_secs(10);

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Begins to watch the traffic of the restarted brokers, which have just been found in sync.
    pub(super) fn watch_traffic(&mut self) {
        let roll = &*self.roll;
        if roll.options.is_hurried() {
            return;
        }

        for id in roll.select(|node| node.is_broker && node.phase() == RollPhase::Starting) {
            if !self.traffic.contains_key(&id) {
                let partitions = roll.partitions_of(&self.view, id);
                let watch = self.traffic.entry(id).or_default();
                watch.start(roll.admin, &self.view, id, partitions);
            }
        }
    }

    /// Fails if broker `id` cannot lead, and reports a trial without a result.
    pub(super) async fn admit(&mut self, id: BrokerId) -> Result<(), Setback> {
        // If an earlier run has left this state, a trial would make another partition unwritable.
        self.require_no_missing_follower(id)?;

        // The next stop could elect a compacted replica, even if the roll returns none to the broker.
        let view = self.view.clone();
        let elections = self.roll.partitions_of(&view, id).into_iter();
        let mut incoming = incoming(&view, elections.map(|name| (name, id)));
        if self.roll.plan.refusals.contains(id) {
            incoming.entry(id).or_default();
        }
        self.screen(&view, &incoming, None).await?;

        let candidate = self.candidate(id);
        if self.is_suspect_without_partitions(id) {
            let subject = format!("that broker {id} works as a leader");
            let reason = "it was drained outside this roll, so restore that drain and test it";
            self.warn_or_stop(id, vec![Unverified::new(Some(id), subject, reason)])?;
            return Ok(());
        }

        let will_lead = !candidate.partitions.is_empty();
        let tests_idle = candidate.idle_test.is_some();
        let admin = self.roll.admin;
        let mut step = RollStep {
            view,
            run: self,
            broker: id,
            has_begun_trial: false,
        };
        let result = admit(admin, &mut step, candidate).await;
        let has_begun_trial = step.has_begun_trial;

        // After a failure, the run cannot be cancelled safely until it has drained the broker.
        let has_failed =
            matches!(&result, Ok(Some(admission)) if admission.result == AdmissionResult::Failed);
        if !has_failed {
            self.emit(RollEvent::TrialEnded);
        }

        let Some(admission) = result? else {
            let cause = "the topic of its trial was deleted";
            return Err(Setback::Retry(cause.to_owned()));
        };
        let is_untested = will_lead && admission.is_admitted() && !admission.has_accepted_records;
        self.roll.plan.set_untested(id, is_untested);

        match admission.result {
            AdmissionResult::Passed => {
                self.require_followers_back(id).await?;
                self.has_tested_change = true;
                Ok(())
            }
            AdmissionResult::Untested => {
                self.has_tested_change |= tests_idle && has_begun_trial;
                let subject = Subject::FollowersFetch(id);
                let item = Unverified::new(Some(id), subject, admission.detail);
                self.emit(RollEvent::Inconclusive(item.with_ground(admission.ground)));
                Ok(())
            }
            AdmissionResult::Failed => Err(self.fail_admission(&admission).into()),
            _ => Err(Setback::Retry(admission.detail)),
        }
    }

    fn has_failed_trial_since_restart(&self, id: BrokerId) -> bool {
        // A restart clears the failure, but not the reason of the drain.
        self.node(id).failure.is_some()
            && self.roll.plan.drain_reason(id) == Some(DrainReason::FailedTrial)
    }

    /// Whether broker `id` has failed or needed another restart, but a drain outside this roll has
    /// left it no partition for a trial.
    fn is_suspect_without_partitions(&self, id: BrokerId) -> bool {
        let node = self.node(id);
        if !is_suspect(node) || node.led_nothing {
            return false;
        }

        let all_topics = self.roll.latest_view();
        self.roll.partitions_of(all_topics, id).is_empty()
            && drained_by_order(&all_topics.cluster, None).contains(&id)
    }

    fn candidate(&mut self, id: BrokerId) -> Candidate {
        let options = &self.roll.options;
        let gaps = self.roll.gaps.iter().filter(|gap| gap.broker == id);
        let incomplete: BTreeSet<_> = gaps.map(|gap| topic_partition(&gap.partition)).collect();
        let mut partitions = self.roll.partitions_of(&self.view, id);
        partitions.retain(|name| !incomplete.contains(name));

        // The earlier failure is still the latest evidence about the broker's process.
        let must_pass = !partitions.is_empty() && self.has_failed_trial_since_restart(id);

        let idle_test = if must_pass {
            // A shortened test has no result, so the roll could never continue.
            Some(Duration::MAX)
        } else if !self.has_tested_change || self.node(id).has_failed_check() {
            Some(options.shorten(Duration::MAX))
        } else {
            // An idle partition takes long to test, and a bad change shows on the first broker.
            None
        };

        let tests_producers = !options.is_hurried();
        let min_silence = if tests_producers {
            MIN_SILENCE
        } else {
            options
                .settle
                .clamp(MIN_HURRIED_SILENCE, MAX_HURRIED_SILENCE)
        };

        Candidate {
            broker: id,
            partitions,
            policy: None,
            traffic: self.traffic.entry(id).or_default().clone(),
            tests_producers,
            min_silence,
            idle_test,
            doubt: must_pass.then_some(Doubt::FailedTrial),
        }
    }

    /// A trial tests only the in-sync followers, but an earlier failure of broker `id` may have
    /// removed from the ISR the very follower that cannot fetch from it.
    async fn require_followers_back(&mut self, id: BrokerId) -> Result<(), Setback> {
        if !is_suspect(self.node(id)) {
            return Ok(());
        }

        self.settle(id, Duration::ZERO).await?;
        self.require_no_missing_follower(id)
    }

    fn require_no_missing_follower(&self, id: BrokerId) -> Result<(), Setback> {
        match self.roll.plan.missing_follower(id, &self.view) {
            Some(evidence) => Err(Setback::Retry(evidence)),
            None => Ok(()),
        }
    }
}

impl Roll<'_> {
    /// Plans to make broker `id` the leader of one partition: by a restore if the roll has drained
    /// that partition, and otherwise by a preferred leader election.
    fn plan_trial_election(
        &self,
        id: BrokerId,
        name: &TopicPartition,
        cluster: &Cluster,
    ) -> Result<Plan, PlanError> {
        let partition = (name.topic.as_str(), name.partition.0);
        let is_selected = |topic: &str, index| (topic, index) == partition;

        if let Some(restore) = self.plan.plan_restore(&[id].into(), is_selected)
            && restore
                .moves()
                .iter()
                .any(|change| is_restorable(&restore, change, cluster))
        {
            return Ok(restore);
        }

        let mut election = klamm_plan::elect(cluster, [partition])?;
        election.begin_apply(cluster)?;
        Ok(election)
    }

    /// Returns the partitions that broker `id` leads or is to lead.
    pub(super) fn partitions_of(&self, view: &View, id: BrokerId) -> Vec<TopicPartition> {
        let drained = self.partitions_to_restore(&view.cluster, id);

        view.cluster
            .partitions()
            .filter(|&(name, _, partition)| {
                partition.leader == Some(id)
                    || partition.preferred_leader() == Some(id)
                    || drained.contains(&(name.clone(), partition.index))
            })
            .map(|(name, _, partition)| TopicPartition::new(name.clone(), partition.index))
            .collect()
    }

    /// Returns the partitions of which a restore makes broker `id` the preferred leader again.
    fn partitions_to_restore(&self, cluster: &Cluster, id: BrokerId) -> BTreeSet<PartitionId> {
        let Some(drain) = self.plan.drain() else {
            return BTreeSet::new();
        };

        drain
            .moves()
            .iter()
            .filter(|change| change.original[0] == id && is_restorable(drain, change, cluster))
            .map(|change| (change.topic.clone(), change.partition))
            .collect()
    }
}

/// Whether a drained partition is to get its replica order back. Another tool's later change of its
/// replicas takes precedence.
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
    has_begun_trial: bool,
}

impl<N: FnMut(RollEvent)> Command for RollStep<'_, Run<'_, '_, N>> {
    type Error = Setback;

    fn view(&self) -> &View {
        &self.view
    }

    /// Never declines. An obstacle fails the election instead, so that the roll waits with all its
    /// checks.
    async fn may_elect(&mut self, name: &TopicPartition) -> Result<bool, Setback> {
        let partition = self.view.cluster.partition(&name.topic, name.partition.0);
        let needs_election =
            partition.is_some_and(|partition| partition.leader != Some(self.broker));
        if needs_election {
            self.view = self.run.roll.view_for_return().await?;
            for item in &self.view.unverified {
                self.run.emit(RollEvent::Unverified(item.clone()));
            }
        }

        self.has_begun_trial = true;
        self.run.emit(RollEvent::Trial(self.broker));
        Ok(true)
    }

    async fn elect(&mut self, trial: &Trial) -> Result<bool, Setback> {
        let plan =
            self.run
                .roll
                .plan_trial_election(self.broker, &trial.name, &self.view.cluster)?;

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
