//! The library calls of each command that gives a broker leadership, or approves a stop.
//!
//! Unlike the simulator's operator, these repeat nothing and repair nothing. No checker judges
//! them, because an override accepts the harm that a checker would report.

use std::error::Error;
use std::future::ready;
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::leadership::plan::policy::Overrides;
use klamm_client::leadership::plan::{Plan, View, plan_balance, transfer_partitions};
use klamm_client::leadership::{
    Check, CheckOptions, Drain, Election, ExecuteOptions, Execution, Executor, ReassignOptions,
    Reassigner, ReassignmentJournalFile, Roll, RollFile, RollOptions, RollPart, WaveOptions,
    WholeCluster, read_view,
};
use klamm_client::{Admin, BrokerId, ClientError, ElectionType};
use tokio::time::{Instant, sleep};

use super::{LEADER, SUCCESSOR};
use crate::cluster::Cluster;
use crate::fault::Fault;
use crate::scenario::START;
use crate::world::World;

/// `--wait`.
const WAIT: Duration = Duration::from_secs(5);
/// How long a fault precedes the command.
const FAULT_AGE: Duration = Duration::from_secs(5);
/// `--wait` of a reassignment, which includes the copy and the trial.
const LONG_WAIT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Elect,
    Drain,
    Restore,
    Transfer,
    Balance,
    Roll,
    RollWithoutDrain,
    Reassign,
    CheckStop,
}

pub(super) struct Flags {
    pub(super) strict: bool,
    pub(super) overrides: Overrides,
}

pub(super) struct Outcome {
    pub(super) exit: Exit,
    /// Whether the successor leads `t0` in the end.
    pub(super) has_elected: bool,
}

/// `Ok` stands for exit status 0.
type Exit = Result<(), Box<dyn Error>>;

/// What a command needs to run.
pub(super) struct Site<'a> {
    admin: Admin,
    file: PathBuf,
    flags: &'a Flags,
}

impl Command {
    pub(super) const ALL: [Self; 9] = [
        Self::Elect,
        Self::Drain,
        Self::Restore,
        Self::Transfer,
        Self::Balance,
        Self::Roll,
        Self::RollWithoutDrain,
        Self::Reassign,
        Self::CheckStop,
    ];
}

impl<'a> Site<'a> {
    pub(super) fn run(
        cluster: Cluster,
        fault: Option<Fault>,
        command: Command,
        flags: &'a Flags,
    ) -> Outcome {
        // The client draws its choice of servers from the thread's generator.
        fastrand::seed(0);

        let directory = crate::scratch_directory();
        let world = World::new(cluster);
        let operate = async {
            sleep(START).await;
            let _process = world.steps().spawn(&world.cluster(), u64::MAX);
            let connect = async || {
                let admin = world.connect_admin(1).await?;
                let file = directory.path().join("plan.json");
                Ok::<_, ClientError>(Self { admin, file, flags })
            };

            let drain = match command {
                Command::Restore => Some(connect().await?.drain_successor().await?),
                _ => None,
            };
            if let Some(fault) = fault {
                world.cluster().inject(fault, SUCCESSOR, Duration::MAX);
                sleep(FAULT_AGE).await;
            }
            connect().await?.execute(command, drain).await
        };

        let exit = crate::paused_runtime().block_on(async {
            tokio::select! {
                biased;
                never = world.run_unchecked() => never,
                exit = Box::pin(operate) => exit,
            }
        });

        let cluster = world.cluster();
        let mut partitions = cluster.partitions.values();
        let has_elected = partitions.any(|it| it.topic == "t0" && it.state.leader() == SUCCESSOR);
        Outcome { exit, has_elected }
    }

    async fn execute(&self, command: Command, earlier_drain: Option<Plan>) -> Exit {
        match command {
            Command::Elect => self.elect().await,
            Command::Drain => self.drain().await,
            Command::Restore => self.restore(earlier_drain.expect("a drain precedes")).await,
            Command::Transfer => self.transfer().await,
            Command::Balance => self.balance().await,
            Command::Roll => self.roll(true).await,
            Command::RollWithoutDrain => self.roll(false).await,
            Command::Reassign => self.reassign().await,
            Command::CheckStop => self.check_stop().await,
        }
    }

    async fn elect(&self) -> Exit {
        let mut options = WaveOptions::default();
        options.strict = self.flags.strict;
        options.overrides = self.flags.overrides.clone();
        options.leader_wait = Some(WAIT);

        let mut election = Election::new(&self.admin, ElectionType::Preferred);
        let is_complete = election.elect(&WholeCluster, options, drop).await?;
        require(is_complete, format!("{:?}", election.finish()))
    }

    /// Puts the successor last in `t0`, which changes no leader.
    async fn drain_successor(&self) -> Result<Plan, Box<dyn Error>> {
        Ok(self.drain_t0(SUCCESSOR, Default::default()).await?.plan)
    }

    async fn drain(&self) -> Exit {
        require_complete(&self.drain_t0(LEADER, self.options()).await?)
    }

    async fn drain_t0(
        &self,
        broker: BrokerId,
        options: ExecuteOptions,
    ) -> Result<Execution, Box<dyn Error>> {
        let view = self.read().await?;
        let mut drain = Drain::of_selected([broker].into(), |topic, _| topic == "t0");
        let mut plan = drain.plan(&self.admin, &view, None, &options).await?;
        plan.begin_apply(&view.cluster)?;

        let executor = Executor::with_view(&self.admin, plan, view, Instant::now().into_std());
        let mut executor = executor.with_drain(drain);
        executor.run(options, drop).await?;
        Ok(executor.finish())
    }

    async fn restore(&self, mut plan: Plan) -> Exit {
        let view = self.read().await?;
        plan.begin_restore(&view.cluster)?;
        self.apply(plan, view).await
    }

    async fn transfer(&self) -> Exit {
        let view = self.read().await?;
        let mut plan = transfer_partitions(&view.cluster, "t0", [0], SUCCESSOR)?;
        plan.begin_apply(&view.cluster)?;
        self.apply(plan, view).await
    }

    async fn balance(&self) -> Exit {
        let view = self.read().await?;
        let mut plan = plan_balance(&view.cluster, None, &Default::default())?.plan;
        plan.begin_apply(&view.cluster)?;
        self.apply(plan, view).await
    }

    /// Runs the half of a roll that approves the leader's stop.
    async fn roll(&self, drains: bool) -> Exit {
        let overrides = self.flags.overrides.clone();
        let mut options = RollOptions::default();
        options.part = RollPart::Before(LEADER);
        options.drain = drains;
        options.wait = WAIT;
        options.strict = self.flags.strict;
        options.expect = overrides.keys;
        options.excluded_listeners = overrides.listeners;
        options.forced_brokers = overrides.brokers;

        let mut file = RollFile::open(&self.file)?;
        let mut roll = Roll::plan(&self.admin, options, |_| true, None).await?;
        Ok(roll.run(&mut file, |_| ready(Ok(())), drop).await?)
    }

    /// Replaces the leader of `t0` with broker 3.
    async fn reassign(&self) -> Exit {
        let mut options = ReassignOptions::default();
        options.strict = self.flags.strict;
        options.overrides = self.flags.overrides.clone();
        let targets = [(("t0".into(), 0), vec![SUCCESSOR, BrokerId(3)])].into();

        let journal = ReassignmentJournalFile::open(&self.file)?;
        let mut reassigner = Reassigner::new(&self.admin, journal).await?;
        reassigner.prepare(&targets, options).await?;
        reassigner.start().await?;
        reassigner.run(LONG_WAIT, drop).await?;

        let report = reassigner.report();
        require(report.is_complete(), format!("{report:?}"))
    }

    async fn check_stop(&self) -> Exit {
        let mut options = CheckOptions::default();
        options.stop = [LEADER].into();
        options.strict = self.flags.strict;
        options.overrides = self.flags.overrides.clone();

        let outcome = Check::new(options).run(&self.admin, |_| {}).await?;
        require(outcome.passed, format!("{:?}", outcome.assessment.problems))
    }

    async fn read(&self) -> Result<View, Box<dyn Error>> {
        let view = read_view(&self.admin, Default::default()).await?;
        Ok(view.for_moves())
    }

    fn options(&self) -> ExecuteOptions {
        let mut options = ExecuteOptions::default();
        options.strict = self.flags.strict;
        options.overrides = self.flags.overrides.clone();
        options.leader_wait = Some(WAIT);
        options
    }

    async fn apply(&self, plan: Plan, view: View) -> Exit {
        let mut executor = Executor::with_view(&self.admin, plan, view, Instant::now().into_std());
        executor.run(self.options(), drop).await?;
        require_complete(&executor.finish())
    }
}

fn require_complete(execution: &Execution) -> Exit {
    let is_complete = execution.is_complete(|topic, _| topic == "t0");
    require(is_complete, format!("{:?}", execution.outcomes))
}

fn require(has_succeeded: bool, result: String) -> Exit {
    if has_succeeded {
        return Ok(());
    }
    Err(result.into())
}
