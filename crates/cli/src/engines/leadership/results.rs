//! Prints the forecast or the result of a plan command, with the warnings and the next steps, and
//! turns the run's failure into an error message.

use klamm_client::Admin;
use klamm_client::leadership::{
    Admission, DrainFile, Execution, LeadershipError, Outcome, Pacing, PlanFailure, PlanReport,
    PlanRequest,
};
use klamm_plan::Operation;

use super::maintenance::{
    leaves_only_immovable, show_new_balance, show_next_commands, show_restore_after_restart,
    show_stop_check, show_undo, still_drained_problem, warn_about_last_resorts,
    warn_if_still_drained,
};
use super::notices::{Notices, warn_about_handover_file};
use super::problems::{KAFKA_MOVES_THE_REST, store_problem};
use super::render::Report;
use super::{
    REPEAT, Session, conclude, execution_problem, note_backoff, note_untested, refusal_problem,
    show_paced_time, warn_about_lag, warn_about_preview, warn_about_unfit,
};
use crate::connect::add_fallback_server;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupted;
use crate::ui::output::{Format, Output, show};
use crate::ui::table::{named_brokers, plural};

/// Returns the lines that offer another way to a command's goal, after it has refused a broker.
pub(super) type Alternative<'a> = &'a dyn Fn(&Execution) -> Vec<String>;

pub(super) struct Results<'a, 'b> {
    session: &'a Session<'a>,
    notices: &'a Notices<'b>,
    out: &'a Output,
}

impl<'a, 'b> Results<'a, 'b> {
    pub(super) fn new(session: &'a Session<'a>, notices: &'a Notices<'b>) -> Self {
        Self {
            session,
            notices,
            out: session.out,
        }
    }

    pub(super) async fn show_dry_run(
        &self,
        admin: &Admin,
        forecast: &PlanReport,
    ) -> Result<(), Problem> {
        if forecast.was_restored {
            self.show_no_drain(forecast)?;
            warn_if_still_drained(forecast, self.out);
            return Ok(());
        }

        self.show(&self.report(forecast, true))?;
        self.advise(forecast);
        warn_if_still_drained(forecast, self.out);

        if self.session.options.pace {
            let Execution {
                view,
                before,
                after,
                ..
            } = &forecast.execution;
            show_paced_time(admin, view, before, after, self.out).await;
        }
        Ok(())
    }

    /// Prints what precedes the prompt. Returns false if there is nothing to confirm.
    pub(super) fn show_preview(&self, forecast: &PlanReport) -> bool {
        let wait = self.session.options.wait_of(&self.session.request);
        let report = self.report(forecast, true);
        let Some(preview) = report.preview(wait.unwrap_or_default(), self.out.talk_look()) else {
            return false;
        };

        self.out.talk(&preview);
        self.advise(forecast);
        true
    }

    /// Prints the result of a run, which `signal` may have cancelled.
    pub(super) fn conclude(
        &self,
        mut run: PlanReport,
        signal: Option<Interrupted>,
    ) -> Result<Exit, Problem> {
        let shown = if run.was_restored {
            self.show_no_drain(&run)
        } else {
            self.show_run(&run, signal.is_some())
        };
        let written = run
            .save_error
            .as_ref()
            .map(store_problem)
            .map_or(shown, Err);

        let (what, next) = self.describe_failure(&run, signal.is_some());
        let result = match (signal, run.failure.take()) {
            (Some(by), _) => Err(Problem::interrupted(by, what).next(next)),
            (None, None) => {
                self.show_success(&run);
                Ok(Exit::Done)
            }
            (None, Some(PlanFailure::StillDrained)) => Err(still_drained_problem(&run)),
            (None, Some(PlanFailure::Incomplete)) => {
                self.show_incomplete(&run);
                Ok(Exit::Failed)
            }
            // The refusal has been explained.
            (None, Some(PlanFailure::Stopped(LeadershipError::NotAdmitted(_)))) => Ok(Exit::Failed),
            (None, Some(PlanFailure::Stopped(error))) => Err(execution_problem(what, next, error)),
            (None, Some(other)) => Err(Problem::failure(what).because(other.to_string())),
        };
        conclude(result, written, self.out)
    }

    fn has_deadline(&self) -> bool {
        self.session.request.deadline().is_some()
    }

    fn is_applied(&self) -> bool {
        matches!(self.session.request, PlanRequest::Apply(_))
    }

    /// Prints what the operator should know before accepting `forecast`.
    fn advise(&self, forecast: &PlanReport) {
        let execution = &forecast.execution;
        warn_about_last_resorts(&forecast.last_resorts, execution, self.out);
        warn_about_unfit(execution, self.out);
        warn_about_preview(&execution.admissions, self.out);
        warn_about_lag(&execution.lagging_leaders, self.out);

        let mut outcomes = execution.outcomes.iter();
        if self.session.options.pace && outcomes.any(|outcome| *outcome != Outcome::NotNeeded) {
            note_backoff(Pacing::of(&execution.view), self.out);
        }
    }

    /// Says that a restore has nothing to do.
    fn show_no_drain(&self, run: &PlanReport) -> Result<(), Problem> {
        let out = self.out;
        if let Some(DrainFile::Default(brokers)) = &run.saved_in {
            let verb = if brokers.len() == 1 { "is" } else { "are" };
            out.talk(&format!(
                "{} {verb} not drained, so nothing was changed",
                named_brokers(brokers)
            ));

            let refusals = run.execution.plan.refusals();
            let not_recopied = brokers.difference(&self.session.options.recopied);
            for id in not_recopied.filter(|&&id| refusals.may_be_compacted(id)) {
                out.warn(&format!(
                    "this host still refuses broker {id} as a new leader, because it may have \
                     compacted its replicas. Copy them again, and then repeat this command with \
                     --recopied {id}"
                ));
            }
        } else {
            out.talk("the plan has already been restored, or its brokers have their leaders again");
        }
        self.show(&Report::empty("restore", self.session.args.dry_run))
    }

    fn show_run(&self, run: &PlanReport, is_interrupted: bool) -> Result<(), Problem> {
        if let Some(error) = run.file_warning.as_ref().filter(|_| self.has_deadline()) {
            warn_about_handover_file(error, self.out);
        }
        self.warn_about(run);

        let mut report = self.report(run, false);
        report.interrupted = is_interrupted;
        if !self.has_deadline() {
            report.add_caveats(&run.execution);
        }
        let shown = self.show(&report);
        self.explain_refusals(run);

        if self.has_deadline() {
            if let count @ 1.. = run.remaining.len() {
                self.out.note(&format!(
                    "{} left for Kafka, whose shutdown moves each that has another replica in sync",
                    plural(count, "leader")
                ));
            }
            show_restore_after_restart(run, self.out);
        }
        shown
    }

    /// Returns what a failure of `run` has left behind, and the next step.
    fn describe_failure(
        &self,
        run: &PlanReport,
        is_interrupted: bool,
    ) -> (&'static str, &'static str) {
        if self.has_deadline() {
            let what = if run.is_complete {
                "no change is left to make, but the drain did not end normally"
            } else {
                "the drain is incomplete"
            };
            return (what, KAFKA_MOVES_THE_REST);
        }

        let what = match (run.is_complete, is_interrupted) {
            (true, true) => "no change is left to make, but the final check did not finish",
            (true, false) => "no change is left to make, but the final check did not pass",
            (false, _) => "the plan is incomplete",
        };
        (
            what,
            "run 'klamm check', then repeat this command to finish",
        )
    }

    fn show_success(&self, run: &PlanReport) {
        if run.execution.plan.is_restore() {
            warn_if_still_drained(run, self.out);
            if let Some(error) = &run.file_warning {
                self.out.warn(&error.to_string());
            }
        } else if !self.has_deadline() {
            show_next_commands(run, self.out);
        }
    }

    fn show_incomplete(&self, run: &PlanReport) {
        if self.has_deadline() {
            return;
        }

        if leaves_only_immovable(run) {
            show_stop_check(&run.execution, self.out);
        }
        show_undo(run, self.out);
    }

    fn explain_refusals(&self, run: &PlanReport) {
        let execution = &run.execution;
        let plan = &execution.plan;
        let mut refusals = execution.admissions.clone();
        refusals.retain(Admission::has_objection);

        for refusal in &mut refusals {
            add_fallback_server(&execution.view, &[refusal.broker].into());

            // The repetition of this restore is the one that returns the broker.
            let is_own = plan.is_restore() && plan.drained().contains(&refusal.broker);
            if is_own && refusal.saved_in.is_some() {
                refusal.saved_in.clone_from(&run.saved_in);
            }
            let last_step = (!is_own || refusal.saved_in.is_none()).then_some(REPEAT);
            self.out
                .problem(&refusal_problem(refusal, &execution.after, last_step));
        }

        let is_saved_balance = self.is_applied() && *plan.operation() == Operation::Balance;
        if is_saved_balance && !refusals.is_empty() {
            show_new_balance(self.out);
        }
        if let Some(alternative) = self.session.alternative {
            self.out.commands(&alternative(execution));
        }
    }

    /// Warns about what the final view shows, beyond the report and the earlier warnings.
    fn warn_about(&self, run: &PlanReport) {
        let execution = &run.execution;
        self.notices.warn_about_new_doubts(&execution.view);
        warn_about_lag(&execution.lagging_leaders, self.out);
        warn_about_last_resorts(&run.last_resorts, execution, self.out);
        warn_about_unfit(execution, self.out);
        note_untested(&execution.admissions, self.out);

        // A plan file does not record which topics its drain selected.
        if self.is_applied()
            && let Operation::Drain(brokers) = execution.plan.operation()
            && let count @ 1.. = execution.view.leaderships(brokers).len()
        {
            self.out.warn(&format!(
                "the drained brokers may still lead {}; 'klamm drain' with this plan file moves \
                 those that the plan does not list",
                plural(count, "partition")
            ));
        }
    }

    fn report<'r>(&self, run: &'r PlanReport, dry_run: bool) -> Report<'r> {
        let Execution { before, after, .. } = &run.execution;
        let weights = self.notices.weights.borrow();

        let mut report = Report::new(run, dry_run);
        report.load = weights.as_ref().map(|found| found.compare(before, after));
        report.add_refills(&run.drained_before);
        report
    }

    fn show(&self, report: &Report<'_>) -> Result<(), Problem> {
        let format = self.session.args.output;
        let written = show(&report.render(format, self.out.look()), self.out);
        if format != Format::Table || written.is_err() {
            self.out
                .talk(report.summary(self.out.talk_look()).trim_end());
        }
        written
    }
}
