//! Brings replicas into the log directories that a run names. A [`Mover`] moves those that a broker
//! already has, and `landing` places the new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use klamm_protocol::BrokerId;
use thiserror::Error;

use super::focus::is_current;
use super::{Lists, ReassignmentSchedule, SuspendedRetention};
use crate::TemporaryConfig::DirRate;
use crate::replicas::reassignment::mover::{Mover, lacks_space};
use crate::replicas::reassignment::relocation::{Stage, is_same_set, without};
use crate::replicas::reassignment::room::{Fit, Room};
use crate::{
    ConfigValues, DirMove, LogSize, PartitionId, ReassignmentJournal, ReplicaDirs, ReplicaId, View,
};

/// Why a replica cannot get the log directory that a run names.
#[derive(Clone, Debug, Error, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DirObstacle {
    /// The broker has no such directory, but those in the list.
    #[error("broker {0} has no log directory {1}, but {known}", known = .2.join(", "))]
    Unknown(BrokerId, String, Vec<String>),
    /// The broker's directories could not be read.
    #[error("broker {0} is down, or does not report its log directories")]
    Unreported(BrokerId),
    /// This directory has failed, and the broker starts no move until it is repaired.
    #[error("log directory {1} of broker {0} is offline")]
    Offline(BrokerId, String),
    /// The directory accepts no replica.
    #[error("log directory {1} of broker {0} is cordoned")]
    Cordoned(BrokerId, String),
    /// The replicas would not fit, even once all others have left the directory.
    #[error("{}", lacks_space(*.0, .1))]
    Full(BrokerId, String),
}

/// The partitions that each obstacle blocks.
pub type DirObstacles = BTreeMap<DirObstacle, BTreeSet<PartitionId>>;

impl ReassignmentSchedule {
    /// Validates the log directories of target replicas, and adds them to the run. It must precede
    /// any step.
    pub fn add_dirs(
        &mut self,
        view: &View,
        journal: &ReassignmentJournal,
        dirs: &ReplicaDirs,
    ) -> Result<(), DirObstacles> {
        let mut obstacles = DirObstacles::new();
        let mut named = ReplicaDirs::new();
        for (replica @ (id, broker), path) in dirs {
            let relocation = self.relocations.get(id);
            if !relocation.is_some_and(|relocation| relocation.target.contains(broker)) {
                continue;
            }
            match resolve(view, replica, path) {
                Ok(path) => named.extend([(replica.clone(), path)]),
                Err(obstacle) => obstacles.entry(obstacle).or_default().extend([id.clone()]),
            }
        }

        // The old logs of an interrupted run may still take space, and the rounds wait for that.
        let is_continued = !journal.is_empty();
        if !is_continued {
            obstacles.extend(self.overfilled_dirs(view, &named));
        }
        if !obstacles.is_empty() {
            return Err(obstacles);
        }

        named.retain(|(_, broker), _| view.reported_dirs(*broker).len() > 1);
        self.note_unwatched_moves(view, journal, dirs);
        let moving = named
            .iter()
            .filter(|(replica, path)| {
                view.replica_dir(replica)
                    .is_some_and(|dir| dir.path != **path)
            })
            .map(|((id, _), _)| id);
        self.keep_in_place(view, moving);

        for ((id, broker), path) in named {
            let mover = self.movers.entry(broker);
            let mover = mover.or_insert_with(|| Mover::new(broker, self.options.throttle));
            mover.add(id, path);
        }
        if is_continued {
            for mover in self.movers.values_mut() {
                mover.expect_deletion(view);
            }
        }
        self.observe(view, self.now);
        Ok(())
    }

    /// Judges these partitions only by their moves, if the run does not change their replica lists.
    pub fn keep_in_place<'a>(
        &mut self,
        view: &View,
        ids: impl IntoIterator<Item = &'a PartitionId>,
    ) {
        for id in ids {
            if let Some(relocation) = self.relocations.get_mut(id) {
                relocation.is_in_place =
                    relocation.stage == Stage::Finished && !view.reassignments.contains_key(id);
            }
        }
    }

    /// Returns the partitions that keep their replica lists, and only move between directories.
    pub fn in_place(&self) -> BTreeSet<PartitionId> {
        self.relocations
            .values()
            .filter(|relocation| relocation.is_in_place)
            .map(|relocation| relocation.id.clone())
            .collect()
    }

    /// Adopts those of the `foreign` rates that limit the moves between directories.
    pub fn set_foreign_rates(&mut self, foreign: &ConfigValues) {
        for (broker, mover) in &mut self.movers {
            let rate = foreign.get(&DirRate(broker.0));
            mover.foreign_rate = rate.and_then(|rate| rate.parse().ok());
        }
    }

    /// Returns the moves between directories that are running, or that have yet to start.
    pub fn unfinished_dir_moves(&self, view: &View) -> Vec<DirMove> {
        let movers = self.movers.values();
        movers
            .flat_map(|mover| mover.unfinished_moves(view))
            .collect()
    }

    /// Returns the moves that may have been requested, and have not been seen to end.
    pub fn active_dir_moves(&self, view: &View) -> Vec<DirMove> {
        let movers = self.movers.values();
        movers.flat_map(|mover| mover.active_moves(view)).collect()
    }

    /// Returns the moves to request next. As for [`Self::next_requests`], which must follow, the
    /// caller must first update the journal and apply the configs.
    pub fn next_dir_moves(&mut self, view: &View) -> Vec<DirMove> {
        if self.movers.is_empty() || self.is_overruled() {
            return Vec::new();
        }

        let limit = self
            .options
            .batch_size
            .map_or(usize::MAX, NonZeroUsize::get);
        let mut rooms = self.rooms(view);
        let mut moves = Vec::new();
        for (broker, mover) in &mut self.movers {
            if let Some(room) = rooms.get_mut(broker) {
                moves.extend(mover.start_moves(view, room, limit));
            }
        }
        for dir_move in &moves {
            self.retention.add(view, dir_move);
        }
        moves
    }

    /// Returns the running moves that are unsafe, or that lead to another directory than the named.
    pub fn dir_cancellations(&self, view: &View) -> Vec<DirMove> {
        let must_cancel = |dir_move: &DirMove| {
            let DirMove { partition, .. } = dir_move;
            let mover = self.movers.get(&dir_move.broker);
            let is_rejected = mover.is_some_and(|mover| mover.must_cancel(partition));

            // Kafka removes this replica at the end of the copy.
            let running = view.reassignments.get(partition);
            let is_leaving = self.relocations.contains_key(partition)
                && running.is_some_and(|running| running.removing.contains(&dir_move.broker));

            (is_rejected || is_leaving) && dir_move.obstacle().is_none()
        };
        view.dir_moves().filter(must_cancel).collect()
    }

    /// Gives a move up, because the broker has rejected its request.
    pub fn reject_dir_move(&mut self, replica @ (id, broker): &ReplicaId, cause: String) {
        self.retention.remove(replica);
        if let Some(mover) = self.movers.get_mut(broker) {
            mover.reject(id, cause);
        }
    }

    /// Records that the run has cancelled a move because it is ending.
    pub fn requeue_dir_move(&mut self, (id, broker): &ReplicaId) {
        if let Some(mover) = self.movers.get_mut(broker) {
            mover.requeue(id);
        }
    }

    /// Returns the directories that undo the unfinished moves, and those of the replicas that the
    /// run removes from a broker with several volumes.
    pub fn original_dirs(&self, view: &View) -> ReplicaDirs {
        let mut replicas: Vec<_> = self
            .unfinished_dir_moves(view)
            .iter()
            .map(DirMove::replica)
            .collect();

        let rooms = self.rooms(view);
        for (id, relocation) in &self.relocations {
            for broker in without(&relocation.original, &relocation.target) {
                if rooms.get(&broker).is_some_and(Room::has_several_volumes) {
                    replicas.push((id.clone(), broker));
                }
            }
        }

        let with_dir = |replica| {
            let path = view.replica_dir(&replica)?.path.clone();
            Some((replica, path))
        };
        replicas.into_iter().filter_map(with_dir).collect()
    }

    pub(super) fn update_movers(&mut self, view: &View) {
        for (&broker, mover) in &mut self.movers {
            mover.update(view, self.now, |id| is_current(self.focus.as_ref(), id));

            let stage = |id: &PartitionId| self.relocations.get(id).map(|found| &found.stage);
            let needs_stable_state = self.retention.needs_stable_state(broker);
            mover.hold(|id| needs_stable_state && stage(id) != Some(&Stage::Finished));
            mover.retain(|id| stage(id) != Some(&Stage::Deleted));
            mover.stop("the partition was not reassigned", |id| {
                matches!(stage(id), Some(Stage::Failed(_)))
            });
        }

        if self.movers.is_empty() {
            return;
        }
        let rooms = self.rooms(view);
        for (&broker, mover) in &mut self.movers {
            let unreported = Room::new(view, broker);
            mover.watch(view, rooms.get(&broker).unwrap_or(&unreported));
        }
    }

    /// Returns the rates of the brokers whose movers are selected.
    pub(super) fn dir_rates(&self, view: &View, is_selected: fn(&Mover) -> bool) -> ConfigValues {
        self.movers
            .iter()
            .filter(|(id, mover)| is_selected(mover) && view.is_configurable(**id))
            .map(|(id, _)| (DirRate(id.0), self.options.throttle.to_string()))
            .collect()
    }

    /// Notes the moves to `dirs` that may have run without a watching run. Only a run that was
    /// killed leaves its rate in the journal.
    fn note_unwatched_moves(
        &mut self,
        view: &View,
        journal: &ReassignmentJournal,
        dirs: &ReplicaDirs,
    ) {
        let configs: BTreeSet<_> = journal.configs().collect();
        let running: BTreeSet<_> = view.dir_moves().map(|found| found.replica()).collect();

        for (replica @ (id, broker), path) in dirs {
            let was_killed = configs.contains(&DirRate(broker.0));
            let has_arrived = view
                .replica_dir(replica)
                .is_some_and(|dir| dir.has_path(path));
            if was_killed && self.deleted.contains(id) {
                let cause = SuspendedRetention::Deleted;
                self.retention.suspended.insert(replica.clone(), cause);
            } else if running.contains(replica) || (was_killed && has_arrived) {
                self.retention.unwatched.insert(replica.clone());
            }
        }
    }

    /// Finds the directories that cannot hold their `named` replicas at the end of the run. A
    /// copy of unknown size is checked in the round that would start it.
    fn overfilled_dirs(&self, view: &View, named: &ReplicaDirs) -> DirObstacles {
        let mut arrivals: BTreeMap<_, (LogSize, BTreeSet<_>)> = BTreeMap::new();
        let mut departures = Vec::new();
        for (replica @ (id, broker), path) in named {
            let dir_move = DirMove::new(*broker, view.reported_dirs(*broker), id, path);
            let size = match &dir_move.source {
                Some(source) if source == path => continue,
                Some(_) => LogSize::Known(dir_move.remaining_bytes()),
                None => view.partition_size(id),
            };
            let (sum, partitions) = arrivals
                .entry((*broker, path))
                .or_insert((LogSize::Known(0), BTreeSet::new()));
            *sum = *sum + size;
            partitions.insert(id.clone());
            departures.push(replica.clone());
        }
        for (id, relocation) in &self.relocations {
            let removed = without(relocation.present_replicas(view), &relocation.target);
            departures.extend(removed.into_iter().map(|broker| (id.clone(), broker)));
        }

        let mut freed: BTreeMap<_, u64> = BTreeMap::new();
        for replica in &departures {
            if let Some(dir) = view.replica_dir(replica) {
                let sum = freed.entry((replica.1, dir.path.as_str())).or_default();
                *sum = sum.saturating_add(dir.replicas[&replica.0]);
            }
        }

        let mut obstacles = DirObstacles::new();
        for ((broker, path), (size, partitions)) in arrivals {
            let room = Room::new(view, broker);
            let Some(disk) = room.disk(path) else {
                continue;
            };
            let freed_bytes = freed
                .iter()
                .filter(|((id, source), _)| *id == broker && disk.shares_volume_with(source))
                .map(|(_, &bytes)| bytes)
                .fold(0, u64::saturating_add);
            if disk.fit_after_freeing(size, freed_bytes) == Fit::No {
                obstacles.insert(DirObstacle::Full(broker, path.clone()), partitions);
            }
        }
        obstacles
    }
}

impl View {
    /// Gives a `target` the partition's present order, if it has the same replicas.
    pub fn adopt_order(&self, id: &PartitionId, target: &mut Vec<BrokerId>) {
        if let Some(present) = self.target_replicas(id)
            && present.len() == target.len()
            && is_same_set(&present, target)
        {
            *target = present;
        }
    }

    /// Returns the running moves of the replicas that new `lists` would remove. These must first be
    /// cancelled, or the broker applies no retention to the partition if it gets it again.
    pub fn dir_moves_removed_by(&self, lists: &Lists) -> Vec<DirMove> {
        let is_removed = |dir_move: &DirMove| {
            let list = lists.get(&dir_move.partition);
            list.is_some_and(|list| !list.contains(&dir_move.broker))
                && dir_move.obstacle().is_none()
        };
        self.dir_moves().filter(is_removed).collect()
    }

    /// Like [`Self::dir_moves_removed_by`], for cancelling the reassignments of `partitions`.
    pub fn dir_moves_cancelled_with(&self, partitions: &BTreeSet<PartitionId>) -> Vec<DirMove> {
        let lists = partitions
            .iter()
            .filter_map(|id| Some((id.clone(), self.original_replicas(id)?)))
            .collect();
        self.dir_moves_removed_by(&lists)
    }
}

/// Returns `path` as the broker spells it, because Kafka rejects even a trailing slash.
fn resolve(view: &View, replica: &ReplicaId, path: &str) -> Result<String, DirObstacle> {
    let (id, broker) = (&replica.0, replica.1);
    let dirs = view.reported_dirs(broker);
    if dirs.is_empty() {
        return Err(DirObstacle::Unreported(broker));
    }
    let Some(dir) = dirs.iter().find(|dir| dir.has_path(path)) else {
        let known = dirs.iter().map(|dir| dir.path.clone()).collect();
        return Err(DirObstacle::Unknown(broker, path.to_owned(), known));
    };

    let needs_no_request = dir.replicas.contains_key(id) || dir.future_replicas.contains_key(id);
    if needs_no_request {
        return Ok(dir.path.clone());
    }

    // A new replica needs no future log, so only its own directory must work.
    let partition = view.cluster.partition(&id.0, id.1);
    let is_move = partition.is_some_and(|partition| partition.replicas.contains(&broker));
    let offline = dirs
        .iter()
        .find(|other| other.error.is_some() && (is_move || other.path == dir.path));
    match offline {
        Some(offline) => Err(DirObstacle::Offline(broker, offline.path.clone())),
        None if dir.is_cordoned => Err(DirObstacle::Cordoned(broker, dir.path.clone())),
        None => Ok(dir.path.clone()),
    }
}
