//! Hands the leadership of copied partitions over, before `remove` removes their old replicas.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::HandOver;
use tokio::time::Instant;

use super::{ReassignError, ReassignEvent, Reassigner};
use crate::leadership::admission::Terms;
use crate::leadership::moves::plan::Purpose;
use crate::leadership::postcondition::require_commits;
use crate::leadership::{
    Admission, AdmissionResult, ExecuteOptions, Execution, Executor, LeadershipError, Outcome,
    topic_partition,
};

impl Reassigner<'_> {
    /// Takes the next step of the copied partitions. Returns whether it has changed any.
    pub(super) async fn finish_copies(
        &mut self,
        notify: &mut impl FnMut(ReassignEvent),
    ) -> Result<bool, ReassignError> {
        let has_step = !self.schedule.removals(&self.view).is_empty()
            || self.schedule.hand_over(&self.view).is_some();
        if !has_step {
            Box::pin(self.require_not_stranded()).await?;
            return Ok(false);
        }

        // A broker that has hung is still in the ISRs, and must not keep the only copy. A hand-over
        // needs a complete view, as the baseline of its health checks.
        let is_read =
            self.schedule.hand_over(&self.view).is_none() && self.read_focus(true).await?;
        if !is_read || self.schedule.hand_over(&self.view).is_some() {
            self.read_with_replication().await?;
        }
        self.check_cordons().await?;
        self.avoid_gaps().await;

        // Take-backs come first, then removals, and then further hand-overs.
        let removals = self.schedule.removals(&self.view);
        if let Some(hand_over) = self.schedule.hand_over(&self.view) {
            let is_take_back = !hand_over.returning.is_empty();
            if is_take_back || removals.is_empty() {
                return Box::pin(self.hand_over(hand_over, notify)).await;
            }
        }
        self.remove(removals).await
    }

    /// Fails if a partition can neither commit under its new leader, nor return to an old one.
    async fn require_not_stranded(&mut self) -> Result<(), ReassignError> {
        if self.schedule.stranded(&self.view).is_empty() {
            return Ok(());
        }

        self.read_with_replication().await?;
        let stranded = self.schedule.stranded(&self.view);
        let checked = require_commits(self.admin, &self.view, |name, partition| {
            stranded.contains(&(name.clone(), partition.index))
        });
        checked.await?;
        Ok(())
    }

    /// Executes leader changes. Returns whether any leader has changed.
    pub(super) async fn hand_over(
        &mut self,
        hand_over: HandOver,
        notify: &mut impl FnMut(ReassignEvent),
    ) -> Result<bool, ReassignError> {
        let HandOver {
            mut plan,
            returning,
            written,
            ..
        } = hand_over;
        let is_take_back = !returning.is_empty();
        let read_at = Instant::now().into_std();

        if !is_take_back {
            // A broker may have restarted with other settings since the run began.
            let mut incoming = BTreeMap::<_, Vec<_>>::new();
            for change in plan.moves() {
                let partition = (change.topic.clone(), change.partition);
                incoming
                    .entry(change.target[0])
                    .or_default()
                    .push(partition);
            }
            self.compare_brokers(&self.plan.clone(), incoming).await?;
        }

        plan.begin_apply(&self.view.cluster)
            .map_err(LeadershipError::Plan)?;
        let mut executor = Executor::with_view(self.admin, plan, self.view.clone(), read_at);
        let mut options = ExecuteOptions {
            pace: self.options.pace,
            overrides: self.options.overrides.clone(),
            // Missing evidence must not leave a partition with a broker that was refused.
            strict: self.options.strict && !is_take_back,
            ..Default::default()
        };
        options.batch_size = self.options.batch_size.unwrap_or(options.batch_size);
        // The brokers have just been compared, also with the topics' configs in ZooKeeper mode.
        let terms = Terms {
            admitted: returning,
            forced: self.options.overrides.brokers.clone(),
            written: written.iter().map(topic_partition).collect(),
            ..Default::default()
        };
        let purpose = if is_take_back {
            Purpose::TakeBack
        } else {
            Purpose::Reassign
        };

        let notify_hand_over = |event| notify(ReassignEvent::HandOver(event));
        let result = executor
            .execute(purpose, options, terms, notify_hand_over)
            .await;
        let execution = executor.finish();

        let has_advanced = execution.outcomes.contains(&Outcome::Changed);
        let failure = first_failure(&execution);
        // This must precede `record`, which adds these to the earlier admissions.
        let may_repeat = execution
            .admissions
            .iter()
            .filter(|admission| !admission.is_admitted())
            .all(|refusal| self.may_repeat(refusal));
        self.record(execution);

        match result {
            Err(LeadershipError::NotAdmitted(_)) if may_repeat => return Ok(false),
            result => result?,
        }
        match failure {
            Some(failure) if !has_advanced => Err(failure),
            _ => Ok(has_advanced),
        }
    }

    /// Whether an admission gets a second attempt. Backing out discards the copies, and a deferral
    /// may only mean that a follower has restarted during the trial.
    fn may_repeat(&self, refusal: &Admission) -> bool {
        let has_failed_before = self
            .admissions
            .iter()
            .any(|earlier| earlier.broker == refusal.broker && !earlier.is_admitted());

        refusal.result == AdmissionResult::Deferred
            && refusal.stranded.is_none()
            && !has_failed_before
    }

    /// Records the admissions of a hand-over, and the brokers that need no further trial.
    fn record(&mut self, execution: Execution) {
        let mut admitted = BTreeSet::new();
        for (change, outcome) in execution.plan.moves().iter().zip(&execution.outcomes) {
            let name = topic_partition(&(change.topic.clone(), change.partition));
            if *outcome == Outcome::Changed && !execution.waived_trials.contains(&name) {
                admitted.insert(change.target[0]);
            }
        }

        for admission in execution.admissions {
            // An untested broker counts only once it is elected. Its partitions may have looked
            // idle because their leader had just failed.
            if admission.result == AdmissionResult::Passed {
                admitted.insert(admission.broker);
            } else if !admission.is_admitted() {
                admitted.remove(&admission.broker);
            }
            admission.merge_into(&mut self.admissions);
        }

        self.schedule
            .record_hand_over(admitted, self.scheduled_at.elapsed());
        self.add_unverified(execution.view.unverified);
    }
}

/// Explains why one of the leaders of `execution` did not change.
fn first_failure(execution: &Execution) -> Option<ReassignError> {
    let mut results = execution.plan.moves().iter().zip(&execution.outcomes);
    results.find_map(|(change, outcome)| {
        let cause = outcome.cause()?;
        let partition = (change.topic.clone(), change.partition);
        Some(ReassignError::HandOver(topic_partition(&partition), cause))
    })
}
