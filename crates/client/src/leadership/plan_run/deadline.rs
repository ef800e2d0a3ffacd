//! The run of a drain with a deadline. Its broker will stop anyway, so the lack of a file never
//! stops it.

use std::path::{Path, PathBuf};

use super::planner::Planner;
use super::report::Criteria;
use super::scope::Scope;
use super::{Activity, Engine, Notice, PlanFailure, PlanReport, PlanRunError, StoreError};
use crate::leadership::{Drain, DrainDeadline, DrainFile, ExecuteOptions, Handover};

#[derive(Debug)]
pub(super) struct DeadlineDrain<'a> {
    handover: Handover<'a>,
    options: ExecuteOptions,
    criteria: Criteria,
    saved_in: Option<DrainFile>,
    path: Option<PathBuf>,
}

impl<'a, N: FnMut(Notice<'_>)> Planner<'a, N> {
    /// Creates the run of `drain`, which saves its plan in the `named` file or in the default one.
    pub(super) fn hand_over(
        self,
        drain: &Drain<'_>,
        scope: Scope,
        deadline: DrainDeadline,
        named: Option<&Path>,
    ) -> Result<Engine<'a>, PlanRunError> {
        let Self {
            admin,
            store,
            view,
            options,
            mut notify,
            ..
        } = self;

        if let Err(error) = store.open_for_handover(named, drain.brokers(), &view.cluster) {
            notify(Notice::HandoverNotSaved(&error));
        }
        if let Some(file) = store.file_mut() {
            let doubts = file.close_stale(&view.cluster);
            if !doubts.is_empty() {
                notify(Notice::ClosedStale(&doubts));
            }
        }

        Ok(Engine::Deadline(Box::new(DeadlineDrain {
            options: store.add_files(&options),
            criteria: Criteria {
                scope: Some(scope),
                ..Default::default()
            },
            saved_in: store.name(),
            path: store.path().map(Path::to_owned),
            handover: Handover::new(admin, drain, deadline, view, store.file_mut())?,
        })))
    }
}

impl DeadlineDrain<'_> {
    pub(super) async fn forecast(&mut self, notify: &mut impl FnMut(Notice<'_>)) -> PlanReport {
        let comparison = self.handover.forecast(&self.options);
        let forecast = Activity::Reading.run(notify, comparison).await;
        self.criteria.describe(forecast)
    }

    pub(super) async fn execute(&mut self, notify: &mut impl FnMut(Notice<'_>)) -> PlanReport {
        let progress = |event| notify(Notice::Progress(event));
        let result = self.handover.run(&self.options, progress).await;
        self.finish(result.err().map(PlanFailure::Stopped))
    }

    pub(super) async fn put_back(&mut self) {
        // The outcomes show any list that stays changed.
        let _ = self.handover.put_back().await;
    }

    pub(super) fn finish(&mut self, stop: Option<PlanFailure>) -> PlanReport {
        let mut report = self.criteria.judge(self.handover.finish(), stop);
        match self.handover.file_error() {
            Some(cause) => report.file_warning = Some(StoreError::Unrecorded(cause.to_owned())),
            None => {
                report.saved_in.clone_from(&self.saved_in);
                report.path.clone_from(&self.path);
            }
        }
        report
    }
}
