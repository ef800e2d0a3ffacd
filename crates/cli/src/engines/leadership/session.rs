//! The workflow shared by `drain`, `restore`, `transfer`, `balance` and `apply`: connect, plan the
//! leadership changes, prompt for confirmation, save the plan, execute it and print the results.

use std::path::Path;
use std::time::Duration;

use klamm_client::Admin;
use klamm_client::leadership::{ExecuteOptions, Execution, Executor, read_cluster};
use klamm_plan::{Cluster, Plan, State};

use super::args::{CommonArgs, ExecutionArgs};
use super::journal::Journal;
use super::render::Report;
use crate::connect::{Target, broker_target, read_problem};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Format, Output, show};
use crate::ui::progress::Progress;

const DEFAULT_RESTORE_WAIT: Duration = Duration::from_secs(300);
const UNCHANGED: &str = "nothing was changed";

/// Where a command's plan comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The leadership plan is computed from current metadata. Used by `drain`, `transfer` and
    /// `balance`.
    New,
    /// The leadership plan is loaded from a file and executed. Used by `klamm apply`.
    Stored,
    /// The leadership plan is loaded from a file and its changes are reverted. Used by
    /// `klamm restore`.
    Reversed,
}

pub(crate) struct Session<'a> {
    source: Source,
    journal: Option<Journal<'a>>,
    target: Target,
    args: &'a ExecutionArgs,
    out: &'a Output,
}

impl<'a> Session<'a> {
    pub(crate) fn new(
        source: Source,
        path: Option<&'a Path>,
        args: &'a CommonArgs,
        out: &'a Output,
    ) -> Result<Self, Problem> {
        Ok(Self {
            source,
            target: broker_target(&args.connection, out)?,
            journal: path.map(Journal::open).transpose()?,
            args: &args.execution,
            out,
        })
    }

    pub(crate) fn run_stored(self) -> Result<Exit, Problem> {
        let journal = self
            .journal
            .as_ref()
            .expect("apply and restore require a plan file");
        let Some(plan) = journal.stored().cloned() else {
            return Err(
                Problem::misuse(format!("plan {} does not exist", journal.path.display()))
                    .next("pass a file that was saved with --plan"),
            );
        };
        self.run(async |_, _, _| Ok(plan))
    }

    /// Connects to the cluster, calls `planner` to plan the leadership changes, and executes them.
    /// `planner` receives the current metadata and the plan saved in the plan file, if any.
    pub(crate) fn run(
        mut self,
        planner: impl AsyncFnOnce(&Admin, &Cluster, Option<&Plan>) -> Result<Plan, Problem>,
    ) -> Result<Exit, Problem> {
        crate::connect::block_on(async {
            let mut interrupt = Interrupt::new();
            let interrupted = |by| Problem::interrupted(by, UNCHANGED);
            let admin = interrupt
                .race(self.target.connect())
                .await
                .map_err(interrupted)??;
            let prepared = interrupt.race(async {
                let cluster = read_cluster(&admin).await.map_err(read_problem)?;
                let plan = planner(
                    &admin,
                    &cluster,
                    self.journal.as_ref().and_then(Journal::stored),
                )
                .await?;
                self.prepare(&admin, plan, cluster).await
            });
            match prepared.await.map_err(interrupted)?? {
                Some(executor) => self.execute(executor, &mut interrupt).await,
                None => Ok(Exit::Done),
            }
        })
    }

    /// Validates the leadership plan, prompts for confirmation and saves the plan, without changing
    /// the cluster. Returns the plan's executor. Returns `None` for a dry run, or for
    /// `klamm restore` on a plan that has already been reverted.
    async fn prepare<'b>(
        &mut self,
        admin: &'b Admin,
        mut plan: Plan,
        cluster: Cluster,
    ) -> Result<Option<Executor<'b>>, Problem> {
        plan.verify_cluster(&cluster).map_err(plan_problem)?;
        if let (Source::New, Some(journal)) = (self.source, &mut self.journal) {
            journal.admit(&mut plan, &cluster)?;
            if self.args.dry_run {
                journal.save_draft(&plan, self.out)?;
            }
        }
        match (self.source, plan.state()) {
            // A second restore could undo a later drain that happens to have the same targets.
            (Source::Reversed, State::Restored) => {
                self.out.talk("the plan has already been restored");
                self.show(&Report::empty("restore", self.args.dry_run))?;
                return Ok(None);
            }
            (Source::Reversed, State::Planned) => {
                return Err(Problem::failure("this plan has never been applied")
                    .next("restore the plan file of the command that made the change"));
            }
            (Source::Reversed, _) => plan.begin_restore(&cluster).map_err(plan_problem)?,
            _ => plan.begin_apply(&cluster).map_err(plan_problem)?,
        }
        let executor = Executor::new(admin, plan.clone(), cluster);
        if self.args.dry_run {
            self.show(&Report::new(&executor.forecast(), true))?;
            return Ok(None);
        }
        if !self.args.yes && self.out.can_ask() {
            self.confirm(&executor.forecast()).await?;
        }
        self.save(&plan)?;
        Ok(Some(executor))
    }

    async fn confirm(&self, forecast: &Execution) -> Result<(), Problem> {
        let Some(preview) = Report::new(forecast, true).preview(self.out.talk_look()) else {
            return Ok(());
        };
        self.out.talk(&preview);
        if self.out.confirm("Continue?").await {
            return Ok(());
        }
        Err(Problem::failure(UNCHANGED).because("the plan was not confirmed"))
    }

    async fn execute(
        &mut self,
        mut executor: Executor<'_>,
        interrupt: &mut Interrupt,
    ) -> Result<Exit, Problem> {
        let mut options = ExecuteOptions::default();
        options.batch_size = self.args.batch_size.unwrap_or(options.batch_size);
        options.pause = self.args.pause.unwrap_or_default();
        let default_wait = (self.source == Source::Reversed).then_some(DEFAULT_RESTORE_WAIT);
        options.wait = self.args.wait.or(default_wait).unwrap_or_default();

        let mut progress = Progress::new(self.out);
        let result = interrupt
            .race(executor.run(options, move |event| progress.update(event)))
            .await;
        let execution = executor.finish();
        let saved = self.save(&execution.plan);
        let mut report = Report::new(&execution, false);
        report.interrupted = result.is_err();
        let written = saved.and(self.show(&report));

        let what = "the plan is incomplete";
        let stopped = match result {
            Ok(Ok(())) if report.is_complete() => return written.map(|()| Exit::Done),
            Ok(Ok(())) => return written.map(|()| Exit::Failed),
            Ok(Err(error)) => Problem::failure(what).because(error.to_string()),
            Err(by) => Problem::interrupted(by, what),
        };
        if let Err(problem) = written {
            self.out.problem(&problem);
        }
        Err(stopped.next("run 'klamm check', then repeat this command to finish"))
    }

    fn save(&mut self, plan: &Plan) -> Result<(), Problem> {
        self.journal
            .as_mut()
            .map_or(Ok(()), |journal| journal.save(plan))
    }

    fn show(&self, report: &Report<'_>) -> Result<(), Problem> {
        let written = show(&report.render(self.args.output, self.out.look()), self.out);
        if self.args.output != Format::Table || written.is_err() {
            self.out
                .talk(report.summary(self.out.talk_look()).trim_end());
        }
        written
    }
}
