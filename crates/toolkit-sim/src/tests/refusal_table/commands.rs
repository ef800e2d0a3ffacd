//! The library calls of each command that gives a broker leadership, or approves a stop.
//!
//! Unlike the simulator's operator, these repeat nothing and repair nothing. No checker judges
//! them, because an override accepts the harm that a checker would report.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_client::leadership::plan::policy::Overrides;
use klamm_client::leadership::plan::{
    BalanceOptions, Cluster, Plan, ReassignmentJournal, RollPlan, View, plan_balance,
    transfer_partitions,
};
use klamm_client::leadership::{
    Check, CheckOptions, Drain, DrainFiles, Election, ExecuteOptions, Executor, PlanFile,
    ReassignOptions, Reassigner, ReassignmentJournalFile, Roll, RollFile, RollOptions, RollPart,
    Selection, WaveOptions, WholeCluster, find_unfit, read_view,
};
use klamm_client::{Admin, BrokerId, ClientError, ElectionType, TopicPartition};
use tokio::time::{Instant, sleep};

use super::evidence::Evidence;
use super::reaction::Record;
use super::{BYSTANDER, LEADER, SUCCESSOR};
use crate::scenario::START;
use crate::world::World;

/// `--topic`.
const SELECTED: [&str; 3] = ["refused", "other", "kept"];
/// `--exclude-topic`, which a reassignment and a check do not get.
const EXCLUDED: &str = "excluded";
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
    /// Restores a drain of brokers 1 and 3.
    Restore,
    Transfer,
    Balance,
    /// Applies a balance that was planned without the evidence.
    Apply,
    Roll,
    RollWithoutDrain,
    Reassign,
    CheckStop,
}

#[derive(Default)]
pub(super) struct Flags {
    pub(super) strict: bool,
    pub(super) is_dry_run: bool,
    pub(super) overrides: Overrides,
}

pub(super) struct Outcome {
    pub(super) exit: Exit,
    pub(super) is_dry_run: bool,
    pub(super) before: Topics,
    pub(super) after: Topics,
    /// The evidence against the successor in any file.
    pub(super) recorded: Option<Record>,
    pub(super) trace: Vec<String>,
}

/// The only partition of each topic.
pub(super) type Topics = BTreeMap<String, Placement>;

#[derive(PartialEq, Eq)]
pub(super) struct Placement {
    pub(super) leader: BrokerId,
    pub(super) replicas: Vec<BrokerId>,
}

/// `Ok` stands for exit status 0.
type Exit = Result<(), Box<dyn Error>>;

/// What a command needs to run.
pub(super) struct Site<'a> {
    admin: Admin,
    /// The directory of the default files, which also has the command's own.
    directory: &'a Path,
    flags: &'a Flags,
}

struct SelectedTopics;

impl Command {
    pub(super) const ALL: [Self; 10] = [
        Self::Elect,
        Self::Drain,
        Self::Restore,
        Self::Transfer,
        Self::Balance,
        Self::Apply,
        Self::Roll,
        Self::RollWithoutDrain,
        Self::Reassign,
        Self::CheckStop,
    ];

    pub(super) fn only_approves_stop(self) -> bool {
        matches!(self, Self::CheckStop | Self::RollWithoutDrain)
    }

    /// Whether the command also gives broker 3 a leader.
    pub(super) fn has_other_move(self) -> bool {
        !self.only_approves_stop() && !matches!(self, Self::Transfer | Self::Reassign)
    }
}

impl Selection for SelectedTopics {
    fn partitions(&self, cluster: &Cluster, election: ElectionType) -> Vec<TopicPartition> {
        let mut partitions = WholeCluster.partitions(cluster, election);
        partitions.retain(|name| SELECTED.contains(&&*name.topic));
        partitions
    }
}

impl<'a> Site<'a> {
    pub(super) fn run(evidence: Evidence, command: Command, flags: &Flags) -> Outcome {
        // The client draws its choice of servers from the thread's generator.
        fastrand::seed(0);

        let scratch = crate::scratch_directory();
        let directory = scratch.path();
        let world = World::new(evidence.boot());
        let operate = async {
            sleep(START).await;
            let _process = world.steps().spawn(&world.cluster(), u64::MAX);

            let no_flags = Flags::default();
            let site = Site::connect(&world, directory, &no_flags).await;
            let prepared = site.expect("no fault has begun").prepare(command).await;
            prepared.expect("no fault has begun");
            if let Some(fault) = evidence.fault() {
                world.cluster().inject(fault, SUCCESSOR, Duration::MAX);
            }
            sleep(FAULT_AGE).await;

            let before = read_topics(&world);
            let execute = async {
                Site::connect(&world, directory, flags)
                    .await?
                    .execute(command)
                    .await
            };
            (before, execute.await)
        };

        let (before, exit) = crate::paused_runtime().block_on(async {
            tokio::select! {
                biased;
                never = world.run_unchecked() => never,
                result = Box::pin(operate) => result,
            }
        });

        let after = read_topics(&world);
        Outcome {
            exit,
            is_dry_run: flags.is_dry_run,
            before,
            after,
            recorded: read_record(directory),
            trace: std::mem::take(&mut world.cluster().report.trace),
        }
    }

    async fn connect(
        world: &World,
        directory: &'a Path,
        flags: &'a Flags,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            admin: world.connect_admin(1).await?,
            directory,
            flags,
        })
    }

    /// Saves the plan that `command` reads, if it reads one.
    async fn prepare(&self, command: Command) -> Exit {
        match command {
            // These brokers are preferred but do not lead, so the drain changes no leader.
            Command::Restore => self.drain([SUCCESSOR, BYSTANDER].into()).await,
            Command::Apply => {
                let cluster = selected(&self.read().await?);
                let plan = plan_balance(&cluster, None, &Default::default())?.plan;
                Ok(PlanFile::open(self.file())?.save(&plan)?)
            }
            _ => Ok(()),
        }
    }

    async fn execute(&self, command: Command) -> Exit {
        match command {
            Command::Elect => self.elect().await,
            Command::Drain => self.drain([LEADER].into()).await,
            Command::Restore => self.restore().await,
            Command::Transfer => self.transfer().await,
            Command::Balance => self.balance().await,
            Command::Apply => self.apply().await,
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
        options.excluded_topics = vec![EXCLUDED.to_owned()];
        options.drain_files = self.drain_files();

        let mut election = Election::new(&self.admin, ElectionType::Preferred);
        if self.flags.is_dry_run {
            let selected = election.select(&SelectedTopics, &options, drop).await?;
            let view = election.read_view().await?;
            let comparison = election.compare_leaders(&view, &selected.partitions, &options);
            comparison.await;
            return Ok(());
        }

        let is_complete = election.elect(&SelectedTopics, options, drop).await?;
        require(is_complete, format!("{:?}", election.finish()))
    }

    async fn drain(&self, brokers: BTreeSet<BrokerId>) -> Exit {
        let view = self.read().await?;
        let mut drain = Drain::of_selected(brokers, |topic, _| SELECTED.contains(&topic));
        let mut plan = drain
            .plan(&self.admin, &view, None, &self.options())
            .await?;
        plan.begin_apply(&view.cluster)?;
        self.run_plan(self.executor(plan, view).with_drain(drain))
            .await
    }

    async fn restore(&self) -> Exit {
        let view = self.read().await?;
        let mut plan = self.stored_plan()?;
        plan.begin_restore(&view.cluster)?;
        self.run_plan(self.executor(plan, view)).await
    }

    async fn transfer(&self) -> Exit {
        let view = self.read().await?;
        let mut plan = transfer_partitions(&view.cluster, "refused", [0], SUCCESSOR)?;
        plan.begin_apply(&view.cluster)?;
        self.run_plan(self.executor(plan, view)).await
    }

    async fn balance(&self) -> Exit {
        let view = self.read().await?;
        let mut cluster = selected(&view);
        let is_selected = |topic: &str, _: &_| SELECTED.contains(&topic);
        for result in find_unfit(&self.admin, &view, &self.options(), is_selected).await {
            cluster.unfit.add(&result.unfit);
        }

        let mut options = BalanceOptions::default();
        options.keep_drains(&view.cluster, false);
        let mut plan = plan_balance(&cluster, None, &options)?.plan;
        plan.begin_apply(&view.cluster)?;
        self.run_plan(self.executor(plan, view)).await
    }

    async fn apply(&self) -> Exit {
        let view = self.read().await?;
        let mut plan = self.stored_plan()?;
        plan.require_kept_drains(&view.cluster)?;
        plan.begin_apply(&view.cluster)?;
        self.run_plan(self.executor(plan, view).saved()).await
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
        options.drain_files = self.drain_files();

        let mut file = RollFile::open(self.file())?;
        let mut roll = Roll::plan(&self.admin, options, |topic| topic != EXCLUDED, None).await?;
        if self.flags.is_dry_run {
            roll.compare_leaders().await;
            return Ok(());
        }
        Ok(roll.run(&mut file, |_| ready(Ok(())), drop).await?)
    }

    /// Replaces the leader of `refused` with broker 3.
    async fn reassign(&self) -> Exit {
        let mut options = ReassignOptions::default();
        options.strict = self.flags.strict;
        options.overrides = self.flags.overrides.clone();
        options.drain_files = self.drain_files();
        let targets = [(("refused".into(), 0), vec![SUCCESSOR, BYSTANDER])].into();

        let journal = ReassignmentJournalFile::open(self.file())?;
        let mut reassigner = Reassigner::new(&self.admin, journal).await?;
        let prepared = reassigner.prepare(&targets, options).await;
        if self.flags.is_dry_run {
            return Ok(prepared?);
        }
        if let Err(mut error) = prepared {
            reassigner.demote_refused(&mut error).await;
            return Err(error.into());
        }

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
        options.drain_files = self.drain_files();

        let outcome = Check::new(options).run(&self.admin, |_| {}).await?;
        require(outcome.passed, format!("{:?}", outcome.assessment.problems))
    }

    fn executor(&self, plan: Plan, view: View) -> Executor<'_> {
        Executor::with_view(&self.admin, plan, view, Instant::now().into_std())
    }

    async fn run_plan(&self, mut executor: Executor<'_>) -> Exit {
        if self.flags.is_dry_run {
            executor.compare_leaders(&self.options()).await;
            return Ok(());
        }

        let mut file = PlanFile::open(self.file())?;
        let run = executor.run_saving(self.options(), Some(&mut file), drop);
        let result = run.await;
        let execution = executor.finish();
        file.save(&execution.plan)?;
        result?;

        let is_complete = execution.is_complete(|topic, _| SELECTED.contains(&topic));
        require(is_complete, format!("{:?}", execution.outcomes))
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
        options.excluded_topics = vec![EXCLUDED.to_owned()];
        options.drain_files = self.drain_files();
        options
    }

    fn stored_plan(&self) -> Result<Plan, Box<dyn Error>> {
        let file = PlanFile::open(self.file())?;
        Ok(file.plan().ok_or("no plan was saved")?.clone())
    }

    fn file(&self) -> PathBuf {
        self.directory.join("own.json")
    }

    fn drain_files(&self) -> DrainFiles {
        DrainFiles::new(self.directory.to_owned())
    }
}

/// Returns the cluster with only the selected topics.
fn selected(view: &View) -> Cluster {
    let mut cluster = view.cluster.clone();
    cluster.topics.retain(|name, _| SELECTED.contains(&&**name));
    cluster
}

fn read_topics(world: &World) -> Topics {
    let mut topics = Topics::new();
    for partition in world.cluster().partitions.values() {
        let placement = Placement {
            leader: partition.state.leader(),
            replicas: partition.state.replicas().to_vec(),
        };
        topics.insert(partition.topic.clone(), placement);
    }
    topics
}

fn read_record(directory: &Path) -> Option<Record> {
    let entries = std::fs::read_dir(directory).expect("the directory exists");
    entries.flatten().find_map(|entry| {
        let text = std::fs::read_to_string(entry.path()).ok()?;
        let (refusals, has_failed) = if let Ok(plan) = Plan::from_json(&text) {
            (
                plan.refusals().clone(),
                plan.failed_leaders().contains(&SUCCESSOR),
            )
        } else if let Ok(plan) = RollPlan::from_json(&text) {
            (plan.refusals, false)
        } else {
            (ReassignmentJournal::from_json(&text).ok()?.refusals, false)
        };

        let compaction = refusals
            .may_be_compacted(SUCCESSOR)
            .then_some(Record::Compaction);
        compaction.or(has_failed.then_some(Record::FailedTrial))
    })
}

fn require(has_succeeded: bool, result: String) -> Exit {
    if has_succeeded {
        return Ok(());
    }
    Err(result.into())
}
