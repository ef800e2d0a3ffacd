//! Finds the moves between log directories that may have ended a replica's retention.
//!
//! Kafka pauses a partition's cleaning when its move is requested, and resumes it when the future
//! log is promoted. In some other cases, the pause lasts until the broker restarts, and no request
//! reveals that. The run therefore watches the moves of its partitions, whichever tool began them.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, LeaderEpoch};
use thiserror::Error;

use super::ReassignmentSchedule;
use super::focus::is_current;
use crate::replicas::reassignment::dir_move::find_dir;
use crate::replicas::reassignment::relocation::Stage;
use crate::{DirMove, Partition, ReplicaId, View};

/// The faults that a broker's release has in moves between log directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveSupport {
    /// A change of the partition's state during a move ends the retention too (KAFKA-16709).
    Before3_8,
    /// A cancellation ends the retention (KAFKA-19458). Except in 4.0.2 and 4.1.2, the end of a
    /// move can also take its source offline (KAFKA-19571).
    Before4_2,
    /// Only the removal of a moving replica ends the retention (KAFKA-15082).
    Current,
}

/// Why a broker may apply no retention or compaction to a partition until it restarts.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum SuspendedRetention {
    /// The replica or its topic was deleted during the move.
    #[error("the replica was deleted during its move")]
    Deleted,
    /// The move was cancelled.
    #[error("its move was cancelled, and the broker is older than Kafka 4.2")]
    Cancelled,
    /// The partition's leader, ISR or replicas changed during the move.
    #[error("the partition changed during its move, and the broker is older than Kafka 3.8")]
    Changed,
    /// The partition may have changed before the run began.
    #[error("its move may have run unwatched, and the broker is older than Kafka 3.8")]
    Unwatched,
}

#[derive(Clone, Debug, Default)]
pub(super) struct RetentionWatch {
    pub(super) support: BTreeMap<BrokerId, MoveSupport>,
    /// The moves that may be running.
    moves: BTreeMap<ReplicaId, WatchedMove>,
    /// The replicas that an earlier run may have moved after it was killed.
    pub(super) unwatched: BTreeSet<ReplicaId>,
    pub(super) suspended: BTreeMap<ReplicaId, SuspendedRetention>,
}

#[derive(Clone, Debug)]
struct WatchedMove {
    destination: String,
    /// The partition's state when the move was requested, or first seen.
    state: State,
}

/// The part of a partition's state that the metadata shows.
#[derive(Clone, Debug, PartialEq, Eq)]
struct State {
    leader: Option<BrokerId>,
    leader_epoch: Option<LeaderEpoch>,
    replicas: Vec<BrokerId>,
    isr: BTreeSet<BrokerId>,
}

impl State {
    fn of(partition: &Partition) -> Self {
        Self {
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            replicas: partition.replicas.clone(),
            isr: partition.reported_isr.iter().copied().collect(),
        }
    }
}

impl RetentionWatch {
    /// Watches a move from now on, unless it is already watched.
    pub(super) fn add(&mut self, view: &View, dir_move: &DirMove) {
        let (name, index) = &dir_move.partition;
        let Some(now) = view.cluster.partition(name, *index) else {
            return;
        };
        if now.replicas.contains(&dir_move.broker) {
            let entry = self.moves.entry(dir_move.replica());
            entry.or_insert_with(|| WatchedMove {
                destination: dir_move.destination.clone(),
                state: State::of(now),
            });
        }
    }

    /// Forgets a move that never started.
    pub(super) fn remove(&mut self, replica: &ReplicaId) {
        self.moves.remove(replica);
    }

    /// Whether a partition's state must not change while this broker moves its replica.
    pub(super) fn needs_stable_state(&self, broker: BrokerId) -> bool {
        self.support.get(&broker) == Some(&MoveSupport::Before3_8)
    }
}

impl ReassignmentSchedule {
    /// Returns the brokers that may move a replica of this run, and whose releases it must know.
    pub fn moving_brokers(&self, view: &View) -> BTreeSet<BrokerId> {
        let running = view
            .dir_moves()
            .filter(|dir_move| self.relocations.contains_key(&dir_move.partition))
            .map(|dir_move| dir_move.broker);
        running.chain(self.movers.keys().copied()).collect()
    }

    /// Adopts the releases of the [moving brokers](Self::moving_brokers). It must precede any step.
    pub fn set_move_support(&mut self, support: BTreeMap<BrokerId, MoveSupport>) {
        let watch = &mut self.retention;
        watch.support = support;

        for replica in std::mem::take(&mut watch.unwatched) {
            if watch.needs_stable_state(replica.1) {
                let cause = SuspendedRetention::Unwatched;
                watch.suspended.insert(replica, cause);
            }
        }
    }

    /// Records that a broker with this `support` has cancelled a move.
    pub fn record_cancelled_move(&mut self, replica: &ReplicaId, support: MoveSupport) {
        self.retention.remove(replica);
        if support < MoveSupport::Current {
            let cause = SuspendedRetention::Cancelled;
            self.retention.suspended.insert(replica.clone(), cause);
        }
    }

    /// Records that a move has finished before it could be cancelled.
    pub fn record_finished_move(&mut self, replica: &ReplicaId) {
        self.retention.remove(replica);
    }

    /// Returns the replicas that may get no retention until their brokers restart.
    pub fn suspended_retention(&self) -> &BTreeMap<ReplicaId, SuspendedRetention> {
        &self.retention.suspended
    }

    pub(super) fn watch_retention(&mut self, view: &View) {
        let watch = &mut self.retention;
        for dir_move in view.dir_moves() {
            let id = &dir_move.partition;
            let relocation = self.relocations.get(id);
            let is_selected = relocation.is_some_and(|found| found.stage != Stage::Deleted);
            if is_selected && is_current(self.focus.as_ref(), id) && dir_move.obstacle().is_none() {
                watch.add(view, &dir_move);
            }
        }

        for (replica, watched) in std::mem::take(&mut watch.moves) {
            let (id, broker) = &replica;
            let relocation = &self.relocations[id];
            let now = relocation.partition(view);
            let is_removed = now.is_some_and(|now| !now.replicas.contains(broker));
            if is_removed || relocation.stage == Stage::Deleted {
                let cause = SuspendedRetention::Deleted;
                watch.suspended.entry(replica).or_insert(cause);
                continue;
            }

            let has_changed = now.is_some_and(|now| State::of(now) != watched.state);
            if has_changed && watch.needs_stable_state(*broker) {
                let cause = SuspendedRetention::Changed;
                watch.suspended.entry(replica.clone()).or_insert(cause);
            }

            // The logs of a deleted topic can disappear before the metadata shows the deletion.
            let destination = find_dir(view.reported_dirs(*broker), &watched.destination);
            let has_ended = is_current(self.focus.as_ref(), id)
                && view.replica_dir(&replica).is_some()
                && !destination.is_some_and(|dir| dir.future_replicas.contains_key(id));
            if !has_ended {
                watch.moves.insert(replica, watched);
            }
        }
    }
}
