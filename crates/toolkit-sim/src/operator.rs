//! Runs a scenario's commands through the library calls that the `klamm` binary makes, and follows
//! the next steps that the binary prints.

mod check;
mod elect;
mod moves;
mod recover;
mod roll;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::leadership::Admission;
use klamm_client::leadership::plan::Unverified;
use klamm_client::{Admin, Bootstrap, ClientConfig};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::checker::{Check, Checker};
use crate::cluster::Cluster;
use crate::network::bootstrap_servers;
use crate::report::Milestone;
use crate::scenario::{Command, Scenario};
use crate::world::World;

/// How long the effects of a fault can outlast it: a session timeout and a restart.
const RECOVERY_TIME: Duration = Duration::from_secs(20);

/// `Ok` stands for exit status 0.
type Exit = Result<(), Box<dyn Error>>;

pub(crate) struct Operator {
    world: World,
    scenario: Scenario,
    plan_file: PathBuf,
    interruptions: RefCell<Vec<u64>>,
}

impl Operator {
    pub(crate) fn new(world: World, scenario: Scenario, plan_file: PathBuf) -> Self {
        let interruptions = scenario.interruptions.clone().into();
        Self {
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
        self.world.lock().checker.stop_rules.excluded_topics = self.fragile_topics();
        let start = self.scenario.command.start();
        self.world.wait_until(|cluster| cluster.now >= start).await;
        match self.scenario.command {
            Command::Roll(spec) => self.roll(spec).await,
            Command::DrainAndRestore => self.drain_and_restore().await,
            Command::Elect(spec) => self.elect(spec).await,
            Command::BalanceAndRestore => self.balance_and_restore().await,
            Command::Check => self.check_all().await,
            Command::Recover => self.recover().await,
        }
        self.world.check(Checker::end_command);
        self.world.lock().cluster.end_faults();
        self.world.wait_until(Cluster::is_healthy).await;
    }

    /// Runs a command that may fail under faults, but must succeed when it is repeated after them.
    async fn complete(&self, name: &str, command: impl AsyncFn(&Admin) -> Exit) {
        let mut exit = self.execute(name, &command).await;
        if exit.is_err() && self.repair_faults().await {
            exit = self.execute(name, &command).await;
        }
        self.require(name, exit);
        self.world.check(Checker::end_command);
    }

    /// Prepares the repetition of a failed command. Returns false if no fault explains the failure.
    async fn repair_faults(&self) -> bool {
        let has_faults = self
            .world
            .check(|checker, cluster| cluster.was_disturbed_since(checker.started_at));
        if has_faults {
            self.heal().await;
            self.reach(Milestone::Continuation);
        }
        has_faults
    }

    /// Runs a command with a new client, and repeats it after each interruption.
    async fn execute(&self, name: &str, command: impl AsyncFn(&Admin) -> Exit) -> Exit {
        self.world
            .check(|checker, cluster| checker.started_at = cluster.now);
        loop {
            self.trace(format_args!("$ klamm {name}"));
            let interrupted = self.schedule_interruption();
            self.world
                .check(|checker, cluster| checker.running_since = Some(cluster.now));
            let exit = tokio::select! {
                biased;
                _ = interrupted => None,
                exit = Box::pin(async { command(&self.connect().await?).await }) => Some(exit),
            };
            self.world.lock().checker.running_since = None;
            if let Some(exit) = exit {
                match &exit {
                    Ok(()) => self.trace("klamm succeeds"),
                    Err(error) => self.trace(format_args!("klamm fails: {error}")),
                }
                return exit;
            }
            self.interruptions.borrow_mut().pop();
            self.trace("klamm is killed");
            self.reach(Milestone::Interruption);
            let pause = self.world.lock().cluster.rng.u64(100..10_000);
            sleep(Duration::from_millis(pause)).await;
        }
    }

    fn schedule_interruption(&self) -> oneshot::Receiver<()> {
        let ((sender, receiver), mut state) = (oneshot::channel(), self.world.lock());
        let served = state.cluster.report.requests;
        let count = self
            .interruptions
            .borrow()
            .last()
            .map_or(u64::MAX, |more| served + more);
        state.interruption = Some((count, sender));
        receiver
    }

    /// Connects with the binary's default timeouts.
    async fn connect(&self) -> Result<Admin, klamm_client::ClientError> {
        let servers = bootstrap_servers(&self.world.lock().cluster);
        let mut config = ClientConfig::new(Bootstrap::Brokers(servers));
        config.default_api_timeout = Duration::from_secs(30);
        config.request_timeout = Duration::from_secs(15);
        let admin = Admin::connect_with(config, Arc::new(self.world.clone())).await?;
        Ok(admin.simulating_scale(self.scenario.scale))
    }

    /// Judges the last command, and waits until the faults have had their last effect.
    async fn end_faults(&self) {
        self.world.check(Checker::end_command);
        self.interruptions.take();
        self.world.lock().cluster.end_faults();
        sleep(RECOVERY_TIME).await;
    }

    async fn heal(&self) {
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
        self.world.lock().checker.stop_rules.excluded_topics.clone()
    }

    fn note_unverified(&self, items: &[Unverified]) {
        self.world
            .check(|checker, cluster| checker.note_unverified(cluster, items));
    }

    fn note_admissions(&self, admissions: &[Admission]) {
        for admission in admissions {
            self.trace(admission);
            self.world
                .check(|checker, cluster| checker.check_admission(cluster, admission));
            self.reach(Milestone::Admission(admission.result.name()));
        }
    }

    fn trace(&self, event: impl Display) {
        self.world.lock().cluster.trace(event);
    }

    fn reach(&self, milestone: Milestone) {
        self.world.lock().cluster.reach(milestone);
    }
}
