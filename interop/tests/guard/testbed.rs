//! A cluster with clients and guards, which runs one trial after another.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use klamm_harness::poll;

use crate::admin::TOPIC;
use crate::clients::Library::{Franz, Java, Librdkafka};
use crate::clients::{Client, Clients, PERIOD_MS, now};
use crate::cluster::{Cluster, POLL_INTERVAL};
use crate::faults::{Fault, Faults};
use crate::guards::{Guards, PAUSE, RESET};
use crate::outcome::Outcome;
use crate::variant::Variant;

/// How long before a send a trial begins.
const LEAD_MS: u64 = 100;
/// The topic that the consumers read. It has one producer, whose delay theirs includes.
const CONSUMED: &str = "consumed";
pub(crate) const UNREAD: &str = "unread";
/// Allows unclean leader elections.
const UNCLEAN: &str = "unclean";
/// Each broker leads two partitions, which have different second replicas.
pub(crate) const ASSIGNMENT: [[i32; 3]; 6] = [
    [1, 2, 3],
    [1, 3, 2],
    [2, 1, 3],
    [2, 3, 1],
    [3, 1, 2],
    [3, 2, 1],
];
pub(crate) const JAVA: Client = Client::producer(Java, CONSUMED);
pub(crate) const LIBRDKAFKA: Client = Client::producer(Librdkafka, UNREAD);
pub(crate) const LOAD: [Client; 8] = [
    JAVA,
    LIBRDKAFKA,
    Client::producer(Franz, UNREAD),
    Client::producer(Java, UNREAD).with("acks=1"),
    Client::producer(Java, UNCLEAN),
    Client::consumer(Java, CONSUMED),
    Client::consumer(Librdkafka, CONSUMED),
    Client::consumer(Franz, CONSUMED),
];

/// The testbed of the previous test.
#[derive(Default)]
pub(crate) struct Fixture(Option<Testbed>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Guarded,
    Unguarded,
}

pub(crate) struct Testbed {
    pub(crate) clients: Clients,
    pub(crate) cluster: Cluster,
    pub(crate) guards: Guards,
    /// The broker that single faults hit.
    pub(crate) victim: u32,
    faults: Faults,
    /// When the trial's first fault was in effect.
    fault_start: Option<(i64, Instant)>,
}

impl Fixture {
    /// Returns a new testbed that no later test uses.
    pub(crate) fn exclusive(&mut self, variant: Variant) -> Testbed {
        self.0 = None;
        let mut testbed = Testbed::start(variant);
        testbed.set_min_isr(2);
        testbed
    }

    /// Returns a testbed of this variant, and undoes the previous test's changes to it.
    pub(crate) fn cluster(&mut self, variant: Variant) -> &mut Testbed {
        self.0.take_if(|testbed| testbed.cluster.variant != variant);
        let testbed = self.0.get_or_insert_with(|| Testbed::start(variant));
        testbed.faults.repair_all(&mut testbed.cluster);
        for id in testbed.cluster.brokers() {
            if testbed.cluster.node(id).process_id().is_none() {
                testbed.cluster.node(id).start();
            }
        }
        testbed.cluster.wait_until_in_sync();
        testbed.guards.take_log();
        testbed.set_load(&LOAD);
        testbed.set_min_isr(2);
        testbed
    }
}

impl Testbed {
    fn start(variant: Variant) -> Self {
        let cluster = Cluster::start(variant);
        let mut admin = cluster.admin();
        for topic in [CONSUMED, UNREAD, UNCLEAN] {
            admin.create_topic(topic, &ASSIGNMENT);
        }
        let mut testbed = Self {
            clients: Clients::start(&cluster, &LOAD),
            cluster,
            guards: Guards::default(),
            victim: 3,
            faults: Faults::default(),
            fault_start: None,
        };
        testbed.wait_for_clients();
        admin.configure(TOPIC, UNCLEAN, "unclean.leader.election.enable", "true");
        testbed
    }

    pub(crate) fn set_load(&mut self, load: &[Client]) {
        if !self.clients.by_id.values().eq(load) {
            self.clients = Clients::start(&self.cluster, load);
        }
    }

    pub(crate) fn set_min_isr(&mut self, min_isr: u32) {
        let mut admin = self.cluster.admin();
        for topic in [CONSUMED, UNREAD, UNCLEAN] {
            admin.configure(TOPIC, topic, "min.insync.replicas", &min_isr.to_string());
        }
    }

    /// Runs `script` on a balanced cluster, repairs its faults, and waits until the clients work
    /// and the brokers have rejoined every ISR. Prints and returns the outcome.
    pub(crate) fn trial(&mut self, mode: Mode, script: impl FnOnce(&mut Self)) -> Outcome {
        self.cluster.restore_leaders();
        match mode {
            Mode::Guarded => self.guards.arm(&mut self.cluster),
            Mode::Unguarded => {
                for id in self.cluster.brokers() {
                    self.guards.stop(&mut self.cluster, id);
                }
            }
        }
        // A client may need one round to find the new leaders.
        self.wait_for_clients();
        let start = self.wait_for_clients();
        let log = self.guards.take_log();
        let has_acted = log
            .iter()
            .any(|it| it.contains(PAUSE) || it.contains(RESET));
        assert!(!has_acted, "a guard acted between two trials: {log:#?}");
        let metadata = self.cluster.metadata.refresh();
        let before = (metadata.fencings, metadata.unclean_elections);
        self.fault_start = None;
        let load = fs::read_to_string("/proc/loadavg").unwrap();
        println!("  {mode:?}, load {}", load.split(' ').next().unwrap());

        // A fault that begins just before a send causes the longest one.
        let delay = PERIOD_MS - (now() as u64 + LEAD_MS) % PERIOD_MS;
        sleep(Duration::from_millis(delay));
        script(self);

        self.faults.repair_all(&mut self.cluster);
        self.wait_for_clients();
        self.cluster.wait_until_in_sync();
        let period = start..self.wait_for_clients();
        let fault_start = self.fault_start.map_or(start, |(time, _)| time);
        let mut outcome = Outcome::audit(&self.cluster, &self.clients, period, fault_start);
        outcome.fencings = self.cluster.metadata.fencings - before.0;
        outcome.unclean_elections = self.cluster.metadata.unclean_elections - before.1;
        outcome.guard_log = self.guards.take_log();
        print!("{outcome}");
        outcome
    }

    pub(crate) fn inject(&mut self, fault: Fault, nodes: &[u32]) {
        self.faults.inject(&mut self.cluster, fault, nodes);
        self.fault_start.get_or_insert((now(), Instant::now()));
        println!("    {fault:?} on {nodes:?} at {}", time_of_day());
    }

    pub(crate) fn repair(&mut self, node: u32) {
        self.faults.repair(&mut self.cluster, node);
    }

    /// Repairs nodes when the trial's first fault has lasted for `seconds`.
    pub(crate) fn repair_at(&mut self, seconds: u64, nodes: &[u32]) {
        sleep(Duration::from_secs(seconds).saturating_sub(self.fault_age()));
        nodes.iter().for_each(|&id| self.repair(id));
    }

    /// Waits until the victim is fenced and the clients work without it, or until the fault has
    /// lasted for `limit`. Returns the clients that do not work.
    pub(crate) fn wait_for_failover(&mut self, limit: Duration) -> Vec<Client> {
        let start = self.fault_start.unwrap().1;
        let left = || poll(limit.saturating_sub(start.elapsed())).every(POLL_INTERVAL);
        let is_fenced = || !self.cluster.metadata.refresh().is_active(self.victim);
        match left().until_blocking("the fencing", is_fenced) {
            Ok(()) => println!("    fenced after {:.1?}", self.fault_age()),
            Err(_) => println!("    not fenced within {limit:?}"),
        }
        let mark = now();
        let _ = left().until_blocking("the clients", || self.clients.lagging(mark).is_empty());
        let lagging = self.clients.lagging(mark);
        for client in &lagging {
            println!("    the {client} did not recover within {limit:?}");
        }
        lagging
    }

    /// Waits until the clients have completed the records sent so far, and returns that time.
    pub(crate) fn wait_for_clients(&mut self) -> i64 {
        let mark = now();
        self.cluster.wait("the clients", |_| {
            let lagging = self.clients.lagging(mark);
            lagging.is_empty().then_some(mark).ok_or(lagging)
        })
    }

    fn fault_age(&self) -> Duration {
        self.fault_start.unwrap().1.elapsed()
    }
}

/// The time in the format of the nodes' and the guards' logs.
fn time_of_day() -> String {
    let (seconds, millis) = (now() / 1_000, now() % 1_000);
    let [hour, minute, second] = [seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60];
    format!("{hour:02}:{minute:02}:{second:02}.{millis:03}")
}
