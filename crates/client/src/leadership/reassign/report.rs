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

/// A reason why a run that has returned no error has not succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReassignShortfall {
    /// An existing partition has not completed.
    Unfinished,
    /// A run with another journal appears to have left a min ISR
    /// [lowered](ReassignReport::unrecorded).
    LoweredMinIsr,
    /// The goal fills this broker, but it has no replica, although partitions could move to it.
    EmptyBroker(BrokerId),
    /// The goal empties this log directory, but it is offline, or its broker has not listed it.
    UnlistedLogDir(BrokerId, String),
    /// A min ISR or a cordon is not restored. In a strict run, a throttle counts too.
    Unrestored,
    /// A broker needs a restart to [apply retention](ReassignReport::suspended_retention) again.
    SuspendedRetention,
    /// Replicas that the goal removes [remain](ReassignReport::remaining_replicas).
    RemainingReplicas,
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
        self.shortfalls(None, false).is_empty()
    }

    /// `of_goal` needs the view, which a report does not have.
    fn shortfalls(
        &self,
        of_goal: Option<ReassignShortfall>,
        is_strict: bool,
    ) -> Vec<ReassignShortfall> {
        let mut shortfalls = Vec::new();
        if self.completed() + self.deleted().count() < self.partitions.len() {
            shortfalls.push(ReassignShortfall::Unfinished);
        }
        if self.unrecorded.iter().any(|min_isr| min_isr.looks_lowered) {
            shortfalls.push(ReassignShortfall::LoweredMinIsr);
        }
        shortfalls.extend(of_goal);

        let must_be_restored = |config: &TemporaryConfig| is_strict || !config.is_throttle();
        if self.unrestored.keys().any(must_be_restored) {
            shortfalls.push(ReassignShortfall::Unrestored);
        }
        if !self.suspended_retention.is_empty() {
            shortfalls.push(ReassignShortfall::SuspendedRetention);
        }
        if !self.remaining_replicas.is_empty() {
            shortfalls.push(ReassignShortfall::RemainingReplicas);
        }
        shortfalls
    }
}

impl Reassigner<'_> {
    /// Returns the reasons why the run has not succeeded, in the order in which to resolve them.
    /// Unlike [`ReassignReport::is_complete`], this also covers the brokers to fill, the log
    /// directories that cannot be read, and the throttles of a strict run.
    pub fn shortfalls(&self) -> Vec<ReassignShortfall> {
        self.report()
            .shortfalls(self.unmet_goal(), self.options.strict)
    }

    fn unmet_goal(&self) -> Option<ReassignShortfall> {
        let goal = &self.options.goal;
        let is_empty = |id: &&BrokerId| {
            let mut partitions = self.view.cluster.partitions();
            partitions.all(|(.., partition)| !partition.replicas.contains(id))
        };
        if let Some(&id) = goal.add_brokers.iter().find(is_empty)
            && let Ok(placed) = goal.place(&self.view, &Default::default())
            && !placed.assignments.is_empty()
        {
            return Some(ReassignShortfall::EmptyBroker(id));
        }

        let mut dirs = goal.removed_log_dirs(&self.view);
        let (id, path, _) = dirs.find(|(.., dir)| dir.is_none())?;
        Some(ReassignShortfall::UnlistedLogDir(id, path.to_owned()))
    }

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
