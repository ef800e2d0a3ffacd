//! Runs `drain`, `restore`, `transfer`, `balance` or `apply`: it connects, prepares a [`PlanRun`],
//! prompts for confirmation, and executes the run until a signal arrives.

use klamm_client::leadership::{
    DrainDeadline, Notice, PlanOptions, PlanReport, PlanRequest, PlanRun, PlanRunError, PlanStore,
    Poller,
};
use klamm_client::{Admin, BrokerId};
use tokio::time::timeout_at;

use super::args::{CommonArgs, ExecutionArgs};
use super::notices::{BalanceNotes, Notices};
use super::problems::{UNCHANGED, run_problem};
use super::results::{Alternative, Results};
use super::{Trials, note_backoff};
use crate::connect::{Target, broker_target};
use crate::ui::duration::Shown;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::Output;
use crate::ui::progress::Progress;
use crate::ui::saved_drains;

pub(crate) struct Session<'a> {
    pub(super) request: PlanRequest,
    pub(super) options: PlanOptions,
    pub(super) args: &'a ExecutionArgs,
    pub(super) alternative: Option<Alternative<'a>>,
    balance_notes: Option<BalanceNotes<'a>>,
    target: Target,
    pub(super) out: &'a Output,
}

impl<'a> Session<'a> {
    pub(crate) fn new(
        request: PlanRequest,
        args: &'a CommonArgs,
        out: &'a Output,
    ) -> Result<Self, Problem> {
        Ok(Self {
            request,
            options: args.options(),
            args: &args.execution,
            alternative: None,
            balance_notes: None,
            target: broker_target(&args.connection, out)?,
            out,
        })
    }

    /// Adds the lines that offer another way to the command's goal, after it has refused a broker.
    pub(crate) fn with_alternative(mut self, lines: Alternative<'a>) -> Self {
        self.alternative = Some(lines);
        self
    }

    pub(crate) fn with_balance_notes(mut self, notes: BalanceNotes<'a>) -> Self {
        self.balance_notes = Some(notes);
        self
    }

    pub(crate) fn with_recopied(mut self, brokers: &[BrokerId]) -> Self {
        self.options.recopied.extend(brokers);
        self
    }

    pub(crate) fn run(self) -> Result<Exit, Problem> {
        let mut store = PlanStore::new(saved_drains::files());
        let opened = store.open(&self.request);
        opened.map_err(|error| self.explain(error.into()))?;

        crate::connect::block_on(async {
            let mut interrupt = Interrupt::new();
            let connection = self.within_deadline(self.connect());
            let admin = interrupt.run(UNCHANGED, connection).await?;

            let notices = Notices::new(&admin, self.args, self.balance_notes, self.out);
            let results = Results::new(&self, &notices);
            let preparation = async {
                let (request, options) = (self.request.clone(), self.options.clone());
                let run = PlanRun::prepare(&admin, request, &mut store, options, |notice| {
                    notices.show(notice);
                });
                let run = notices.with_progress(run).await;
                let mut run = run.map_err(|error| self.explain(error))?;

                let preview = self.preview(&admin, &mut run, &notices, &results);
                self.within_deadline(preview).await?;
                Ok(run)
            };
            let mut run = interrupt.run(UNCHANGED, Box::pin(preparation)).await?;
            if self.args.dry_run {
                return Ok(Exit::Done);
            }

            let trials = &Trials::new(self.out);
            let notices = &notices;
            let mut progress = Progress::new(self.out);
            let execution = run.execute(move |notice| match notice {
                Notice::Progress(event) => trials.show(event, &mut progress),
                notice => notices.show(notice),
            });
            match trials.race(&admin, &mut interrupt, execution).await {
                Ok(report) => results.conclude(report.map_err(|error| self.explain(error))?, None),
                Err(signal) => {
                    // A second signal skips this, and the report shows any list that stays changed.
                    let _ = Interrupt::new().race(run.put_back()).await;
                    results.conclude(run.finish_cancelled(), Some(signal))
                }
            }
        })
    }

    /// A restore's `--wait` covers this too, because the server may be the broker that is starting.
    async fn connect(&self) -> Result<Admin, Problem> {
        let may_wait = matches!(self.request, PlanRequest::Restore(_)) && !self.args.dry_run;
        let wait = self.args.wait.filter(|_| may_wait).unwrap_or_default();
        let announcement = format!("waiting up to {} for a connection", Shown(wait));
        self.target
            .connect_with_retries(&mut Poller::new(wait), &announcement, self.out)
            .await
    }

    /// Prints the forecast of a dry run, or prompts for the confirmation of any other run.
    async fn preview(
        &self,
        admin: &Admin,
        run: &mut PlanRun<'_>,
        notices: &Notices<'_>,
        results: &Results<'_, '_>,
    ) -> Result<(), Problem> {
        let prompts = !self.args.yes && self.out.can_ask();
        if !prompts && !self.args.dry_run {
            if let Some(pacing) = run.expected_pacing() {
                note_backoff(pacing, self.out);
            }
            return Ok(());
        }

        let forecast = run.forecast(|notice| notices.show(notice));
        let forecast = notices.with_progress(forecast).await;
        let forecast = forecast.map_err(|error| self.explain(error))?;
        if self.args.dry_run {
            results.show_dry_run(admin, &forecast).await
        } else {
            self.confirm(&forecast, results).await
        }
    }

    async fn confirm(
        &self,
        forecast: &PlanReport,
        results: &Results<'_, '_>,
    ) -> Result<(), Problem> {
        let has_changes = results.show_preview(forecast);
        if !has_changes || self.out.confirm("Continue?").await {
            return Ok(());
        }
        Err(Problem::failure(UNCHANGED).because("the plan was not confirmed"))
    }

    /// Runs a `step` that precedes the changes. It fails once the deadline of a drain has passed.
    async fn within_deadline<T>(
        &self,
        step: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        match self.request.deadline().map(DrainDeadline::end) {
            Some(end) => timeout_at(end, step)
                .await
                .unwrap_or_else(|_| Err(self.explain(PlanRunError::DeadlinePassed))),
            None => step.await,
        }
    }

    fn explain(&self, error: PlanRunError) -> Problem {
        run_problem(error, &self.request)
    }
}
