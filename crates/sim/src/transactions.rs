//! Simulates transactions through coordinator and partition failovers.
//!
//! The production transaction coordinator runs in its production runtime, and each data partition
//! is a production [`klamm_replica::Replica`]. Replication is modelled: a new coordinator inherits
//! the committed records and a random part of the rest, while its predecessor keeps running.
//! Producers crash or are replaced. Their epochs start near the maximum, to exercise epoch
//! overflow.
//!
//! Messages are delayed and lost. They are duplicated only in transaction version 2, because
//! earlier versions cannot tell a late duplicate from the next transaction (KIP-890).
//!
//! After the faults stop, no transaction may remain open. Each transaction must be visible in all
//! of its partitions or in none. It must be visible if its commit was acknowledged. It may be
//! visible only if its producer requested a commit before being fenced.

mod checker;
mod clients;
mod coordinators;
mod partitions;

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_coordinator::Producer;
use klamm_metadata::Image;
use klamm_protocol::ErrorCode;
use klamm_replica::VerificationGuard;
use klamm_transaction::{MarkerRequest, Reply, Request};

use checker::History;
use clients::Client;
use coordinators::Instance;
use partitions::{DataPartition, Write};

const TOPIC: &str = "data";
const PARTITIONS: usize = 3;
const TRANSACTIONAL_IDS: [&str; 2] = ["a", "b"];
const TRANSACTION_TIMEOUT_MS: i32 = 800;
const STEP: Duration = Duration::from_millis(5);
const FAULTS_END: Duration = Duration::from_secs(8);
const RUN_END: Duration = Duration::from_secs(14);

/// A bug to inject into the simulated coordinator or partition leaders, to test that the checker
/// catches it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The coordinator treats its records as committed as soon as they are appended.
    IgnoreHighWatermark,
    /// Partition leaders append even if the coordinator did not confirm the transaction.
    IgnoreVerification,
    /// The coordinator is reloaded in the same epoch without waiting for its markers in flight.
    IgnoreMarkersInFlight,
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statistics {
    /// Transactions whose commit was acknowledged.
    pub commits: u64,
    /// Commits requested by producers that were already fenced.
    pub fenced_commits: u64,
    /// Transactions that the coordinator aborted after their timeout.
    pub timeouts: u64,
    /// Producer ids allocated after an epoch overflow.
    pub overflows: u64,
    /// Uncommitted coordinator records lost in failovers.
    pub truncated: u64,
}

/// Runs one seed, and returns its statistics or the first violation.
pub fn run(seed: u64, fault: Option<Fault>) -> Result<Statistics, String> {
    let mut world = World::new(seed, fault);
    while world.now < RUN_END {
        world.step();
    }
    let checked = world.history.check(&world.partitions);
    checked.map_err(|violation| format!("seed {seed}: {violation}"))?;
    Ok(world.statistics)
}

/// The recipient of a response.
#[derive(Clone, Copy, Debug)]
enum Caller {
    Client(Ticket),
    /// A partition leader that is verifying a write.
    Leader(Write, VerificationGuard),
}

/// Identifies one attempt of a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ticket {
    client: usize,
    attempt: u64,
}

#[derive(Clone, Debug)]
enum Message {
    ToCoordinator(Caller, Request),
    Produce(Write),
    Response(Caller, Result<Reply, ErrorCode>),
    /// A WriteTxnMarkers request, with the id of the coordinator instance that awaits the response.
    /// The id is `None` in a duplicate that the network created.
    Markers(Option<u64>, MarkerRequest),
}

struct World {
    random: fastrand::Rng,
    fault: Option<Fault>,
    /// Whether producers use transaction version 2.
    is_v2: bool,
    now: Duration,
    image: Image,
    /// Messages by arrival time and a random tiebreaker.
    network: BTreeMap<(Duration, u64), Message>,
    /// The current coordinator, followed by its deposed predecessor.
    coordinators: Vec<Instance>,
    /// The number of committed batches in the coordinator's log.
    committed: usize,
    partitions: Vec<DataPartition>,
    clients: Vec<Client>,
    /// The latest result of InitProducerId for each transactional id.
    initialized: BTreeMap<&'static str, Producer>,
    history: History,
    statistics: Statistics,
}

impl World {
    fn new(seed: u64, fault: Option<Fault>) -> Self {
        let (feature_level, is_v2) =
            [(2, true), (0, false), (2, true), (1, false), (2, false)][(seed % 5) as usize];
        let mut world = Self {
            random: fastrand::Rng::with_seed(seed),
            fault,
            is_v2,
            now: Duration::ZERO,
            image: partitions::image(feature_level),
            network: BTreeMap::new(),
            coordinators: Vec::new(),
            committed: 0,
            partitions: (0..PARTITIONS)
                .map(|_| DataPartition::load(Vec::new(), 0))
                .collect(),
            clients: Vec::new(),
            initialized: BTreeMap::new(),
            history: History::default(),
            statistics: Statistics::default(),
        };
        world.load_coordinator(Vec::new(), 0);
        for id in TRANSACTIONAL_IDS {
            world.start_client(id);
        }
        world
    }

    fn step(&mut self) {
        self.now += STEP;
        if self.strikes(80) {
            self.fail_over_coordinator();
        }
        if self.strikes(80) {
            self.partitions[self.random.usize(..PARTITIONS)].fail_over();
        }
        for id in TRANSACTIONAL_IDS {
            if self.strikes(250) {
                self.start_client(id);
            }
        }
        while let Some(entry) = self
            .network
            .first_entry()
            .filter(|it| it.key().0 <= self.now)
        {
            let message = entry.remove();
            self.deliver(message);
        }
        self.run_coordinators();
    }

    /// Decides whether to inject a fault now, with a probability of 1 in `odds`. Always false after
    /// the fault injection phase.
    fn strikes(&mut self, odds: u32) -> bool {
        self.now < FAULTS_END && self.random.u32(..odds) == 0
    }

    fn send(&mut self, message: Message) {
        if self.is_v2 && self.strikes(10) {
            let duplicate = match message.clone() {
                Message::Markers(_, request) => Message::Markers(None, request),
                message => message,
            };
            self.schedule(duplicate, 600);
        }
        let max_delay_ms = if self.strikes(40) { 600 } else { 8 };
        self.schedule(message, max_delay_ms);
    }

    fn schedule(&mut self, message: Message, max_delay_ms: u64) {
        let arrival = self.now + Duration::from_millis(self.random.u64(1..max_delay_ms));
        self.network.insert((arrival, self.random.u64(..)), message);
    }

    fn deliver(&mut self, message: Message) {
        let lost = Err(ErrorCode::NETWORK_EXCEPTION);
        match (self.strikes(25), message) {
            (true, Message::ToCoordinator(caller, _) | Message::Response(caller, _)) => {
                self.send(Message::Response(caller, lost));
            }
            (true, Message::Produce(write)) => {
                self.send(Message::Response(Caller::Client(write.ticket), lost))
            }
            (_, Message::ToCoordinator(caller, request)) => self.call_coordinator(caller, request),
            (_, Message::Produce(write)) => self.produce(write),
            (_, Message::Response(Caller::Client(ticket), result)) => {
                self.resume_client(ticket, result)
            }
            (_, Message::Response(Caller::Leader(write, guard), result)) => {
                self.finish_verification(write, guard, result)
            }
            (_, Message::Markers(instance, request)) => self.write_markers(instance, request),
        }
    }
}
