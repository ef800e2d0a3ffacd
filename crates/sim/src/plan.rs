use std::time::Duration;

use fastrand::Rng;

mod brokers;

pub use brokers::{BrokerPlan, Flaw};

/// The parameters of a run, all derived from the seed.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The random seed.
    pub seed: u64,
    /// How many voters there are, with ids from 1.
    pub voters: usize,
    /// How many observers there are, with ids from 101.
    pub observers: usize,
    /// Whether the quorum is dynamic, with its voter set in the metadata log (`kraft.version` 1),
    /// rather than statically configured.
    pub dynamic: bool,
    /// The duration of the fault injection phase.
    pub faulty: Duration,
    /// Messages dropped, per thousand.
    pub lost: u32,
    /// Messages duplicated, per thousand.
    pub doubled: u32,
    /// Messages delayed by up to a second, per thousand.
    pub slow: u32,
    /// The maximum network latency of a message. The `slow` field selects a fraction of messages
    /// that may exceed this limit.
    pub latency: Duration,
    /// The longest time until appended records are durable.
    pub flush: Duration,
    /// The average time between crashes; `None` disables them.
    pub crash_every: Option<Duration>,
    /// The average time between network partition changes.
    pub partition_every: Option<Duration>,
    /// The average time between forced resignations of the Raft leader; `None` disables them.
    pub resign_every: Option<Duration>,
    /// The average time between snapshots; `None` disables them.
    pub snapshot_every: Option<Duration>,
    /// Whether a crash can lose writes that were already flushed. Raft cannot tolerate such a loss,
    /// so this option only tests that the checkers detect it.
    pub forgetful: bool,
    /// The average time between the leader's appends in a Raft-only simulation.
    pub append_every: Duration,
    /// The broker and client parameters. If set, voters run controllers and observers run brokers;
    /// `None` simulates only Raft.
    pub brokers: Option<BrokerPlan>,
}

impl Plan {
    /// Derives the parameters of a Raft-only simulation from a seed.
    pub fn new(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let millis = |value| Duration::from_millis(value);
        Self {
            seed,
            voters: [1, 2, 3, 3, 3, 3, 4, 5, 5][rng.usize(..9)],
            observers: rng.usize(..3),
            dynamic: rng.bool(),
            faulty: millis(rng.u64(5_000..20_000)),
            lost: [0, 10, 50, 200][rng.usize(..4)],
            doubled: [0, 20, 100][rng.usize(..3)],
            slow: [0, 5, 50][rng.usize(..3)],
            latency: millis(rng.u64(1..40)),
            flush: millis(rng.u64(1..50)),
            crash_every: often(rng, 800..8_000),
            partition_every: often(rng, 1_000..8_000),
            resign_every: often(rng, 3_000..15_000),
            snapshot_every: often(rng, 300..5_000),
            forgetful: false,
            append_every: millis(rng.u64(5..100)),
            brokers: None,
        }
    }

    /// Derives the parameters of a simulation with controllers, brokers and clients from a seed.
    pub fn controller(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed ^ 0xc0de);
        let millis = |value| Duration::from_millis(value);
        let plan = Self {
            voters: [1, 1, 3][rng.usize(..3)],
            observers: rng.usize(3..=4),
            faulty: millis(rng.u64(3_000..7_000)),
            lost: [0, 0, 5, 30][rng.usize(..4)],
            doubled: 0,
            latency: millis(rng.u64(1..20)),
            crash_every: often(rng, 800..4_000),
            partition_every: often(rng, 1_500..6_000),
            brokers: Some(BrokerPlan::new(rng)),
            ..Self::new(seed)
        };
        match plan.favors_hangs() {
            true => plan.with_rarer_faults(),
            false => plan,
        }
    }

    /// Whether other faults are rare and no broker is behind a firewall. A hung broker is fenced
    /// only while the other brokers work and can be probed.
    pub(crate) fn favors_hangs(&self) -> bool {
        self.seed % 8 == 4
    }

    fn with_rarer_faults(mut self) -> Self {
        let rarer = |every: &mut Option<Duration>| *every = every.map(|every| every * 6);
        self.faulty = Duration::from_secs(if self.has_default_timeouts() { 22 } else { 16 });
        (self.lost, self.slow) = (self.lost / 10, self.slow / 10);
        rarer(&mut self.crash_every);
        rarer(&mut self.partition_every);
        if let Some(brokers) = &mut self.brokers {
            brokers.lag = brokers.session * 3;
            brokers.request_every *= 2;
            brokers.produce_every /= 2;
            rarer(&mut brokers.reset_every);
            rarer(&mut brokers.stop_every);
            rarer(&mut brokers.directory_every);
        }
        self
    }

    /// The most automatic preferred elections in one wave. Runs have few partitions.
    pub(crate) fn rebalance_wave(&self) -> usize {
        [1, 2, 3, 50, 50][(self.seed % 5) as usize]
    }

    /// The average time between changes to the voter set; `None` if this run has none. Changes
    /// occur only in runs with an odd seed, several voters and forced leader resignations.
    pub(crate) fn change_voters_every(&self) -> Option<Duration> {
        let has_changes = self.voters > 1 && self.seed % 2 == 1;
        self.resign_every
            .filter(|_| has_changes)
            .map(|every| every / 16)
    }

    /// The average time between disk stalls; `None` if this run has none. Stalls occur in a third
    /// of the runs with network partitions.
    pub(crate) fn stall_every(&self) -> Option<Duration> {
        self.partition_every.filter(|_| self.seed.is_multiple_of(3))
    }

    /// Whether controllers probe replicas. Otherwise they follow Apache Kafka's rules.
    pub(crate) fn has_replica_probes(&self) -> bool {
        self.seed % 4 != 3
    }

    /// Whether controllers have the default timeouts. Otherwise they also fence silent brokers, fence
    /// hung ones sooner, and let unclean elections wait for missing replicas.
    pub(crate) fn has_default_timeouts(&self) -> bool {
        self.has_replica_probes() && self.seed / 8 % 3 != 2
    }

    /// `klamm.broker.stall.timeout.ms`.
    pub(crate) fn stall_timeout(&self) -> Duration {
        let brokers = self.brokers.as_ref();
        brokers.map_or(Duration::ZERO, |it| match self.has_default_timeouts() {
            true => it.session,
            // It ends before a leader shrinks its ISR.
            false => it.session.min(it.lag) / 2,
        })
    }

    /// The average time between pauses of a broker's process; `None` if this run has none. They
    /// occur in runs with replica probes and network partitions.
    pub(crate) fn pause_every(&self) -> Option<Duration> {
        let has_pauses = self.brokers.is_some() && self.has_replica_probes();
        self.partition_every.filter(|_| has_pauses)
    }

    /// The average time between deletions of a broker's committed records; `None` if this run has
    /// none. They occur in two thirds of the runs with replica probes.
    pub(crate) fn retention_every(&self) -> Option<Duration> {
        let has_retention = self.brokers.is_some() && self.has_replica_probes();
        (has_retention && self.seed % 3 != 1).then_some(Duration::from_millis(300))
    }

    /// The average time between stalls of a broker's data disk; `None` if this run has none. They
    /// occur in a quarter of the runs with brokers.
    pub(crate) fn hang_every(&self) -> Option<Duration> {
        let brokers = self.brokers.as_ref();
        let session = brokers.filter(|_| self.seed.is_multiple_of(4))?.session;
        Some(session * if self.favors_hangs() { 2 } else { 1 })
    }

    /// Creates the parameters of a simulation without faults, for liveness tests.
    pub fn calm(seed: u64, voters: usize, observers: usize) -> Self {
        Self {
            voters,
            observers,
            lost: 0,
            doubled: 0,
            slow: 0,
            crash_every: None,
            partition_every: None,
            resign_every: None,
            ..Self::new(seed)
        }
    }
}

fn often(rng: &mut Rng, millis: std::ops::Range<u64>) -> Option<Duration> {
    (rng.u8(..4) > 0).then(|| Duration::from_millis(rng.u64(millis)))
}
