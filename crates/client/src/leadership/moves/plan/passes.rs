//! The whole run of a plan: its passes, and the demotion of the brokers that it has refused.
//!
//! Kafka has no compare-and-set for replica lists, so two drains or restores can overwrite each
//! other's changes. Each therefore makes a few further *passes* over the partitions that someone
//! else has changed. Every other plan makes one pass, and skips those partitions.
//!
//! A drain then avoids a successor that has just been put last, because that broker is being
//! drained too. It fails if its last read shows that its broker still leads a partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_plan::{Move, Obstacle, Operation, PartitionId, Plan, Step};
use tokio::time::{sleep, timeout_at};

use super::{ExecuteOptions, Executor, id};
use crate::leadership::admission::Terms;
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::demotion::{Demoter, Storage};
use crate::leadership::moves::health::Stage;
use crate::leadership::read::view::Scope;
use crate::leadership::{
    Admission, AdmissionResult, Deferral, Event, LeadershipError, Outcome, PlanFile, boxed,
};
use crate::{BrokerId, TopicPartition};

pub(super) const MAX_PASSES: usize = 4;

/// A rival that is still running makes its next pass within this time. If both drains moved the same
/// partition, their restores could not tell whose it was.
const RIVAL_WAIT: Duration = Duration::from_secs(4);

impl Executor<'_> {
    /// Like [`Self::run`], but saves the plan in `file` before the first change, and whenever the
    /// run has planned further ones.
    pub async fn run_saving(
        &mut self,
        options: ExecuteOptions,
        mut file: Option<&mut PlanFile>,
        mut notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        self.admissions.clear();

        let Some(deadline) = self.deadline() else {
            let result = Box::pin(self.run_passes(&options, &mut file, &mut notify)).await;
            self.demote_refused(&options).await;
            return result;
        };

        let passes = Box::pin(self.run_passes(&options, &mut file, &mut notify));
        let result = timeout_at(deadline.half, passes).await.ok();
        notify(Event::TrialEnded);

        let result = Box::pin(self.meet_deadline(result, deadline, &options, &mut file)).await;
        // A refusal that is not demoted in time is reported with the drain that does so.
        let _ = timeout_at(deadline.end(), self.demote_refused(&options)).await;
        result
    }

    async fn run_passes(
        &mut self,
        options: &ExecuteOptions,
        file: &mut Option<&mut PlanFile>,
        notify: &mut impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        // The next comparison would wait for a hung leader again, instead of replacing it.
        if self.drain.as_ref().is_some_and(|drain| drain.has_timed_out) {
            self.read_at = None;
            Box::pin(self.observe(Stage::BeforeWave, &Scope::Everything.into())).await?;
            Box::pin(self.plan_again(options, Vec::new())).await?;
        }

        let mut options = options.clone();
        for pass in 1..=MAX_PASSES {
            let terms = Terms {
                policy: Some(options.policy()),
                admitted: self.tested(),
                is_sorted: self.drain.is_some(),
                ..Default::default()
            };
            let start = Box::pin(self.begin_run(options.clone(), terms, notify)).await?;
            self.save(file)?;
            self.make_changes(start, &mut *notify).await?;

            if pass == MAX_PASSES {
                break;
            }
            let repeats_trial = self.forget_disturbed_trials();
            let mut repairs = Vec::new();
            if !repeats_trial && !self.is_overtaken() && !self.must_replace_refused() {
                repairs = Box::pin(self.wait_for_rivals()).await?;
                if repairs.is_empty() {
                    break;
                }
            }
            Box::pin(self.plan_again(&options, repairs)).await?;
            options.wait = Duration::ZERO;
        }
        self.conclude(options.strict).await
    }

    /// Returns the brokers that this run has admitted after a trial, or without the need for one.
    pub(super) fn tested(&self) -> BTreeSet<BrokerId> {
        let is_tested =
            |result| matches!(result, AdmissionResult::Passed | AdmissionResult::Untested);
        self.admissions
            .iter()
            .filter(|admission| is_tested(admission.result))
            .map(|admission| admission.broker)
            .collect()
    }

    pub(super) fn save(&self, file: &mut Option<&mut PlanFile>) -> Result<(), LeadershipError> {
        let Some(file) = file else {
            return Ok(());
        };

        let mut plan = Plan::clone(&self.plan);
        plan.set_refusals(self.refusals.clone());
        if file.plan() == Some(&plan) {
            return Ok(());
        }
        file.save(&plan).map_err(LeadershipError::Journal)
    }

    /// Whether someone else has undone or prevented a change of a drain or its restore.
    fn is_overtaken(&self) -> bool {
        let cluster = &self.view.cluster;
        let has_own_cause = |name: &TopicPartition| match self.requested.get(name) {
            Some(Outcome::Skipped(obstacle)) => *obstacle != Obstacle::Reordered,
            outcome => matches!(outcome, Some(Outcome::Failed(_))),
        };

        let Some(drain) = &self.drain else {
            let is_overwritten = |change: &Move| {
                let Step::Change { reorder, .. } = self.step(change) else {
                    return false;
                };
                (reorder || change.reordered(cluster).is_some()) && !has_own_cause(&id(change))
            };
            let is_drain = matches!(self.plan.operation(), Operation::Drain(_));
            return is_drain
                && self.plan.is_restore()
                && self.plan.moves().iter().any(is_overwritten);
        };

        let is_undrained = cluster.partitions().any(|(topic, _, partition)| {
            partition.replicas.len() > 1
                && !partition.reassigning
                && drain.is_selected(topic, partition.index)
                && !self.plan.drains_only_followers(partition, cluster)
                && !has_own_cause(&TopicPartition::new(topic.clone(), partition.index))
        });
        is_undrained || !self.rivals.is_subset(&drain.avoided)
    }

    /// Forgets the trials of a drain or its restore that someone else's changes may have disturbed.
    /// Returns whether there were any.
    fn forget_disturbed_trials(&mut self) -> bool {
        let has_foreign_order = |change: &Move| {
            let [before, now] = [&self.before, &self.view.cluster].map(|cluster| {
                cluster
                    .partition(&change.topic, change.partition)
                    .map(|found| &found.replicas)
            });
            let is_own =
                self.was_accepted(&id(change)) && change.reordered(&self.view.cluster).is_none();
            before != now && !is_own
        };
        let is_drain = matches!(self.plan.operation(), Operation::Drain(_));
        if !is_drain || !self.plan.moves().iter().any(has_foreign_order) {
            return false;
        }

        let count = self.admissions.len();
        self.admissions.retain(|found| {
            found.deferral != Some(Deferral::Disturbed) || found.stranded.is_some()
        });
        self.admissions.len() < count
    }

    /// Whether a drain with a deadline has just refused a successor. It must find another one
    /// anyway, and can still test that.
    fn must_replace_refused(&self) -> bool {
        let Some(drain) = self.drain.as_ref().filter(|drain| drain.deadline.is_some()) else {
            return false;
        };
        self.admissions
            .iter()
            .any(|found| !found.is_admitted() && !drain.avoided.contains(&found.broker))
    }

    /// Waits for the rivals to move the partitions that this drain has given them. Returns the moves
    /// of the others: this drain may have overwritten the change of a rival that has ended since.
    async fn wait_for_rivals(&mut self) -> Result<Vec<Move>, LeadershipError> {
        let repairs = |run: &Self| match &run.drain {
            Some(drain) if !run.rivals.is_empty() => {
                let cluster = drain.mark(&run.view.cluster);
                run.plan.moves_off_rivals(&run.rivals, &cluster)
            }
            _ => Vec::new(),
        };
        if repairs(self).is_empty() {
            return Ok(Vec::new());
        }

        sleep(RIVAL_WAIT).await;
        self.read_without_waiting().await?;
        Ok(repairs(self))
    }

    /// Plans a drain again from the present lists, and adds the `repairs`. A restore derives its
    /// changes from those lists anyway.
    async fn plan_again(
        &mut self,
        options: &ExecuteOptions,
        repairs: Vec<Move>,
    ) -> Result<(), LeadershipError> {
        let previous = self.previous_plan()?;
        let Some(drain) = &mut self.drain else {
            return Ok(());
        };

        let refusals = self
            .admissions
            .iter()
            .filter(|admission| !admission.is_admitted());
        drain.avoided.extend(refusals.map(|refusal| refusal.broker));
        drain.avoided.extend(&self.rivals);

        let refusals = self.refusals.clone();
        let policy = options.policy();
        let planning = drain.plan_with(self.admin, &self.view, Some(&previous), policy, refusals);
        let mut plan = boxed(planning).await?;
        plan.add_moves(repairs);

        self.followers = drain.followers().to_vec();
        self.refusals = plan.refusals().clone();
        self.replace_plan(plan, &previous)
    }

    /// Returns the plan that the next pass supersedes.
    pub(super) fn previous_plan(&self) -> Result<Plan, LeadershipError> {
        let cluster = &self.view.cluster;
        let mut previous = Plan::clone(&self.plan);
        previous.record(cluster);
        previous.begin_apply(cluster)?;

        // Another drain has recorded the same original order. If this one kept it too, its restore
        // would return leadership to the other broker.
        let is_recorded_by_rival = |change: &Move| {
            let before = self.before.partition(&change.topic, change.partition);
            let is_new = before.is_some_and(|partition| partition.replicas == change.original);
            let is_open = change
                .reordered(cluster)
                .is_some_and(|now| !self.plan.drains_only_followers(now, cluster));
            is_new && is_open && self.rivals.contains(&change.original[0])
        };
        previous.retain_moves(|change| !is_recorded_by_rival(change));
        Ok(previous)
    }

    pub(super) fn replace_plan(
        &mut self,
        mut plan: Plan,
        previous: &Plan,
    ) -> Result<(), LeadershipError> {
        plan.supersede(previous, &self.view.cluster)?;
        plan.begin_apply(&self.view.cluster)?;
        self.plan = Arc::new(plan);
        Ok(())
    }

    /// Draws the conclusions from the orders that someone else has set in the latest view.
    pub(super) fn note_foreign_orders(&mut self) {
        let mut overtaken = self.plan.overtaken(&self.view.cluster);
        overtaken.extend(self.find_displaced());
        if !overtaken.is_empty() {
            Arc::make_mut(&mut self.plan).yield_first_place(overtaken);
        }

        let Some(drain) = &self.drain else {
            return;
        };

        for change in self.plan.moves() {
            let before = self.before.partition(&change.topic, change.partition);
            if let Some(now) = change.reordered(&self.view.cluster)
                && let Some(last) = now.replicas.last()
                && before.is_some_and(|before| before.replicas.last() != Some(last))
                && !drain.brokers().contains(last)
            {
                self.rivals.insert(*last);
            }
        }
    }

    /// Returns the partitions that this restore has changed, and to which someone else has since
    /// given another preferred leader. That is the restore of an earlier drain, which has the right.
    fn find_displaced(&self) -> Vec<PartitionId> {
        if !self.plan.is_restore() {
            return Vec::new();
        }

        let is_displaced = |change: &&Move| {
            let now = change.reordered(&self.view.cluster);
            let before = self.before.partition(&change.topic, change.partition);
            let Some((now, before)) = now.zip(before) else {
                return false;
            };
            now.replicas[0] != before.replicas[0]
                && now.replicas[0] != self.preferred(change)
                && self.was_accepted(&id(change))
        };
        let displaced = self.plan.moves().iter().filter(is_displaced);
        displaced.map(Move::id).collect()
    }

    /// Whether `change` elects a broker whose drain has begun since the plan was made.
    pub(super) fn promotes_rival(&self, change: &Move) -> bool {
        let successor = change.target[0];
        let is_new_rival = self.rivals.contains(&successor)
            && self
                .drain
                .as_ref()
                .is_some_and(|drain| !drain.avoided.contains(&successor));
        is_new_rival && matches!(self.step(change), Step::Change { elect: true, .. })
    }

    /// Returns the brokers that this plan has drained, and that are no closer to leadership now. A
    /// restore can move its broker forward before a refusal, and the drain may have been incomplete.
    fn still_drained(&self) -> BTreeSet<BrokerId> {
        let has_advanced = |broker: BrokerId, change: &Move| {
            let [before, now] = [&self.before, &self.view.cluster].map(|cluster| {
                let partition = cluster.partition(&change.topic, change.partition)?;
                partition.replicas.iter().position(|&id| id == broker)
            });
            let is_preferred = now == Some(0) && change.target[0] != broker;
            is_preferred || now.is_some() && now < before
        };

        let mut drained = self.plan.drained();
        drained.retain(|&id| !self.plan.moves().iter().any(|one| has_advanced(id, one)));
        drained
    }

    /// Keeps Kafka from electing the brokers that this run has refused.
    async fn demote_refused(&mut self, options: &ExecuteOptions) {
        if !self.admissions.iter().any(Admission::has_objection) {
            return;
        }

        let still_drained = self.still_drained();
        let planned: BTreeSet<_> = self.plan.moves().iter().map(Move::id).collect();
        let mut has_reverted = false;

        let policy = options.policy();
        let demoter = Demoter {
            admin: self.admin,
            latest: &self.view,
            policy: &policy,
            refusals: &self.refusals,
        };

        for refusal in self
            .admissions
            .iter_mut()
            .filter(|found| found.has_objection())
        {
            let broker = refusal.broker;

            if refusal.result == AdmissionResult::Failed && self.plan.drained().contains(&broker) {
                Arc::make_mut(&mut self.plan).record_failed_trial(broker);
            }
            if still_drained.contains(&broker) {
                continue;
            }

            let is_refused = |change: &&Move| {
                let is_skipped = matches!(
                    self.requested.get(&id(change)),
                    Some(Outcome::Skipped(
                        Obstacle::NotAdmitted(_) | Obstacle::Gap(_)
                    ))
                );
                is_skipped && self.plan.preferred(change, &self.view.cluster) == broker
            };
            let refused = self
                .plan
                .moves()
                .iter()
                .filter(is_refused)
                .map(Move::id)
                .collect();
            let storage = if self.plan.drained().contains(&broker) {
                has_reverted = true;
                Storage::Restore(&planned)
            } else {
                Storage::DefaultFile
            };
            demoter.demote(refusal, &refused, storage).await;
        }

        // The plan must not record those partitions as restored. Without a new view, it records none.
        if has_reverted && self.read_without_waiting().await.is_err() {
            self.is_verified = false;
        }
    }
}
