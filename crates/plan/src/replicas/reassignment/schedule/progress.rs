//! How far a run has come.

use std::collections::BTreeMap;

use super::ReassignmentSchedule;
use crate::replicas::reassignment::STALL;
use crate::replicas::reassignment::mover::Mover;
use crate::replicas::reassignment::relocation::{Relocation, Stage, without};
use crate::{PartitionId, ReassignmentState, View};

const OVERRULED: &str =
    "not started, because another partition's reassignment was cancelled or replaced";

impl ReassignmentSchedule {
    /// Counts the partitions and the moves between directories that still need a step, and the
    /// brokers whose old logs the run awaits.
    pub fn open_count(&self) -> usize {
        let may_start = !self.is_overruled();
        let is_open = |relocation: &&Relocation| {
            relocation.is_underway() || (may_start && relocation.is_pending())
        };
        let may_move =
            |id: &PartitionId| may_start && self.relocations[id].stage != Stage::Overruled;
        let open_moves = self.movers.values().map(|mover| {
            let awaits_deletion = mover.is_deleting() && !self.is_backing_out;
            mover.open_count(may_move) + usize::from(awaits_deletion)
        });
        self.relocations.values().filter(is_open).count() + open_moves.sum::<usize>()
    }

    /// Iterates over the partitions whose copies are running.
    pub fn copying(&self) -> impl Iterator<Item = &PartitionId> {
        self.in_stage(&Stage::Copying)
            .map(|relocation| &relocation.id)
    }

    /// Whether a partition has failed in a way that stale metadata could explain.
    pub fn has_unconfirmed_failure(&self, view: &View) -> bool {
        self.relocations.values().any(|relocation| {
            let is_given_up = matches!(relocation.stage, Stage::Failed(_));
            !is_given_up && matches!(relocation.state(view), ReassignmentState::Failed(_))
        })
    }

    /// Whether copies are running, but none has gained on the writes for a minute.
    pub fn is_stalled(&self) -> bool {
        self.now >= self.gained_at + STALL
            && self
                .in_stage(&Stage::Copying)
                .any(|relocation| relocation.obstacle.is_none())
    }

    /// Whether the run only waits for brokers to delete the logs that its moves have replaced.
    pub fn awaits_deletion(&self) -> bool {
        let deleting = self.movers.values().filter(|mover| mover.is_deleting());
        let count = deleting.count();
        count > 0 && count == self.open_count()
    }

    /// Returns the state of each partition.
    pub fn states(&self, view: &View) -> BTreeMap<PartitionId, ReassignmentState> {
        use ReassignmentState::{Completed, Deleted, Failed, Stuck, Waiting};

        let is_overruled = self.is_overruled();
        let state = |relocation: &Relocation| match relocation.state(view) {
            Completed if self.is_aborted && relocation.is_undo => {
                Failed("the run has restored the original replicas".to_owned())
            }
            Completed if self.landings.strays.contains_key(&relocation.id) => {
                Failed(self.landings.strays[&relocation.id].clone())
            }
            Waiting | Stuck(_) if is_overruled && !relocation.is_underway() => {
                Failed(OVERRULED.to_owned())
            }
            state => state,
        };

        let deleted = self.deleted.iter().map(|id| (id.clone(), Deleted));
        let mut states: BTreeMap<_, _> = self
            .relocations
            .values()
            .map(|relocation| (relocation.id.clone(), state(relocation)))
            .chain(deleted)
            .collect();

        // A partition with its target replicas has the state of its least advanced move.
        let mut moves: Vec<_> = self.movers.values().flat_map(Mover::states).collect();
        moves.retain(|(id, state)| {
            let relocation = &self.relocations[*id];
            let is_reverted = relocation.is_undo && matches!(states[*id], Failed(_));
            *state != Completed && relocation.stage == Stage::Finished && !is_reverted
        });
        moves.sort_by_key(|(_, state)| match state {
            Waiting => 0,
            Stuck(_) => 2,
            Failed(_) => 3,
            _ => 1,
        });
        for (id, state) in moves {
            let state = match state {
                Waiting if is_overruled => Failed(OVERRULED.to_owned()),
                state => state,
            };
            states.insert(id.clone(), state);
        }
        states
    }

    /// Returns the [hazards](crate::Assignment::hazard) of the running copies, and why moves
    /// between log directories have failed. Their replicas may get no retention from then on.
    pub fn hazards(&self, view: &View) -> BTreeMap<PartitionId, String> {
        let hazards = self.in_stage(&Stage::Copying).filter_map(|relocation| {
            let mut assignment = relocation.assignment(view);
            assignment.replicas = view.target_replicas(&relocation.id)?;
            Some((relocation.id.clone(), assignment.hazard(view)?))
        });
        let mut hazards: BTreeMap<_, _> = hazards.collect();

        for (id, state) in self.movers.values().flat_map(Mover::states) {
            let has_its_replicas = self.relocations[id].stage == Stage::Finished;
            if let ReassignmentState::Failed(cause) = state
                && has_its_replicas
                && !self.is_backing_out
            {
                hazards.insert(id.clone(), cause);
            }
        }
        hazards
    }

    /// Returns the bytes that the new replicas have copied, and those that they have yet to copy.
    pub fn bytes(&self, view: &View) -> (u64, u64) {
        let mut copied = 0_u64;
        let mut remaining = 0_u64;
        for relocation in self
            .relocations
            .values()
            .filter(|relocation| !relocation.is_undo)
        {
            let lacking = match relocation.stage {
                Stage::Waiting | Stage::Copying => {
                    self.meter.demand(view, relocation).remaining_bytes()
                }
                Stage::Copied | Stage::Misordered | Stage::Finished => 0,
                _ => continue,
            };

            let size = self.meter.size(view, &relocation.id).lower_bound();
            let new = without(&relocation.target, &relocation.original);
            let total = size.saturating_mul(new.len() as u64);
            copied = copied.saturating_add(total.saturating_sub(lacking));
            remaining = remaining.saturating_add(lacking);
        }

        for mover in self.movers.values() {
            copied = copied.saturating_add(mover.moved_bytes());
            remaining = remaining.saturating_add(mover.remaining_bytes());
        }
        for dir_move in self.unfinished_dir_moves(view) {
            copied = copied.saturating_add(dir_move.copied_bytes);
        }
        (copied, remaining)
    }
}
