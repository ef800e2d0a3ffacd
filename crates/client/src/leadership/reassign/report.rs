//! The progress and the verdict of a [`Reassigner`].

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{
    ConfigUpdates, PartitionId, ReassignmentState, ReplicaId, Slowdown, SuspendedRetention,
    TemporaryConfig, UnrecordedMinIsr,
};

use super::Reassigner;
use crate::BrokerId;

/// The state of started reassignments, and of the configs that they needed.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReassignReport {
    /// The state of each partition of the plan.
    pub partitions: BTreeMap<PartitionId, ReassignmentState>,
    /// Those that keep their replica lists, and only move between log directories.
    pub in_place: BTreeSet<PartitionId>,
    /// The replicas that may get no retention until their brokers restart.
    pub suspended_retention: BTreeMap<ReplicaId, SuspendedRetention>,
    /// The [hazards](klamm_plan::Assignment::hazard) of the running reassignments, and the causes
    /// of the failed moves between log directories.
    pub hazards: BTreeMap<PartitionId, String>,
    /// The [warnings](Reassigner::warnings) so far.
    pub warnings: Vec<String>,
    /// The bytes that the new replicas have yet to copy, as far as the brokers report their sizes.
    pub remaining_bytes: u64,
    /// The bytes that they have copied.
    pub copied_bytes: u64,
    /// The brokers that send below the throttle, because their copies have delayed producers.
    pub slowdowns: Vec<Slowdown>,
    /// Whether copies are running, but none has gained on the writes for a minute.
    pub is_stalled: bool,
    /// Whether the run only waits for brokers to delete the logs that its moves have replaced.
    pub awaits_deletion: bool,
    /// The journal's partitions that have finished their copies, but not their later steps.
    pub underway: BTreeSet<PartitionId>,
    /// The configs that this run has restored.
    pub restored: ConfigUpdates,
    /// The configs that remain in the journal, each with the reason.
    pub unrestored: BTreeMap<TemporaryConfig, String>,
    /// The min ISRs that a run with another journal may have lowered.
    pub unrecorded: Vec<UnrecordedMinIsr>,
    /// The replicas that the [goal](super::ReassignOptions::goal) removes, and that each broker
    /// still has. Those of partitions that were created meanwhile need new targets.
    pub remaining_replicas: BTreeMap<BrokerId, BTreeSet<PartitionId>>,
}

impl ReassignReport {
    /// Counts the partitions whose reassignment has completed.
    pub fn completed(&self) -> usize {
        self.partitions
            .values()
            .filter(|state| **state == ReassignmentState::Completed)
            .count()
    }

    /// Iterates over the partitions that were skipped, because their topics have been deleted.
    pub fn deleted(&self) -> impl Iterator<Item = &PartitionId> {
        self.partitions
            .iter()
            .filter(|(_, state)| **state == ReassignmentState::Deleted)
            .map(|(id, _)| id)
    }

    /// Whether every existing partition has completed, the goal is met, every min ISR and cordon is
    /// restored, and no broker needs a restart. A throttle can [remain](Self::unrestored) on a
    /// broker that is down, or for another reassignment.
    pub fn is_complete(&self) -> bool {
        let all_finished = self.completed() + self.deleted().count() == self.partitions.len();
        let has_weakened_config = !self.unrestored.keys().all(TemporaryConfig::is_throttle)
            || self.unrecorded.iter().any(|min_isr| min_isr.looks_lowered);

        all_finished
            && self.remaining_replicas.is_empty()
            && !has_weakened_config
            && self.suspended_retention.is_empty()
    }
}

impl Reassigner<'_> {
    /// Judges the latest view.
    pub fn report(&self) -> ReassignReport {
        let schedule = &self.schedule;
        let journal = self.file.journal();
        let (copied_bytes, remaining_bytes) = schedule.bytes(&self.view);
        let mut report = ReassignReport {
            partitions: schedule.states(&self.view),
            in_place: schedule.in_place(),
            suspended_retention: schedule.suspended_retention().clone(),
            hazards: schedule.hazards(&self.view),
            warnings: self.warnings.clone(),
            remaining_bytes,
            copied_bytes,
            slowdowns: self.slowdowns(),
            is_stalled: schedule.is_stalled(),
            awaits_deletion: schedule.awaits_deletion(),
            underway: journal.copied(&self.view).into_keys().collect(),
            restored: self.restored.clone(),
            unrestored: BTreeMap::new(),
            unrecorded: self.unrecorded.clone(),
            remaining_replicas: self.options.goal.remaining_replicas(&self.view),
        };

        for config in journal.configs() {
            let obstacle = journal.obstacle(&self.view, config);
            let reason = obstacle.unwrap_or_else(|| "the run has not finished".to_owned());
            report.restored.remove(config);
            report.unrestored.insert(config.clone(), reason);
        }
        report
    }
}
