//! The run of every plan except a drain with a deadline: its forecast, its execution, and what it
//! leaves in its file.

use std::collections::BTreeSet;
use std::path::Path;

use klamm_plan::{Cluster, Operation, Plan, State};

use super::report::Criteria;
use super::{Activity, Notice, PlanFailure, PlanReport, PlanStore, StoreError};
use crate::BrokerId;
use crate::leadership::{ExecuteOptions, Execution, Executor, Outcome, Pacing, boxed};

#[derive(Debug)]
pub(super) struct Lasting<'a> {
    pub(super) executor: Executor<'a>,
    /// The plan as it is saved before the first change.
    pub(super) plan: Plan,
    pub(super) store: &'a mut PlanStore,
    pub(super) saving: Saving,
    /// The options of the run, without the [default files](PlanStore::add_files).
    pub(super) options: ExecuteOptions,
    pub(super) criteria: Criteria,
}

/// How a plan is saved before its first change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Saving {
    /// The plan is new, and its file may have to be created.
    New,
    /// The plan comes from its file.
    Stored,
    /// The plan is a restore without a file, which gets one if possible.
    Inferred,
    /// The run has begun, and has saved its plan.
    Done,
    /// The plan is not saved until the run demotes a broker, or ends. That suits a restore within an
    /// election, which can be repeated without its progress, so that a full disk does not stop the
    /// election.
    OnlyResult,
    /// The plan has been restored, and is neither run nor saved.
    AlreadyRestored,
}

impl Lasting<'_> {
    pub(super) async fn forecast(
        &mut self,
        notify: &mut impl FnMut(Notice<'_>),
    ) -> Result<PlanReport, StoreError> {
        let forecast = if self.was_restored() {
            self.without_changes()
        } else {
            self.compare_leaders(notify).await?
        };

        let mut report = self.criteria.describe(forecast);
        self.add_file(&mut report);
        if self.plan.is_restore() && report.is_complete {
            report.still_drained = self.find_still_drained(&report.execution.after);
        }
        Ok(report)
    }

    pub(super) fn expected_pacing(&self) -> Option<Pacing> {
        if !self.options.pace || self.was_restored() {
            return None;
        }

        let forecast = self.executor.forecast(&self.options);
        let mut outcomes = forecast.outcomes.iter();
        let has_changes = outcomes.any(|outcome| *outcome != Outcome::NotNeeded);
        has_changes.then(|| Pacing::of(&forecast.view))
    }

    pub(super) async fn execute(
        &mut self,
        notify: &mut impl FnMut(Notice<'_>),
    ) -> Result<PlanReport, StoreError> {
        self.save_plan(notify)?;
        if self.was_restored() {
            return Ok(self.finish(None));
        }

        let options = self.store.add_files(&self.options);
        let file = self.store.file_mut();
        let progress = |event| notify(Notice::Progress(event));
        let result = if self.saving == Saving::OnlyResult {
            self.executor
                .run_saving_demotions(options, file, progress)
                .await
        } else {
            self.executor.run_saving(options, file, progress).await
        };
        Ok(self.finish(result.err().map(PlanFailure::Stopped)))
    }

    /// Saves the progress of the run, and ends a complete restore.
    pub(super) fn finish(&mut self, stop: Option<PlanFailure>) -> PlanReport {
        let execution = if self.was_restored() {
            self.without_changes()
        } else {
            self.executor.finish()
        };
        let saved = match self.saving {
            Saving::Done => self.store.save(&execution.plan),
            Saving::OnlyResult => self.store.save_or_delete(&execution.plan),
            // No change has begun.
            Saving::New | Saving::Stored | Saving::Inferred | Saving::AlreadyRestored => Ok(()),
        };

        let mut report = self.criteria.judge(execution, stop);
        report.save_error = saved.err();
        self.add_file(&mut report);
        if self.plan.is_restore() && report.failure.is_none() {
            self.end_restore(&mut report);
        }
        report
    }

    fn was_restored(&self) -> bool {
        self.saving == Saving::AlreadyRestored
    }

    /// Returns the execution of a plan that has been restored, whatever has happened since.
    fn without_changes(&self) -> Execution {
        let mut execution = self.executor.finish();
        execution.outcomes.fill(Outcome::NotNeeded);
        execution
    }

    async fn compare_leaders(
        &mut self,
        notify: &mut impl FnMut(Notice<'_>),
    ) -> Result<Execution, StoreError> {
        let options = self.store.add_files(&self.options);
        let comparison = boxed(self.executor.compare_leaders(&options));
        Activity::Reading.run(notify, comparison).await;

        // The operator may correct a broker after this preview, before any run has refused it.
        let forecast = self.executor.forecast(&options);
        if self.saving != Saving::OnlyResult {
            let refusals = forecast.plan.refusals();
            self.plan.refusals_mut().clone_from(refusals);
            self.store
                .save_refusals(refusals, &forecast.before, notify)?;
        }
        Ok(forecast)
    }

    /// Makes the files ready for the first change.
    fn save_plan(&mut self, notify: &mut impl FnMut(Notice<'_>)) -> Result<(), StoreError> {
        if !self.options.recopied.is_empty() || self.was_restored() {
            self.confirm_copies(notify)?;
        }

        match self.saving {
            Saving::New => self.store.save_new(&self.plan, notify)?,
            Saving::Stored => self.store.save(&self.plan)?,
            Saving::Inferred => self.store.save_inferred(&self.plan, notify),
            Saving::Done | Saving::OnlyResult | Saving::AlreadyRestored => return Ok(()),
        }
        self.saving = Saving::Done;
        Ok(())
    }

    /// Ends the recorded compactions of the recopied brokers, in every file.
    fn confirm_copies(&mut self, notify: &mut impl FnMut(Notice<'_>)) -> Result<(), StoreError> {
        let cluster = self.executor.finish().before;
        let recopied = &self.options.recopied;
        self.store.confirm_copies(recopied, &cluster)?;

        for &broker in recopied {
            self.plan.refusals_mut().confirm_copy(broker);
        }
        self.store
            .save_refusals(self.plan.refusals(), &cluster, notify)
    }

    fn add_file(&self, report: &mut PlanReport) {
        report.was_restored = self.was_restored();
        report.saved_in = self.store.name();
        report.path = self.store.path().map(Path::to_owned);
    }

    /// Checks that a complete restore has ended its drain, and deletes its default file.
    fn end_restore(&self, report: &mut PlanReport) {
        let plan = &report.execution.plan;
        report.still_drained = self.find_still_drained(&report.execution.after);

        // Any other plan has been undone, and the rest may be an intended placement.
        if self.options.strict && plan.moves().is_empty() && !report.still_drained.is_empty() {
            report.failure = Some(PlanFailure::StillDrained);
        } else if plan.state() == State::Restored {
            report.file_warning = self.store.delete_restored().err();
        }
    }

    /// Returns the brokers of this restore that appear drained in `cluster`.
    fn find_still_drained(&self, cluster: &Cluster) -> BTreeSet<BrokerId> {
        let Operation::Drain(brokers) = self.plan.operation() else {
            return BTreeSet::new();
        };

        match (self.plan.is_handover(), self.store.is_default()) {
            // The restore of these brokers has looked for a drain, and has found none.
            (_, true) if self.was_restored() => BTreeSet::new(),
            // A hook's restore ends no other drain, and does not point to one.
            (true, false) => BTreeSet::new(),
            // The restore of a handover reorders nothing, so it leaves a partial demotion too.
            (true, true) => {
                let inferred = Plan::infer_drain(cluster, brokers, &[]).ok();
                let mut held_back = brokers.clone();
                held_back.retain(|&id| inferred.as_ref().is_some_and(|drain| drain.holds_back(id)));
                held_back
            }
            (false, _) => brokers & &cluster.drained_below_share(),
        }
    }
}
