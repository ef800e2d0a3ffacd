//! Notices the replica orders that someone else sets during a drain or its restore.
//!
//! Kafka has no compare-and-set for replica lists, so two drains or restores can overwrite each
//! other's changes. A drain avoids a *rival*: a successor that has just been put last, because that
//! broker is being drained too.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_plan::{Move, Obstacle, Operation, PartitionId, Plan, Step};
use tokio::time::sleep;

use super::{ExecuteOptions, Executor};
use crate::leadership::moves::name_of;
use crate::leadership::{Deferral, Drain, LeadershipError, Outcome, boxed};
use crate::{BrokerId, TopicPartition};

/// A rival that is still running makes its next pass within this time. If both drains moved the same
/// partition, their restores could not tell whose it was.
const RIVAL_WAIT: Duration = Duration::from_secs(4);

/// What a drain needs in order to plan again around the changes of others.
#[derive(Debug, Default)]
pub(super) struct Rivals<'a> {
    /// The request from which the plan was made, if the run may plan it again.
    drain: Option<Drain<'a>>,
    /// The brokers that someone else has put last during the run, because they are being drained.
    brokers: BTreeSet<BrokerId>,
    /// The partitions whose new replica order this run has requested.
    reordered: BTreeSet<TopicPartition>,
}

impl<'a> Rivals<'a> {
    pub(super) fn of(drain: Drain<'a>) -> Self {
        Self {
            drain: Some(drain),
            ..Self::default()
        }
    }

    pub(super) fn drain(&self) -> Option<&Drain<'a>> {
        self.drain.as_ref()
    }

    pub(super) fn note_reordered(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.reordered.extend(partitions);
    }
}

impl Executor<'_> {
    /// Whether someone else has undone or prevented a change of a drain or its restore.
    pub(super) fn is_overtaken(&self) -> bool {
        let cluster = &self.view.cluster;
        let has_own_cause = |name: &TopicPartition| match self.requested.get(name) {
            Some(Outcome::Skipped(obstacle)) => *obstacle != Obstacle::Reordered,
            outcome => matches!(outcome, Some(Outcome::Failed(_))),
        };

        let Some(drain) = &self.rivals.drain else {
            let is_overwritten = |change: &Move| {
                let Step::Change { reorder, .. } = self.step(change) else {
                    return false;
                };
                (reorder || change.reordered(cluster).is_some()) && !has_own_cause(&name_of(change))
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
        let mut moves = self.plan.moves().iter();
        let has_outdated_move = moves.any(|change| self.has_outdated_original(change));
        is_undrained || has_outdated_move || !self.rivals.brokers.is_subset(&drain.avoided)
    }

    /// Whether someone else has reordered a list before this drain could change it. The drain must
    /// record the list that it really replaces, or its restore would undo that other change.
    fn has_outdated_original(&self, change: &Move) -> bool {
        self.rivals.drain.is_some()
            && self.had_original_order(change)
            && change.reordered(&self.view.cluster).is_some()
            && !self.rivals.reordered.contains(&name_of(change))
    }

    /// Whether the partition had the original order of `change` when this run began.
    fn had_original_order(&self, change: &Move) -> bool {
        let before = self.before.partition(&change.topic, change.partition);
        before.is_some_and(|partition| partition.replicas == change.original)
    }

    /// Forgets the trials of a drain or its restore that someone else's changes may have disturbed.
    /// Returns whether there were any.
    pub(super) fn forget_disturbed_trials(&mut self) -> bool {
        let has_foreign_order = |change: &Move| {
            let [before, now] = [&self.before, &self.view.cluster].map(|cluster| {
                cluster
                    .partition(&change.topic, change.partition)
                    .map(|found| &found.replicas)
            });
            let is_own = self.was_accepted(&name_of(change))
                && change.reordered(&self.view.cluster).is_none();
            before != now && !is_own
        };
        let is_drain = matches!(self.plan.operation(), Operation::Drain(_));
        let may_have_rival = self.restore_rules.repeats_any_disturbed_trial()
            || self.plan.moves().iter().any(has_foreign_order);
        if !is_drain || !may_have_rival {
            return false;
        }

        let count = self.admissions.len();
        self.admissions.retain(|found| {
            found.deferral != Some(Deferral::Disturbed) || found.stranded.is_some()
        });
        self.admissions.len() < count
    }

    /// Waits for the rivals to move the partitions that this drain has given them. Returns the moves
    /// of the others: this drain may have overwritten the change of a rival that has ended since.
    pub(super) async fn wait_for_rivals(&mut self) -> Result<Vec<Move>, LeadershipError> {
        let repairs = |run: &Self| match &run.rivals.drain {
            Some(drain) if !run.rivals.brokers.is_empty() => {
                let cluster = drain.mark(&run.view.cluster);
                run.plan.moves_off_rivals(&run.rivals.brokers, &cluster)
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
    pub(super) async fn plan_again(
        &mut self,
        options: &ExecuteOptions,
        repairs: Vec<Move>,
    ) -> Result<(), LeadershipError> {
        let previous = self.rivals.drain.as_ref().map(|_| self.previous_plan());
        let Some((drain, previous)) = self.rivals.drain.as_mut().zip(previous.transpose()?) else {
            return Ok(());
        };

        let refusals = self
            .admissions
            .iter()
            .filter(|admission| !admission.is_admitted());
        drain.avoided.extend(refusals.map(|refusal| refusal.broker));
        drain.avoided.extend(&self.rivals.brokers);

        let refusals = self.plan.refusals().clone();
        let policy = options.policy();
        let planning = drain.plan_with(self.admin, &self.view, Some(&previous), policy, refusals);
        let mut plan = boxed(planning).await?;
        plan.add_moves(repairs);

        self.followers = drain.followers().to_vec();
        plan.supersede(&previous, &self.view.cluster)?;
        plan.begin_apply(&self.view.cluster)?;
        self.plan = Arc::new(plan);
        Ok(())
    }

    /// Returns the plan that the next pass supersedes.
    fn previous_plan(&self) -> Result<Plan, LeadershipError> {
        let cluster = &self.view.cluster;
        let mut previous = Plan::clone(&self.plan);
        previous.record(cluster);
        previous.begin_apply(cluster)?;

        // Another drain has recorded the same original order. If this one kept it too, its restore
        // would return leadership to the other broker.
        let is_recorded_by_rival = |change: &Move| {
            let is_open = change
                .reordered(cluster)
                .is_some_and(|now| !self.plan.drains_only_followers(now, cluster));
            self.had_original_order(change)
                && is_open
                && self.rivals.brokers.contains(&change.original[0])
        };
        previous.retain_moves(|change| {
            !is_recorded_by_rival(change) && !self.has_outdated_original(change)
        });
        Ok(previous)
    }

    /// Draws the conclusions from the orders that someone else has set in the latest view.
    pub(super) fn note_foreign_orders(&mut self) {
        let mut overtaken = self.plan.overtaken(&self.view.cluster);
        overtaken.extend(self.find_displaced());
        if !overtaken.is_empty() {
            Arc::make_mut(&mut self.plan).yield_first_place(overtaken);
        }

        let Some(drain) = &self.rivals.drain else {
            return;
        };

        for change in self.plan.moves() {
            let before = self.before.partition(&change.topic, change.partition);
            if let Some(now) = change.reordered(&self.view.cluster)
                && let Some(last) = now.replicas.last()
                && before.is_some_and(|before| before.replicas.last() != Some(last))
                && !drain.brokers().contains(last)
            {
                self.rivals.brokers.insert(*last);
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
                && self.was_accepted(&name_of(change))
        };
        let displaced = self.plan.moves().iter().filter(is_displaced);
        displaced.map(Move::id).collect()
    }

    /// Whether `change` elects a broker whose drain has begun since the plan was made.
    pub(super) fn promotes_rival(&self, change: &Move) -> bool {
        let successor = change.target[0];
        let is_new_rival = self.rivals.brokers.contains(&successor)
            && self
                .rivals
                .drain
                .as_ref()
                .is_some_and(|drain| !drain.avoided.contains(&successor));
        is_new_rival && matches!(self.step(change), Step::Change { elect: true, .. })
    }
}
