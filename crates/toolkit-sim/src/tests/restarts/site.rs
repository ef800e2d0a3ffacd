//! Hosts that run the commands of the shipped units, each with its own files.
//!
//! Any number of commands run at once, so the tests judge them instead of a checker.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use fastrand::Rng;
use klamm_client::leadership::plan::Plan;
use klamm_client::leadership::{
    DrainFiles, DrainRequest, Election, Execution, Outcome, PlanFailure, PlanFile, PlanOptions,
    PlanRequest, PlanRun, PlanStore, WaveOptions, WholeCluster,
};
use klamm_client::{Admin, BrokerId, ElectionType};
use tokio::task::LocalSet;
use tokio::time::sleep;

use crate::cluster::{Cluster, Process};
use crate::fault::BadChange;
use crate::scenario::{ClusterSpec, Restart, START};
use crate::units::{self, DEADLINE};
use crate::world::World;

/// `Ok` stands for exit status 0.
pub(super) type Exit<T = ()> = Result<T, Box<dyn Error>>;

/// The replica list of each partition.
pub(super) type Lists = BTreeMap<(String, i32), Vec<BrokerId>>;

/// The failure of a run that has a report.
#[derive(Debug)]
pub(super) struct Incomplete {
    failure: PlanFailure,
    pub(super) outcomes: Vec<Outcome>,
}

#[derive(Clone)]
pub(super) struct Site {
    pub(super) world: World,
    directory: PathBuf,
}

impl Site {
    /// Boots a cluster, and runs `test` on it. No committed record may be lost.
    pub(super) fn run<T>(seed: u64, spec: ClusterSpec, test: impl AsyncFnOnce(Self) -> T) -> T {
        // The client draws its choice of servers from the thread's generator.
        fastrand::seed(seed);

        let scratch = crate::scratch_directory();
        let world = World::new(Cluster::boot(spec, Vec::new(), Rng::with_seed(seed)));
        let site = Self {
            world: world.clone(),
            directory: scratch.path().to_owned(),
        };
        let operate = async {
            sleep(START).await;
            test(site).await
        };

        let result = LocalSet::new().block_on(&crate::paused_runtime(), async {
            tokio::select! {
                biased;
                never = world.run_unchecked() => never,
                result = Box::pin(operate) => result,
            }
        });

        let cluster = world.cluster();
        let lost = cluster.partitions.values().find(|it| it.has_lost_records);
        assert!(lost.is_none(), "{}", cluster.report.trace.join("\n"));
        result
    }

    pub(super) fn lists(&self) -> Lists {
        let cluster = self.world.cluster();
        let partitions = cluster.partitions.values();
        partitions
            .map(|it| ((it.topic.clone(), it.index), it.state.replicas().to_vec()))
            .collect()
    }

    pub(super) fn leaders(&self, broker: BrokerId) -> usize {
        let cluster = self.world.cluster();
        let partitions = cluster.partitions.values();
        partitions.filter(|it| it.state.leader() == broker).count()
    }

    pub(super) fn trace(&self) -> String {
        self.world.cluster().report.trace.join("\n")
    }

    /// Restarts a host. Returns the results of its drain and of its restore.
    pub(super) async fn restart(&self, host: BrokerId, defect: Option<BadChange>) -> [Exit; 2] {
        let drained = self.drain_hook(host).await.map(drop);
        self.restart_broker(host, defect).await;
        [drained, self.restore_hook(host).await]
    }

    /// Stops a broker, and waits until its new process has started.
    pub(super) async fn restart_broker(&self, id: BrokerId, defect: Option<BadChange>) {
        let old = self.world.cluster().nodes[id].incarnation;
        self.world.cluster().restart(id, Restart::Graceful, defect);

        let has_started = |cluster: &Cluster| cluster.nodes[id].incarnation > old;
        self.world.wait_until(has_started).await;
    }

    pub(super) async fn await_health(&self) {
        let is_running = |cluster: &Cluster| {
            let mut nodes = cluster.nodes.iter();
            nodes.all(|node| node.process == Process::Running) && cluster.is_healthy()
        };
        self.world.wait_until(is_running).await;
    }

    pub(super) fn lose_files(&self, host: BrokerId) {
        std::fs::remove_dir_all(self.home(host)).expect("the directory exists");
    }

    pub(super) async fn drain_hook(&self, host: BrokerId) -> Exit<Execution> {
        self.drain_until(host, DEADLINE, u64::MAX).await
    }

    /// Runs `drain --deadline`, which is killed after this many `requests`.
    pub(super) async fn drain_until(
        &self,
        host: BrokerId,
        deadline: Duration,
        requests: u64,
    ) -> Exit<Execution> {
        let command = units::drain(host, self.hook_file(host), deadline);
        let drain = async |admin: &Admin| run_plan(admin, self.files(host), command.clone()).await;
        let name = format!("drain {host} --deadline");
        self.execute(&name, requests, drain).await
    }

    /// Runs the restore unit, unless the host has no plan.
    pub(super) async fn restore_hook(&self, host: BrokerId) -> Exit {
        let path = self.hook_file(host);
        if !path.exists() {
            return Ok(());
        }

        let command = units::restore(path);
        let restore =
            async |admin: &Admin| run_plan(admin, self.files(host), command.clone()).await;
        let name = format!("restore on host {host}");
        self.execute(&name, u64::MAX, restore).await.map(drop)
    }

    /// Runs a lasting drain, as an operator does. Its file is at `path`.
    pub(super) async fn lasting_drain(&self, broker: BrokerId, path: PathBuf) -> Exit {
        let mut request = DrainRequest::new([broker]);
        request.file = Some(path);

        let command = (PlanRequest::Drain(request), PlanOptions::default());
        let drain =
            async |admin: &Admin| run_plan(admin, DrainFiles::default(), command.clone()).await;
        let name = format!("drain {broker}");
        self.execute(&name, u64::MAX, drain).await.map(drop)
    }

    /// Runs the timer's command. Returns the brokers that it has demoted.
    pub(super) async fn timer(&self) -> (Exit, Vec<BrokerId>) {
        let path = self.file("timer.json");
        let exit = self
            .execute("elect", u64::MAX, async |admin| {
                let mut options = WaveOptions::default();
                options.strict = true;

                let election = Election::new(admin, ElectionType::Preferred);
                let mut election = election.with_plan_file(PlanFile::open(&path)?);
                if election.elect(&WholeCluster, options, drop).await? {
                    return Ok(());
                }
                Err(format!("the outcomes are {:?}", election.finish()).into())
            })
            .await;

        let text = std::fs::read_to_string(path).unwrap_or_default();
        let demoted = Plan::from_json(&text).map(|plan| plan.refused_brokers());
        (exit, demoted.into_iter().flatten().collect())
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub(super) fn hook_file(&self, host: BrokerId) -> PathBuf {
        self.home(host).join("kafka.json")
    }

    fn home(&self, host: BrokerId) -> PathBuf {
        let home = self.directory.join(format!("host-{host}"));
        std::fs::create_dir_all(&home).expect("the scratch directory is writable");
        home
    }

    fn files(&self, host: BrokerId) -> DrainFiles {
        DrainFiles::new(self.home(host))
    }

    /// Runs a command in a process of its own, which is killed after this many `requests`.
    pub(super) async fn execute<T>(
        &self,
        name: &str,
        requests: u64,
        command: impl AsyncFn(&Admin) -> Exit<T>,
    ) -> Exit<T> {
        let process = self.world.for_rival();
        let killed = {
            let mut cluster = process.cluster();
            cluster.trace(format_args!("$ klamm {name}"));
            let fatal_request = cluster.report.requests.saturating_add(requests);
            process.steps().spawn(&cluster, fatal_request)
        };

        let run = async {
            let admin = loop {
                match process.connect_admin(1).await {
                    Ok(admin) => break admin,
                    Err(_) => sleep(Duration::from_secs(1)).await,
                }
            };
            command(&admin).await
        };
        let exit = tokio::select! {
            biased;
            _ = killed => Err("it was killed".into()),
            exit = Box::pin(run) => exit,
        };

        process.steps().exit();
        let result = match &exit {
            Ok(_) => "succeeds".to_owned(),
            Err(error) => format!("fails: {error}"),
        };
        process.cluster().trace(format_args!("{name} {result}"));
        exit
    }
}

async fn run_plan(
    admin: &Admin,
    files: DrainFiles,
    (request, options): (PlanRequest, PlanOptions),
) -> Exit<Execution> {
    let mut store = PlanStore::new(files);
    let mut run = PlanRun::prepare(admin, request, &mut store, options, |_| {}).await?;
    let report = run.execute(|_| {}).await?;

    let outcomes = report.execution.outcomes.clone();
    let result = report.into_result();
    Ok(result.map_err(|failure| Incomplete { failure, outcomes })?)
}

impl fmt::Display for Incomplete {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.failure {
            PlanFailure::Incomplete => write!(f, "the outcomes are {:?}", self.outcomes),
            failure => write!(f, "{failure}"),
        }
    }
}

impl Error for Incomplete {}
