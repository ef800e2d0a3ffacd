//! Decides when a copied partition changes its leader, and when its old replicas are removed.
//!
//! A new leader is given up once it fails its admission, or is deferred twice. While the present
//! leader is faulty, the hand-over to an untested broker waits for a failover or a drain. If a
//! cordoned broker has the only in-sync replica, the run waits for an old replica that the target
//! keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::BrokerId;

use super::{ReassignmentSchedule, ScheduleOptions};
use crate::reassignment::fault;
use crate::reassignment::meter::is_internal;
use crate::reassignment::relocation::{Relocation, Stage};
use crate::{Move, Operation, Partition, PartitionId, Plan, ReassignmentJournal, View};

/// The time between two hand-overs while copies are running. Each one can stall applications, and
/// no copy starts during it.
const INTERVAL: Duration = Duration::from_secs(30);

/// Leader changes to execute with pacing.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HandOver {
    /// The leader changes.
    pub plan: Plan,
    /// The new leaders that need no trial, because they only get their own partitions back.
    pub returning: BTreeSet<BrokerId>,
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
    Wait(String),
}

impl ReassignmentSchedule {
    /// Returns the leader changes that are due. Old leaders get their partitions back first.
    pub fn hand_over(&self, view: &View) -> Option<HandOver> {
        let (mut back, mut forward) = (BTreeMap::new(), BTreeMap::new());
        for (relocation, action) in self.actions(view) {
            match action {
                Action::HandBack(leader) => back.insert(&relocation.id, leader),
                Action::HandOver(leader) => forward.insert(&relocation.id, leader),
                Action::Remove(_) | Action::Wait(_) => None,
            };
        }
        let returning = BTreeSet::from_iter(back.values().copied());
        if back.is_empty() {
            self.hold_coordinators(&mut forward);
            self.retain_due(view, &mut forward);
        }
        let leaders = if back.is_empty() { forward } else { back };
        let moves = leaders.into_iter().filter_map(|((name, index), leader)| {
            let topic = view.cluster.topics.get(name)?;
            Some(Move::new(name, topic, topic.partition(*index)?).led_by(leader))
        });
        let moves = Vec::from_iter(moves);
        (!moves.is_empty()).then(|| HandOver {
            plan: Plan::new(&view.cluster, Operation::Transfer, moves),
            returning,
        })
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
        let pending = (journal.relocations(view))
            .filter(|it| it.lacks_only_hand_over() && is_selected(&it.id));
        let mut schedule = Self::of(pending.map(|it| (it.id.clone(), it)).collect(), options);
        let trusted = schedule.trusted_leaders(view);
        schedule.relocations.retain(|_, it| {
            let leader = it.partition(view).and_then(|now| now.leader);
            leader.is_some_and(|id| !it.original.contains(&id) && !trusted.contains(&id))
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
        let actions = self.actions(view).into_iter();
        Vec::from_iter(actions.filter_map(|(relocation, action)| match action {
            Action::Remove(replicas) => Some(Removal {
                partition: relocation.id.clone(),
                replicas,
                // A change of the order starts no leader epoch.
                is_written: !relocation.awaits_hand_over && self.meter.is_written(&relocation.id),
            }),
            _ => None,
        }))
    }

    /// Returns the copied partitions whose ISR has only a new replica, as after a failed trial that
    /// was interrupted.
    pub fn stranded(&self, view: &View) -> BTreeSet<PartitionId> {
        let stranded = self.in_stage(&Stage::Copied).filter(|it| {
            let isr = it.partition(view).map(|now| &now.reported_isr[..]);
            !it.is_undo && matches!(isr, Some([id]) if !it.original.contains(id))
        });
        stranded.map(|it| it.id.clone()).collect()
    }

    pub(super) fn note_obstacles_after_copy(&mut self, view: &View) {
        let mut obstacles = BTreeMap::new();
        for (relocation, action) in self.actions(view) {
            if let Action::Wait(cause) = action {
                obstacles.insert(relocation.id.clone(), cause);
            }
        }
        for (id, cause) in obstacles {
            self.relocations
                .entry(id)
                .and_modify(|it| it.obstacle = Some(cause));
        }
    }

    /// Leaves the coordinators for each broker's last hand-over. By then, it has had its trial if any
    /// of its partitions is written, and a refusal has affected no group or transaction.
    fn hold_coordinators(&self, leaders: &mut BTreeMap<&PartitionId, BrokerId>) {
        let may_start = !self.is_overruled();
        let earlier = self.relocations.values().filter(|it| match it.stage {
            // One that lacks disk space may be waiting for the coordinators' old replicas to go.
            Stage::Waiting => may_start && it.obstacle.is_none(),
            Stage::Copying => true,
            Stage::Copied => !is_internal(&it.id),
            Stage::Misordered => may_start && !is_internal(&it.id),
            _ => false,
        });
        let unfinished = BTreeSet::from_iter(earlier.map(|it| it.target[0]));
        leaders.retain(|id, leader| !is_internal(id) || !unfinished.contains(leader));
    }

    /// Keeps the new `leaders` that should not wait for more copies to finish.
    fn retain_due(&self, view: &View, leaders: &mut BTreeMap<&PartitionId, BrokerId>) {
        let is_advancing = |it: &&Relocation| it.obstacle.is_none();
        let copying = Vec::from_iter(self.in_stage(&Stage::Copying).filter(is_advancing));
        let is_queued = self.in_stage(&Stage::Waiting).any(|it| is_advancing(&it));
        if copying.is_empty() && (!is_queued || self.is_overruled()) {
            return;
        }
        // A trial can take a minute, during which a reset min ISR would go unnoticed.
        let needs_watch = copying
            .iter()
            .any(|it| self.min_isrs.contains_key(&it.id.0));
        if needs_watch || self.now < self.handed_over_at + INTERVAL {
            return leaders.clear();
        }
        // Electing only idle partitions would make a broker look tested.
        let mut testable = self.trusted_leaders(view);
        let written = leaders.iter().filter(|(id, _)| self.meter.is_written(id));
        testable.extend(written.map(|(_, &leader)| leader));
        leaders.retain(|_, leader| testable.contains(leader));
    }

    /// Returns the waiting and misordered partitions whose new preferred leader leads nothing
    /// outside this run. An interrupted trial may have left it the partitions that it has.
    pub(super) fn untested_promotions(&self, view: &View) -> BTreeSet<PartitionId> {
        if !self.options.pace || self.is_overruled() {
            return BTreeSet::new();
        }
        let trusted = self.leaders_except(view, |_| true);
        let is_untested = |relocation: &&Relocation| {
            let first = relocation.target[0];
            !relocation.is_undo
                && !trusted.contains(&first)
                && relocation.partition(view).is_some_and(|now| {
                    now.preferred_leader() != Some(first) && now.leader != Some(first)
                })
        };
        let open = self
            .in_stage(&Stage::Waiting)
            .chain(self.in_stage(&Stage::Misordered));
        open.filter(is_untested).map(|it| it.id.clone()).collect()
    }

    fn actions(&self, view: &View) -> Vec<(&Relocation, Action)> {
        let mut due = Vec::from_iter(self.in_stage(&Stage::Misordered));
        if !due.is_empty() {
            let untested = self.untested_promotions(view);
            due.retain(|it| untested.contains(&it.id));
        }
        due.extend(self.in_stage(&Stage::Copied));
        if due.is_empty() {
            return Vec::new();
        }
        let trusted = self.trusted_leaders(view);
        let actions = due
            .into_iter()
            .filter_map(|it| Some((it, self.action(view, it, it.partition(view)?, &trusted))));
        actions.collect()
    }

    fn action(
        &self,
        view: &View,
        relocation: &Relocation,
        now: &Partition,
        trusted: &BTreeSet<BrokerId>,
    ) -> Action {
        if now.is_offline() {
            return Action::Wait("the partition is offline".to_owned());
        }
        let obstacle = |&id: &BrokerId| {
            let is_in_sync = now.reported_isr.contains(&id);
            fault(view, now, id).or((!is_in_sync).then(|| format!("replica {id} is not in sync")))
        };
        let first = relocation.target[0];
        // The successor of a faulty leader is elected without an admission.
        let hand_over = || match view.has_working_leader(now) || trusted.contains(&first) {
            true => Action::HandOver(first),
            false => Action::Wait(format!(
                "the leader is faulty, and broker {first} is untested"
            )),
        };
        if relocation.stage == Stage::Misordered {
            return obstacle(&first).map_or_else(hand_over, Action::Wait);
        }
        let can_elect = self.options.pace && view.first_cordoned(&now.replicas).is_none();
        let old = match relocation.is_undo {
            true => &relocation.target,
            false => &relocation.original,
        };
        let unadmitted = (now.leader)
            .filter(|id| !old.contains(id) && (relocation.is_undo || !trusted.contains(id)));
        if can_elect && let Some(leader) = unadmitted {
            // The present order has any drained broker last.
            let mut running = now.replicas.clone();
            running.retain(|id| old.contains(id) && view.cluster.is_online(now, *id));
            // A stalled follower lacks the latest records that were written with `acks=1`.
            running.sort_by_key(|&id| view.evidence().is_stalled(leader, id));
            if let Some(&id) = running.iter().find(|id| obstacle(id).is_none()) {
                return Action::HandBack(id);
            }
            if !running.is_empty() {
                return Action::Wait(format!("no old replica follows broker {leader}"));
            }
            if !relocation.is_undo {
                return Action::Wait(format!(
                    "broker {leader} is untested, and the old replicas are down; if they are \
                     lost, add --no-pace"
                ));
            }
        }
        if let Some(cause) = relocation.target.iter().find_map(obstacle) {
            return Action::Wait(cause);
        }
        let needs_hand_over = relocation.needs_hand_over(now);
        if can_elect && needs_hand_over {
            return hand_over();
        }
        // A stalled follower stays in the ISR for a while, but is no replacement for an old replica.
        let stall = view.stalled_links.iter().find(|link| match link.follower {
            Some(id) => link.is_in_sync && relocation.target.contains(&id),
            None => link.partitions.contains(&relocation.id),
        });
        if let Some(link) = stall {
            return Action::Wait(link.to_string());
        }
        // A broker that was cordoned since the copy began must leave before any hand-over.
        let keeps_survivor =
            self.options.pace && !relocation.is_undo && (needs_hand_over || unadmitted.is_some());
        let list = relocation.copy_list(view, now).filter(|_| keeps_survivor);
        Action::Remove(list.unwrap_or_else(|| relocation.target.clone()))
    }

    /// Returns the brokers that this run has admitted, or that a partition proves which is not
    /// underway.
    pub(super) fn trusted_leaders(&self, view: &View) -> BTreeSet<BrokerId> {
        &self.admitted | &self.leaders_except(view, Relocation::is_underway)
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
