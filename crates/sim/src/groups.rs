//! Runs the production group coordinator through failovers.
//!
//! Consumers of both protocols share one group. They crash, pause, leave and restart with the other
//! protocol, while a producer commits and aborts offsets in transactions. Responses are lost,
//! replication stalls, and each failover loses uncommitted records and may compact the log. A run
//! verifies that:
//!
//! - OffsetFetch never misses an acknowledged offset and never returns an aborted one;
//! - no two consumers own a partition at the same time;
//! - once the faults stop, the group settles on a balanced assignment of every partition.

mod consumer;
mod log;
mod offsets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use klamm_coordinator::{Context, Marker, Output, RequestId, Runtime};
use klamm_group::{GroupCall, GroupCoordinator, Request, Response};
use klamm_metadata::Image;
use klamm_protocol::Uuid;
use klamm_protocol::data::metadata::{PartitionRecord, TopicRecord};

use consumer::Consumer;
use log::Log;
use offsets::{Ledger, Transactor};

const GROUP: &str = "group";
const TOPIC: &str = "topic";
const TOPIC_ID: Uuid = Uuid::from_bytes([7; 16]);
const PARTITIONS: usize = 7;
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
const STEP: Duration = Duration::from_millis(100);

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupReport {
    /// How many uncommitted records were lost in failovers.
    pub lost_records: usize,
    /// How many records compaction removed.
    pub compacted_records: usize,
    /// How many fetched offsets were checked against an acknowledged commit.
    pub checked_offsets: usize,
}

/// A bug to inject, to test the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupFault {
    /// The coordinator responds before its records are replicated.
    RespondBeforeCommit,
}

/// Runs the group simulation for `seed`. Returns its statistics, or the first violation.
pub fn run_groups(seed: u64, fault: Option<GroupFault>) -> Result<GroupReport, String> {
    let image = image();
    let mut world = World::new(seed, fault, &image);
    match world.run() {
        Ok(()) => Ok(GroupReport {
            checked_offsets: world.ledger.checked,
            ..world.report
        }),
        Err(violation) => Err(format!("seed {seed}, at {:?}: {violation}", world.now)),
    }
}

/// A message to the coordinator.
enum Message {
    Call(Box<GroupCall>),
    Marker(Marker),
}

impl Message {
    fn call(request: Request, version: i16) -> Self {
        Self::Call(Box::new(GroupCall::new(request, version)))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Client {
    Consumer(usize),
    Transactor,
}

struct World<'a> {
    rng: Rng,
    fault: Option<GroupFault>,
    image: &'a Image,
    now: Duration,
    log: Log,
    runtime: Runtime<GroupCoordinator>,
    replication_resumes: Duration,
    consumers: Vec<Consumer>,
    transactor: Transactor,
    ledger: Ledger,
    /// The client that sent each in-flight request. A client has at most one request in flight. If
    /// its entry is removed before a response arrives, the client retries.
    in_flight: BTreeMap<RequestId, Client>,
    next_request: u64,
    report: GroupReport,
}

impl<'a> World<'a> {
    fn new(seed: u64, fault: Option<GroupFault>, image: &'a Image) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut log = Log::default();
        Self {
            runtime: log.load(&context(Duration::ZERO, image), &mut rng),
            consumers: (0..rng.usize(2..6))
                .map(|index| Consumer::new(index, Duration::ZERO, &mut rng))
                .collect(),
            rng,
            fault,
            image,
            now: Duration::ZERO,
            log,
            replication_resumes: Duration::ZERO,
            transactor: Transactor::default(),
            ledger: Ledger::default(),
            in_flight: BTreeMap::new(),
            next_request: 0,
            report: GroupReport::default(),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        for _ in 0..1_500 {
            self.inject_fault();
            self.step()?;
        }
        (0..500).try_for_each(|_| self.step())?;
        let settled = self.assignment();
        let loads = || settled.iter().map(Vec::len);
        if loads().sum::<usize>() != PARTITIONS || loads().any(|a| loads().any(|b| a > b + 1)) {
            return Err(format!("the group did not converge: {:#?}", self.consumers));
        }
        // A stable group must survive a failover without a rebalance.
        self.fail_over();
        for _ in 0..100 {
            self.step()?;
            if self.assignment() != settled {
                return Err(format!("a stable group rebalanced: {:#?}", self.consumers));
            }
        }
        Ok(())
    }

    fn inject_fault(&mut self) {
        let index = self.rng.usize(..self.consumers.len());
        let until = self.now + STEP * self.rng.u32(..100);
        match self.rng.u32(..250) {
            0..4 => self.fail_over(),
            4..7 => self.replication_resumes = self.now + STEP * self.rng.u32(..30),
            7..17 => self.in_flight.retain(|_, _| self.rng.bool()),
            17 => self.consumers[index].paused_until = until,
            kind @ 18..21 => {
                let restarted = Consumer::new(index, until, &mut self.rng);
                let stopped = std::mem::replace(&mut self.consumers[index], restarted);
                if let Some(leave) = stopped.leave().filter(|_| kind > 18) {
                    self.send(Client::Consumer(index), leave);
                }
                self.in_flight
                    .retain(|_, client| *client != Client::Consumer(index));
            }
            _ => {}
        }
    }

    fn fail_over(&mut self) {
        self.in_flight.clear();
        self.report.lost_records += self.log.truncate(&mut self.rng);
        if self.rng.bool() {
            self.report.compacted_records += self.log.compact(&mut self.rng);
        }
        self.runtime = self.log.load(&context(self.now, self.image), &mut self.rng);
    }

    fn step(&mut self) -> Result<(), String> {
        self.now += STEP;
        for consumer in &mut self.consumers {
            consumer.check_session(self.now);
        }
        self.runtime
            .tick(&context(self.now, self.image), &mut self.log);
        if self.now >= self.replication_resumes {
            self.log.replicate();
        }
        self.deliver_responses()?;
        let consumers = (0..self.consumers.len()).map(Client::Consumer);
        for client in consumers.chain([Client::Transactor]) {
            if self.rng.u32(..3) > 0 || self.in_flight.values().any(|it| *it == client) {
                continue;
            }
            let (ledger, rng) = (&mut self.ledger, &mut self.rng);
            let message = match client {
                Client::Consumer(index) => self.consumers[index].poll(self.now, ledger, rng),
                Client::Transactor => Some(self.transactor.poll(ledger, rng)),
            };
            if let Some(message) = message {
                self.send(client, message);
            }
        }
        let mut owned = self.assignment().concat();
        owned.sort_unstable();
        match owned.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(format!(
                "partition {} has two owners: {:#?}",
                pair[0], self.consumers
            )),
            None => Ok(()),
        }
    }

    fn send(&mut self, client: Client, message: Message) {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.in_flight.insert(id, client);
        let (context, log) = (context(self.now, self.image), &mut self.log);
        match message {
            Message::Call(call) => self.runtime.handle(id, Arc::from(call), &context, log),
            Message::Marker(marker) => self.runtime.write_marker(id, marker, &context, log),
        }
    }

    fn deliver_responses(&mut self) -> Result<(), String> {
        self.runtime.set_high_watermark(match self.fault {
            Some(GroupFault::RespondBeforeCommit) => self.log.end(),
            None => self.log.high_watermark,
        });
        while let Some(output) = self.runtime.poll_output() {
            match output {
                Output::Response(id, response) => self.deliver(id, response)?,
                Output::MarkerCommitted(id) => {
                    if self.in_flight.remove(&id).is_some() {
                        self.transactor.marker_committed(&mut self.ledger);
                    }
                }
                Output::Failed(id, _) => drop(self.in_flight.remove(&id)),
                Output::Reload(error) => return Err(format!("a write failed: {error}")),
            }
        }
        Ok(())
    }

    fn deliver(&mut self, id: RequestId, response: Response) -> Result<(), String> {
        match self.in_flight.remove(&id) {
            Some(Client::Consumer(index)) => {
                self.consumers[index].receive(response, self.now, &mut self.ledger)
            }
            Some(Client::Transactor) => self.transactor.receive(response, &mut self.ledger),
            None => Ok(()),
        }
    }

    fn assignment(&self) -> Vec<Vec<i32>> {
        self.consumers.iter().map(|it| it.owned.clone()).collect()
    }
}

fn context(now: Duration, image: &Image) -> Context<'_> {
    Context::new(now, now.as_millis() as i64, image)
}

fn image() -> Image {
    let topic = TopicRecord {
        name: TOPIC.into(),
        topic_id: TOPIC_ID,
        ..Default::default()
    };
    let partitions = (0..).take(PARTITIONS).map(|partition_id| PartitionRecord {
        partition_id,
        topic_id: TOPIC_ID,
        replicas: vec![1].into(),
        ..Default::default()
    });
    let mut image = Image::new();
    for record in [topic.into()].into_iter().chain(partitions.map(Into::into)) {
        image
            .apply(&record)
            .expect("the topic precedes its partitions");
    }
    image
}
