//! Draws a sequence from a seed.
//!
//! The whole script is drawn before the run, so a change of the toolkit's timing changes no step.
//! Faults need several commands to meet, which is rare among uniform choices. Each seed therefore
//! has a favourite broker, a favourite host, and its own weight for each kind of action.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use klamm_protocol::BrokerId;

use crate::fault::BadChange;
use crate::scenario::{ClusterSpec, Host, Restart, TopicSpec};
use crate::traffic::Traffic;

const STEPS: Range<usize> = 8..14;
const FAVOURITE_BROKER_PERCENT: u8 = 70;
const FAVOURITE_HOST_PERCENT: u8 = 60;
/// The percentage in which the step after a roll or a reassignment does not wait for its end.
const LONG_OVERLAP_PERCENT: u8 = 80;

/// Each kind of action, with its usual weight, and the percentage in which it does not wait for the
/// running commands.
#[rustfmt::skip]
const KINDS: [(Kind, u32, u8); 14] = [
    (Kind::Drain,         5,  35),
    (Kind::Restore,       5,  35),
    (Kind::HookedRestart, 4,  25),
    (Kind::Timer,         1,  35),
    (Kind::Balance,       4,  25),
    (Kind::Transfer,      1,  25),
    (Kind::Roll,          1,  25),
    (Kind::Execute,       3,  25),
    (Kind::Repeat,        4,  70),
    (Kind::Kill,          3, 100),
    (Kind::LoseFiles,     1,  25),
    (Kind::CreateTopic,   3,  35),
    (Kind::AddPartitions, 1,  35),
    (Kind::PlainRestart,  1,  35),
];

pub(super) struct Script {
    pub(super) cluster: ClusterSpec,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) start: Start,
    pub(super) action: Action,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Start {
    /// The step waits until all commands have ended, and the cluster is healthy.
    Afterwards,
    /// The step begins this long after the previous one has begun.
    Meanwhile(Duration),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Run(Host, Command),
    Restart {
        broker: BrokerId,
        how: Restart,
        change: Change,
        has_hooks: bool,
    },
    /// The newest running command is killed after this many further requests that change something.
    Kill {
        changes: usize,
    },
    /// The host is replaced, which also kills its commands.
    LoseFiles(Host),
    CreateTopic(Growth),
    /// One of the original topics grows.
    AddPartitions {
        topic: usize,
        growth: Growth,
    },
}

/// One process of klamm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Drain(BrokerId, File),
    Restore(BrokerId, File),
    DrainHook(BrokerId),
    RestoreHook(BrokerId),
    Timer,
    Balance,
    /// Transfers a partition of the first topic to its replica at this position.
    Transfer {
        partition: i32,
        position: usize,
    },
    Roll(BrokerId, Change),
    Execute(Placement),
}

/// How a drain or a restore finds its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum File {
    /// The command has only the broker's id. The host need not have a file.
    Default,
    Named,
}

/// What a restart changes on its broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Nothing,
    Damage(BadChange),
    /// The broker loses its defect, and copies any deleted records again.
    Repair,
}

/// The goal of a reassignment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    Retire(BrokerId),
    Fill(BrokerId),
    /// The file that undoes the host's last generated one.
    Rollback,
}

/// New partitions, which Kafka assigns round robin.
#[derive(Clone, Copy, Debug)]
pub(super) struct Growth {
    pub(super) partitions: i32,
    pub(super) first_broker: BrokerId,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Drain,
    Restore,
    HookedRestart,
    Timer,
    Balance,
    Transfer,
    Roll,
    Execute,
    /// The last command is run again on any host, as by a retry or by a second operator.
    Repeat,
    Kill,
    LoseFiles,
    CreateTopic,
    AddPartitions,
    PlainRestart,
}

/// Draws the steps. It remembers what they intend, but cannot know whether they will succeed.
struct Generator<'a> {
    rng: &'a mut Rng,
    cluster: &'a ClusterSpec,
    weights: [u32; KINDS.len()],
    favourite_broker: BrokerId,
    favourite_host: Host,
    drained: BTreeSet<BrokerId>,
    /// The drains that have named a file.
    named: Vec<(Host, BrokerId)>,
    damaged: Option<BrokerId>,
    retired: Option<(Host, BrokerId)>,
    last_command: Option<Command>,
    last_action: Option<Action>,
}

impl Script {
    pub(super) fn random(rng: &mut Rng) -> Self {
        let cluster = random_cluster(rng);
        let count = rng.usize(STEPS);

        let mut generator = Generator::new(rng, &cluster);
        let steps = std::iter::repeat_with(|| generator.step());
        let steps = steps.flatten().take(count).collect();
        Self { cluster, steps }
    }

    /// Returns the first lines of the trace.
    pub(super) fn describe(&self) -> Vec<String> {
        let mut lines = vec![format!("{} brokers", self.cluster.brokers)];
        lines.extend(self.cluster.topics.iter().map(|topic| format!("{topic:?}")));
        lines.extend(self.steps.iter().map(|step| format!("{step:?}")));
        lines
    }
}

/// The cluster begins with even leaders. Each broker leads a written partition, for its trials.
fn random_cluster(rng: &mut Rng) -> ClusterSpec {
    let brokers = rng.i32(3..=4);
    let topic = |name: &str, rounds, replication_factor: usize, traffic| TopicSpec {
        name: name.to_owned(),
        partitions: rounds * brokers,
        replication_factor,
        min_isr: replication_factor - 1,
        traffic,
        first_broker: BrokerId(1),
        is_imbalanced: false,
    };

    let second_factor = if rng.u8(..4) == 0 { 2 } else { 3 };
    let second_traffic = if rng.bool() {
        Traffic::Steady
    } else {
        Traffic::Idle
    };
    ClusterSpec {
        brokers,
        topics: vec![
            topic("t0", rng.i32(1..=2), 3, Traffic::Steady),
            topic("t1", rng.i32(2..=5), second_factor, second_traffic),
        ],
        fetch_backoff: Duration::from_millis(50),
        // A copy then takes long enough for other commands to overlap it.
        record_bytes: 200_000,
        catch_up_rate: Some(30),
        ..Default::default()
    }
}

impl<'a> Generator<'a> {
    fn new(rng: &'a mut Rng, cluster: &'a ClusterSpec) -> Self {
        Self {
            weights: KINDS.map(|(_, weight, _)| weight * rng.u32(1..=3).pow(2)),
            favourite_broker: BrokerId(rng.i32(1..=cluster.brokers)),
            favourite_host: Host::random(rng),
            drained: BTreeSet::new(),
            named: Vec::new(),
            damaged: None,
            retired: None,
            last_command: None,
            last_action: None,
            rng,
            cluster,
        }
    }

    /// Returns `None` if the drawn kind of action is not possible now.
    fn step(&mut self) -> Option<Step> {
        let (kind, overlap_percent) = self.kind();
        let action = self.action(kind)?;
        let start = self.start(overlap_percent);

        self.last_action = Some(action);
        if let Action::Run(_, command) = action {
            self.last_command = Some(command);
        }
        Some(Step { start, action })
    }

    /// An overlapping step begins within about the time that the previous one takes.
    fn start(&mut self, overlap_percent: u8) -> Start {
        let (percent, longest_ms) = match self.last_action {
            Some(Action::Run(_, Command::Roll(..) | Command::Execute(_))) => {
                (overlap_percent.max(LONG_OVERLAP_PERCENT), 10_000)
            }
            Some(Action::Restart { .. }) => (overlap_percent, 15_000),
            _ => (overlap_percent, 2_500),
        };

        if self.has_chance(percent) {
            Start::Meanwhile(Duration::from_millis(self.rng.u64(..longest_ms)))
        } else {
            Start::Afterwards
        }
    }

    fn kind(&mut self) -> (Kind, u8) {
        let mut rest = self.rng.u32(..self.weights.iter().sum::<u32>());
        for (&(kind, _, overlap_percent), &weight) in KINDS.iter().zip(&self.weights) {
            if rest < weight {
                return (kind, overlap_percent);
            }
            rest -= weight;
        }
        unreachable!("the draw is below the sum of the weights")
    }

    fn action(&mut self, kind: Kind) -> Option<Action> {
        let host = self.host();
        let broker = self.broker();

        Some(match kind {
            Kind::Drain => self.drain(host, broker)?,
            Kind::Restore => self.restore(host, broker)?,
            Kind::HookedRestart | Kind::PlainRestart => Action::Restart {
                broker,
                how: if self.has_chance(25) {
                    Restart::Kill
                } else {
                    Restart::Graceful
                },
                change: self.change(broker),
                has_hooks: kind == Kind::HookedRestart,
            },
            Kind::Timer => Action::Run(host, Command::Timer),
            Kind::Balance => Action::Run(host, Command::Balance),
            Kind::Transfer => {
                let partition = self.rng.i32(0..self.cluster.topics[0].partitions);
                let position = self.rng.usize(1..3);
                let transfer = Command::Transfer {
                    partition,
                    position,
                };
                Action::Run(host, transfer)
            }
            Kind::Roll => Action::Run(host, Command::Roll(broker, self.change(broker))),
            Kind::Execute => self.execute(host)?,
            Kind::Repeat => Action::Run(Host::random(self.rng), self.last_command?),
            Kind::Kill if !self.last_action?.runs_klamm() => return None,
            Kind::Kill => Action::Kill {
                changes: self.rng.usize(..4),
            },
            Kind::LoseFiles => Action::LoseFiles(host),
            Kind::CreateTopic => Action::CreateTopic(self.growth()),
            Kind::AddPartitions => Action::AddPartitions {
                topic: self.rng.usize(..self.cluster.topics.len()),
                growth: self.growth(),
            },
        })
    }

    fn drain(&mut self, host: Host, broker: BrokerId) -> Option<Action> {
        let is_new = self.drained.insert(broker);
        if !is_new && self.has_chance(75) {
            return None;
        }
        if self.has_chance(75) {
            return Some(Action::Run(host, Command::Drain(broker, File::Default)));
        }

        self.named.push((host, broker));
        Some(Action::Run(host, Command::Drain(broker, File::Named)))
    }

    /// Most restores end a drain or a refusal, but an operator also runs needless ones.
    fn restore(&mut self, host: Host, broker: BrokerId) -> Option<Action> {
        let is_due = self.drained.remove(&broker) || self.damaged == Some(broker);
        if !is_due && self.has_chance(75) {
            return None;
        }

        let named = self.named.iter().rfind(|(_, drained)| *drained == broker);
        Some(match named.copied() {
            Some((host, _)) if self.rng.bool() => {
                Action::Run(host, Command::Restore(broker, File::Named))
            }
            _ => Action::Run(host, Command::Restore(broker, File::Default)),
        })
    }

    /// At most one broker is damaged at a time.
    fn change(&mut self, broker: BrokerId) -> Change {
        if self.damaged == Some(broker) && self.has_chance(80) {
            self.damaged = None;
            return Change::Repair;
        }
        if self.damaged.is_some() || self.has_chance(65) {
            return Change::Nothing;
        }

        self.damaged = Some(broker);
        Change::Damage(if self.has_chance(70) {
            BadChange::ShortensRetention
        } else {
            BadChange::RejectsWrites
        })
    }

    /// Retires a broker, or gives the retired one replicas again.
    fn execute(&mut self, host: Host) -> Option<Action> {
        if self.cluster.brokers as usize <= self.cluster.topics[0].replication_factor {
            return None;
        }

        let (host, placement) = match self.retired.take() {
            Some((first_host, _)) if self.rng.bool() => (first_host, Placement::Rollback),
            Some((_, broker)) => (host, Placement::Fill(broker)),
            None => {
                let broker = self.any_broker();
                self.retired = Some((host, broker));
                (host, Placement::Retire(broker))
            }
        };
        Some(Action::Run(host, Command::Execute(placement)))
    }

    fn growth(&mut self) -> Growth {
        Growth {
            partitions: self.rng.i32(1..=18),
            first_broker: self.any_broker(),
        }
    }

    fn host(&mut self) -> Host {
        if self.has_chance(FAVOURITE_HOST_PERCENT) {
            self.favourite_host
        } else {
            Host::random(self.rng)
        }
    }

    fn broker(&mut self) -> BrokerId {
        if self.has_chance(FAVOURITE_BROKER_PERCENT) {
            self.favourite_broker
        } else {
            self.any_broker()
        }
    }

    fn any_broker(&mut self) -> BrokerId {
        BrokerId(self.rng.i32(1..=self.cluster.brokers))
    }

    fn has_chance(&mut self, percent: u8) -> bool {
        self.rng.u8(..100) < percent
    }
}

impl Action {
    pub(super) fn runs_klamm(self) -> bool {
        match self {
            Self::Run(..) => true,
            Self::Restart { has_hooks, .. } => has_hooks,
            _ => false,
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drain(id, File::Default) => write!(f, "drain {id}"),
            Self::Drain(id, File::Named) => write!(f, "drain {id} --plan FILE"),
            Self::Restore(id, File::Default) => write!(f, "restore {id}"),
            Self::Restore(id, File::Named) => write!(f, "restore FILE of broker {id}"),
            Self::DrainHook(id) => write!(f, "the drain hook of broker {id}"),
            Self::RestoreHook(id) => write!(f, "the restore hook of broker {id}"),
            Self::Timer => write!(f, "the timer"),
            Self::Balance => write!(f, "balance"),
            Self::Transfer { partition, .. } => write!(f, "transfer of t0-{partition}"),
            Self::Roll(id, _) => write!(f, "roll of broker {id}"),
            Self::Execute(placement) => write!(f, "--execute ({placement:?})"),
        }
    }
}
