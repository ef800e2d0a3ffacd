//! Plays a script: starts and kills the commands, and disrupts the cluster.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use klamm_protocol::BrokerId;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::commands::{Invocation, ReassignmentFiles, restart};
use super::model::{ProcessId, SharedModel};
use super::script::{Action, Change, Command, Growth, Start, Step};
use crate::cluster::Cluster;
use crate::report::Milestone;
use crate::scenario::{Host, Restart, START, TopicSpec};
use crate::traffic::Traffic;
use crate::world::World;

/// How many commands, or restarts with their hooks, can run at once.
const MAX_TASKS: usize = 2;

/// The pause before a step that waits for all earlier ones. A restarted broker applies its retention
/// within this time.
const PAUSE: Duration = Duration::from_secs(3);

pub(super) struct Player {
    world: World,
    model: SharedModel,
    directory: PathBuf,
    /// The actions that have begun, and not ended.
    tasks: RefCell<BTreeMap<usize, Action>>,
    /// The running processes, each with its own view of the world.
    processes: RefCell<BTreeMap<ProcessId, (Host, World)>>,
    reassignment_files: ReassignmentFiles,
    created_topics: Cell<usize>,
}

impl Player {
    pub(super) fn new(world: World, model: SharedModel, directory: &Path) -> Self {
        Self {
            world,
            model,
            directory: directory.to_owned(),
            tasks: RefCell::default(),
            processes: RefCell::default(),
            reassignment_files: ReassignmentFiles::default(),
            created_topics: Cell::default(),
        }
    }

    pub(super) async fn play(self: Rc<Self>, steps: &[Step]) {
        self.world.wait_until(|cluster| cluster.now >= START).await;

        for (index, &Step { start, action }) in steps.iter().enumerate() {
            match start {
                Start::Afterwards => {
                    self.await_tasks().await;
                    self.world.wait_until(Cluster::is_healthy).await;
                    sleep(PAUSE).await;
                }
                Start::Meanwhile(delay) => sleep(delay).await,
            }
            self.world.wait_until(|_| self.may_begin(action)).await;

            self.world.cluster().trace(format_args!("next: {action:?}"));
            self.tasks.borrow_mut().insert(index, action);
            let player = self.clone();
            spawn_local(async move {
                Box::pin(player.act(action)).await;
                player.tasks.borrow_mut().remove(&index);
            });
        }
        self.await_tasks().await;
    }

    async fn await_tasks(&self) {
        self.world
            .wait_until(|_| self.tasks.borrow().is_empty())
            .await;
    }

    fn may_begin(&self, action: Action) -> bool {
        let tasks = self.tasks.borrow();
        let commands = tasks.values().filter(|task| task.runs_klamm());
        let has_room = !action.runs_klamm() || commands.count() < MAX_TASKS;
        has_room && !tasks.values().any(|&task| excludes(task, action))
    }

    async fn act(&self, action: Action) {
        match action {
            Action::Run(host, command) => self.run(host, command).await,
            Action::Restart {
                broker,
                how,
                change,
                has_hooks: true,
            } => self.restart_with_hooks(broker, how, change).await,
            Action::Restart {
                broker,
                how,
                change,
                ..
            } => restart(&self.world, &self.model, broker, how, change),
            Action::Kill { changes } => self.kill_newest(changes),
            Action::LoseFiles(host) => self.lose_files(host),
            Action::CreateTopic(growth) => self.create_topic(growth),
            Action::AddPartitions { topic, growth } => self.add_partitions(topic, growth),
        }
    }

    /// The drain unit does not run if Kafka has already exited.
    async fn restart_with_hooks(&self, broker: BrokerId, how: Restart, change: Change) {
        let host = Host::ALL[broker.0 as usize % Host::ALL.len()];
        if how == Restart::Graceful && !self.world.cluster().nodes[broker].is_down() {
            self.run(host, Command::DrainHook(broker)).await;
        }

        let old = self.world.cluster().nodes[broker].incarnation;
        restart(&self.world, &self.model, broker, how, change);
        self.world
            .wait_until(|cluster| cluster.nodes[broker].incarnation > old)
            .await;

        self.run(host, Command::RestoreHook(broker)).await;
    }

    /// Runs one process of klamm, unless it lacks the file that it needs.
    async fn run(&self, host: Host, command: Command) {
        let invocation = Invocation::new(host, command, self.home(host), &self.reassignment_files);
        if !invocation.has_input() {
            return;
        }

        let name = format!("{command} on host {host:?}");
        self.world.cluster().trace(format_args!("$ {name}"));
        if !self.processes.borrow().is_empty() {
            self.world.cluster().reach(Milestone::Rival);
        }

        let id = self
            .model
            .lock()
            .begin(&self.world.cluster(), host, command);
        let world = self.world.witnessed_by(self.model.witness(id));
        let killed = world.steps().spawn(&world.cluster(), u64::MAX);
        self.processes
            .borrow_mut()
            .insert(id, (host, world.clone()));

        let exit = tokio::select! {
            biased;
            _ = killed => None,
            exit = Box::pin(invocation.run(&world, &self.model, id)) => Some(exit),
        };
        world.end_process();
        self.processes.borrow_mut().remove(&id);

        let mut cluster = self.world.cluster();
        match &exit {
            Some(Ok(())) => cluster.trace(format_args!("{name} succeeds")),
            Some(Err(error)) => {
                // The name of the scratch directory is random.
                let scratch = self.directory.to_string_lossy();
                let error = error.to_string().replace(&*scratch, "");
                cluster.trace(format_args!("{name} fails: {error}"));
            }
            None => {
                cluster.trace(format_args!("{name} is killed"));
                cluster.reach(Milestone::Interruption);
            }
        }

        let has_succeeded = matches!(exit, Some(Ok(())));
        let transcript = invocation.into_transcript();
        self.model
            .lock()
            .end(&mut cluster, id, has_succeeded, &transcript);
    }

    fn kill_newest(&self, changes: usize) {
        if let Some((_, world)) = self.processes.borrow().values().next_back() {
            let mut steps = world.steps();
            match changes.checked_sub(1) {
                Some(further) => steps.fatal_step = Some(steps.taken.len() + further),
                None => steps.exit(),
            }
        }
    }

    fn lose_files(&self, lost: Host) {
        for (host, world) in self.processes.borrow().values() {
            if *host == lost {
                world.steps().exit();
            }
        }

        std::fs::remove_dir_all(self.home(lost)).expect("the directory exists");
        self.reassignment_files.borrow_mut().remove(&lost);
        self.model.lock().lose_files(lost);
    }

    fn create_topic(&self, growth: Growth) {
        let number = self.created_topics.replace(self.created_topics.get() + 1);
        let topic = TopicSpec {
            name: format!("created{number}"),
            partitions: growth.partitions,
            replication_factor: 3,
            min_isr: 2,
            traffic: Traffic::Idle,
            first_broker: growth.first_broker,
            is_imbalanced: false,
        };

        let mut cluster = self.world.cluster();
        cluster.create_topic(&topic, None);
        self.model.lock().observe(&cluster);
    }

    fn add_partitions(&self, topic: usize, growth: Growth) {
        let mut cluster = self.world.cluster();
        let added = TopicSpec {
            partitions: growth.partitions,
            first_broker: growth.first_broker,
            ..cluster.spec.topics[topic].clone()
        };

        cluster.add_partitions(&added, None);
        self.model.lock().observe(&cluster);
    }

    fn home(&self, host: Host) -> PathBuf {
        let home = self.directory.join(format!("host-{host:?}"));
        std::fs::create_dir_all(&home).expect("the scratch directory is writable");
        home
    }
}

/// Two reassignment files have no single right result, and systemd runs one job for each unit.
fn excludes(running: Action, next: Action) -> bool {
    let hooked_broker = |action| match action {
        Action::Restart {
            broker,
            has_hooks: true,
            ..
        } => Some(broker),
        _ => None,
    };
    let is_execute = |action| matches!(action, Action::Run(_, Command::Execute(_)));

    let is_same_unit =
        hooked_broker(next).is_some() && hooked_broker(next) == hooked_broker(running);
    is_same_unit || is_execute(running) && is_execute(next)
}
