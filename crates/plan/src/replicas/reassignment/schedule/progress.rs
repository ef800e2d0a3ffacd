//! How far a run has come.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ReassignmentSchedule;
use crate::replicas::reassignment::relocation::{Relocation, Stage, without};
use crate::{PartitionId, ReassignmentState, View};

/// A throttled copy advances in bursts, so a shorter time without a gain means nothing.
const STALL: Duration = Duration::from_secs(60);

impl ReassignmentSchedule {
    /// Counts the partitions that still need a step.
    pub fn open_count(&self) -> usize {
        let may_start = !self.is_overruled();
        let is_open = |relocation: &&Relocation| {
            relocation.is_underway() || (may_start && relocation.is_pending())
        };
        self.relocations.values().filter(is_open).count()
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

    /// Returns the state of each partition.
    pub fn states(&self, view: &View) -> BTreeMap<PartitionId, ReassignmentState> {
        use ReassignmentState::{Completed, Deleted, Failed, Stuck, Waiting};

        let is_overruled = self.is_overruled();
        let state = |relocation: &Relocation| match relocation.state(view) {
            Completed if self.is_aborted && relocation.is_undo => {
                Failed("the run has restored the original replicas".to_owned())
            }
            Waiting | Stuck(_) if is_overruled && !relocation.is_underway() => Failed(
                "not started, because another partition's reassignment was cancelled or replaced"
                    .to_owned(),
            ),
            state => state,
        };

        let deleted = self.deleted.iter().map(|id| (id.clone(), Deleted));
        self.relocations
            .values()
            .map(|relocation| (relocation.id.clone(), state(relocation)))
            .chain(deleted)
            .collect()
    }

    /// Returns the [hazards](crate::Assignment::hazard) of the running copies.
    pub fn hazards(&self, view: &View) -> BTreeMap<PartitionId, String> {
        let hazards = self.in_stage(&Stage::Copying).filter_map(|relocation| {
            let mut assignment = relocation.assignment(view);
            assignment.replicas = view.target_replicas(&relocation.id)?;
            Some((relocation.id.clone(), assignment.hazard(view)?))
        });
        hazards.collect()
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

            let size = view.partition_bytes(&relocation.id).unwrap_or_default();
            let new = without(&relocation.target, &relocation.original);
            let total = size.saturating_mul(new.len() as u64);
            copied = copied.saturating_add(total.saturating_sub(lacking));
            remaining = remaining.saturating_add(lacking);
        }
        (copied, remaining)
    }
}
