//! The progress and the verdict of a [`Reassigner`].

use std::collections::BTreeMap;

use klamm_plan::{
    ConfigUpdates, PartitionId, ReassignmentState, TemporaryConfig, UnrecordedMinIsr,
};

use super::Reassigner;

/// The state of started reassignments, and of the configs that they needed.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReassignReport {
    /// The state of each partition of the plan.
    pub partitions: BTreeMap<PartitionId, ReassignmentState>,
    /// The [hazards](klamm_plan::Assignment::hazard) of the running reassignments.
    pub hazards: BTreeMap<PartitionId, String>,
    /// The bytes that the new replicas have yet to copy, as far as the brokers report their sizes.
    pub remaining_bytes: u64,
    /// The configs that this run has restored.
    pub restored: ConfigUpdates,
    /// The configs that remain in the journal, each with the reason.
    pub unrestored: BTreeMap<TemporaryConfig, String>,
    /// The min ISRs that a run with another journal may have lowered.
    pub unrecorded: Vec<UnrecordedMinIsr>,
}

impl ReassignReport {
    /// Counts the partitions whose reassignment has completed.
    pub fn completed(&self) -> usize {
        let states = self.partitions.values();
        states
            .filter(|it| **it == ReassignmentState::Completed)
            .count()
    }

    /// Whether every reassignment has completed, and every min ISR is restored. A throttle can
    /// [remain](Self::unrestored) on a broker that is down, or for another reassignment.
    pub fn is_complete(&self) -> bool {
        self.completed() == self.partitions.len()
            && !self.unrestored.keys().any(TemporaryConfig::is_min_isr)
            && !self.unrecorded.iter().any(|it| it.looks_lowered)
    }
}

impl Reassigner<'_> {
    /// Judges the latest view. Until [`Self::wait`] has read one, a pending reassignment counts as
    /// failed.
    pub fn report(&self) -> ReassignReport {
        let mut report = ReassignReport {
            restored: self.restored.clone(),
            unrecorded: self.unrecorded.clone(),
            ..Default::default()
        };
        for assignment in self.plan.assignments() {
            let id = &assignment.partition;
            let state = match self.rejected.get(id) {
                Some(error) => ReassignmentState::Failed(error.clone()),
                None => assignment.state(&self.view),
            };
            if self.view.reassignments.contains_key(id)
                && let Some(hazard) = assignment.hazard(&self.view)
            {
                report.hazards.insert(id.clone(), hazard);
            }
            report.partitions.insert(id.clone(), state);
            for (_, bytes) in self.view.pending_bytes(id) {
                report.remaining_bytes = report.remaining_bytes.saturating_add(bytes);
            }
        }
        let journal = self.file.journal();
        for config in journal.configs() {
            let obstacle = journal.obstacle(&self.view, config);
            let reason = obstacle.unwrap_or_else(|| "the run has not finished".to_owned());
            report.restored.remove(config);
            report.unrestored.insert(config.clone(), reason);
        }
        report
    }
}
