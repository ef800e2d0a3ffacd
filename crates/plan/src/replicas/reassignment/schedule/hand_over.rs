//! Decides when a copied partition changes its leader, and when its old replicas are removed.
//!
//! A new leader is given up once it fails its admission, or is deferred twice. While the present
//! leader is faulty, the hand-over to an untested broker waits for a failover or a drain. If a
//! cordoned broker has the only in-sync replica, the run waits for an old replica that the target
//! keeps.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::BrokerId;

use super::{ReassignmentSchedule, ScheduleOptions};
use crate::replicas::reassignment::execution::WaitCause;
use crate::replicas::reassignment::fault;
use crate::replicas::reassignment::meter::is_internal;
use crate::replicas::reassignment::relocation::{Relocation, Stage};
use crate::{Move, Obstacle, Operation, Partition, PartitionId, Plan, ReassignmentJournal, View};

/// The time between two hand-overs while copies are running. Each one can stall applications, and
/// no copy starts during it.
const INTERVAL: Duration = Duration::from_secs(30);

type Leaders<'a> = BTreeMap<&'a PartitionId, BrokerId>;

/// Leader changes to execute with pacing.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HandOver {
    /// The leader changes.
    pub plan: Plan,
    /// The new leaders that need no trial, because they only get their own partitions back.
    pub returning: BTreeSet<BrokerId>,
    /// Those partitions that have grown during the run. Their trials wait for a producer that has
    /// paused.
    pub written: BTreeSet<PartitionId>,
}

/// A request that removes a partition's old replicas, and thereby starts a new leader epoch.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Removal {
    /// The partition.
    pub partition: PartitionId,
    /// The replicas that remain.
    pub replicas: Vec<BrokerId>,
    /// Whether applications may be waiting for the partition.
    pub is_written: bool,
}

/// What a copied partition needs next.
enum Action {
    /// Elects an old replica, because the leader is on its way out, or has not been admitted. A
    /// failover, or a run that was killed during a trial, can leave such a leader.
    HandBack(BrokerId),
    HandOver(BrokerId),
    /// Requests this list.
    Remove(Vec<BrokerId>),
    Wait(WaitCause),
}

impl ReassignmentSchedule {
    /// Returns the leader changes that are due. Old leaders get their partitions back first.
    pub fn hand_over(&self, view: &View) -> Option<HandOver> {
        let (back, mut forward) = self.new_leaders(view);
        let returning = back.values().copied().collect();
        let leaders = if back.is_empty() {
            self.hold_coordinators(&mut forward);
            self.retain_due(view, &mut forward);
            forward
        } else {
            back
        };

        let written = leaders
            .keys()
            .filter(|id| self.meter.has_grown(id))
            .map(|&id| id.clone())
            .collect();
        let moves: Vec<_> = leaders
            .into_iter()
            .filter_map(|((name, index), leader)| {
                let topic = view.cluster.topics.get(name)?;
                Some(Move::new(name, topic, topic.partition(*index)?).led_by(leader))
            })
            .collect();
        if moves.is_empty() {
            return None;
        }
        Some(HandOver {
            plan: Plan::new(&view.cluster, Operation::Transfer, moves),
            returning,
            written,
        })
    }

    /// Returns the old replicas of the partitions that are to get an old leader, or their original
    /// order, back.
    pub fn returning(&self, view: &View) -> BTreeMap<PartitionId, Vec<BrokerId>> {
        let (back, _) = self.new_leaders(view);

        let mut returning = BTreeMap::new();
        for (id, relocation) in &self.relocations {
            let is_open = relocation.is_underway() || relocation.is_pending();
            if back.contains_key(id) || (relocation.is_undo && is_open) {
                returning.insert(id.clone(), relocation.old_replicas().to_vec());
            }
        }
        returning
    }

    /// Puts the [unfit](crate::Unfit) replicas last in the orders that are restored, and gives up a
    /// partition whose working leader only such a replica could replace.
    pub fn avoid_gaps(&mut self, view: &View) {
        let (back, _) = self.new_leaders(view);
        let back: BTreeMap<_, _> = back.into_iter().map(|(id, to)| (id.clone(), to)).collect();

        for (id, relocation) in &mut self.relocations {
            let Some(now) = relocation.partition(view) else {
                continue;
            };

            let is_unfit = |broker: &BrokerId| view.cluster.unfit.contains(&id.0, id.1, *broker);
            if relocation.is_undo {
                relocation.target.sort_by_key(is_unfit);
            }
            if let Some(broker) = back.get(id).copied().filter(is_unfit)
                && !view.needs_new_leader(now)
            {
                relocation.stage = Stage::Failed(Obstacle::Gap(broker).to_string());
            }
        }
    }

    /// Returns the new leaders of the hand-backs, and those of the hand-overs.
    fn new_leaders(&self, view: &View) -> (Leaders<'_>, Leaders<'_>) {
        let mut back = BTreeMap::new();
        let mut forward = BTreeMap::new();
        for (relocation, action) in self.actions(view) {
            match action {
                Action::HandBack(leader) => back.insert(&relocation.id, leader),
                Action::HandOver(leader) => forward.insert(&relocation.id, leader),
                Action::Remove(_) | Action::Wait(_) => None,
            };
        }
        (back, forward)
    }

    /// Returns the schedule of the selected partitions that a killed run has left with an untested
    /// leader, and that cannot be reverted because an original replica is gone. Its
    /// [hand-over](Self::hand_over) returns them to a survivor.
    pub fn interrupted_trials(
        view: &View,
        journal: &ReassignmentJournal,
        is_selected: impl Fn(&PartitionId) -> bool,
        options: ScheduleOptions,
    ) -> Self {
        let relocations = journal
            .relocations(view)
            .filter(|relocation| relocation.lacks_only_hand_over() && is_selected(&relocation.id))
            .map(|relocation| (relocation.id.clone(), relocation))
            .collect();
        let mut schedule = Self::of(relocations, options);

        let trusted = schedule.trusted_leaders(view);
        schedule.relocations.retain(|_, relocation| {
            let leader = relocation.partition(view).and_then(|now| now.leader);
            leader.is_some_and(|id| !relocation.original.contains(&id) && !trusted.contains(&id))
        });
        schedule
    }

    /// Records a hand-over that ended at the time `now`, and the brokers that it has admitted.
    pub fn record_hand_over(&mut self, admitted: BTreeSet<BrokerId>, now: Duration) {
        self.admitted.extend(admitted);
        self.handed_over_at = now;
    }

    /// Returns the partitions whose old replicas can be removed.
    pub fn removals(&self, view: &View) -> Vec<Removal> {
        let mut removals = Vec::new();
        for (relocation, action) in self.actions(view) {
            if let Action::Remove(replicas) = action {
                removals.push(Removal {
                    partition: relocation.id.clone(),
                    replicas,
                    // A change of the order starts no leader epoch.
                    is_written: !relocation.awaits_hand_over
                        && self.meter.is_written(&relocation.id),
                });
            }
        }
        removals
    }

    /// Returns the copied partitions whose ISR has only a new replica, as after a failed trial that
    /// was interrupted.
    pub fn stranded(&self, view: &View) -> BTreeSet<PartitionId> {
        let has_only_new_replica_in_sync = |relocation: &Relocation| {
            let isr = relocation.partition(view).map(|now| &now.reported_isr[..]);
            matches!(isr, Some([id]) if !relocation.original.contains(id))
        };

        self.in_stage(&Stage::Copied)
            .filter(|relocation| !relocation.is_undo && has_only_new_replica_in_sync(relocation))
            .map(|relocation| relocation.id.clone())
            .collect()
    }

    /// Returns the partitions whose next step is to elect their new leader.
    pub(super) fn awaiting_hand_over(&self, view: &View) -> BTreeSet<PartitionId> {
        let (_, forward) = self.new_leaders(view);
        forward.into_keys().cloned().collect()
    }

    pub(super) fn note_obstacles_after_copy(&mut self, view: &View) {
        let mut obstacles = BTreeMap::new();
        for (relocation, action) in self.actions(view) {
            if let Action::Wait(cause) = action {
                obstacles.insert(relocation.id.clone(), cause);
            }
        }

        for (id, cause) in obstacles {
            if let Some(relocation) = self.relocations.get_mut(&id) {
                relocation.obstacle = Some(cause);
            }
        }
    }

    /// Leaves the coordinators for each broker's last hand-over. By then, the broker has had its
    /// trial if any of its partitions is written, and a refusal has affected no group or
    /// transaction.
    fn hold_coordinators(&self, leaders: &mut Leaders<'_>) {
        let may_start = !self.is_overruled();
        let earlier = self
            .relocations
            .values()
            .filter(|relocation| match relocation.stage {
                // A partition that lacks disk space may be waiting for the removal of the
                // coordinators' old replicas.
                Stage::Waiting => may_start && relocation.obstacle.is_none(),
                Stage::Copying => true,
                Stage::Copied => !is_internal(&relocation.id),
                Stage::Misordered => may_start && !is_internal(&relocation.id),
                _ => false,
            });
        let unfinished: BTreeSet<_> = earlier.map(|relocation| relocation.target[0]).collect();
        leaders.retain(|id, leader| !is_internal(id) || !unfinished.contains(leader));
    }

    /// Keeps the new `leaders` that should not wait for more copies to finish.
    fn retain_due(&self, view: &View, leaders: &mut Leaders<'_>) {
        let copying: Vec<_> = self
            .in_stage(&Stage::Copying)
            .filter(|relocation| relocation.obstacle.is_none())
            .collect();
        let is_queued = self
            .in_stage(&Stage::Waiting)
            .any(|relocation| relocation.obstacle.is_none());
        let expects_more_copies = !copying.is_empty() || (is_queued && !self.is_overruled());
        if !expects_more_copies {
            return;
        }

        // A trial can take a minute, during which a reset min ISR would go unnoticed.
        let needs_lowered_min_isr = copying
            .iter()
            .any(|relocation| self.min_isrs.contains_key(&relocation.id.0));
        if needs_lowered_min_isr || self.now < self.handed_over_at + INTERVAL {
            leaders.clear();
            return;
        }

        // Electing only idle partitions would make a broker look tested.
        let mut testable = self.trusted_leaders(view);
        for (id, &leader) in leaders.iter() {
            if self.meter.is_written(id) {
                testable.insert(leader);
            }
        }
        leaders.retain(|_, leader| testable.contains(leader));
    }

    /// Returns the waiting and misordered partitions whose new preferred leader leads nothing
    /// outside this run. An interrupted trial may have left it the partitions that it has.
    pub(super) fn untested_promotions(&self, view: &View) -> BTreeSet<PartitionId> {
        if self.is_overruled() {
            return BTreeSet::new();
        }

        // This scans the whole cluster, which a plan without promotions must not do in each round.
        let trusted = LazyCell::new(|| &self.forced | &self.leaders_except(view, |_| true));
        let is_untested = |relocation: &&Relocation| {
            let first = relocation.target[0];
            let is_promotion = |now: &Partition| {
                now.preferred_leader() != Some(first) && now.leader != Some(first)
            };
            !relocation.is_undo
                && relocation.partition(view).is_some_and(is_promotion)
                && !trusted.contains(&first)
        };

        self.in_stage(&Stage::Waiting)
            .chain(self.in_stage(&Stage::Misordered))
            .filter(is_untested)
            .map(|relocation| relocation.id.clone())
            .collect()
    }

    /// Returns the next step of the copied partitions, and of the misordered ones whose new
    /// preferred leader is untested.
    fn actions(&self, view: &View) -> Vec<(&Relocation, Action)> {
        let mut due: Vec<_> = self.in_stage(&Stage::Misordered).collect();
        if !due.is_empty() {
            let untested = self.untested_promotions(view);
            due.retain(|relocation| untested.contains(&relocation.id));
        }
        due.extend(self.in_stage(&Stage::Copied));
        if due.is_empty() {
            return Vec::new();
        }

        let trusted = self.trusted_leaders(view);
        let mut actions = Vec::new();
        for relocation in due {
            if let Some(now) = relocation.partition(view) {
                actions.push((relocation, self.action(view, relocation, now, &trusted)));
            }
        }
        actions
    }

    fn action(
        &self,
        view: &View,
        relocation: &Relocation,
        now: &Partition,
        trusted: &BTreeSet<BrokerId>,
    ) -> Action {
        if now.is_offline() {
            return Action::Wait("the partition is offline".to_owned().into());
        }

        let first = relocation.target[0];
        if relocation.stage == Stage::Misordered {
            return match replica_obstacle(view, now, first) {
                Some(cause) => Action::Wait(cause.into()),
                None => hand_over_to(view, now, first, trusted),
            };
        }

        // An election needs a new order, and Kafka rejects a list with a cordoned broker.
        let can_elect = view.first_cordoned(&now.replicas).is_none();
        let unadmitted_leader = now.leader.filter(|id| {
            let is_new = !relocation.old_replicas().contains(id);
            is_new && (relocation.is_undo || !trusted.contains(id))
        });
        if can_elect
            && let Some(leader) = unadmitted_leader
            && let Some(action) = hand_back(view, relocation, now, leader)
        {
            return action;
        }

        // The old replicas stay until every target replica works.
        for &id in &relocation.target {
            if let Some(cause) = replica_obstacle(view, now, id) {
                return Action::Wait(cause.into());
            }
        }

        let needs_hand_over = relocation.needs_hand_over(now);
        if can_elect && needs_hand_over {
            return hand_over_to(view, now, first, trusted);
        }

        // A stalled follower stays in the ISR for a while, but cannot replace an old replica.
        let stall = view.stalled_links.iter().find(|link| match link.follower {
            Some(id) => link.is_in_sync && relocation.target.contains(&id),
            None => link.partitions.contains(&relocation.id),
        });
        if let Some(link) = stall {
            return Action::Wait(link.to_string().into());
        }

        // A broker that was cordoned since the copy began must leave before any hand-over.
        let keeps_survivor = !relocation.is_undo
            && !self.forced.contains(&first)
            && (needs_hand_over || unadmitted_leader.is_some());
        if keeps_survivor && let Some(list) = relocation.copy_list(view, now) {
            return Action::Remove(list);
        }
        Action::Remove(relocation.target.clone())
    }

    /// Returns the brokers that the controller may elect without a hand-over.
    pub(super) fn direct_successors(&self, view: &View) -> BTreeSet<BrokerId> {
        if self.options.pace {
            self.forced.clone()
        } else {
            self.trusted_leaders(view)
        }
    }

    /// Returns the admitted and the forced brokers, and those that are proven leaders of partitions
    /// which are not underway.
    pub(super) fn trusted_leaders(&self, view: &View) -> BTreeSet<BrokerId> {
        let mut trusted = self.leaders_except(view, Relocation::is_underway);
        trusted.extend(self.admitted.union(&self.forced));
        trusted
    }

    /// Returns the proven leaders, without the evidence of the excluded partitions.
    pub(super) fn leaders_except(
        &self,
        view: &View,
        is_excluded: fn(&Relocation) -> bool,
    ) -> BTreeSet<BrokerId> {
        view.proven_leaders(|name, partition| {
            let relocation = self.relocations.get(&(name.clone(), partition.index));
            !relocation.is_some_and(is_excluded)
        })
    }
}

/// Hands a partition over to `successor`, unless that would skip its admission.
fn hand_over_to(
    view: &View,
    now: &Partition,
    successor: BrokerId,
    trusted: &BTreeSet<BrokerId>,
) -> Action {
    // The successor of a faulty leader is elected without an admission.
    if view.needs_new_leader(now) && !trusted.contains(&successor) {
        return Action::Wait(WaitCause::UntestedSuccessor(successor));
    }
    Action::HandOver(successor)
}

/// Returns a partition from an unadmitted `leader` to an old replica, or waits for one. Returns
/// `None` if the relocation is being undone and no old replica is online.
fn hand_back(
    view: &View,
    relocation: &Relocation,
    now: &Partition,
    leader: BrokerId,
) -> Option<Action> {
    // The present order has any drained broker last.
    let mut online = now.replicas.clone();
    online.retain(|id| relocation.old_replicas().contains(id) && view.cluster.is_online(now, *id));
    // A stalled follower lacks the latest records that were written with `acks=1`.
    online.sort_by_key(|&id| view.evidence().is_stalled(leader, id));
    // The executor would skip such a broker, and never try the next one.
    online.sort_by_key(|&id| view.has_broken_address(id));
    online.sort_by_key(|&id| view.cluster.unfit.contains(&relocation.id.0, now.index, id));

    for &id in &online {
        if replica_obstacle(view, now, id).is_none() {
            return Some(Action::HandBack(id));
        }
    }

    if !online.is_empty() {
        let cause = format!("no old replica follows broker {leader}");
        return Some(Action::Wait(cause.into()));
    }
    if relocation.is_undo {
        return None;
    }
    Some(Action::Wait(WaitCause::OldReplicasDown(leader)))
}

/// Explains why a replica can neither become the leader nor replace another replica, if so.
fn replica_obstacle(view: &View, now: &Partition, id: BrokerId) -> Option<String> {
    if let Some(fault) = fault(view, now, id) {
        return Some(fault);
    }
    let is_in_sync = now.reported_isr.contains(&id);
    (!is_in_sync).then(|| format!("replica {id} is not in sync"))
}
