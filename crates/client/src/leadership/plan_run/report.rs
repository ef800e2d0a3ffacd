//! The result of a [`PlanRun`](super::PlanRun), and whether it is a success.

use std::collections::BTreeSet;
use std::path::PathBuf;

use klamm_plan::Leadership;

use super::scope::Scope;
use super::{PlanFailure, StoreError};
use crate::BrokerId;
use crate::leadership::{DrainFile, Execution};

/// The actual or the predicted result of a [`PlanRun`](super::PlanRun).
#[derive(Debug)]
#[must_use = "the run may have failed"]
#[non_exhaustive]
pub struct PlanReport {
    /// The plan, the outcome of each of its moves, and the decisions about the new leaders.
    pub execution: Execution,
    /// Whether the plan has [reached its goal](Execution::is_complete).
    pub is_complete: bool,
    /// Why the run has failed. A forecast has no failure.
    pub failure: Option<PlanFailure>,
    /// Whether a restore has found nothing to undo, and so has not changed the cluster.
    pub was_restored: bool,
    /// The selected partitions that the brokers of a new drain still lead.
    pub remaining: Vec<Leadership>,
    /// The brokers of a complete restore that still appear drained, as by another plan.
    pub still_drained: BTreeSet<BrokerId>,
    /// The brokers that appeared drained before a balance.
    pub drained_before: BTreeSet<BrokerId>,
    /// The brokers that appeared drained before a drain, which elects them only as a last resort.
    pub last_resorts: BTreeSet<BrokerId>,
    /// What a [restore](super::PlanRequest::Restore) of this plan takes, unless it has no file.
    pub saved_in: Option<DrainFile>,
    /// The path of the plan file, even if that is a default one.
    pub path: Option<PathBuf>,
    /// Why the file lacks the progress of the run. This is a failure too.
    pub save_error: Option<StoreError>,
    /// Why a default file was not deleted, or a drain with a deadline was not saved. This is no
    /// failure.
    pub file_warning: Option<StoreError>,
}

/// What the planning knows about the result, beyond the plan.
#[derive(Debug, Default)]
pub(super) struct Criteria {
    /// The partitions that the brokers of a new drain must not lead in the end, whether or not the
    /// plan lists them.
    pub(super) scope: Option<Scope>,
    pub(super) drained_before: BTreeSet<BrokerId>,
    pub(super) last_resorts: BTreeSet<BrokerId>,
}

impl PlanReport {
    /// Whether the `klamm` command would exit with status 0.
    pub fn is_success(&self) -> bool {
        self.failure.is_none() && self.save_error.is_none()
    }

    /// Returns the execution of a [successful](Self::is_success) run.
    pub fn into_result(self) -> Result<Execution, PlanFailure> {
        match self.failure.or(self.save_error.map(PlanFailure::NotSaved)) {
            Some(failure) => Err(failure),
            None => Ok(self.execution),
        }
    }
}

impl Criteria {
    /// Reports a run that has ended. If nothing has stopped it, it fails unless it is complete.
    pub(super) fn judge(&mut self, execution: Execution, stop: Option<PlanFailure>) -> PlanReport {
        if let Some(scope) = &mut self.scope {
            scope.update(&execution.view);
        }

        let mut report = self.describe(execution);
        report.failure = stop.or((!report.is_complete).then_some(PlanFailure::Incomplete));
        report
    }

    /// Returns a report without a failure and without a file.
    pub(super) fn describe(&self, execution: Execution) -> PlanReport {
        let scope = self.scope.as_ref();
        let is_selected =
            |topic: &str, index| scope.is_some_and(|scope| scope.contains(topic, index));

        PlanReport {
            is_complete: execution.is_complete(is_selected),
            remaining: execution.remaining_leaderships(is_selected),
            execution,
            failure: None,
            was_restored: false,
            still_drained: BTreeSet::new(),
            drained_before: self.drained_before.clone(),
            last_resorts: self.last_resorts.clone(),
            saved_in: None,
            path: None,
            save_error: None,
            file_warning: None,
        }
    }
}
