//! The discrete-event simulation of nodes and their network.

mod brokers;
mod clients;
mod controllers;
mod events;
mod faults;
mod mail;
mod milestones;
mod network;
mod node;
mod pauses;
mod probes;
mod producers;
mod recovery;
mod replica_checks;
mod replica_probes;
mod setup;
mod storage;
mod voters;
mod waits;
mod workload;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use fastrand::Rng;
use klamm_controller::runtime::{self, Output};
use klamm_protocol::{BrokerId, Offset};
use klamm_raft::{DurableRaft, Effect, Now, ReplicaKey};

use self::clients::Client;
use self::controllers::{Controller, PendingResponse};
use self::events::{Alarm, Event, Queue};
use self::milestones::Activity;
use self::network::Network;
use self::node::Node;
use self::producers::Producers;
use self::storage::{Halt, NodeStorage};
use self::waits::Waits;
use crate::broker::Broker;
use crate::checker::{Answers, Checker, Truth};
use crate::plan::Plan;
use crate::{Coverage, Failure, Milestone, Report, RuntimeFault};

/// The name of the controller listener.
const LISTENER: &str = "CONTROLLER";

/// A run with more events than this is in a livelock.
const MAX_EVENTS: u64 = 2_000_000;

/// The state of one simulation run.
pub(crate) struct Cluster {
    plan: Plan,
    fault: Option<RuntimeFault>,
    rng: Rng,
    now: Duration,
    nodes: BTreeMap<BrokerId, Node>,
    network: Network,
    queue: Queue,
    checker: Checker,
    report: Report,
    coverage: Coverage,
    successions: milestones::Successions,
    activity: Activity,
    waits: Waits,
    trace: Option<Vec<String>>,
    failed: Option<String>,
    healed: bool,
    /// The controller state of each voter, in simulations that include controllers and brokers.
    controllers: BTreeMap<BrokerId, Controller>,
    brokers: BTreeMap<BrokerId, Broker>,
    client: Client,
    producers: Producers,
    truth: Truth,
    answers: Answers,
    /// Metadata high watermark updates that brokers have not applied yet. Each entry is a broker
    /// and the offset up to which it must replay the metadata log.
    commits: VecDeque<(BrokerId, Offset)>,
    /// The id of the most recent controller request.
    tickets: u64,
}

impl Cluster {
    pub(crate) fn new(plan: Plan, traced: bool, fault: Option<RuntimeFault>) -> Self {
        let mut rng = Rng::with_seed(plan.seed ^ 0x5eed);
        let nodes = setup::nodes(&plan, &mut rng);
        let brokers = setup::brokers(&plan, &mut rng);
        let controllers = setup::voter_ids(&plan).filter(|_| plan.brokers.is_some());
        Self {
            nodes,
            brokers,
            controllers: controllers.map(|id| (id, Controller::default())).collect(),
            client: Client::default(),
            producers: Producers::default(),
            truth: Truth::default(),
            answers: Answers::default(),
            commits: VecDeque::new(),
            tickets: 0,
            rng,
            now: Duration::ZERO,
            network: Network::default(),
            queue: Queue::default(),
            checker: Checker::default(),
            report: Report::default(),
            coverage: Coverage::new(),
            successions: BTreeMap::new(),
            activity: Activity::default(),
            waits: Waits::default(),
            trace: traced.then(Vec::new),
            failed: None,
            healed: false,
            plan,
            fault,
        }
    }

    /// The milestones that the run has reached.
    pub(crate) fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// Runs the fault injection phase and then the recovery phase. Returns the result and the event
    /// trace, which is empty unless tracing is enabled.
    pub(crate) fn run(&mut self) -> (Result<Report, Failure>, Vec<String>) {
        let ids: Vec<BrokerId> = self.nodes.keys().copied().collect();
        for id in &ids {
            self.queue.push(Duration::ZERO, Event::Start(*id));
        }
        self.schedule();
        let faulty = self.plan.faulty;
        self.run_until(faulty, |_| false);
        self.heal(&ids);
        match self.plan.brokers {
            Some(_) => self.recover_cluster(),
            None => self.recover_quorum(),
        }
        self.count_final_milestones();
        self.report.committed = self.checker.end();
        self.report.leaders = self.truth.elections;
        self.report.unclean = self.truth.unclean;
        self.report.acknowledged = self.truth.data.acknowledged;
        let trace = self.trace.take().unwrap_or_default();
        let result = match self.failed.take() {
            None => Ok(self.report),
            Some(what) => Err(Failure {
                seed: self.plan.seed,
                controller: self.plan.brokers.is_some(),
                at: self.now,
                what,
            }),
        };
        (result, trace)
    }

    /// Runs until `end` or until a condition holds, and returns whether it holds.
    fn run_until(&mut self, end: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        while self.failed.is_none() {
            if holds(self) {
                return true;
            }
            let Some((at, event)) = self.queue.pop_until(end) else {
                self.now = end;
                return false;
            };
            self.now = at;
            self.report.events += 1;
            if self.report.events > MAX_EVENTS {
                self.failed = Some("too many events: a state machine is in a livelock".into());
                return false;
            }
            if let Some(event) = self.unless_paused(event) {
                self.happen(event);
            }
        }
        false
    }

    fn schedule(&mut self) {
        let brokers = self.plan.brokers.as_ref();
        for (every, event) in [
            (self.plan.crash_every, Event::Crash),
            (self.plan.partition_every, Event::Partition),
            (self.plan.resign_every, Event::Resign),
            (self.plan.stall_every(), Event::Stall),
            (self.plan.hang_every(), Event::Hang),
            (self.plan.pause_every(), Event::Pause),
            (self.plan.retention_every(), Event::Retention),
            (self.plan.change_voters_every(), Event::ChangeVoters),
            (self.plan.snapshot_every, Event::Snapshot),
            (
                brokers.is_none().then_some(self.plan.append_every),
                Event::Propose,
            ),
            (brokers.map(|plan| plan.request_every), Event::Client),
            (brokers.map(|plan| plan.produce_every), Event::Produce),
            (brokers.map(|plan| plan.produce_every), Event::Read),
            (brokers.and_then(|plan| plan.reset_every), Event::Reset),
            (brokers.and_then(|plan| plan.stop_every), Event::Stop),
            (
                brokers.and_then(|plan| plan.directory_every),
                Event::DirectoryFails,
            ),
        ] {
            if let Some(every) = every {
                self.queue.push(every, event);
            }
        }
    }

    fn heal(&mut self, ids: &[BrokerId]) {
        self.log(None, "--- the faults end");
        self.healed = true;
        self.network.heal();
        for id in ids {
            if self.nodes[id].raft.is_none() {
                self.queue.push(self.now, Event::Start(*id));
            }
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Start(id) => self.start(id),
            Event::Tick { node, generation } => {
                self.with_raft(node, generation, |raft, now| raft.tick(now))
            }
            Event::Flushed {
                node,
                generation,
                append,
            } => {
                if self.now < self.nodes[&node].stalled_until {
                    self.queue.push(self.nodes[&node].stalled_until, event);
                } else if self.nodes[&node].generation == generation {
                    self.node(node).disk.flush(append);
                    self.with_raft(node, generation, |raft, now| raft.flushed(append, now));
                }
            }
            Event::Deliver(delivery) => self.deliver(delivery),
            Event::Mail(mail) => self.arrive(mail),
            Event::Alarm(Alarm::Controller { node, generation }) => {
                self.serve_inbox(node, generation)
            }
            Event::Alarm(Alarm::Broker { node, generation }) => self.broker_tick(node, generation),
            Event::Register(id, request) => self.register_standby(id, &request),
            Event::Probe(result) => self.finish_probe(&result),
            Event::ReplicaProbe(probe) => self.replica_probe_arrives(*probe),
            Event::Hang => self.hang_one(),
            Event::Pause => self.pause_one(),
            Event::Retention => self.apply_retention(),
            Event::Propose => self.propose(),
            Event::Crash => self.crash_one(),
            Event::Partition => self.partition(),
            Event::Resign => {
                self.again(self.plan.resign_every, Event::Resign);
                self.resign_leader();
            }
            Event::Failover => self.resign_leader(),
            Event::Stall => self.stall_disks(),
            Event::ChangeVoters => self.change_voters(),
            Event::Snapshot => self.snapshot_one(),
            Event::Client => self.client_asks(),
            Event::Produce => self.producer_writes(),
            Event::Read => self.consumer_reads(),
            Event::Reset => self.reset_one(),
            Event::Stop => self.stop_one(),
            Event::DirectoryFails => self.directory_fails(),
        }
    }

    fn start(&mut self, id: BrokerId) {
        let now = self.clock();
        let node = self.node(id);
        if node.raft.is_some() {
            return;
        }
        node.start(now);
        let generation = node.generation;
        // A snapshot is committed, but Raft emits no high watermark for it.
        let committed = node.raft.as_ref().and_then(|raft| raft.high_watermark());
        self.checker.restarted(id);
        self.log(Some(id), "starts");
        self.broker_starts(id);
        self.start_controller(id);
        self.commits.extend(committed.map(|offset| (id, offset)));
        let skips_persist = self.fault == Some(RuntimeFault::SkipPersist);
        self.with_raft(id, generation, |raft, _| {
            if skips_persist {
                raft.skip_persist();
            }
        });
    }

    /// Passes an input to a node's Raft, unless the node has crashed since the input was scheduled.
    fn with_raft(
        &mut self,
        id: BrokerId,
        generation: u64,
        input: impl FnOnce(&mut DurableRaft, Now),
    ) {
        let now = self.clock();
        let node = self.node(id);
        if node.generation == generation
            && let Some(raft) = &mut node.raft
        {
            input(raft, now);
            self.drive(id);
        }
    }

    /// Processes a node's outputs after an input. The node can crash between any two of them.
    fn drive(&mut self, id: BrokerId) {
        let crashes = !self.healed && self.plan.crash_every.is_some() && self.rng.u16(..500) == 0;
        self.node(id).crash_after = crashes.then(|| self.rng.usize(..4));
        match self.drain(id).and_then(|()| self.tick_controller(id)) {
            Ok(()) => self.schedule_tick(id),
            Err(Halt::Crash) => self.crash(id),
            Err(Halt::Violation(what)) => self.fail_with(Err(what)),
        }
        while self.failed.is_none()
            && let Some((id, offset)) = self.commits.pop_front()
        {
            let result = self.broker_follows(id, offset);
            self.fail_with(result);
        }
    }

    fn tick_controller(&mut self, id: BrokerId) -> Result<(), Halt> {
        let now = self.clock();
        let queued_since = self.queued_since(id);
        let node = self.node(id);
        if let (Some(runtime), Some(raft)) = (&mut node.runtime, &mut node.raft) {
            runtime.tick(raft, now, queued_since);
            self.drain(id)?;
            self.check_standby(id)?;
            self.observe_activity(id);
            self.check_waits(id)?;
        }
        Ok(())
    }

    /// Schedules a node's next timer tick. Ticks that are already scheduled are never cancelled,
    /// because an extra tick is harmless.
    fn schedule_tick(&mut self, id: BrokerId) {
        let now = self.now;
        // A deadline stays overdue until the backlog is served, so time must pass between ticks.
        let earliest = match self.queued_since(id) {
            Some(_) => now + Duration::from_millis(10),
            None => now,
        };
        let node = self.node(id);
        if let Some(at) = node.deadline().map(|at| at.max(earliest))
            && node.next_tick.is_none_or(|next| next > at || next <= now)
        {
            node.next_tick = Some(at);
            let generation = node.generation;
            self.queue.push(
                at,
                Event::Tick {
                    node: id,
                    generation,
                },
            );
        }
    }

    fn drain(&mut self, id: BrokerId) -> Result<(), Halt> {
        while let Some(output) = self.poll(id)? {
            self.node(id).step()?;
            self.handle_output(id, output)?;
        }
        Ok(())
    }

    fn poll(&mut self, id: BrokerId) -> Result<Option<Output<Box<PendingResponse>>>, Halt> {
        let now = self.clock();
        // Move the state machines out of the node, because the storage borrows the whole cluster.
        let node = self.node(id);
        let mut raft = node.raft.take().expect("the node is running");
        let mut runtime = node.runtime.take();
        let storage = &mut NodeStorage { cluster: self, id };
        let output = match &mut runtime {
            Some(runtime) => runtime
                .poll(&mut raft, storage, now)
                .map_err(|error| match error {
                    runtime::Error::Storage(halt) => halt,
                    error => Halt::Violation(format!("{id}: {error}")),
                }),
            None => raft
                .poll(storage, now)
                .map(|effect| effect.map(Output::Raft)),
        };
        let node = self.node(id);
        (node.raft, node.runtime) = (Some(raft), runtime);
        output
    }

    fn handle_effect(&mut self, id: BrokerId, effect: Effect) -> Result<(), String> {
        if self.trace.is_some() && !matches!(effect, Effect::Send(_) | Effect::Respond(_)) {
            self.log(Some(id), &format!("{effect:?}"));
        }
        let disk = &self.nodes[&id].disk;
        match effect {
            Effect::Send(send) => self.send(id, &send),
            Effect::Respond(response) => self.reply(id, response)?,
            Effect::HighWatermark(offset) => {
                let disks = |key: ReplicaKey| self.nodes[&key.id].disk_of(key);
                self.checker
                    .committed(id, offset, disk, disk.voters(), disks)?;
                self.commits.push_back((id, offset));
                self.more_is_committed(id)?;
            }
            Effect::Leadership(leadership) => {
                self.report.elections += u64::from(leadership.start.is_some());
                self.checker.leadership(id, leadership, disk)?;
                if leadership.start.is_some() && self.checker.is_superseded(leadership.epoch) {
                    self.reach(Milestone::SupersededQuorumLeader);
                }
            }
            Effect::SnapshotInstalled(_) => {}
            Effect::Incident(incident) => self.checker.incident(id, &incident)?,
            Effect::Diagnostic(diagnostic) => self.check_diagnostic(id, &diagnostic)?,
            effect => return Err(format!("{id}: unexpected {effect:?}")),
        }
        Ok(())
    }

    /// Records the first violation, which ends the run.
    fn fail_with(&mut self, result: Result<(), String>) {
        if let Err(what) = result {
            self.failed.get_or_insert(what);
        }
    }

    fn up_to(&mut self, longest: Duration) -> Duration {
        Duration::from_micros(self.rng.u64(..=longest.as_micros() as u64))
    }

    fn node(&mut self, id: BrokerId) -> &mut Node {
        self.nodes
            .get_mut(&id)
            .expect("nodes are never removed from the simulation")
    }

    fn clock(&self) -> Now {
        Now {
            elapsed: self.now,
            timestamp_ms: 1_700_000_000_000 + self.now.as_millis() as i64,
        }
    }

    fn log(&mut self, node: Option<BrokerId>, what: &str) {
        let seconds = self.now.as_secs_f64();
        if let Some(trace) = &mut self.trace {
            let node = node.map_or(String::new(), |id| id.to_string());
            trace.push(format!("{seconds:10.6} {node:>4} {what}"));
        }
    }
}
