//! Derives a cluster, a command and a schedule of faults from a seed.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use klamm_protocol::BrokerId;

use crate::fault::{BadChange, Fault, ScheduledFault};
use crate::traffic::Traffic;

/// When the first command starts. The cluster boots before that, and some faults begin.
pub(crate) const START: Duration = Duration::from_secs(30);

/// Makes the toolkit read everything at most once a minute.
pub(crate) const LARGE_SCALE: usize = 20_000;

pub(crate) const TUNNEL_END: BrokerId = BrokerId(1);

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) cluster: ClusterSpec,
    pub(crate) command: Command,
    /// The nodes that the command is about. Faults prefer them.
    pub(crate) nodes: BTreeSet<BrokerId>,
    pub(crate) pace: bool,
    pub(crate) strict: bool,
    /// How many times larger the toolkit takes the cluster to be. It reads a large one only in part.
    pub(crate) scale: usize,
    pub(crate) batch_size: NonZeroUsize,
    /// The command is killed and repeated after each of these numbers of requests.
    pub(crate) interruptions: Vec<u64>,
    pub(crate) faults: Vec<ScheduledFault>,
}

#[derive(Clone, Debug)]
pub(crate) struct ClusterSpec {
    /// The brokers' ids start at 1.
    pub(crate) brokers: i32,
    pub(crate) has_racks: bool,
    /// Whether the three voters are the first brokers. Otherwise their ids follow the brokers'.
    pub(crate) is_combined: bool,
    pub(crate) topics: Vec<TopicSpec>,
    /// A broker that at first leads no replicated partition, as after its restart.
    pub(crate) returned: Option<BrokerId>,
    /// `replica.fetch.backoff.ms`.
    pub(crate) fetch_backoff: Duration,
    /// `replica.lag.time.max.ms`.
    pub(crate) max_lag: Duration,
    /// Whether a follower's shutdown raises the leader epoch, as in ZooKeeper mode and before
    /// Kafka 3.6. Such a cluster has no eligible leader replicas.
    pub(crate) is_old: bool,
    /// How long the producers take to find a new leader.
    pub(crate) discovery_time: Duration,
    pub(crate) round_trip: Duration,
    /// How long a broker takes to list all topics. It stands for the size of a large cluster.
    pub(crate) listing_time: Duration,
    pub(crate) access: Access,
    pub(crate) denied: Option<DeniedApi>,
}

#[derive(Clone, Debug)]
pub(crate) struct TopicSpec {
    pub(crate) name: String,
    pub(crate) partitions: i32,
    pub(crate) replication_factor: usize,
    pub(crate) min_isr: usize,
    pub(crate) traffic: Traffic,
    /// The preferred leader of partition 0. Replicas are assigned round robin.
    pub(crate) first_broker: BrokerId,
    /// Whether each partition starts with its last replica as the leader.
    pub(crate) is_imbalanced: bool,
}

/// How the toolkit reaches the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Direct,
    /// Each broker has a proxy, which accepts connections even while the broker is down.
    Proxies,
    /// Only the bootstrap address works. It leads to [`TUNNEL_END`].
    Tunnel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DeniedApi {
    DescribeQuorum,
    DescribeBrokerConfigs,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Command {
    Roll(RollSpec),
    DrainAndRestore,
    Elect(ElectSpec),
    CheckStop,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ElectSpec {
    /// How often the schedule runs the command before the operator intervenes.
    pub(crate) runs: u64,
    /// `--plan`.
    pub(crate) has_plan: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RollSpec {
    pub(crate) restart: Restart,
    /// Whether the restart command waits until the old process has exited.
    pub(crate) is_blocking: bool,
    pub(crate) change: Option<BadChange>,
    /// Whether the operator first tries to continue with a bad change.
    pub(crate) insists: bool,
    pub(crate) parallel: usize,
    pub(crate) settle: Duration,
    pub(crate) drain: bool,
}

/// How the restart command ends a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Restart {
    Graceful,
    Kill,
    /// The host vanishes without closing its connections, and returns at another IP address.
    ReplacePod,
}

impl Scenario {
    /// Creates a paced command without faults, on three brokers. Each replication factor gets a
    /// topic with steady producers, whose partition 0 prefers broker 1.
    pub(crate) fn new(command: Command, nodes: &[i32], factors: &[usize]) -> Self {
        let topic = |(index, &replication_factor)| TopicSpec {
            name: format!("t{index}"),
            partitions: 3,
            replication_factor,
            min_isr: usize::div_ceil(replication_factor, 2),
            traffic: Traffic::Steady,
            first_broker: BrokerId(1),
            is_imbalanced: false,
        };
        Self {
            cluster: ClusterSpec {
                topics: factors.iter().enumerate().map(topic).collect(),
                ..Default::default()
            },
            command,
            nodes: nodes.iter().copied().map(BrokerId).collect(),
            pace: true,
            strict: false,
            scale: 1,
            batch_size: NonZeroUsize::MAX,
            interruptions: Vec::new(),
            faults: Vec::new(),
        }
    }

    pub(crate) fn random(rng: &mut Rng) -> Self {
        let command = match rng.u8(..10) {
            0..4 => Command::Roll(RollSpec::random(rng)),
            4..6 => Command::DrainAndRestore,
            6..8 => Command::Elect(ElectSpec {
                runs: rng.u64(1..=2),
                has_plan: rng.bool(),
            }),
            _ => Command::CheckStop,
        };
        let cluster = ClusterSpec::random(rng, command);
        let nodes = select_nodes(rng, &cluster, command);
        // Roughly how long the command runs, and how many requests it sends.
        let (duration_ms, requests) = match command {
            Command::Roll(_) => (30_000 * nodes.len() as u64, 600 * nodes.len() as u64),
            Command::DrainAndRestore | Command::CheckStop => (15_000, 150),
            Command::Elect(_) => (1_000, 50),
        };
        let faults = (0..rng.u8(..5)).map(|_| random_fault(rng, &cluster, &nodes, duration_ms));
        let faults = faults.collect();
        let interruptions = (0..pick(rng, [0, 0, 0, 1, 2])).map(|_| rng.u64(1..requests));
        Self {
            interruptions: interruptions.collect(),
            pace: rng.u8(..3) > 0,
            // A strict command needs all evidence.
            strict: rng.u8(..4) == 0
                && cluster.denied.is_none()
                && cluster.access != Access::Tunnel,
            scale: pick(rng, [1, LARGE_SCALE]),
            batch_size: pick(rng, [NonZeroUsize::MIN, NonZeroUsize::MAX]),
            cluster: ClusterSpec {
                max_lag: Duration::from_secs(pick(rng, [12, 30])),
                returned: nodes
                    .first()
                    .copied()
                    .filter(|_| matches!(command, Command::Elect(_)) && rng.bool()),
                ..cluster
            },
            command,
            nodes,
            faults,
        }
    }
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            brokers: 3,
            has_racks: false,
            is_combined: false,
            topics: Vec::new(),
            returned: None,
            fetch_backoff: Duration::from_secs(1),
            max_lag: Duration::from_secs(30),
            is_old: false,
            discovery_time: Duration::ZERO,
            round_trip: Duration::from_millis(30),
            listing_time: Duration::ZERO,
            access: Access::Direct,
            denied: None,
        }
    }
}

impl ClusterSpec {
    pub(crate) fn random(rng: &mut Rng, command: Command) -> Self {
        let brokers = match command {
            Command::Roll(roll) if roll.parallel > 1 => 6,
            // The cost of a run grows with the brokers, and a roll is by far the longest command.
            Command::Roll(_) if rng.u8(..16) > 0 => rng.i32(3..=4),
            _ => rng.i32(3..=12).min(rng.i32(3..=14)),
        };
        let has_traffic = rng.u8(..5) > 0;
        let topics = (0..rng.u8(1..=3)).map(|index| {
            // The first topic gives every broker a replicated partition to lead.
            let (partitions, (replication_factor, min_isr)) = match index {
                0 => (brokers, (3, 2)),
                _ => (
                    rng.i32(1..=3),
                    pick(rng, [(3, 2), (3, 1), (2, 1), (2, 2), (1, 1)]),
                ),
            };
            TopicSpec {
                name: format!("t{index}"),
                partitions,
                replication_factor,
                min_isr,
                traffic: if has_traffic && rng.u8(..5) > 0 {
                    Traffic::Steady
                } else {
                    Traffic::Idle
                },
                first_broker: BrokerId(rng.i32(1..=brokers)),
                is_imbalanced: matches!(command, Command::Elect(_)),
            }
        });
        let topics = topics.collect();
        let is_combined = rng.u8(..3) == 0;
        let access = match rng.u8(..12) {
            0 => Access::Tunnel,
            1..5 => Access::Proxies,
            _ => Access::Direct,
        };
        Self {
            brokers,
            has_racks: brokers % 3 == 0,
            is_combined,
            topics,
            fetch_backoff: Duration::from_millis(pick(rng, [50, 1_000])),
            round_trip: Duration::from_millis(pick(rng, [4, 30, 60, 90])),
            access,
            denied: match rng.u8(..12) {
                0 => Some(DeniedApi::DescribeBrokerConfigs),
                // Without the quorum, a roll needs each broker's word that it is no controller.
                1 if !is_combined && access != Access::Tunnel => Some(DeniedApi::DescribeQuorum),
                _ => None,
            },
            ..Self::default()
        }
    }

    pub(crate) fn nodes(&self) -> i32 {
        self.brokers.max(self.voters().end - 1)
    }

    pub(crate) fn voters(&self) -> Range<i32> {
        let first = if self.is_combined {
            1
        } else {
            self.brokers + 1
        };
        first..first + 3
    }

    /// Returns the broker that is `steps` after `id`, in a ring.
    pub(crate) fn broker_after(&self, id: BrokerId, steps: i32) -> BrokerId {
        BrokerId((id.0 - 1 + steps) % self.brokers + 1)
    }
}

impl RollSpec {
    pub(crate) const GOOD: Self = Self {
        restart: Restart::Graceful,
        is_blocking: true,
        change: None,
        insists: false,
        parallel: 1,
        settle: Duration::from_secs(2),
        drain: false,
    };

    fn random(rng: &mut Rng) -> Self {
        use Restart::{Graceful, Kill, ReplacePod};
        Self {
            restart: pick(rng, [Graceful, Graceful, Graceful, Kill, ReplacePod]),
            is_blocking: rng.bool(),
            change: (rng.u8(..3) == 0).then(|| pick(rng, BadChange::ALL)),
            insists: rng.u8(..3) == 0,
            parallel: if rng.u8(..8) == 0 { 2 } else { 1 },
            settle: Duration::from_secs(pick(rng, [2, 2, 2, 10])),
            drain: rng.u8(..3) == 0,
        }
    }
}

fn select_nodes(rng: &mut Rng, cluster: &ClusterSpec, command: Command) -> BTreeSet<BrokerId> {
    let first = BrokerId(rng.i32(1..=cluster.brokers));
    let last = match cluster.denied {
        Some(DeniedApi::DescribeQuorum) => cluster.brokers,
        _ => cluster.nodes(),
    };
    match command {
        Command::Roll(_) if rng.u8(..12) == 0 => (1..=last).map(BrokerId).collect(),
        Command::Roll(roll) if roll.parallel > 1 => [first, cluster.broker_after(first, 3)].into(),
        Command::Roll(_) | Command::CheckStop => [first, BrokerId(rng.i32(1..=last))].into(),
        Command::DrainAndRestore | Command::Elect(_) => [first].into(),
    }
}

fn random_fault(
    rng: &mut Rng,
    cluster: &ClusterSpec,
    preferred: &BTreeSet<BrokerId>,
    duration_ms: u64,
) -> ScheduledFault {
    let fault = match pick(rng, Fault::ALL) {
        Fault::ProxyRestart if cluster.access != Access::Proxies => Fault::Lag,
        fault => fault,
    };
    let last = match fault {
        Fault::Crash | Fault::Pause | Fault::ControllerCut | Fault::Reset => cluster.nodes(),
        _ => cluster.brokers,
    };
    let node = Some(*pick(rng, preferred)).filter(|id| id.0 <= last && rng.bool());
    let start = match rng.u8(..3) {
        0 => START - Duration::from_millis(rng.u64(..20_000)),
        _ => START + Duration::from_millis(rng.u64(..duration_ms)),
    };
    let length_ms = match fault {
        Fault::Reset | Fault::Vanish | Fault::Rebalance | Fault::ProxyRestart => 500,
        _ if rng.u8(..3) == 0 => rng.u64(500..8_000),
        _ => rng.u64(8_000..50_000),
    };
    ScheduledFault {
        fault,
        node: node.unwrap_or_else(|| BrokerId(rng.i32(1..=last))),
        period: start..start + Duration::from_millis(length_ms),
    }
}

fn pick<T>(rng: &mut Rng, choices: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>) -> T {
    rng.choice(choices).expect("there is a choice")
}
