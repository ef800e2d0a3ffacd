//! Decides the next steps of a run of reassignments.
//!
//! A partition that keeps its leader needs one request. One whose target lacks its leader, or
//! begins with a new broker, takes three steps, so that no good copy is removed before the new
//! leader has been admitted:
//!
//! 1. **Copy:** add the new replicas after the present ones (`copies`).
//! 2. **Hand over:** move the leadership to the first target replica (`hand_over`).
//! 3. **Remove:** request the target.
//!
//! For example, `1,2,3` becomes `1,2,3,4`, then `4,1,2,3`, and finally `4,2,3`. The new replicas
//! are added last, so that Kafka's rebalancer cannot elect them.
//!
//! The copy already removes a replica that is lost or cordoned: `3,1,2` becomes `1,2,4`, and a
//! surviving replica leads until the hand-over. A broker that leads nothing else also needs a
//! hand-over if only the order changes.
//!
//! A run without pacing takes these steps only for a new leader that is not known to work.
//!
//! `dirs` and `landing` decide in which log directory each replica ends up, and `retention` watches
//! the moves for the faults of Apache Kafka.
//!
//! Each partition's stage follows from the latest view and from its two replica lists. The journal
//! has those lists from the first step to the last, so another run can continue or revert them.

mod copies;
mod dirs;
mod focus;
mod followers;
mod hand_over;
mod landing;
mod progress;
mod retention;
mod review;
mod senders;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_protocol::{BrokerId, SmallString};

pub use self::dirs::{DirObstacle, DirObstacles};
use self::focus::is_current;
pub use self::hand_over::{HandOver, Removal};
use self::landing::Landings;
use self::retention::RetentionWatch;
pub use self::retention::{MoveSupport, SuspendedRetention};
pub(super) use self::senders::RunningCopy;
use super::meter::Meter;
use super::mover::Mover;
use super::relocation::{Relocation, Stage, is_same_set, without};
use super::window::Windows;
use crate::{
    PartitionId, PlacementObstacle, ReassignmentJournal, ReassignmentPlan, TemporaryConfig, View,
    WaitCause,
};

/// Replica lists by partition.
type Lists = BTreeMap<PartitionId, Vec<BrokerId>>;
type Obstacles = BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>;

/// The settings of a [`ReassignmentSchedule`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ScheduleOptions {
    /// The most bytes per second that each broker sends, and that each receives.
    pub throttle: u64,
    /// Whether to copy in windows. Without it, only an untested leader gets a hand-over.
    pub pace: bool,
    /// The most copies in which one broker takes part at once.
    pub batch_size: Option<NonZeroUsize>,
    /// Whether a partition that does not exist counts as deleted. Otherwise it is refused.
    pub skip_deleted: bool,
}

/// The state of a run of reassignments.
#[derive(Clone, Debug, Default)]
pub struct ReassignmentSchedule {
    options: ScheduleOptions,
    relocations: BTreeMap<PartitionId, Relocation>,
    /// The partitions that were deleted before the run began.
    deleted: BTreeSet<PartitionId>,
    /// The min ISR that each of these topics needs during its copies.
    min_isrs: BTreeMap<SmallString, usize>,
    /// Whether every new replica is also throttled as a follower.
    throttles_followers: bool,
    /// The brokers whose follower rate would limit a copy below the throttle.
    limited_followers: BTreeSet<BrokerId>,
    meter: Meter,
    windows: Windows,
    /// The brokers with several log directories, on which the run names some.
    movers: BTreeMap<BrokerId, Mover>,
    landings: Landings,
    retention: RetentionWatch,
    /// The partitions that the latest view has read, if it has not read all.
    focus: Option<BTreeSet<PartitionId>>,
    /// The brokers that this run has admitted as leaders.
    admitted: BTreeSet<BrokerId>,
    /// The brokers that the operator accepts as leaders without a trial.
    forced: BTreeSet<BrokerId>,
    /// Whether the run has been [aborted](Self::abort).
    is_aborted: bool,
    /// Whether the run only reverts partitions, and must start no copy.
    is_backing_out: bool,
    /// The time of the latest view. All times count from the creation of the schedule.
    now: Duration,
    /// When a copy last started or gained on the writes.
    gained_at: Duration,
    /// When a partition was last underway.
    active_at: Duration,
    handed_over_at: Duration,
}

impl ReassignmentSchedule {
    /// Validates `targets`, and returns their plan and its schedule. `view` must have the min ISRs
    /// of the topics.
    ///
    /// An unfinished partition of `journal` continues, or reverts if its target is its original
    /// list. While it has its old replicas, it accepts no other target.
    pub fn new(
        view: &View,
        journal: &ReassignmentJournal,
        targets: &Lists,
        options: ScheduleOptions,
    ) -> Result<(ReassignmentPlan, Self), Obstacles> {
        let is_deleted = |id: &&PartitionId| {
            options.skip_deleted && view.cluster.partition(&id.0, id.1).is_none() && !view.hides(id)
        };
        let deleted: BTreeSet<_> = targets.keys().filter(is_deleted).cloned().collect();
        let mut new = targets.clone();
        new.retain(|id, _| !deleted.contains(id));

        let (mut relocations, conflicts) = continue_unfinished(view, journal, &mut new);
        let planned = ReassignmentPlan::new(view, &new);
        if !conflicts.is_empty() {
            let mut obstacles = planned.err().unwrap_or_default();
            let reassigning = obstacles.entry(PlacementObstacle::Reassigning);
            reassigning.or_default().extend(conflicts);
            return Err(obstacles);
        }

        let mut plan = planned?;
        for relocation in relocations.values() {
            plan.started.push(relocation.assignment(view));
        }
        for (id, target) in new {
            let original = view.original_replicas(&id).unwrap_or_default();
            let relocation = Relocation::new(view, &id, &original, &target);
            relocations.insert(id, relocation);
        }

        // The plan does not see the need for a min ISR that an earlier run has already lowered.
        let mut min_isrs = plan.min_isrs.clone();
        for Relocation { id, original, .. } in relocations.values() {
            if let Some((lowered, usual)) = journal.lowered_min_isr(&id.0)
                && original.len() < usual
            {
                min_isrs.entry(id.0.clone()).or_insert(lowered);
            }
        }

        // A run that continues an unpaced one must be able to change its rates.
        let is_follower_list_in_use = |config: &TemporaryConfig| {
            matches!(config, TemporaryConfig::FollowerReplicas(_))
                && journal.obstacle(view, config).is_some()
        };
        let schedule = Self {
            deleted,
            min_isrs,
            throttles_followers: !options.pace || journal.configs().any(is_follower_list_in_use),
            ..Self::of(relocations, options)
        };
        Ok((plan, schedule.started(view)))
    }

    /// Returns the schedule that gives the selected partitions of `journal` their original lists.
    pub fn reverting(
        view: &View,
        journal: &ReassignmentJournal,
        is_selected: impl Fn(&PartitionId) -> bool,
        options: ScheduleOptions,
    ) -> Self {
        let mut relocations = BTreeMap::new();
        for mut relocation in journal.relocations(view) {
            // A cancellation keeps the original replicas, but not their order.
            let is_cancelled = relocation
                .partition(view)
                .is_some_and(|partition| is_same_set(&partition.replicas, &relocation.original));
            if is_selected(&relocation.id) && (relocation.is_underway() || is_cancelled) {
                revert(&mut relocation, view);
                relocations.insert(relocation.id.clone(), relocation);
            }
        }

        let mut schedule = Self::of(relocations, options);
        schedule.is_backing_out = true;
        schedule.started(view)
    }

    fn of(relocations: BTreeMap<PartitionId, Relocation>, options: ScheduleOptions) -> Self {
        Self {
            options,
            relocations,
            windows: Windows::new(options.throttle),
            ..Self::default()
        }
    }

    fn started(mut self, view: &View) -> Self {
        self.observe(view, Duration::ZERO);
        self
    }

    /// Adopts a view that was read at the time `now`. All other methods expect that view.
    pub fn observe(&mut self, view: &View, now: Duration) {
        self.focus = None;
        self.update(view, now);
    }

    /// Like [`Self::observe`], for a view in which only the [`focus`](Self::focus) is current.
    pub fn observe_focus(&mut self, view: &View, now: Duration, focus: BTreeSet<PartitionId>) {
        self.focus = Some(focus);
        self.update(view, now);
    }

    fn update(&mut self, view: &View, now: Duration) {
        let elapsed = now.saturating_sub(self.now);
        self.now = now;

        for relocation in self.relocations.values_mut() {
            if !is_current(self.focus.as_ref(), &relocation.id) {
                continue;
            }
            relocation.update(view);

            // Reverting this partition would need a new copy.
            if self.is_backing_out && relocation.stage == Stage::Waiting {
                let cause = "the reassignment finished before it was cancelled";
                relocation.stage = Stage::Failed(cause.to_owned());
            }

            let running = view.reassignments.get(&relocation.id);
            relocation.obstacle = match (&relocation.stage, running) {
                (Stage::Copying, Some(running)) => {
                    running.obstacle(view, &relocation.id).map(WaitCause::Other)
                }
                // `next_requests` decides this one.
                (Stage::Waiting, _) => relocation.obstacle.take(),
                _ => None,
            };
        }

        match &self.focus {
            Some(focus) => self.meter.sample(view, now, focus.iter()),
            None => self.meter.sample(view, now, self.relocations.keys()),
        }
        self.check_landings(view);
        self.watch_retention(view);
        self.update_movers(view);
        self.update_windows(view, elapsed);
        self.note_obstacles_after_copy(view);
        if self.relocations.values().any(Relocation::is_underway) {
            self.active_at = now;
        }
    }

    /// Starts no more partitions, and returns the unfinished ones to their original lists. The
    /// brokers that have `failed` a trial go last: after a lost journal, one can even be first.
    pub fn abort(&mut self, view: &View, failed: &BTreeSet<BrokerId>) {
        self.is_aborted = true;
        self.is_backing_out = true;

        for mover in self.movers.values_mut() {
            mover.stop(
                "the run stopped before the replica was in its directory",
                |_| true,
            );
        }
        for relocation in self.relocations.values_mut() {
            if relocation.is_undo {
                continue;
            }

            if relocation.is_underway() {
                revert(relocation, view);
                relocation.target.sort_by_key(|id| failed.contains(id));
                relocation.update(view);
            } else if relocation.is_pending() {
                let cause = "the run stopped before it started";
                relocation.stage = Stage::Failed(cause.to_owned());
            }
        }
    }

    /// Lets these brokers lead without a trial, and so without an old replica to return to.
    pub fn force(&mut self, view: &View, brokers: BTreeSet<BrokerId>) {
        self.forced = brokers;
        self.observe(view, self.now);
    }

    /// Reports further partitions, which are no targets, as deleted.
    pub fn add_deleted(&mut self, ids: impl IntoIterator<Item = PartitionId>) {
        self.deleted.extend(ids);
    }

    /// Records that the controller has accepted a partition's list.
    pub fn accept(&mut self, id: &PartitionId, list: &[BrokerId]) {
        if let Some(relocation) = self.relocations.get_mut(id) {
            relocation.is_requested = true;
            relocation.record_request(list);
        }
    }

    /// Gives a partition up, because the controller has rejected a request, or it would be unsafe.
    pub fn reject(&mut self, id: &PartitionId, cause: String) {
        let Some(relocation) = self.relocations.get_mut(id) else {
            return;
        };

        // A cancellation is complete without the original order, which Kafka rejects if it has a
        // cordoned or unregistered broker.
        if relocation.is_undo && relocation.stage == Stage::Misordered {
            relocation.is_requested = true;
        } else {
            relocation.stage = Stage::Failed(cause);
        }
    }

    /// Returns the partitions whose running reassignments must be cancelled.
    pub fn cancellations(&self) -> BTreeSet<PartitionId> {
        self.in_stage(&Stage::Cancelling)
            .map(|relocation| relocation.id.clone())
            .collect()
    }

    /// Adds the partitions that are underway to `journal`, and removes the finished ones. Of the
    /// pending ones, which can be very many, it records only the topics.
    pub fn update_journal(&self, view: &View, journal: &mut ReassignmentJournal) {
        // A cancellation does not know the pending partitions.
        if self.is_aborted || !self.is_backing_out {
            let may_start = !self.is_aborted && !self.is_overruled();
            let unmoved: BTreeSet<_> = self.movers.values().flat_map(Mover::pending).collect();
            let is_pending = |relocation: &Relocation| {
                let has_move_left =
                    relocation.stage == Stage::Finished && unmoved.contains(&relocation.id);
                may_start && (relocation.is_pending() || has_move_left)
            };
            journal.update_pending(&view.cluster, self.relocations.values(), is_pending);
        }
        for relocation in self.relocations.values() {
            let needs_entry =
                relocation.stage == Stage::Copying || relocation.lacks_only_hand_over();
            if needs_entry && !self.is_backing_out {
                journal.add_relocation(&view.cluster, relocation);
            } else if relocation.stage == Stage::Finished {
                journal.remove_relocation(&relocation.id);
            }
        }
    }

    fn in_stage<'a>(&'a self, stage: &'a Stage) -> impl Iterator<Item = &'a Relocation> {
        self.relocations
            .values()
            .filter(move |relocation| relocation.stage == *stage)
    }

    /// Whether another command has cancelled or replaced a reassignment that this run requested.
    /// The operator probably meant the whole run, so no further partition starts.
    fn is_overruled(&self) -> bool {
        self.in_stage(&Stage::Overruled)
            .any(|relocation| relocation.is_requested)
            || self.movers.values().any(Mover::is_overruled)
    }
}

/// Takes the partitions that are underway in `journal` out of `targets`. Returns their relocations,
/// and the partitions whose new target is neither their recorded target nor their original list.
fn continue_unfinished(
    view: &View,
    journal: &ReassignmentJournal,
    targets: &mut Lists,
) -> (BTreeMap<PartitionId, Relocation>, BTreeSet<PartitionId>) {
    let mut relocations = BTreeMap::new();
    let mut conflicts = BTreeSet::new();

    for mut relocation in journal.relocations(view).filter(Relocation::is_underway) {
        let Some(target) = targets.remove(&relocation.id) else {
            continue;
        };

        if is_same_set(&target, &relocation.target) {
            relocation.continue_to(view, target);
        } else if relocation.lacks_only_hand_over() {
            // The old replicas are gone, so any other target is a new reassignment.
            targets.insert(relocation.id, target);
            continue;
        } else if is_same_set(&target, &relocation.original) {
            relocation.reverse();
            relocation.target = target;
        } else {
            conflicts.insert(relocation.id.clone());
        }
        relocations.insert(relocation.id.clone(), relocation);
    }
    (relocations, conflicts)
}

/// Reverses a relocation, unless that needs a new copy.
fn revert(relocation: &mut Relocation, view: &View) {
    let removed = without(&relocation.original, relocation.present_replicas(view));
    relocation.reverse();
    if let Some(id) = removed.first() {
        relocation.stage = Stage::Failed(format!(
            "original replica {id} was out of sync or cordoned, and has been removed, so the \
             partition keeps its new replicas"
        ));
    }
}
