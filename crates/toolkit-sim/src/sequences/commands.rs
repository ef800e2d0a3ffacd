//! Makes the library calls of each command, with the flags of the manual and of the shipped units.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_client::leadership::plan::ReassignmentGoal;
use klamm_client::leadership::{
    Admission, BalanceRequest, DrainFile, DrainFiles, DrainRequest, Election, Notice, PlanFile,
    PlanOptions, PlanRequest, PlanRun, PlanStore, ReassignOptions, Reassigner,
    ReassignmentJournalFile, Roll, RollFile, RollOptions, StopCause, TransferRequest, WaveOptions,
    WholeCluster, read_view,
};
use klamm_client::{Admin, BrokerId, ElectionType};
use tokio::time::{sleep, timeout};

use super::model::{ProcessId, SharedModel, Transcript};
use super::script::{Change, Command, File, Placement};
use crate::checker::Targets;
use crate::cluster::Cluster;
use crate::scenario::{Host, Restart};
use crate::units;
use crate::world::World;

/// `--wait`. It outlasts a restart.
const WAIT: Duration = Duration::from_secs(60);
/// The `--wait` of a reassignment, which also covers its copies.
const COPY_WAIT: Duration = Duration::from_secs(300);
/// The `--settle` of a roll.
const SETTLE: Duration = Duration::from_secs(2);

/// `Ok` stands for exit status 0.
type Exit = Result<(), Box<dyn Error>>;

/// The last file that each host has generated.
pub(super) type ReassignmentFiles = RefCell<BTreeMap<Host, ReassignmentFile>>;

#[derive(Clone)]
pub(super) struct ReassignmentFile {
    placement: Placement,
    targets: Targets,
    /// The rollback file, which the first run saves.
    originals: Targets,
    is_finished: bool,
}

/// A command, and the files of its host.
pub(super) struct Invocation<'a> {
    host: Host,
    command: Command,
    home: PathBuf,
    reassignment_files: &'a ReassignmentFiles,
    transcript: RefCell<Transcript>,
}

/// A running process of klamm.
struct Process<'a> {
    invocation: &'a Invocation<'a>,
    admin: Admin,
    world: &'a World,
    model: &'a SharedModel,
    id: ProcessId,
}

impl<'a> Invocation<'a> {
    pub(super) fn new(
        host: Host,
        command: Command,
        home: PathBuf,
        reassignment_files: &'a ReassignmentFiles,
    ) -> Self {
        Self {
            host,
            command,
            home,
            reassignment_files,
            transcript: RefCell::default(),
        }
    }

    /// Whether the host has the file that the command is to read.
    pub(super) fn has_input(&self) -> bool {
        match self.command {
            Command::Restore(broker, File::Named) => self.named_file(broker).exists(),
            Command::RestoreHook(_) => self.hook_file().exists(),
            Command::Execute(Placement::Rollback) => {
                let files = self.reassignment_files.borrow();
                let file = files.get(&self.host);
                file.is_some_and(|file| !file.originals.is_empty())
            }
            _ => true,
        }
    }

    pub(super) async fn run(&self, world: &World, model: &SharedModel, id: ProcessId) -> Exit {
        fs::create_dir_all(self.state_directory())?;
        let process = Process {
            invocation: self,
            admin: timeout(WAIT, connect(world)).await?,
            world,
            model,
            id,
        };

        match self.command {
            Command::Drain(broker, file) => process.drain(broker, file).await,
            Command::Restore(broker, file) => process.restore(broker, file).await,
            Command::DrainHook(broker) => process.drain_hook(broker).await,
            Command::RestoreHook(_) => process.restore_hook().await,
            Command::Timer => Box::pin(process.timer()).await,
            Command::Balance => process.balance().await,
            Command::Transfer {
                partition,
                position,
            } => process.transfer(partition, position).await,
            Command::Roll(broker, change) => Box::pin(process.roll(broker, change)).await,
            Command::Execute(placement) => Box::pin(process.execute(placement)).await,
        }
    }

    pub(super) fn into_transcript(self) -> Transcript {
        self.transcript.into_inner()
    }

    /// Each unit has its own `XDG_STATE_HOME`.
    fn state_directory(&self) -> PathBuf {
        self.home.join(match self.command {
            Command::DrainHook(broker) | Command::RestoreHook(broker) => format!("hook-{broker}"),
            Command::Timer => "timer".to_owned(),
            _ => "operator".to_owned(),
        })
    }

    fn drain_files(&self) -> DrainFiles {
        DrainFiles::new(self.state_directory().join("klamm"))
    }

    fn named_file(&self, broker: BrokerId) -> PathBuf {
        self.home.join(format!("drain-{broker}.json"))
    }

    fn hook_file(&self) -> PathBuf {
        self.state_directory().join("kafka.json")
    }
}

impl Process<'_> {
    async fn drain(&self, broker: BrokerId, file: File) -> Exit {
        let mut request = DrainRequest::new([broker]);
        request.file = (file == File::Named).then(|| self.invocation.named_file(broker));
        self.run_plan(PlanRequest::Drain(request), PlanOptions::default())
            .await
    }

    async fn restore(&self, broker: BrokerId, file: File) -> Exit {
        let source = match file {
            File::Default => DrainFile::Default([broker].into()),
            File::Named => DrainFile::Named(self.invocation.named_file(broker)),
        };
        let mut options = PlanOptions::default();
        options.wait = Some(WAIT);
        self.run_plan(PlanRequest::Restore(source), options).await
    }

    async fn drain_hook(&self, broker: BrokerId) -> Exit {
        let file = self.invocation.hook_file();
        let (request, options) = units::drain(broker, file, units::DEADLINE);
        self.run_plan(request, options).await
    }

    async fn restore_hook(&self) -> Exit {
        let (request, options) = units::restore(self.invocation.hook_file());
        self.run_plan(request, options).await
    }

    async fn balance(&self) -> Exit {
        let request = PlanRequest::Balance(BalanceRequest::default());
        self.run_plan(request, PlanOptions::default()).await
    }

    async fn transfer(&self, index: i32, position: usize) -> Exit {
        let (topic, leader) = {
            let cluster = self.world.cluster();
            let topic = cluster.spec.topics[0].name.clone();
            let mut partitions = cluster.partitions.values();
            let partition = partitions.find(|found| found.topic == topic && found.index == index);
            let replicas = partition.ok_or("no such partition")?.state.replicas();
            (topic, replicas[position])
        };

        self.invocation.transcript.borrow_mut().transferee = Some(leader);
        let mut request = TransferRequest::new(topic, leader);
        request.partitions = Some(vec![index]);
        self.run_plan(PlanRequest::Transfer(request), PlanOptions::default())
            .await
    }

    async fn run_plan(&self, request: PlanRequest, options: PlanOptions) -> Exit {
        let mut store = PlanStore::new(self.invocation.drain_files());
        let notify = |notice: Notice<'_>| self.note(notice);

        let prepare = PlanRun::prepare(&self.admin, request, &mut store, options, notify);
        let mut run = Box::pin(prepare).await?;
        let report = Box::pin(run.execute(notify)).await?;
        self.note_refusals(&report.execution.admissions);
        self.leave_out(report.still_drained.iter().copied());
        report.into_result()?;
        Ok(())
    }

    async fn timer(&self) -> Exit {
        let mut options = WaveOptions::default();
        options.strict = true;
        options.wait = WAIT;
        options.leader_wait = Some(WAIT);
        options.drain_files = self.invocation.drain_files();

        let file = PlanFile::open(self.invocation.state_directory().join("drain.json"))?;
        let mut election = Election::new(&self.admin, ElectionType::Preferred).with_plan_file(file);
        self.note_first_read();
        let result = election.elect(&WholeCluster, options, drop).await;

        self.note_refusals(election.admissions());
        result?;

        let skips_unavailable = true;
        if !election.has_succeeded(skips_unavailable) {
            return Err("the election is incomplete".into());
        }

        let mut outcomes = election.finish();
        outcomes.retain(|_, outcome| outcome.is_unavailable());
        self.invocation.transcript.borrow_mut().skipped = outcomes.into_keys().collect();
        Ok(())
    }

    /// The operator continues an unfinished roll of the broker, and deletes a finished one's file.
    async fn roll(&self, broker: BrokerId, change: Change) -> Exit {
        let mut options = RollOptions::default();
        options.nodes = [broker].into();
        options.wait = WAIT;
        options.settle = SETTLE;
        options.drain_files = self.invocation.drain_files();

        let path = self.invocation.home.join(format!("roll-{broker}.json"));
        let mut file = RollFile::open(&path)?;
        let mut roll = Roll::plan(&self.admin, options, |_| true, file.plan()).await?;
        self.note_first_read();

        let restart_command = |_: &_| {
            restart(self.world, self.model, broker, Restart::Graceful, change);
            let world = self.world.clone();
            async move {
                let has_exited = |cluster: &Cluster| !cluster.nodes[broker].is_stopping();
                world.wait_until(has_exited).await;
                Ok(())
            }
        };
        let result = roll.run(&mut file, restart_command, drop).await;

        self.note_refusals(roll.refused());
        if let Some(StopCause::Refused(refusal)) = roll.stop_cause() {
            self.note_refusals([&**refusal]);
        }
        result?;
        Ok(fs::remove_file(path)?)
    }

    async fn execute(&self, placement: Placement) -> Exit {
        let journal = self.invocation.state_directory().join("journal.json");
        let mut options = ReassignOptions::default();
        options.drain_files = self.invocation.drain_files();
        options.goal = goal_of(placement);

        let mut file = self.find_or_generate(placement, &journal).await?;
        let targets = match placement {
            Placement::Rollback => file.originals.clone(),
            _ => file.targets.clone(),
        };

        let journal = ReassignmentJournalFile::open(journal)?;
        let mut reassigner = Reassigner::new(&self.admin, journal).await?;
        if let Err(mut error) = reassigner.prepare(&targets, options).await {
            reassigner.abandon(&mut error).await?;
            return Err(error.into());
        }
        self.note_first_read();

        for original in reassigner.originals() {
            let entry = file.originals.entry(original.partition);
            entry.or_insert(original.replicas);
        }
        self.keep(file.clone());

        reassigner.start().await?;
        let result = reassigner.run(COPY_WAIT, drop).await;
        self.note_refusals(reassigner.admissions());
        result?;
        if let Some(shortfall) = reassigner.shortfalls().first() {
            return Err(format!("the run has left {shortfall:?}").into());
        }

        file.is_finished = true;
        self.keep(file);
        self.invocation.transcript.borrow_mut().targets = targets;
        Ok(())
    }

    /// Returns the host's file if the command continues or undoes it. Otherwise, runs `--generate`.
    async fn find_or_generate(
        &self,
        placement: Placement,
        journal: &Path,
    ) -> Result<ReassignmentFile, Box<dyn Error>> {
        let files = self.invocation.reassignment_files;
        let kept = files.borrow().get(&self.invocation.host).cloned();
        if let Some(file) = kept
            && (placement == Placement::Rollback
                || placement == file.placement && !file.is_finished)
        {
            return Ok(file);
        }

        let view = read_view(&self.admin, Default::default()).await?;
        let journal = ReassignmentJournalFile::read(journal).unwrap_or_default();
        let filling = goal_of(placement)
            .place(&view, &journal)
            .map_err(|obstacles| format!("--generate finds {obstacles:?}"))?;

        let assignments = filling.assignments.into_iter();
        Ok(ReassignmentFile {
            placement,
            targets: assignments
                .map(|assignment| (assignment.partition, assignment.replicas))
                .collect(),
            originals: Targets::new(),
            is_finished: false,
        })
    }

    fn keep(&self, file: ReassignmentFile) {
        let mut files = self.invocation.reassignment_files.borrow_mut();
        files.insert(self.invocation.host, file);
    }

    fn note_first_read(&self) {
        self.model.lock().processes[self.id].first_read_at = Some(self.world.cluster().now);
    }

    /// Records the notices that say why the command leaves its goal incomplete.
    fn note(&self, notice: Notice<'_>) {
        match notice {
            Notice::Observed(_) => self.note_first_read(),
            Notice::KeptDrains { brokers, .. } => self.leave_out(brokers.iter().copied()),
            Notice::Avoided(admission) => self.leave_out([admission.broker]),
            Notice::Balanced(balance) => {
                let event = format_args!("the balance regards {:?} as drained", balance.drained);
                self.world.cluster().trace(event);
                self.leave_out(balance.waiting.keys().chain(&balance.lagging).copied());
            }
            Notice::UnfinishedReassignment(_) => {
                self.invocation.transcript.borrow_mut().omits_topics = true;
            }
            _ => {}
        }
    }

    fn leave_out(&self, brokers: impl IntoIterator<Item = BrokerId>) {
        let mut transcript = self.invocation.transcript.borrow_mut();
        transcript.left_out.extend(brokers);
    }

    fn note_refusals<'r>(&self, admissions: impl IntoIterator<Item = &'r Admission>) {
        for admission in admissions {
            self.world.cluster().trace(admission);
            let file = match &admission.saved_in {
                Some(DrainFile::Default(_)) => File::Default,
                Some(DrainFile::Named(_)) => File::Named,
                None => continue,
            };

            let mut transcript = self.invocation.transcript.borrow_mut();
            transcript.refused.insert(admission.broker, file);
        }
    }
}

/// Restarts a broker, which keeps any defect unless the restart changes that.
pub(super) fn restart(
    world: &World,
    model: &SharedModel,
    broker: BrokerId,
    how: Restart,
    change: Change,
) {
    let mut cluster = world.cluster();
    match change {
        Change::Nothing => {
            let defect = cluster.nodes[broker].installed;
            cluster.restart(broker, how, defect);
        }
        Change::Damage(defect) => {
            model.lock().suspects.insert(broker);
            cluster.restart(broker, how, Some(defect));
        }
        Change::Repair => {
            cluster.restart(broker, how, None);
            cluster.recopy_all(broker);
        }
    }
}

/// The bootstrap server may be a broker that is restarting.
async fn connect(world: &World) -> Admin {
    loop {
        match world.connect_admin(1).await {
            Ok(admin) => return admin,
            Err(_) => sleep(Duration::from_secs(1)).await,
        }
    }
}

fn goal_of(placement: Placement) -> ReassignmentGoal {
    let mut goal = ReassignmentGoal::default();
    match placement {
        Placement::Retire(broker) => goal.remove_brokers.extend([broker]),
        Placement::Fill(broker) => goal.add_brokers.extend([broker]),
        Placement::Rollback => {}
    }
    goal
}
