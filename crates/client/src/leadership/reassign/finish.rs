//! Hands the leadership of copied partitions over, and removes their old replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::{HandOver, Removal};
use tokio::time::{Instant, sleep};

use super::{ReassignError, ReassignEvent, Reassigner};
use crate::TopicPartition;
use crate::leadership::admission::Terms;
use crate::leadership::moves::request::without_late_retries;
use crate::leadership::read::view::wait_for_followers;
use crate::leadership::{
    Admission, AdmissionResult, ExecuteOptions, Execution, Executor, LeadershipError, Outcome,
    Pacing, topic_partition,
};
use crate::retry::Deadline;

/// The removals of partitions without writes in one round.
const QUIET_ROUND: usize = 250;
/// The removals of written partitions for each leader in one [large](Pacing::has_large_rounds)
/// round.
const LARGE_ROUND: usize = 50;
/// The minimum pause after a round, in which the leader and the followers fsync the new epoch.
const MIN_GAP: Duration = Duration::from_millis(30);
/// The time after which a view is too old for another round of removals.
const MAX_VIEW_AGE: Duration = Duration::from_secs(3);

impl Reassigner<'_> {
    /// Takes the next step of the copied partitions. Returns whether it has changed any.
    pub(super) async fn finish_copies(
        &mut self,
        notify: &mut impl FnMut(ReassignEvent),
    ) -> Result<bool, ReassignError> {
        if self.schedule.removals(&self.view).is_empty()
            && self.schedule.hand_over(&self.view).is_none()
        {
            return Ok(false);
        }
        // A broker that has hung is still in the ISRs, and must not keep the only copy.
        self.read(true).await?;
        self.check_cordons().await?;
        let removals = self.schedule.removals(&self.view);
        match self.schedule.hand_over(&self.view) {
            Some(it) if removals.is_empty() || !it.returning.is_empty() => {
                Box::pin(self.hand_over(it, notify)).await
            }
            _ => self.remove(removals).await,
        }
    }

    async fn hand_over(
        &mut self,
        HandOver {
            mut plan,
            returning,
            ..
        }: HandOver,
        notify: &mut impl FnMut(ReassignEvent),
    ) -> Result<bool, ReassignError> {
        let read_at = Instant::now().into_std();
        if returning.is_empty() {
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
        (plan.begin_apply(&self.view.cluster)).map_err(LeadershipError::Plan)?;
        let mut executor = Executor::with_view(self.admin, plan, self.view.clone(), read_at);
        let mut options = ExecuteOptions {
            pace: true,
            // Missing evidence must not leave a partition with a broker that was refused.
            strict: self.options.strict && returning.is_empty(),
            ..Default::default()
        };
        options.batch_size = self.options.batch_size.unwrap_or(options.batch_size);
        // The brokers have just been compared, also with the topics' configs in ZooKeeper mode.
        let terms = Terms {
            admitted: returning.clone(),
            ..Default::default()
        };
        let notify_of = |event| notify(ReassignEvent::HandOver(event));
        let result = executor.run_with(options, terms, notify_of).await;
        let execution = executor.finish();
        let has_advanced = execution.outcomes.contains(&Outcome::Changed);
        let failure = first_failure(&execution);
        let mut refusals = execution.admissions.iter().filter(|it| !it.is_admitted());
        let may_repeat = refusals.all(|it| self.may_repeat(it));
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
        let mut earlier = self.admissions.iter().filter(|it| !it.is_admitted());
        refusal.result == AdmissionResult::Deferred
            && refusal.stranded.is_none()
            && earlier.all(|it| it.broker != refusal.broker)
    }

    fn record(&mut self, execution: Execution) {
        let results = execution.plan.moves().iter().zip(&execution.outcomes);
        // A leader that has failed meanwhile was replaced without an admission.
        let elected = results.filter(|(change, outcome)| {
            let before = execution.before.partition(&change.topic, change.partition);
            let leader = before.and_then(|it| it.leader);
            **outcome == Outcome::Changed && leader.is_some_and(|id| execution.view.is_usable(id))
        });
        let mut admitted = BTreeSet::from_iter(elected.map(|(change, _)| change.target[0]));
        for admission in execution.admissions {
            // An untested broker counts only once it is elected. Its partitions may have looked idle
            // because their leader had just failed.
            if admission.result == AdmissionResult::Passed {
                admitted.insert(admission.broker);
            } else if !admission.is_admitted() {
                admitted.remove(&admission.broker);
            }
            self.admissions.retain(|it| it.broker != admission.broker);
            self.admissions.push(admission);
        }
        (self.schedule).record_hand_over(admitted, self.scheduled_at.elapsed());
        self.add_unverified(execution.view.unverified);
    }

    /// Removes old replicas in rounds, until the view is too old. Each removal starts a leader
    /// epoch, and stalls the partition's producers as an election does.
    async fn remove(&mut self, removals: Vec<Removal>) -> Result<bool, ReassignError> {
        let (pacing, deadline) = (Pacing::of(&self.view), Deadline::after(MAX_VIEW_AGE));
        let has_advanced = !removals.is_empty();
        for round in self.rounds(removals, pacing) {
            let is_written = self.options.pace && round[0].is_written;
            let lists =
                BTreeMap::from_iter(round.into_iter().map(|it| (it.partition, it.replicas)));
            self.request(&without_late_retries(self.admin), &lists)
                .await?;
            if is_written {
                let partitions = Vec::from_iter(lists.keys().map(topic_partition));
                self.wait_for_clients(&partitions, pacing).await;
            }
            if deadline.is_over() {
                break;
            }
        }
        Ok(has_advanced)
    }

    /// Divides `removals` into rounds. The partitions without writes come first.
    fn rounds(&self, removals: Vec<Removal>, pacing: Pacing) -> Vec<Vec<Removal>> {
        let limit = (self.options.batch_size).map_or(usize::MAX, NonZeroUsize::get);
        let mut counts = BTreeMap::<_, usize>::new();
        let mut rounds = BTreeMap::<_, Vec<_>>::new();
        for removal in removals {
            let (name, index) = &removal.partition;
            let leader = (self.view.cluster.partition(name, *index)).and_then(|it| it.leader);
            let is_written = self.options.pace && removal.is_written;
            let (queue, size) = match (is_written, pacing.has_large_rounds()) {
                (true, true) => (leader, LARGE_ROUND),
                (true, false) => (leader, 1),
                (false, _) if self.options.pace => (None, QUIET_ROUND),
                (false, _) => (None, usize::MAX),
            };
            let count = counts.entry((is_written, queue)).or_default();
            let round = (is_written, *count / size.min(limit));
            rounds.entry(round).or_default().push(removal);
            *count += 1;
        }
        rounds.into_values().collect()
    }

    /// Waits until the followers have resumed fetching, and the producers have caught up.
    async fn wait_for_clients(&self, round: &[TopicPartition], pacing: Pacing) {
        sleep(pacing.backoff.max(MIN_GAP)).await;
        if pacing.has_large_rounds() {
            wait_for_followers(self.admin, &self.view, round).await;
            sleep(pacing.backoff).await;
        }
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
