//! The workflow shared by `drain`, `restore`, `transfer`, `balance` and `apply`: connect, plan the
//! leadership changes, prompt for confirmation, save the plan, execute it and print the results.

mod handover;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use klamm_client::Admin;
use klamm_client::leadership::{
    Admission, Drain, ExecuteOptions, Execution, Executor, LeadershipError, Outcome, Pacing,
    Poller, read_view,
};
use klamm_plan::policy::Overrides;
use klamm_plan::{BrokerId, Cluster, Operation, Plan, State, Unverified, View, drained_by_order};

use super::args::{CommonArgs, ExecutionArgs};
use super::maintenance::{
    leaves_only_immovable, require_kept_drains, show_new_balance, show_next_commands,
    show_stop_check, show_undo, verify_restore, warn_about_last_resorts, warn_about_reassignment,
    warn_about_refills,
};
use super::render::Report;
use super::restore::{plan_restore, report_no_drain};
use super::store::{Location, Store};
use super::{
    REPEAT, Scope, Trials, Weights, conclude, execution_problem, note_backoff, note_untested,
    refusal_problem, show_paced_time, warn_about_lag, warn_about_preview, warn_about_unfit,
};
use crate::connect::{Target, add_fallback_server, broker_target, read_problem};
use crate::ui::duration::Shown;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Format, Output, show};
use crate::ui::patterns::{TopicArg, patterns};
use crate::ui::progress::{Progress, reading};
use crate::ui::saved_drains;
use crate::ui::table::plural;
use crate::ui::unverified::{self, StrictArgs};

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

/// A planner's result.
pub(crate) struct Planned {
    pub(crate) plan: Plan,
    /// The partitions that the drained brokers must not lead in the end, whether or not the plan
    /// lists them.
    pub(crate) scope: Option<Scope>,
    /// The request of a new drain, with which its run can plan again.
    pub(crate) drain: Option<Drain<'static>>,
    /// The loads that a weighted balance has measured.
    pub(crate) weights: Option<Weights>,
    /// The brokers that a new balance regards as drained.
    pub(crate) drained: Option<BTreeSet<BrokerId>>,
    /// The brokers that a new drain regards as drained, and elects only for lack of another.
    pub(crate) last_resorts: BTreeSet<BrokerId>,
}

impl From<Plan> for Planned {
    fn from(plan: Plan) -> Self {
        Self {
            plan,
            scope: None,
            drain: None,
            weights: None,
            drained: None,
            last_resorts: BTreeSet::new(),
        }
    }
}

/// Returns the lines that offer another way to a command's goal, after it has refused a broker.
type Alternative<'a> = &'a dyn Fn(&Execution) -> Vec<String>;

pub(crate) struct Session<'a> {
    source: Source,
    location: Location<'a>,
    store: Store<'a>,
    target: Target,
    args: &'a ExecutionArgs,
    is_paced: bool,
    overrides: Overrides,
    recopied: BTreeSet<BrokerId>,
    excluded_topics: Vec<String>,
    strict: StrictArgs,
    scope: Option<Scope>,
    weights: Option<Weights>,
    /// The brokers that appear drained, if a balance is being applied.
    drained: BTreeSet<BrokerId>,
    /// See [`Planned::last_resorts`].
    last_resorts: BTreeSet<BrokerId>,
    /// The missing evidence that the user has already been warned about.
    warned: Vec<Unverified>,
    alternative: Option<Alternative<'a>>,
    out: &'a Output,
}

impl<'a> Session<'a> {
    pub(crate) fn new(
        source: Source,
        location: Location<'a>,
        args: &'a CommonArgs,
        out: &'a Output,
    ) -> Result<Self, Problem> {
        Ok(Self {
            source,
            is_paced: args.pace.is_paced(&args.execution),
            overrides: args.overrides.overrides(),
            recopied: BTreeSet::new(),
            excluded_topics: Vec::new(),
            target: broker_target(&args.connection, out)?,
            location,
            store: Store::new(location, &args.execution, out)?,
            args: &args.execution,
            strict: args.strict,
            scope: None,
            weights: None,
            drained: BTreeSet::new(),
            last_resorts: BTreeSet::new(),
            warned: Vec::new(),
            alternative: None,
            out,
        })
    }

    pub(crate) fn with_alternative(mut self, alternative: Alternative<'a>) -> Self {
        self.alternative = Some(alternative);
        self
    }

    pub(crate) fn with_recopied(mut self, brokers: &[BrokerId]) -> Self {
        self.recopied.extend(brokers);
        self
    }

    /// Keeps the demotion of a refused broker out of these topics.
    pub(crate) fn excluding(mut self, topics: &[TopicArg]) -> Self {
        self.excluded_topics = patterns(topics);
        self
    }

    pub(crate) fn run_stored(self) -> Result<Exit, Problem> {
        if let (Location::File(path), None) = (self.location, self.store.stored()) {
            let path = path.display();
            let problem = Problem::misuse(format!("plan {path} does not exist, or is empty"));
            return Err(match self.source {
                Source::Reversed => problem.next(
                    "check the path. If the plan of a drain is lost, pass the broker's id instead",
                ),
                _ => problem.next("pass a file that was saved with --plan"),
            });
        }

        let is_applied = self.source == Source::Stored;
        let out = self.out;
        let location = self.location;
        self.run(async |admin, view, stored, _| {
            let plan = match (location, stored) {
                (Location::Drain(selection), _) => {
                    let brokers = selection.resolve(admin).await?;
                    return plan_restore(brokers, stored, &view.cluster, out);
                }
                (_, stored) => stored.expect("a missing plan has been reported").clone(),
            };

            if is_applied && *plan.operation() == Operation::Balance {
                require_kept_drains(&plan, &view.cluster)?;
                let effect = "This saved balance can give leadership to a broker that is being \
                              retired";
                warn_about_reassignment(view, effect, out);
            }
            Ok(plan)
        })
    }

    /// Connects to the cluster, calls `planner` to plan the leadership changes, and executes them.
    /// `planner` receives the verified view, any plan that is saved in the plan file, and the
    /// options of the run. If it plans with a newer view, it must replace the given one.
    pub(crate) fn run<P, F>(mut self, planner: F) -> Result<Exit, Problem>
    where
        P: Into<Planned>,
        F: AsyncFnOnce(&Admin, &mut View, Option<&Plan>, &ExecuteOptions) -> Result<P, Problem>,
    {
        crate::connect::block_on(async {
            let mut interrupt = Interrupt::new();
            let interrupted = |by| Problem::interrupted(by, UNCHANGED);
            let admin = interrupt.run(UNCHANGED, self.connect()).await?;
            let prepared = interrupt.race(async {
                let mut view = self.observe(&admin).await?;
                let read_at = Instant::now();
                self.open_default_file(&admin, &view).await?;
                if self.source != Source::Stored {
                    self.store.close_stale(&view.cluster);
                }
                let stored = self.store.stored();
                let planned: Planned = planner(&admin, &mut view, stored, &self.options())
                    .await?
                    .into();
                self.scope = planned.scope;
                self.weights = planned.weights;
                self.last_resorts = planned.last_resorts;
                if *planned.plan.operation() == Operation::Balance
                    && self.source != Source::Reversed
                {
                    let inferred = || drained_by_order(&view.cluster, None);
                    self.drained = planned.drained.unwrap_or_else(inferred);
                }
                self.prepare(&admin, planned.plan, planned.drain, view, read_at)
                    .await
            });
            match prepared.await.map_err(interrupted)?? {
                Some(executor) => self.execute(&admin, executor, &mut interrupt).await,
                None => Ok(Exit::Done),
            }
        })
    }

    /// A restore's `--wait` covers this too, because the server may be the broker that is starting.
    async fn connect(&self) -> Result<Admin, Problem> {
        let may_wait = self.source == Source::Reversed && !self.args.dry_run;
        let wait = self.args.wait.filter(|_| may_wait).unwrap_or_default();
        let announcement = format!("waiting up to {} for a connection", Shown(wait));
        self.target
            .connect_with_retries(&mut Poller::new(wait), &announcement, self.out)
            .await
    }

    async fn open_default_file(&mut self, admin: &Admin, view: &View) -> Result<(), Problem> {
        let Location::Drain(selection) = self.location else {
            return Ok(());
        };

        let brokers = selection.resolve(admin).await?;
        match self.source {
            Source::New => self.store.open_for_drain(brokers, view),
            Source::Stored | Source::Reversed => {
                self.store.open_for_restore(brokers, &view.cluster)
            }
        }
    }

    /// Reads the view to plan with, and warns about faulty brokers and missing evidence.
    async fn observe(&mut self, admin: &Admin) -> Result<View, Problem> {
        let view = reading(admin, self.out, read_view(admin, Default::default())).await;
        let view = view.map_err(read_problem)?.for_moves();
        for finding in view.brokers.keys().filter_map(|&id| view.fault(id)) {
            self.out.warn(&format!(
                "{finding}; it receives no leadership in this state"
            ));
        }
        // A strict run waits for a bad address of a new leader, and fails before its first wave.
        let can_wait = |item: &Unverified| {
            let broker = item.broker.and_then(|id| view.brokers.get(&id));
            !self.args.dry_run && broker.is_some_and(|it| it.has_bad_address())
        };
        if view.unverified.iter().all(can_wait) {
            unverified::warn(&view.unverified, self.out);
        } else {
            self.strict.enforce(&view.unverified, self.out)?;
        }
        self.warned.clone_from(&view.unverified);
        Ok(view)
    }

    /// Validates the leadership plan, prompts for confirmation and saves the plan, without changing
    /// the cluster. Returns the plan's executor. Returns `None` for a dry run, or for
    /// `klamm restore` on a plan that has already been reverted.
    async fn prepare<'b>(
        &mut self,
        admin: &'b Admin,
        mut plan: Plan,
        drain: Option<Drain<'b>>,
        view: View,
        read_at: Instant,
    ) -> Result<Option<Executor<'b>>, Problem> {
        let cluster = &view.cluster;
        plan.verify_cluster(cluster).map_err(plan_problem)?;
        if self.source == Source::New {
            self.store.admit(&mut plan, cluster)?;
        }
        match (self.source, plan.state()) {
            // A second restore could undo a later drain that happens to have the same targets.
            (Source::Reversed, State::Restored) => {
                self.confirm_copies(&mut plan, cluster)?;
                report_no_drain(self.store.brokers(), &plan, &self.recopied, self.out);
                self.show(&Report::empty("restore", self.args.dry_run))?;
                match self.store.brokers() {
                    Some(_) => self.store.discard(),
                    None => self.finish_restore(&plan, cluster)?,
                }
                return Ok(None);
            }
            (Source::Reversed, State::Planned) => {
                return Err(Problem::failure("this plan has never been applied")
                    .next("restore the plan file of the command that made the change"));
            }
            (Source::Reversed, _) => {
                plan.reopen_elections(cluster);
                plan.begin_restore(cluster).map_err(plan_problem)?;
            }
            _ => plan.begin_apply(cluster).map_err(plan_problem)?,
        }
        warn_about_refills(&self.drained, &plan, cluster, self.out);
        let confirmed = (!self.recopied.is_empty()).then(|| cluster.clone());
        let mut executor = Executor::with_view(admin, plan.clone(), view, read_at);
        if let Some(drain) = drain {
            executor = executor.with_drain(drain);
        }
        if self.source == Source::Stored {
            executor = executor.saved();
        }
        executor.read_registrations().await;
        let prompts = !self.args.yes && self.out.can_ask();
        if self.args.dry_run || prompts {
            reading(admin, self.out, executor.compare_leaders(&self.options())).await;
            // The operator may correct a broker after this preview, before any run has refused it.
            let forecast = executor.forecast(&self.options());
            plan.refusals_mut().clone_from(forecast.plan.refusals());
            self.store
                .save_refusals(plan.refusals(), &forecast.before)?;
        }
        if self.args.dry_run {
            let forecast = executor.forecast(&self.options());
            self.show_dry_run(admin, &plan, &forecast).await?;
            return Ok(None);
        }
        if prompts {
            self.confirm(&executor.forecast(&self.options())).await?;
        } else if self.is_paced {
            self.note_backoff(&executor.forecast(&self.options()));
        }
        if let Some(cluster) = confirmed {
            self.confirm_copies(&mut plan, &cluster)?;
        }
        match self.source {
            Source::New => self.store.save_new(&plan)?,
            Source::Reversed if plan.is_inferred() && self.store.is_default() => {
                self.store.save_inferred(&plan);
            }
            Source::Stored | Source::Reversed => self.store.save(&plan)?,
        }
        Ok(Some(executor))
    }

    /// Ends the recorded compactions of the brokers that `--recopied` names, in every file.
    fn confirm_copies(&mut self, plan: &mut Plan, cluster: &Cluster) -> Result<(), Problem> {
        if self.args.dry_run {
            return Ok(());
        }
        saved_drains::confirm_copies(self.options().drain_files, &self.recopied, cluster)?;

        for &broker in &self.recopied {
            plan.refusals_mut().confirm_copy(broker);
        }
        self.store.save_refusals(plan.refusals(), cluster)
    }

    fn options(&self) -> ExecuteOptions {
        let default_wait = (self.source == Source::Reversed).then_some(DEFAULT_RESTORE_WAIT);
        let wait = self.args.wait.or(default_wait);
        let mut options = ExecuteOptions::default();
        options.batch_size = self.args.batch_size.unwrap_or(options.batch_size);
        options.pause = self.args.pause.unwrap_or_default();
        options.wait = wait.unwrap_or_default();
        options.strict = self.strict.strict;
        options.pace = self.is_paced;
        options.overrides = self.overrides.clone();
        options.recopied = self.recopied.clone();
        options.leader_wait = wait;
        options.drain_files = self.store.default_files();
        options.excluded_topics.clone_from(&self.excluded_topics);
        options
    }

    async fn show_dry_run(
        &self,
        admin: &Admin,
        plan: &Plan,
        forecast: &Execution,
    ) -> Result<(), Problem> {
        self.show(&self.report(forecast, true))?;
        self.advise(forecast);
        if plan.is_restore() && forecast.is_complete(|_, _| true) {
            self.finish_restore(plan, &forecast.after)?;
        }
        if self.is_paced {
            let (before, after) = (&forecast.before, &forecast.after);
            show_paced_time(admin, &forecast.view, before, after, self.out).await;
        }
        Ok(())
    }

    async fn confirm(&self, forecast: &Execution) -> Result<(), Problem> {
        let report = self.report(forecast, true);
        let Some(preview) = report.preview(self.options().wait, self.out.talk_look()) else {
            return Ok(());
        };
        self.out.talk(&preview);
        self.advise(forecast);
        if self.out.confirm("Continue?").await {
            return Ok(());
        }
        Err(Problem::failure(UNCHANGED).because("the plan was not confirmed"))
    }

    fn note_backoff(&self, forecast: &Execution) {
        if self.is_paced && forecast.outcomes.iter().any(|it| *it != Outcome::NotNeeded) {
            note_backoff(Pacing::of(&forecast.view), self.out);
        }
    }

    /// Prints what the operator should know before accepting `forecast`.
    fn advise(&self, forecast: &Execution) {
        warn_about_last_resorts(&self.last_resorts, forecast, self.out);
        warn_about_unfit(forecast, self.out);
        warn_about_preview(&forecast.admissions, self.out);
        warn_about_lag(&forecast.lagging_leaders, self.out);
        self.note_backoff(forecast);
    }

    async fn execute(
        &mut self,
        admin: &Admin,
        mut executor: Executor<'_>,
        interrupt: &mut Interrupt,
    ) -> Result<Exit, Problem> {
        let out = self.out;
        let mut progress = Progress::new(out);
        let trials = &Trials::new(out);
        let notify = move |event| trials.show(event, &mut progress);
        let run = executor.run_saving(self.options(), self.store.file(), notify);
        let result = trials.race(admin, interrupt, run).await;
        let execution = executor.finish();
        let saved = self.store.save(&execution.plan);
        if let Some(scope) = &mut self.scope {
            scope.update(&execution.view);
        }
        self.warn_about(&execution);
        let mut report = self.report(&execution, false);
        report.interrupted = result.is_err();
        report.add_caveats(&execution);
        let written = saved.and(self.show(&report));
        self.explain_refusals(&execution);

        let what = match (report.is_complete, report.interrupted) {
            (true, true) => "no change is left to make, but the final check did not finish",
            (true, false) => "no change is left to make, but the final check did not pass",
            (false, _) => "the plan is incomplete",
        };
        let repeat = "run 'klamm check', then repeat this command to finish";
        let result = match result {
            Ok(Ok(())) if report.is_complete => self.finish(&execution).map(|()| Exit::Done),
            Ok(Ok(())) => {
                let scope = self.scope.as_ref();
                let is_selected =
                    |topic: &str, index| scope.is_some_and(|scope| scope.contains(topic, index));
                if leaves_only_immovable(&execution, is_selected) {
                    show_stop_check(&execution, self.out);
                }
                show_undo(&execution, &self.store, self.out);
                Ok(Exit::Failed)
            }
            Ok(Err(LeadershipError::NotAdmitted(_))) => Ok(Exit::Failed),
            Ok(Err(error)) => Err(execution_problem(what, repeat, error)),
            Err(by) => Err(Problem::interrupted(by, what).next(repeat)),
        };
        conclude(result, written, self.out)
    }

    /// Ends a run that has made all of its changes.
    fn finish(&self, execution: &Execution) -> Result<(), Problem> {
        if execution.plan.is_restore() {
            return self.finish_restore(&execution.plan, &execution.after);
        }

        show_next_commands(execution, &self.store, self.out);
        Ok(())
    }

    /// Ends a complete restore, or its dry run.
    fn finish_restore(&self, plan: &Plan, cluster: &Cluster) -> Result<(), Problem> {
        let is_strict = self.strict.strict && !self.args.dry_run;

        // A hook's restore ends no other drain. One that names the broker should point to that.
        if !plan.is_handover() || self.store.is_default() {
            verify_restore(plan, cluster, is_strict, self.out)?;
        }

        if plan.state() == State::Restored {
            self.store.discard();
        }
        Ok(())
    }

    fn explain_refusals(&self, execution: &Execution) {
        let plan = &execution.plan;
        let mut refusals = execution.admissions.clone();
        refusals.retain(Admission::has_objection);

        for refusal in &mut refusals {
            add_fallback_server(&execution.view, &[refusal.broker].into());

            // The repetition of this restore is the one that returns the broker.
            let is_own = plan.is_restore() && plan.drained().contains(&refusal.broker);
            if is_own && refusal.saved_in.is_some() {
                refusal.saved_in = self.store.name();
            }
            let last_step = (!is_own || refusal.saved_in.is_none()).then_some(REPEAT);
            self.out
                .problem(&refusal_problem(refusal, &execution.after, last_step));
        }

        let is_saved_balance =
            self.source == Source::Stored && *plan.operation() == Operation::Balance;
        if is_saved_balance && !refusals.is_empty() {
            show_new_balance(self.out);
        }
        if let Some(alternative) = self.alternative {
            self.out.commands(&alternative(execution));
        }
    }

    /// Warns about what the final view shows, beyond the report and the earlier warnings.
    fn warn_about(&self, execution: &Execution) {
        let mut missing = execution.view.unverified.clone();
        missing.retain(|new| self.warned.iter().all(|old| old.subject != new.subject));
        unverified::warn(&missing, self.out);
        warn_about_lag(&execution.lagging_leaders, self.out);
        warn_about_last_resorts(&self.last_resorts, execution, self.out);
        warn_about_unfit(execution, self.out);
        note_untested(&execution.admissions, self.out);
        // A plan file does not record which topics its drain selected.
        if let (Source::Stored, Operation::Drain(brokers)) =
            (self.source, execution.plan.operation())
            && let count @ 1.. = execution.view.leaderships(brokers).len()
        {
            self.out.warn(&format!(
                "the drained brokers may still lead {}; 'klamm drain' with this plan file moves \
                 those that the plan does not list",
                plural(count, "partition")
            ));
        }
    }

    fn report<'e>(&self, execution: &'e Execution, dry_run: bool) -> Report<'e> {
        let mut report = Report::new(execution, self.scope.as_ref(), dry_run);
        let weights = self.weights.as_ref();
        report.load = weights.map(|weights| weights.compare(&execution.before, &execution.after));
        report.add_refills(&self.drained);
        report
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
