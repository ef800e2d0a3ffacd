//! The plan commands, as an operator or a unit starts them. Each is one [`PlanRun`].
//!
//! The checker learns what a command has printed. The callers check whether it has reached its goal.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_client::leadership::plan::LoadUnit;
use klamm_client::leadership::{
    Activity, BalanceRequest, BalanceWeight, DrainFile, DrainRequest, Execution, Notice,
    PlanOptions, PlanReport, PlanRequest, PlanRun, PlanRunError, PlanStore,
};
use klamm_client::{Admin, BrokerId};

use crate::checker::Checker;
use crate::operator::Operator;
use crate::units;

/// The `--wait` of an operator's restore.
const RESTORE_WAIT: Duration = Duration::from_secs(60);

/// An error means that the command has changed nothing.
type CommandResult = Result<PlanReport, PlanRunError>;

impl Operator {
    /// `drain`, which uses the default file unless it gets a `file`.
    pub(in crate::operator) async fn drain_command(
        &self,
        admin: &Admin,
        brokers: &BTreeSet<BrokerId>,
        file: Option<&Path>,
    ) -> CommandResult {
        let mut request = DrainRequest::new(brokers.clone());
        request.topics.excluded.extend(self.unreplicated_topics());
        request.file = file.map(Path::to_owned);
        self.run_plan(admin, PlanRequest::Drain(request), self.plan_options())
            .await
    }

    /// `restore`, with `--recopied`.
    pub(in crate::operator) async fn restore_command(
        &self,
        admin: &Admin,
        source: DrainFile,
        recopied: BTreeSet<BrokerId>,
    ) -> CommandResult {
        let mut options = self.plan_options();
        options.wait = Some(RESTORE_WAIT);
        options.recopied = recopied;
        self.run_plan(admin, PlanRequest::Restore(source), options)
            .await
    }

    /// `balance`, with `--weight bytes` if the scenario has a sample.
    pub(in crate::operator) async fn balance_command(
        &self,
        admin: &Admin,
        file: Option<&Path>,
    ) -> CommandResult {
        let mut request = BalanceRequest::default();
        if let Some(sample) = self.scenario.sample {
            let unit = LoadUnit::Bytes;
            request.weight = BalanceWeight::Traffic { unit, sample };
        }
        request.file = file.map(Path::to_owned);
        self.run_plan(admin, PlanRequest::Balance(request), self.plan_options())
            .await
    }

    /// The command of the drain unit.
    pub(in crate::operator) async fn drain_hook(
        &self,
        admin: &Admin,
        broker: BrokerId,
    ) -> CommandResult {
        // systemd creates the unit's state directory.
        std::fs::create_dir_all(&self.state_directory).expect("the scratch directory is writable");

        let (request, options) = units::drain(broker, self.hook_file(), units::DEADLINE);
        self.run_plan(admin, request, options).await
    }

    /// The command of the restore unit, which starts only if its [file](Self::hook_file) exists.
    pub(in crate::operator) async fn restore_hook(&self, admin: &Admin) -> CommandResult {
        let (request, options) = units::restore(self.hook_file());
        self.run_plan(admin, request, options).await
    }

    pub(in crate::operator) fn hook_file(&self) -> PathBuf {
        self.state_directory.join("kafka.json")
    }

    /// Returns the flags that the scenario and the earlier refusals give the next command.
    pub(super) fn plan_options(&self) -> PlanOptions {
        let mut options = PlanOptions::default();
        options.pace = self.scenario.pace;
        options.strict = self.scenario.strict;
        options.batch_size = self.scenario.batch_size;
        options.overrides.keys = self.expected.borrow().clone();
        options.overrides.brokers = self.forced.take();
        options
    }

    pub(super) async fn run_plan(
        &self,
        admin: &Admin,
        request: PlanRequest,
        options: PlanOptions,
    ) -> CommandResult {
        let has_prompt = !self.scenario.prompt.is_zero() && request.deadline().is_none();
        let mut store = PlanStore::new(self.drain_files());
        let notify = |notice: Notice<'_>| self.note(notice);

        let mut run = PlanRun::prepare(admin, request, &mut store, options, notify).await?;
        if has_prompt && !run.forecast(notify).await?.was_restored {
            self.prompt().await;
        }

        let report = run.execute(notify).await?;
        if !report.was_restored {
            self.note_execution(&report.execution);
        }
        Ok(report)
    }

    fn note(&self, notice: Notice<'_>) {
        match notice {
            Notice::Observed(view) => self.note_unverified(&view.unverified),
            Notice::ClosedStale(doubts) => self.note_unverified(doubts),
            Notice::Began(Activity::Sampling { .. }) => self.trace("the sample begins"),
            Notice::Sampled(sample) => {
                self.trace("the sample ends");
                self.world
                    .check(|checker, cluster| checker.check_sample(cluster, sample));
            }
            Notice::Balanced(balance) if self.scenario.sample.is_some() => {
                self.world
                    .check(|checker, cluster| checker.check_gain(cluster, &balance.plan));
            }
            _ => {}
        }
    }

    fn note_execution(&self, execution: &Execution) {
        self.note_unverified(&execution.view.unverified);
        self.note_admissions(&execution.admissions);
        self.expect_lower_limits(&execution.admissions);

        let is_drain = !execution.plan.is_restore() && !execution.plan.drained().is_empty();
        for admission in execution.admissions.iter().filter(|_| !is_drain) {
            self.world
                .check(|checker, cluster| checker.check_compared_first(cluster, admission));
        }
        self.world.check(Checker::check_taken_back);
    }
}
