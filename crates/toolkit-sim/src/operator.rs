//! Runs a scenario's commands through the library calls that the `klamm` binary makes, and follows
//! the next steps that the binary prints.

mod check;
mod elect;
mod hooks;
mod hosts;
mod incident;
mod moves;
mod pair;
mod reassign;
mod recover;
mod responder;
mod retire;
mod rival;
mod roll;
mod simultaneous;
mod unclean;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::leadership::plan::{Expectation, Expectations, Unverified};
use klamm_client::leadership::{Admission, AdmissionStep, DrainFiles};
use klamm_client::{Admin, BrokerId};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::checker::{Check, Checker};
use crate::cluster::Cluster;
use crate::report::Milestone;
use crate::scenario::{Announcements, Command, NEW_SETTING, Reaction, Restart, Scenario};
use crate::steps::StepKind;
use crate::world::World;

/// How long the effects of a fault can outlast it: a session timeout and a restart.
const RECOVERY_TIME: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// `Ok` stands for exit status 0.
type Exit = Result<(), Box<dyn Error>>;

/// klamm was killed, and the operator will not repeat the command.
#[derive(Debug, thiserror::Error)]
#[error("klamm was killed")]
struct Killed;

pub(crate) struct Operator {
    world: World,
    scenario: Scenario,
    plan_file: PathBuf,
    /// The directory of the default files on this operator's host.
    state_directory: PathBuf,
    /// Whether a drain has no `--plan`.
    uses_default_file: bool,
    /// Whether the latest `restore ID` has found no file with the original lists.
    has_inferred_drain: Cell<bool>,
    interruptions: RefCell<Vec<u64>>,
    /// The reaction to the next kill or failure.
    reaction: Cell<Reaction>,
    /// The brokers that the latest election has left drained.
    drained: RefCell<BTreeSet<BrokerId>>,
    /// Those of them that have failed a trial.
    failed: RefCell<BTreeSet<BrokerId>>,
    /// The `--expect` flags that the operator has taken from refusals.
    expected: RefCell<Expectations>,
    /// The `--force-broker` of the next plan command.
    forced: RefCell<BTreeSet<BrokerId>>,
}

impl Operator {
    pub(crate) fn new(world: World, scenario: Scenario, plan_file: PathBuf) -> Self {
        let interruptions = scenario.interruptions.clone().into();
        if scenario.fatal_step.is_some() {
            let mut steps = world.steps();
            steps.fatal_step = scenario.fatal_step;
            steps.watch(plan_file.clone());
        }
        Self {
            reaction: scenario.reaction.into(),
            drained: RefCell::default(),
            failed: RefCell::default(),
            expected: RefCell::default(),
            forced: RefCell::default(),
            state_directory: plan_file.with_extension("state"),
            uses_default_file: false,
            has_inferred_drain: Cell::default(),
            world,
            scenario,
            plan_file,
            interruptions,
        }
    }

    pub(crate) async fn run(&self) {
        self.reach(Milestone::Access(self.scenario.cluster.access));
        if let Some(api) = self.scenario.cluster.denied {
            self.reach(Milestone::Denied(api));
        }
        self.world.checker().stop_rules.excluded_topics = self.fragile_topics();
        if let Some((id, defect)) = self.scenario.cluster.defect
            && let Some(delay) = self.scenario.cluster.defect_at
        {
            (self.world.cluster()).restart_after(delay, id, Restart::Graceful, Some(defect));
        }
        match self.scenario.rival {
            Some(rival) => {
                let plan_file = self.plan_file.with_file_name("rival.json");
                Box::pin(self.run_beside(rival, plan_file)).await;
            }
            None => Box::pin(self.run_command()).await,
        }
        self.world.cluster().end_faults();
        // After a failover, a broker can lead without having been tested.
        self.world.cluster().repair_defect();
        self.world.wait_until(Cluster::is_healthy).await;
    }

    async fn run_command(&self) {
        let start = self.scenario.start();
        self.world.wait_until(|cluster| cluster.now >= start).await;
        match self.scenario.command {
            Command::Roll(spec) => self.roll(spec).await,
            Command::DrainAndRestore => self.drain_and_restore().await,
            Command::DrainOnce => self.require("drain", self.drain_once().await),
            Command::Elect(spec) => self.elect(spec).await,
            Command::BalanceAndRestore | Command::ApplyAndRestore => {
                self.balance_and_restore().await
            }
            Command::Check { waits } => self.check_all(waits).await,
            Command::Diagnose => self.diagnose().await,
            Command::Respond => self.respond().await,
            Command::Reassign(placement) => self.reassign(placement).await,
            Command::Pair(tasks) => Box::pin(self.run_pair(tasks)).await,
            Command::SimultaneousDrains => Box::pin(self.drain_simultaneously()).await,
            Command::Hooks { defect } => Box::pin(self.run_hooks(defect)).await,
            Command::Hosts => Box::pin(self.run_hosts()).await,
            Command::Recover { to } => self.recover(to).await,
            Command::Unclean { recovers, forced } => {
                Box::pin(self.repeat_unclean(recovers, forced)).await
            }
        }
        self.world.check(Checker::end_command);
    }

    /// Runs a command that may fail under faults, but must succeed when it is repeated after them.
    /// Returns false if the operator decides to go back instead.
    async fn complete(&self, name: &str, command: impl AsyncFn(&Admin) -> Exit) -> bool {
        let mut exit = self.execute(name, &command).await;
        if was_killed(&exit) || exit.is_err() && self.has_faults() {
            if self.reaction.get() == Reaction::Continue {
                exit = self.repeat(self.execute(name, &command)).await;
            }
            if exit.is_err() && !was_killed(&exit) {
                self.repair_faults().await;
            }
            if self.turn_back().is_some() {
                return false;
            }
            if exit.is_err() {
                exit = self.execute(name, &command).await;
            }
        }
        // The rival may have begun, or the journal been lost, only during the repetition.
        let has_met_rival = self
            .world
            .check(|checker, cluster| cluster.has_overlapped_since(checker.started_at));
        // Without the journal, one run can fail at a running copy, and the next at a min ISR.
        let attempts = match self.world.cluster().has_lost_journal {
            true => 2,
            false => usize::from(has_met_rival),
        };
        for _ in 0..attempts {
            if exit.is_err() {
                self.repair_faults().await;
                exit = self.execute(name, &command).await;
            }
        }
        self.require(name, exit);
        self.world.check(Checker::end_command);
        true
    }

    /// Returns the way back that the operator prefers, unless the stopped command is to continue.
    fn turn_back(&self) -> Option<Reaction> {
        let reaction = self.reaction.take();
        if reaction == Reaction::Continue {
            return None;
        }
        self.trace("the operator goes back");
        self.reach(Milestone::Undo);
        Some(reaction)
    }

    /// Whether a fault explains the failure of the latest command.
    fn has_faults(&self) -> bool {
        self.world
            .check(|checker, cluster| cluster.was_disturbed_since(checker.started_at))
    }

    /// Runs a failed command again before any repair, as a job's retry does. The checker judges a
    /// success.
    async fn repeat(&self, run: impl Future<Output = Exit>) -> Exit {
        self.world.check(Checker::end_command);
        self.reach(Milestone::Repetition);
        sleep(RETRY_DELAY).await;
        run.await
    }

    async fn repair_faults(&self) {
        self.heal().await;
        Box::pin(self.restore_refused()).await;
        self.reach(Milestone::Continuation);
    }

    /// Returns the default files on this operator's host.
    fn drain_files(&self) -> DrainFiles {
        DrainFiles::new(self.state_directory.clone())
    }

    /// Lets the operator read the plan that the command has shown.
    async fn prompt(&self) {
        if !self.scenario.prompt.is_zero() {
            // A fault at this step begins after the command's last read.
            sleep(self.scenario.prompt / 2).await;
            self.world.take_step(StepKind::Prompt, None);
            sleep(self.scenario.prompt / 2).await;
        }
    }

    /// Runs a command with a new client, and repeats it after each interruption, unless the
    /// operator is to go back.
    async fn execute(&self, name: &str, command: impl AsyncFn(&Admin) -> Exit) -> Exit {
        self.world
            .check(|checker, cluster| checker.started_at = cluster.now);
        loop {
            let prompt = if self.world.checker().is_rival {
                "rival$"
            } else {
                "$"
            };
            self.trace(format_args!("{prompt} klamm {name}"));
            let expected = self.expected.borrow().clone();
            let interrupted = self.schedule_interruption();
            self.world.check(Checker::begin_process);
            let exit = tokio::select! {
                biased;
                _ = interrupted => None,
                exit = Box::pin(async { command(&self.connect().await?).await }) => Some(exit),
            };
            if let Some(Ok(())) = exit {
                self.world.check(Checker::check_no_rejecting_leader);
                self.world.check(Checker::check_commits);
            }
            if exit.is_some() {
                self.world.check(Checker::check_orders);
            }
            self.world.checker().running_since = None;
            self.world.end_process();
            if let Some(exit) = exit {
                match &exit {
                    Ok(()) => self.trace("klamm succeeds"),
                    Err(error) => self.trace(format_args!("klamm fails: {error}")),
                }
                if exit.is_err() && *self.expected.borrow() != expected {
                    self.trace("the operator adds the printed --expect");
                    self.world.check(Checker::end_command);
                    continue;
                }
                return exit;
            }
            self.interruptions.borrow_mut().pop();
            self.trace("klamm is killed");
            self.reach(Milestone::Interruption);
            self.world
                .check(|checker, cluster| checker.kills.record_kill(cluster.now));
            self.note_killed_reassignment();
            let pause = self.world.cluster().rng.u64(100..10_000);
            sleep(Duration::from_millis(pause)).await;
            if self.reaction.get() != Reaction::Continue {
                return Err(Killed.into());
            }
        }
    }

    fn schedule_interruption(&self) -> oneshot::Receiver<()> {
        let cluster = self.world.cluster();
        let served = cluster.report.requests;
        let count = self
            .interruptions
            .borrow()
            .last()
            .map_or(u64::MAX, |more| served + more);
        self.world.steps().spawn(&cluster, count)
    }

    async fn connect(&self) -> Result<Admin, klamm_client::ClientError> {
        self.world.connect_admin(self.scenario.scale).await
    }

    /// Judges the last command, and waits for the last effects of the faults and of the rival.
    async fn end_faults(&self) {
        self.world.check(Checker::end_command);
        self.interruptions.take();
        self.world.cluster().end_faults();
        self.world.cluster().is_rival_recalled = true;
        sleep(RECOVERY_TIME).await;
        self.world
            .wait_until(|it| !it.has_overlapped_since(it.now))
            .await;
    }

    async fn heal(&self) {
        self.world.check(|checker, cluster| {
            checker.end_command(cluster);
            cluster.repair_defect();
            cluster.dirs.other_bytes = 0;
            if let Some(disks) = &mut cluster.spec.disks {
                disks.announcements = Announcements::Honoured;
            }
        });
        self.end_faults().await;
        self.world.wait_until(Cluster::is_healthy).await;
    }

    fn require(&self, name: &str, exit: Exit) {
        self.reach(Milestone::Checked(Check::Progress));
        if let Err(error) = exit {
            let detail = format!("'{name}' failed: {error}");
            self.world
                .check(|checker, cluster| checker.fail(cluster, Check::Progress, detail));
        }
    }

    /// The topics that cannot spare a replica, and so need `--exclude-topic`.
    fn fragile_topics(&self) -> BTreeSet<String> {
        let topics = self.scenario.cluster.topics.iter();
        topics
            .filter(|it| it.min_isr == it.replication_factor)
            .map(|it| it.name.clone())
            .collect()
    }

    fn excluded_topics(&self) -> BTreeSet<String> {
        self.world.checker().stop_rules.excluded_topics.clone()
    }

    fn note_unverified(&self, items: &[Unverified]) {
        self.world
            .check(|checker, cluster| checker.note_unverified(cluster, items));
        self.world
            .check(|checker, cluster| checker.check_idle_notes(cluster, items));
    }

    fn trace_note(&self, admission: &Admission) {
        if let Some(note) = admission.note() {
            self.trace(format_args!("note: {note}"));
        }
    }

    fn note_admissions(&self, admissions: &[Admission]) {
        for admission in admissions {
            self.trace(admission);
            for gap in &admission.gaps {
                self.trace(format_args!(
                    "broker {} lacks records of {}",
                    gap.broker,
                    gap.name()
                ));
            }
            self.trace_note(admission);
            self.world.checker().note_admission(admission);
            self.world
                .check(|checker, cluster| checker.note_refusal(cluster, admission));
            self.world
                .check(|checker, cluster| checker.check_admission(cluster, admission));
            self.world
                .check(|checker, cluster| checker.check_idle_admission(cluster, admission));
            self.reach(Milestone::Admission(admission.result.name()));
        }
    }

    /// Accepts the lower limit of a broker that an unfinished roll has not restarted.
    fn expect_lower_limits(&self, admissions: &[Admission]) {
        let has_lower_limit = |admission: &Admission| {
            admission.step == Some(AdmissionStep::Settings)
                && self.world.cluster().has_lower_limit(admission.broker)
        };
        if admissions.iter().any(has_lower_limit) {
            let key = Expectation::Key(NEW_SETTING.0.into());
            self.expected.replace([key].into_iter().collect());
        }
    }

    fn trace(&self, event: impl Display) {
        self.world.cluster().trace(event);
    }

    fn reach(&self, milestone: Milestone) {
        self.world.cluster().reach(milestone);
    }
}

fn was_killed(exit: &Exit) -> bool {
    exit.as_ref().is_err_and(|error| error.is::<Killed>())
}
