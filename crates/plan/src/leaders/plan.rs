//! Leadership change plans: their life cycle, and the next action for each partition.
//!
//! A *move* is the planned change to one partition. During execution, progress is derived from the
//! cluster's metadata. A plan saved before the first change can therefore be resumed after any
//! interruption.
//!
//! Finished moves are also recorded in the plan after each execution. Otherwise, a move would look
//! unfinished if another plan later put the replicas back in their earlier order.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use klamm_protocol::{BrokerId, SmallString, Uuid};
use serde::{Deserialize, Serialize};

use crate::leaders::share::Scope;
use crate::view::cluster::id_list;
use crate::{
    BrokerStatus, Cluster, DrainReason, Partition, PartitionId, PlanError, Refusals, Topic, Unfit,
};

/// A set of replica reorderings and preferred leader elections for one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub(crate) cluster_id: String,
    pub(crate) operation: Operation,
    pub(crate) state: State,
    pub(crate) moves: Vec<Move>,
    /// The reason of each drain of a roll that is not for maintenance.
    pub(crate) reasons: BTreeMap<BrokerId, DrainReason>,
    pub(crate) refusals: Refusals,
    /// See [`Self::is_inferred`].
    pub(crate) is_inferred: bool,
    /// See [`Self::is_handover`].
    pub(crate) is_handover: bool,
    /// The topics that a drain covers, even if it has no move there.
    pub(crate) topics: Scope,
    /// See [`Self::note_demoted_topics`].
    pub(crate) demoted_topics: BTreeSet<String>,
    /// The number of partitions of a drain's topics that still prefer its brokers, because it has
    /// not selected them.
    pub(crate) unselected_leaders: usize,
    /// The partitions in which a restore leaves the first place to another broker.
    pub(crate) yielded: BTreeSet<PartitionId>,
    /// The replicas that a restore puts last. The file does not store them.
    pub(crate) unfit: Unfit,
    /// The successors that lag although their leader works. The file does not store them.
    pub(crate) slow_followers: BTreeSet<BrokerId>,
}

/// The purpose of a [`Plan`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Moves leadership off these brokers.
    Drain(BTreeSet<BrokerId>),
    /// Moves a partition's leadership to a chosen replica.
    Transfer,
    /// Evens out leadership.
    Balance,
    /// Elects preferred leaders.
    Elect,
}

/// The position of a [`Plan`] in its life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum State {
    /// Execution has not started.
    Planned,
    /// Execution has started, so some partitions may already have been changed.
    Applying,
    /// All moves were applied.
    Applied,
    /// A restore has started, so some partitions may already have their original replica order.
    Restoring,
    /// Every change was reverted, except where the partition was since deleted or reassigned.
    Restored,
}

/// The planned change to one partition's replica order and leader. The replica set never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Move {
    /// The topic name.
    pub topic: SmallString,
    /// The topic id. It is used to detect that the topic was deleted and recreated with the same
    /// name.
    pub topic_id: Option<Uuid>,
    /// The partition index.
    pub partition: i32,
    /// The replica order before the plan.
    pub original: Vec<BrokerId>,
    /// The replica order after the plan.
    pub target: Vec<BrokerId>,
    /// Whether the first replica of `target` must become the leader.
    pub elect: bool,
    /// The replica orders that earlier executions of this plan tried to set. The partition may
    /// still have any of them.
    pub(crate) earlier_targets: Vec<Vec<BrokerId>>,
    /// Whether the partition is known to have reached the `target` replica order. The flag is
    /// cleared when this plan starts to change the order again.
    ///
    /// If the flag is set and the partition has a different order, another plan or tool changed it.
    /// This holds even if the order equals `original`. For example, this plan drains broker 1 and
    /// turns `[1, 2]` into `[2, 1]`. A later drain of broker 2 then sets `[1, 2]` again.
    pub(crate) applied: bool,
    /// Whether this move has been reverted to the original replica order. Restoring the plan again
    /// skips the partition, even if something else has since set its order to `target`.
    pub(crate) restored: bool,
    /// Whether the first replica of `original` was down when a drain chose another one. The
    /// restore may then return that order without comparing the replica.
    pub(crate) was_down: bool,
    pub(crate) kind: MoveKind,
    /// The order of another plan or tool from which a repeated drain has planned this move. The
    /// file does not store it, because a restore must not mistake it for this plan's order.
    pub(crate) found: Option<Vec<BrokerId>>,
}

/// What a [`Move`] and its restore do with the replica order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MoveKind {
    /// The plan sets the target order, and its restore the original one.
    Reorder,
    /// Only the restore acts. It elects the drained broker if that is still the preferred leader,
    /// and keeps anyone else's replica order. A [handover](Plan::handover) records such moves, and
    /// so does a [repeated restore](Plan::reopen_elections).
    ElectOnly,
}

/// The next action needed to complete a partition's planned change ([`Move`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The partition is in the planned state.
    Done,
    /// The partition still needs a replica reordering, a leader election, or both.
    Change {
        /// Whether to set the replica order to [`Plan::goal`].
        reorder: bool,
        /// Whether to run a preferred leader election afterwards.
        elect: bool,
    },
    /// The partition cannot be changed, for the given reason.
    Blocked(Obstacle),
}

/// The reason why a plan cannot change a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// The topic was deleted or recreated.
    TopicDeleted,
    /// The topic exists, but has no partition with this index.
    UnknownPartition,
    /// A reassignment is in progress.
    Reassigning,
    /// The replica set differs from the plan's.
    Reassigned,
    /// The replicas have an order that this plan did not set.
    Reordered,
    /// The change cannot proceed until this broker is in the partition's ISR.
    NotInSync(BrokerId),
    /// All replicas are on drained brokers.
    NoOtherReplica,
    /// The change needs this broker, which is listed as live but is stale, hung, slow or silent.
    Faulty(BrokerId, BrokerStatus),
    /// The partition has no leader, and a preferred election cannot give it one. A reorder could
    /// change the winner of an unclean election.
    Offline,
    /// This broker's replica is in the ISR, but more than a second behind the working leader.
    /// Electing it would lose the latest records that were written with `acks=1`.
    Lagging(BrokerId),
    /// This broker's advertised address is [broken](crate::View::has_broken_address), while the
    /// current leader responds at its own.
    BadAddress(BrokerId),
    /// This broker's replica has a [`Gap`](crate::Gap), so its election would delete records.
    Gap(BrokerId),
    /// A paced run has not admitted this broker as a leader.
    NotAdmitted(BrokerId),
    /// The election would make the partition depend on this [stalled link](crate::StalledLink).
    #[non_exhaustive]
    LinkStalled {
        /// The link's leader.
        leader: BrokerId,
        /// The link's follower, if it is known.
        follower: Option<BrokerId>,
    },
    /// An unclean election is not proven to keep the best log.
    Unclean(crate::UncleanObstacle),
}

impl Plan {
    pub(crate) fn new(cluster: &Cluster, operation: Operation, moves: Vec<Move>) -> Self {
        Self {
            cluster_id: cluster.id.clone(),
            operation,
            state: State::Planned,
            moves,
            reasons: BTreeMap::new(),
            refusals: Refusals::default(),
            is_inferred: false,
            is_handover: false,
            topics: Scope::new(),
            demoted_topics: BTreeSet::new(),
            unselected_leaders: 0,
            yielded: BTreeSet::new(),
            unfit: Unfit::default(),
            slow_followers: BTreeSet::new(),
        }
    }

    /// Returns the id of the only cluster to which the plan applies.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the plan's purpose.
    pub fn operation(&self) -> &Operation {
        &self.operation
    }

    /// Returns the plan's position in its life cycle.
    pub fn state(&self) -> State {
        self.state
    }

    /// Returns the moves, at most one per partition.
    pub fn moves(&self) -> &[Move] {
        &self.moves
    }

    /// Whether the plan runs backwards, towards the original replica orders.
    pub fn is_restore(&self) -> bool {
        matches!(self.state, State::Restoring | State::Restored)
    }

    /// Returns the replica order to set for `change`: its target order, unless the plan is being
    /// restored. The result of a restore depends on the partition's present order in `cluster`.
    pub fn goal<'a>(&self, change: &'a Move, cluster: &Cluster) -> Cow<'a, [BrokerId]> {
        if self.is_restore() {
            self.restore_goal(change, cluster)
        } else {
            Cow::Borrowed(&change.target)
        }
    }

    /// Returns the first replica of the [goal](Self::goal).
    pub fn preferred(&self, change: &Move, cluster: &Cluster) -> BrokerId {
        self.goal(change, cluster)[0]
    }

    /// Whether this plan has topics, of which none exists in `cluster`. It then belongs to another
    /// cluster, even if both have the same id, as the clusters from one container image do.
    pub fn has_only_foreign_topics(&self, cluster: &Cluster) -> bool {
        let is_foreign = |change: &Move| change.locate(cluster) == Err(Obstacle::TopicDeleted);
        !self.moves.is_empty() && self.moves.iter().all(is_foreign)
    }

    /// Removes the moves that do not satisfy `is_kept`. They must not have been made.
    pub fn retain_moves(&mut self, is_kept: impl FnMut(&Move) -> bool) {
        self.moves.retain(is_kept);
    }

    /// Puts the `unfit` followers last in the lists that this plan has yet to set. The caller
    /// should save the plan before changing the cluster, so that it can recognize these lists.
    pub fn sort_unfit(&mut self, unfit: &Unfit, cluster: &Cluster) {
        if self.is_restore() {
            return self.sort_restore(unfit, cluster);
        }

        let is_open = |change: &&mut Move| !change.applied && !change.only_elects();
        for change in self.moves.iter_mut().filter(is_open) {
            let mut sorted = change.clone();
            sorted.sort_followers(unfit);
            *change = change.retarget(sorted.target, change.elect);
        }
    }

    /// Fails if the plan belongs to another cluster.
    pub fn verify_cluster(&self, cluster: &Cluster) -> Result<(), PlanError> {
        if self.cluster_id == cluster.id {
            return Ok(());
        }
        Err(PlanError::ForeignCluster {
            planned: self.cluster_id.clone(),
            actual: cluster.id.clone(),
        })
    }

    /// Sets the plan's state to `Applying` and clears every move's `restored` flag. The caller must
    /// save the plan before changing the cluster.
    pub fn begin_apply(&mut self, cluster: &Cluster) -> Result<(), PlanError> {
        self.verify_cluster(cluster)?;
        if self.is_handover {
            return Err(PlanError::NotApplicable);
        }

        self.state = State::Applying;
        for change in &mut self.moves {
            change.restored = false;
        }
        self.yielded.clear();
        self.unselected_leaders = self.count_unselected_leaders(cluster);
        Ok(())
    }

    /// Marks the plan as restoring the original replica orders. A drained broker gets only as many
    /// preferred leaders as it [lacks](Self::excess). The caller must save the plan before changing
    /// the cluster.
    pub fn begin_restore(&mut self, cluster: &Cluster) -> Result<(), PlanError> {
        self.verify_cluster(cluster)?;
        if self.operation == Operation::Elect {
            return Err(PlanError::NotRestorable);
        }

        // Someone else may later choose the same order as a wave that has not set it.
        self.set_temporary_orders(&self.temporary_orders(cluster));

        self.state = State::Restoring;
        // The restore changes the orders again, except where it cannot reach the partition.
        for change in &mut self.moves {
            let is_blocked = matches!(
                change.locate(cluster),
                Err(Obstacle::Reordered | Obstacle::TopicDeleted)
            );
            if !is_blocked {
                change.applied = false;
            }
        }
        self.limit_restore(cluster);
        Ok(())
    }

    /// Updates the plan's progress from the state of `cluster` after a complete or partial
    /// execution.
    pub fn record(&mut self, cluster: &Cluster) {
        let is_complete = self
            .moves
            .iter()
            .all(|change| match self.step(change, cluster) {
                Step::Done => true,
                Step::Change { .. } => false,
                Step::Blocked(_) if self.is_unrelated(change, cluster) => true,
                Step::Blocked(obstacle) => self.is_restore() && obstacle.is_obsolete(),
            });

        for index in 0..self.moves.len() {
            let change = &self.moves[index];
            let step = self.step(change, cluster);
            // A restore may have a request in flight for any partition that is not blocked.
            let is_settled = !self.is_restore() || matches!(step, Step::Blocked(_));
            let is_at_target = change
                .locate(cluster)
                .is_ok_and(|partition| partition.replicas == change.target);
            // After its repair, a refused broker is still due its position.
            let is_unfit = |&id: &BrokerId| {
                self.drains(id) && self.unfit.contains(&change.topic, change.partition, id)
            };
            let stays_open =
                !is_complete && !change.restored && change.original.iter().any(is_unfit);

            self.moves[index].applied |= is_settled && is_at_target;
            self.moves[index].restored = self.is_restore() && step == Step::Done && !stays_open;
            self.moves[index].found = None;
        }

        if !self.is_restore() {
            self.note_demotions(cluster);
        }
        if is_complete && self.is_restore() {
            for broker in self.drained() {
                self.refusals.end_demotion(broker);
            }
            self.state = State::Restored;
        } else if is_complete {
            self.state = State::Applied;
        }
    }

    /// Returns the partitions that have the leader which this plan elects for them.
    pub fn elected(&self, cluster: &Cluster) -> BTreeSet<PartitionId> {
        self.moves
            .iter()
            .filter(|change| {
                let moves_leader = change.elect || change.original[0] != change.target[0];
                let leader = self
                    .locate(change, cluster)
                    .ok()
                    .and_then(|partition| partition.leader);
                moves_leader && leader == Some(self.preferred(change, cluster))
            })
            .map(|change| (change.topic.clone(), change.partition))
            .collect()
    }

    /// Returns the next action needed to apply `change`, or to revert it if the plan is being
    /// restored.
    pub fn step(&self, change: &Move, cluster: &Cluster) -> Step {
        self.try_step(change, cluster).unwrap_or_else(Step::Blocked)
    }

    /// Whether `change` is blocked by an event that does not affect the plan's goal: its topic was
    /// deleted, or it is a partition of a drain that is reassigned while the drained brokers are
    /// mere followers.
    pub fn is_unrelated(&self, change: &Move, cluster: &Cluster) -> bool {
        match self.step(change, cluster) {
            Step::Blocked(Obstacle::TopicDeleted) => return true,
            Step::Blocked(Obstacle::Reassigning | Obstacle::Reassigned) => {}
            _ => return false,
        }
        if !self.is_drain() {
            return false;
        }
        let Some(partition) = cluster.partition(&change.topic, change.partition) else {
            return false;
        };

        if self.is_restore() {
            // Nothing is left to restore if the drain never changed the preferred leader.
            return change.orders().all(|order| order[0] == change.original[0]);
        }

        self.drains_only_followers(partition, cluster)
    }

    /// Whether no drained broker is the leader or the preferred leader of `partition`.
    pub fn drains_only_followers(&self, partition: &Partition, cluster: &Cluster) -> bool {
        let mut leaders = cluster
            .possible_leaders(partition)
            .chain(partition.preferred_leader());
        !leaders.any(|id| self.drains(id))
    }

    /// Returns the partition of `change`, if this plan may change its present replica list.
    pub(crate) fn locate<'a>(
        &self,
        change: &Move,
        cluster: &'a Cluster,
    ) -> Result<&'a Partition, Obstacle> {
        let Some(partition) = change.reordered(cluster) else {
            return change.locate(cluster);
        };

        let is_accepted = if self.is_restore() {
            self.is_drain()
        } else {
            change.found.as_ref() == Some(&partition.replicas)
        };
        is_accepted.then_some(partition).ok_or(Obstacle::Reordered)
    }

    /// Returns the partitions whose changes become possible once a broker has recovered or caught
    /// up.
    pub fn awaited(&self, cluster: &Cluster) -> BTreeSet<PartitionId> {
        // Use the forecast, because a drain can reorder a partition that it cannot yet move.
        let expected = self.forecast(cluster);
        let awaited = self
            .moves
            .iter()
            .filter(|change| match self.step(change, &expected) {
                Step::Blocked(Obstacle::NotInSync(id)) => self
                    .locate(change, cluster)
                    .is_ok_and(|partition| !cluster.lacks_leader_to_follow(partition, id)),
                Step::Blocked(Obstacle::Faulty(..)) => true,
                Step::Blocked(Obstacle::Offline) => {
                    // The last leader of a handed over partition may be restarting too.
                    change.only_elects()
                        || (self.operation == Operation::Transfer && !self.is_restore())
                }
                _ => false,
            });
        awaited
            .map(|change| (change.topic.clone(), change.partition))
            .collect()
    }

    /// Returns the [overridable](Obstacle::is_overridable) obstacle of the election that `change`
    /// needs. [`Plan::step`] ignores those, but a run should wait for them. `cluster` must be a
    /// [view for moves](crate::View::for_moves).
    pub fn reason_to_wait(&self, change: &Move, cluster: &Cluster) -> Option<Obstacle> {
        let Step::Change { elect: true, .. } = self.step(change, cluster) else {
            return None;
        };
        if self.drains_failed_leader(change, cluster) {
            return None;
        }

        let partition = self.locate(change, cluster).ok()?;
        let is_drained = |id| !self.is_restore() && self.drains(id);
        let successor = self.preferred(change, cluster);
        let evidence = cluster.evidence();
        evidence
            .may_succeed(&change.topic, partition, successor, is_drained)
            .err()
    }

    /// Whether `change` drains a leader that [must be replaced](crate::View::needs_new_leader), or
    /// whose followers all lag, so that it may be the cause. Such a change does not wait.
    pub fn drains_failed_leader(&self, change: &Move, cluster: &Cluster) -> bool {
        let Some(partition) = cluster.partition(&change.topic, change.partition) else {
            return false;
        };
        if self.is_restore() || !partition.leader.is_some_and(|id| self.drains(id)) {
            return false;
        }

        cluster.evidence().needs_new_leader(partition)
            || cluster.is_lag_of_leader(&change.topic, partition, &self.slow_followers)
    }

    /// Returns the successors of a drain that lag although their leader works, unless the plan has
    /// [noted](Self::note_slow_followers) them already.
    pub fn find_slow_followers(&self, cluster: &Cluster) -> BTreeSet<BrokerId> {
        let mut found = BTreeSet::new();
        for change in self.moves.iter().filter(|_| !self.is_restore()) {
            let successor = change.target[0];
            if let Some(partition) = cluster.partition(&change.topic, change.partition)
                && partition.leader.is_some_and(|id| self.drains(id))
                && !self.slow_followers.contains(&successor)
                && !found.contains(&successor)
                && cluster
                    .evidence()
                    .lag(&change.topic, partition, successor)
                    .is_some()
                && !self.drains_failed_leader(change, cluster)
            {
                found.insert(successor);
            }
        }
        found
    }

    /// Keeps the leader from being blamed for the lag of `brokers`, once the drain has moved the
    /// partitions of its other followers.
    pub fn note_slow_followers(&mut self, brokers: BTreeSet<BrokerId>) {
        self.slow_followers.extend(brokers);
    }

    fn try_step(&self, change: &Move, cluster: &Cluster) -> Result<Step, Obstacle> {
        let is_due = if self.is_restore() {
            change.needs_restore()
        } else {
            !change.only_elects()
        };
        if !is_due {
            return Ok(Step::Done);
        }

        let partition = match self.locate(change, cluster) {
            Err(Obstacle::Reordered) if self.keeps_foreign_order(change, cluster) => {
                return Ok(Step::Done);
            }
            located => located?,
        };
        let goal = self.goal(change, cluster);
        let preferred = goal[0];
        let reorder = partition.replicas != *goal;
        let is_leader = partition.leader == Some(preferred);
        let elect = self.must_lead(change, partition, cluster)? && !is_leader;

        let is_promoted = !is_leader && partition.preferred_leader() != Some(preferred);
        if elect {
            self.require_electable(change, partition, cluster, preferred)?;
        } else if is_promoted
            && let Err(fault @ Obstacle::Faulty(..)) =
                self.require_electable(change, partition, cluster, preferred)
        {
            // Automatic rebalancing would elect the new preferred replica while it is in the ISR.
            return Err(fault);
        }

        // This order would replace the one with which a recovery chooses the best log.
        if reorder && order_decides_unclean_election(cluster, partition) {
            return Err(Obstacle::Offline);
        }

        if !reorder && !elect {
            return Ok(Step::Done);
        }
        Ok(Step::Change { reorder, elect })
    }

    /// Whether a drain has reached its goal in a list that another plan or tool has set.
    fn keeps_foreign_order(&self, change: &Move, cluster: &Cluster) -> bool {
        let is_drained = |partition| self.drains_only_followers(partition, cluster);
        self.is_drain() && change.reordered(cluster).is_some_and(is_drained)
    }

    /// Whether the first replica of the [goal](Self::goal) must be the leader after this step.
    /// Fails if the partition must not even be reordered.
    fn must_lead(
        &self,
        change: &Move,
        partition: &Partition,
        cluster: &Cluster,
    ) -> Result<bool, Obstacle> {
        let goal = self.goal(change, cluster);
        let preferred = goal[0];
        let require_electable = |id| self.require_electable(change, partition, cluster, id);

        if change.only_elects() {
            return Ok(self.drains(preferred));
        }

        if self.is_restore() {
            // A drained broker gets its position back only once it is in sync, if it can catch up.
            for &id in goal.iter() {
                if self.drains(id) && !cluster.lacks_leader_to_follow(partition, id) {
                    require_electable(id)?;
                }
            }

            // Someone else has chosen this preferred leader, and may be about to elect it.
            let is_foreign = change.reordered(cluster).is_some() && !self.drains(preferred);
            if is_foreign && partition.preferred_leader() == Some(preferred) {
                return Ok(false);
            }

            // The outage of a broker that this plan never demoted must not block the restore. A
            // drain passes over another broker only if that could not lead at the time either.
            let was_passed_over = !self.drained().is_empty() && !self.drains(preferred);
            let was_demoted = preferred != change.target[0] && !was_passed_over;
            return Ok(was_demoted || require_electable(preferred).is_ok());
        }

        if change.elect {
            return Ok(true);
        }

        let may_have_drained_leader = cluster
            .possible_leaders(partition)
            .any(|id| self.drains(id));
        if !may_have_drained_leader {
            return Ok(false);
        }
        if self.drains(preferred) {
            return Err(Obstacle::NoOtherReplica);
        }

        // Demote the broker even while no other replica can take over. Only the automatic
        // drain of a failed broker makes that change, and any other run skips it.
        let is_reordered = partition.replicas == *goal;
        Ok(is_reordered || require_electable(preferred).is_ok())
    }

    /// Fails if broker `id` cannot become the leader, even in an urgent move.
    pub(crate) fn require_electable(
        &self,
        change: &Move,
        partition: &Partition,
        cluster: &Cluster,
        id: BrokerId,
    ) -> Result<(), Obstacle> {
        let Err(obstacle) = cluster.evidence().may_lead(&change.topic, partition, id) else {
            return Ok(());
        };
        if obstacle.is_overridable() {
            return Ok(());
        }

        // A replica cannot catch up without a leader, so report that as the cause.
        if matches!(obstacle, Obstacle::NotInSync(_)) {
            let is_offline = if self.is_restore() {
                cluster.lacks_leader_to_follow(partition, id)
            } else {
                self.operation == Operation::Transfer
                    && cluster.possible_leaders(partition).next().is_none()
            };
            if is_offline {
                return Err(Obstacle::Offline);
            }
        }
        Err(obstacle)
    }

    /// Returns the cluster as it would be after executing the plan.
    pub fn forecast(&self, cluster: &Cluster) -> Cluster {
        let mut after = cluster.clone();
        for change in &self.moves {
            if let Step::Change { elect, .. } = self.step(change, cluster)
                && let Some(partition) = after.partition_mut(&change.topic, change.partition)
            {
                partition.replicas = self.goal(change, cluster).into_owned();
                if elect {
                    partition.leader = partition.replicas.first().copied();
                }
            }
        }
        after
    }

    pub(crate) fn is_drain(&self) -> bool {
        matches!(self.operation, Operation::Drain(_))
    }

    pub(crate) fn drains(&self, broker: BrokerId) -> bool {
        matches!(&self.operation, Operation::Drain(brokers) if brokers.contains(&broker))
    }
}

/// Whether a partition is offline, and several replicas could win its unclean election.
fn order_decides_unclean_election(cluster: &Cluster, partition: &Partition) -> bool {
    let replicas = partition.replicas.iter();
    let candidates = replicas.filter(|&&id| cluster.lacks_leader_to_follow(partition, id));
    candidates.count() > 1
}

impl Move {
    /// Creates a no-op move, whose target is the partition's current replica order.
    pub(crate) fn new(name: &SmallString, topic: &Topic, partition: &Partition) -> Self {
        Self {
            topic: name.clone(),
            topic_id: topic.id,
            partition: partition.index,
            original: partition.replicas.clone(),
            target: partition.replicas.clone(),
            elect: false,
            earlier_targets: Vec::new(),
            applied: false,
            restored: false,
            was_down: false,
            kind: MoveKind::Reorder,
            found: None,
        }
    }

    /// Returns the partition's topic name and index.
    pub fn id(&self) -> PartitionId {
        (self.topic.clone(), self.partition)
    }

    /// Whether the partition is known to have reached the target order.
    pub fn is_applied(&self) -> bool {
        self.applied
    }

    /// Returns the partition if another plan or tool has reordered its replicas.
    pub fn reordered<'a>(&self, cluster: &'a Cluster) -> Option<&'a Partition> {
        match self.locate(cluster) {
            Err(Obstacle::Reordered) => cluster.partition(&self.topic, self.partition),
            _ => None,
        }
    }

    /// Returns the partition, unless it is being reassigned or has other replicas.
    pub(crate) fn with_same_replicas<'a>(&self, cluster: &'a Cluster) -> Option<&'a Partition> {
        self.locate(cluster).ok().or(self.reordered(cluster))
    }

    /// Turns a no-op move into one that has replaced the order `original`, unless that is the same.
    pub(crate) fn applied_to(mut self, original: Vec<BrokerId>) -> Option<Self> {
        self.elect = original[0] != self.target[0];
        self.original = original;
        self.applied = true;
        self.reorders().then_some(self)
    }

    /// Puts the `unfit` replicas last in the target, except for its first one.
    pub(crate) fn sort_followers(&mut self, unfit: &Unfit) {
        unfit.sort(&self.topic, self.partition, &mut self.target[1..]);
    }

    /// Whether the partition can have the order `replicas` without outside changes.
    pub(crate) fn has_set(&self, replicas: &[BrokerId]) -> bool {
        if self.applied {
            replicas == self.target
        } else {
            self.orders().any(|order| order == replicas)
        }
    }

    /// Changes this move so that `leader` becomes the first replica and is elected. The other
    /// replicas keep their relative order.
    pub(crate) fn led_by(mut self, leader: BrokerId) -> Self {
        self.target.sort_by_key(|&id| id != leader);
        self.elect = true;
        self
    }

    /// Iterates over every replica order that the partition can have without outside changes. These
    /// are the original order, the target order, and the targets of this plan's earlier executions.
    pub(crate) fn orders(&self) -> impl Iterator<Item = &Vec<BrokerId>> {
        [&self.original, &self.target]
            .into_iter()
            .chain(&self.earlier_targets)
    }

    pub(crate) fn reorders(&self) -> bool {
        self.orders().any(|order| *order != self.original)
    }

    pub(crate) fn only_elects(&self) -> bool {
        self.kind == MoveKind::ElectOnly
    }

    pub(crate) fn needs_restore(&self) -> bool {
        (self.reorders() || self.only_elects()) && !self.restored
    }

    pub(crate) fn has_replica_set(&self, replicas: &[BrokerId]) -> bool {
        replicas.len() == self.original.len()
            && self.original.iter().all(|id| replicas.contains(id))
    }

    pub(crate) fn retarget(&self, target: Vec<BrokerId>, elect: bool) -> Self {
        let mut new = Self {
            target,
            elect,
            ..self.clone()
        };
        new.applied &= new.target == self.target;
        if !new.orders().any(|order| *order == self.target) {
            new.earlier_targets.push(self.target.clone());
        }
        new
    }

    /// Looks up this move's partition in `cluster`. Fails if the partition no longer exists, or if
    /// anything other than this plan has changed its replica assignment.
    pub(crate) fn locate<'a>(&self, cluster: &'a Cluster) -> Result<&'a Partition, Obstacle> {
        let topic = cluster
            .topics
            .get(&self.topic)
            .ok_or(Obstacle::TopicDeleted)?;
        let is_recreated = self
            .topic_id
            .zip(topic.id)
            .is_some_and(|(old, new)| old != new);
        if is_recreated {
            return Err(Obstacle::TopicDeleted);
        }
        let partition = topic
            .partition(self.partition)
            .ok_or(Obstacle::UnknownPartition)?;
        if partition.reassigning {
            Err(Obstacle::Reassigning)
        } else if self.has_set(&partition.replicas) {
            Ok(partition)
        } else if self.has_replica_set(&partition.replicas) {
            Err(Obstacle::Reordered)
        } else {
            Err(Obstacle::Reassigned)
        }
    }
}

impl Operation {
    /// Returns a stable identifier for use in plan files and reports, such as `drain`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Drain(_) => "drain",
            Self::Transfer => "transfer",
            Self::Balance => "balance",
            Self::Elect => "elect",
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drain(brokers) => write!(f, "drain {}", id_list(brokers)),
            _ => f.write_str(self.name()),
        }
    }
}

impl Obstacle {
    /// Returns a stable identifier for use in reports, such as `not_in_sync`.
    pub fn name(self) -> &'static str {
        match self {
            Self::TopicDeleted => "topic_deleted",
            Self::UnknownPartition => "unknown_partition",
            Self::Reassigning => "reassigning",
            Self::Reassigned => "reassigned",
            Self::Reordered => "reordered",
            Self::NotInSync(_) => "not_in_sync",
            Self::NoOtherReplica => "no_other_replica",
            Self::Faulty(..) => "faulty_broker",
            Self::Offline => "offline",
            Self::Lagging(_) => "lagging",
            Self::BadAddress(_) => "bad_address",
            Self::Gap(_) => "gap",
            Self::NotAdmitted(_) => "not_admitted",
            Self::LinkStalled { .. } => "link_stalled",
            Self::Unclean(obstacle) => obstacle.name(),
        }
    }

    /// Whether a run waits for this obstacle to end, and a [forced](crate::policy::Overrides::brokers)
    /// broker is elected despite it.
    pub fn is_overridable(self) -> bool {
        matches!(
            self,
            Self::Lagging(_) | Self::BadAddress(_) | Self::LinkStalled { .. }
        )
    }

    /// Whether the partition or its original replica set is gone, leaving nothing to restore.
    pub(crate) fn is_obsolete(self) -> bool {
        matches!(
            self,
            Self::TopicDeleted | Self::UnknownPartition | Self::Reassigned
        )
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TopicDeleted => "the topic was deleted or recreated, or is hidden from this user",
            Self::UnknownPartition => "the topic has no such partition",
            Self::Reassigning => "a reassignment is in progress",
            Self::Reassigned => "the replica set has changed since the plan was created",
            Self::Reordered => "the replicas were reordered outside this plan",
            Self::NotInSync(id) => return write!(f, "broker {id} is not in sync"),
            Self::NoOtherReplica => "all replicas are on drained brokers",
            Self::Faulty(id, status) => return write!(f, "broker {id} is {}", status.name()),
            Self::Offline => "the partition is offline",
            Self::Lagging(id) => return write!(f, "broker {id} is more than a second behind"),
            Self::Gap(id) => return write!(f, "broker {id} lacks records that the leader has"),
            Self::NotAdmitted(id) => return write!(f, "broker {id} was not admitted as a leader"),
            Self::LinkStalled { leader, follower } => {
                let follower = follower.map_or("a follower".into(), |id| format!("broker {id}"));
                return write!(f, "{follower} does not replicate from broker {leader}");
            }
            Self::Unclean(obstacle) => return obstacle.fmt(f),
            Self::BadAddress(id) => {
                return write!(f, "broker {id} does not respond at its advertised address");
            }
        })
    }
}
