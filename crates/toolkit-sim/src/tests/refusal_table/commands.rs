//! The library calls of each command that gives a broker leadership, or approves a stop.
//!
//! Unlike the simulator's operator, these repeat nothing and repair nothing. No checker judges
//! them, because an override accepts the harm that a checker would report.

use std::collections::BTreeMap;
use std::error::Error;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_client::leadership::plan::policy::Overrides;
use klamm_client::leadership::plan::{Cluster, Plan, ReassignmentJournal, RollPlan, plan_balance};
use klamm_client::leadership::{
    BalanceRequest, Check, CheckOptions, DrainFile, DrainFiles, DrainRequest, Election, PlanFile,
    PlanOptions, PlanRequest, PlanRun, PlanStore, ReassignOptions, Reassigner,
    ReassignmentJournalFile, Roll, RollFile, RollOptions, RollPart, Selection, TopicFilter,
    TransferRequest, WaveOptions, WholeCluster, read_view,
};
use klamm_client::{Admin, BrokerId, ClientError, ElectionType, TopicPartition};
use tokio::time::sleep;

use super::evidence::Evidence;
use super::reaction::Record;
use super::{BYSTANDER, LEADER, SUCCESSOR};
use crate::scenario::START;
use crate::world::World;

/// `--topic`.
const SELECTED: [&str; 3] = ["refused", "other", "kept"];
/// `--exclude-topic`, for the commands that [get it](Command::excludes_topic).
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

    /// Whether the command gets `--exclude-topic`. A restore, a transfer and `apply` have no such flag.
    pub(super) fn excludes_topic(self) -> bool {
        use Command::{Apply, CheckStop, Reassign, Restore, Transfer};
        !matches!(self, Restore | Transfer | Apply | Reassign | CheckStop)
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
            Command::Restore => self.run_plan(self.drain(&[SUCCESSOR, BYSTANDER])).await,
            // A dry run would find the evidence, so this stands for one that has preceded it.
            Command::Apply => {
                let view = read_view(&self.admin, Default::default()).await?;
                let mut cluster = view.for_moves().cluster;
                cluster.topics.retain(|name, _| SELECTED.contains(&&**name));

                let plan = plan_balance(&cluster, None, &Default::default())?.plan;
                Ok(PlanFile::open(self.file())?.save(&plan)?)
            }
            _ => Ok(()),
        }
    }

    async fn execute(&self, command: Command) -> Exit {
        match command {
            Command::Elect => self.elect().await,
            Command::Drain => self.run_plan(self.drain(&[LEADER])).await,
            Command::Restore => {
                let source = DrainFile::Named(self.file());
                self.run_plan(PlanRequest::Restore(source)).await
            }
            Command::Transfer => self.run_plan(self.transfer()).await,
            Command::Balance => self.run_plan(self.balance()).await,
            Command::Apply => self.run_plan(PlanRequest::Apply(self.file())).await,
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

    fn drain(&self, brokers: &[BrokerId]) -> PlanRequest {
        let mut request = DrainRequest::new(brokers.iter().copied());
        request.topics = selected_topics();
        request.file = Some(self.file());
        PlanRequest::Drain(request)
    }

    fn transfer(&self) -> PlanRequest {
        let mut request = TransferRequest::new("refused", SUCCESSOR);
        request.file = Some(self.file());
        PlanRequest::Transfer(request)
    }

    fn balance(&self) -> PlanRequest {
        let mut request = BalanceRequest::default();
        request.topics = selected_topics();
        request.file = Some(self.file());
        PlanRequest::Balance(request)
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
            reassigner.abandon(&mut error).await?;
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

    async fn run_plan(&self, request: PlanRequest) -> Exit {
        let mut options = PlanOptions::default();
        options.dry_run = self.flags.is_dry_run;
        options.strict = self.flags.strict;
        options.overrides = self.flags.overrides.clone();
        options.wait = Some(WAIT);

        let mut store = PlanStore::new(self.drain_files());
        let mut run = PlanRun::prepare(&self.admin, request, &mut store, options, |_| {}).await?;
        let report = run.execute(|_| {}).await?;

        let outcomes = format!("{:?}", report.execution.outcomes);
        let result = report.into_result().map(drop);
        result.map_err(|failure| format!("{failure}: {outcomes}").into())
    }

    fn file(&self) -> PathBuf {
        self.directory.join("own.json")
    }

    fn drain_files(&self) -> DrainFiles {
        DrainFiles::new(self.directory.to_owned())
    }
}

fn selected_topics() -> TopicFilter {
    TopicFilter {
        included: SELECTED.map(str::to_owned).into(),
        excluded: vec![EXCLUDED.to_owned()],
    }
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
