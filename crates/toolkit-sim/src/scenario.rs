//! Describes a run: a cluster, a command and a schedule of faults.

#[cfg_attr(not(test), expect(dead_code, reason = "only tests run it"))]
mod agenda;
mod random;

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::time::Duration;

use klamm_protocol::BrokerId;

pub(crate) use self::agenda::{Action, Damage, Host};
pub(crate) use self::random::seconds;
use crate::cluster::LARGE_DISK;
use crate::fault::{BadChange, CommandFailure, Fault, ScheduledFault, TriggeredFault};
use crate::traffic::Traffic;

/// When the first command starts. The cluster boots before that, and some faults begin.
pub(crate) const START: Duration = Duration::from_secs(30);

/// The `--sample` of a weighted balance.
pub(crate) const SAMPLE: Duration = Duration::from_secs(10);

/// Makes the toolkit read everything at most once a minute.
pub(crate) const LARGE_SCALE: usize = 20_000;

/// The key and the value that a roll adds to the properties files.
pub(crate) const NEW_SETTING: (&str, &str) = ("message.max.bytes", "4000000");

pub(crate) const SECRET_KEY: &str = "ssl.key.password";
/// The value of that sensitive setting. The model returns it, as a faulty proxy might.
pub(crate) const SECRET: &str = "hunter2";

pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";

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
    /// `--sample`, which makes a balance one with `--weight bytes`.
    pub(crate) sample: Option<Duration>,
    /// The command is killed and repeated after each of these numbers of requests.
    pub(crate) interruptions: Vec<u64>,
    pub(crate) faults: Vec<ScheduledFault>,
    pub(crate) triggered: Vec<TriggeredFault>,
    /// How long the operator takes to confirm a plan.
    pub(crate) prompt: Duration,
    /// The index of the step after which klamm is killed. Only with one do saves count as steps.
    pub(crate) fatal_step: Option<usize>,
    /// What the operator does when a good command is first killed, or fails.
    pub(crate) reaction: Reaction,
    /// Whether a reassignment's journal is lost when klamm is killed.
    pub(crate) loses_journal: bool,
    pub(crate) rival: Option<Rival>,
    /// The actions of [`Command::Hosts`].
    pub(crate) agenda: Vec<Action>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Reaction {
    #[default]
    Continue,
    /// Goes back by the shortest way that klamm offers.
    Undo,
    /// Goes back by the other way, if there are two.
    Revert,
}

/// A command that runs beside the scenario's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rival {
    pub(crate) command: RivalCommand,
    pub(crate) start: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum RivalCommand {
    /// The scheduled `elect --pace --strict --plan`.
    Elect,
    /// A paced drain, which is restored at the end.
    Drain(BrokerId),
}

/// What a good roll deploys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The [`NEW_SETTING`].
    Setting,
    /// An upgrade from Kafka 4.3 to 4.4.
    Release,
}

#[derive(Clone, Debug)]
pub(crate) struct ClusterSpec {
    /// The brokers' ids start at 1.
    pub(crate) brokers: i32,
    /// How many of the last brokers begin without a replica.
    pub(crate) empty_brokers: i32,
    pub(crate) has_racks: bool,
    pub(crate) voter_count: i32,
    /// Whether the voters are the first brokers. Otherwise their ids follow the brokers'.
    pub(crate) is_combined: bool,
    pub(crate) topics: Vec<TopicSpec>,
    /// A broker that at first leads no replicated partition, as after its restart.
    pub(crate) returned: Option<BrokerId>,
    /// A broker that at first leads all its partitions, as after the restart of all others.
    pub(crate) sole_leader: Option<BrokerId>,
    /// `replica.fetch.backoff.ms`.
    pub(crate) fetch_backoff: Duration,
    /// `replica.lag.time.max.ms`.
    pub(crate) max_lag: Duration,
    /// Whether a follower's shutdown raises the leader epoch, as in ZooKeeper mode and before
    /// Kafka 3.6. Such a cluster has no eligible leader replicas, and does not guard a
    /// reassignment's replication factor.
    pub(crate) is_old: bool,
    /// The most records that a follower outside the ISR copies in a tick, in which its leader gets one.
    pub(crate) catch_up_rate: Option<usize>,
    pub(crate) has_second_listener: bool,
    /// How much longer than after a crash a node stays down in a roll's restart.
    pub(crate) downtime: Duration,
    /// How long the producers take to find a new leader.
    pub(crate) discovery_time: Duration,
    /// A period in which no producer writes. The checker still treats steady producers as steady.
    pub(crate) producer_pause: Range<Duration>,
    pub(crate) round_trip: Duration,
    /// How long a broker takes to list all topics. It stands for the size of a large cluster.
    pub(crate) listing_time: Duration,
    /// How long a broker takes to look up one partition's timestamp.
    pub(crate) lookup_time: Duration,
    pub(crate) access: Access,
    pub(crate) denied: Option<DeniedApi>,
    pub(crate) record_bytes: u64,
    pub(crate) disks: Option<DiskSpec>,
    pub(crate) narrow_link: Option<NarrowLink>,
    /// A broker that accepts no new replica until the operator goes back.
    pub(crate) cordoned: Option<BrokerId>,
    pub(crate) change: Change,
    /// The defect that a broker has until the operator repairs it.
    pub(crate) defect: Option<(BrokerId, BadChange)>,
    /// When that broker restarts with its defect, unless it has it from the start.
    pub(crate) defect_at: Option<Duration>,
    /// A broker whose short retention was corrected before the command.
    pub(crate) corrected: Option<BrokerId>,
    /// Whether the topics have the cleanup policy `compact,delete`. Compaction has emptied the
    /// segment of their expired records.
    pub(crate) has_compacted_topics: bool,
    /// Whether the topics are tiered, and upload no further segment. Only then can a follower's
    /// retention advance its log start.
    pub(crate) has_tiered_topics: bool,
    /// Whether the records have timestamps. This does not apply to [`Self::has_append_times`].
    pub(crate) has_timestamps: bool,
    /// How far the clock of the operator's host is ahead of those of the nodes.
    pub(crate) host_clock_error_ms: i64,
    /// Whether the first record of each log has a retained timestamp, but has been deleted.
    pub(crate) has_deleted_records: bool,
    /// Whether each record's timestamp is the time of its append. No record is then old enough to
    /// expire, and the command starts a minute later, so that the logs have a past.
    pub(crate) has_append_times: bool,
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

/// A broker whose copies take bandwidth from the followers of its other partitions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NarrowLink {
    pub(crate) broker: BrokerId,
    /// The records that the copies may take in a tick. With more, those followers fall behind.
    pub(crate) spare_records: f64,
    /// How long the first run takes until the operator presses Ctrl-C.
    pub(crate) ctrl_c_after: Option<Duration>,
    /// The `--wait` of the first run.
    pub(crate) first_wait: Option<Duration>,
}

/// A broker with two log directories. Its replicas begin in the first one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskSpec {
    pub(crate) broker: BrokerId,
    pub(crate) capacities: [u64; 2],
    /// The size to which retention cuts each of the broker's logs.
    pub(crate) retention_bytes: u64,
    pub(crate) announcements: Announcements,
    /// Whether the broker's file cordons the first directory, until the operator goes back.
    pub(crate) is_first_cordoned: bool,
    /// When other files appear in the second directory, and their size. The operator deletes them.
    pub(crate) other_files: Option<(Duration, u64)>,
    /// When another tool starts to move all replicas, at a rate at which they never arrive.
    pub(crate) foreign_moves_at: Option<Duration>,
    /// `--throttle`.
    pub(crate) throttle: Option<u64>,
    /// How long the first run takes until the operator presses Ctrl-C.
    pub(crate) ctrl_c_after: Option<Duration>,
}

/// How a broker treats the announcement of a new replica's directory, until its repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Announcements {
    Honoured,
    Ignored,
    Rejected,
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
    /// A drain that must succeed at once, and is not restored.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests run it"))]
    DrainOnce,
    BalanceAndRestore,
    /// The same with `apply`, of a balance that was saved before any broker had a defect.
    ApplyAndRestore,
    Elect(ElectSpec),
    Check {
        /// `--wait`.
        waits: bool,
    },
    /// `check` and its steps, in a cluster whose only faults are cut links.
    Diagnose,
    /// `check` and its steps, in any incident.
    Respond,
    Reassign(Placement),
    /// Two operators, who share no file, each run one command. The first one is about the
    /// scenario's first node, and the second about its last.
    Pair([Task; 2]),
    /// The scenario's nodes get lasting drains at the same time, each with its own file. They are
    /// then restored, in a random order or together.
    SimultaneousDrains,
    /// The scenario's nodes restart at the same time, each between the shipped hooks.
    Hooks {
        /// The first node starts with it, and its restore must refuse that node until the repair.
        defect: Option<BadChange>,
    },
    /// Three hosts, each with its own files, follow the scenario's agenda.
    Hosts,
    /// The scenario's node is lost.
    Recover {
        /// `--to`.
        to: Option<BrokerId>,
    },
    /// The same, but a script repeats an unclean election while the faults last.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests run it"))]
    Unclean {
        /// Whether it runs `recover` instead of `elect`.
        recovers: bool,
        /// `elect --force-broker`.
        forced: Option<BrokerId>,
    },
}

/// One command of a [`Command::Pair`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    Drain,
    /// The restore of a drain that its operator has made before both commands.
    Restore,
    Balance,
    WeightedBalance,
    Elect,
    Roll,
}

/// How a reassignment changes each replica list. The new broker is the last one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Placement {
    /// The new broker takes the place of this one.
    Replace(BrokerId),
    /// `--generate` chooses the brokers that take the place of this one.
    Retire(BrokerId),
    /// Every partition gets a replica on the new broker, and on the one before it.
    Extend,
    /// The broker with two log directories moves its replicas to the second one.
    MoveDirs,
    /// The new broker becomes the preferred leader of every partition, which keeps its replicas.
    #[cfg(test)]
    Prepend,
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
    /// How long the restart command takes to act. A late one returns at once.
    pub(crate) delay: Duration,
    /// The index of a call of the restart command that fails.
    pub(crate) failure: Option<(usize, CommandFailure)>,
    pub(crate) change: Option<BadChange>,
    /// The number of restarts in which the bad change happens to work, before it shows.
    pub(crate) spared_restarts: usize,
    /// The index of a call of the restart command after which the host never returns.
    pub(crate) lost_restart: Option<usize>,
    /// What the operator tries first when the bad change stops the roll.
    pub(crate) mistake: Option<Mistake>,
    /// Whether the operator then corrects the change, instead of reverting it.
    pub(crate) corrects: bool,
    /// Whether `--verify` writes to every partition.
    pub(crate) verifies: bool,
    /// Whether another tool restarts each node, between `--before` and `--after`.
    pub(crate) is_external: bool,
    pub(crate) parallel: usize,
    pub(crate) settle: Duration,
    pub(crate) drain: bool,
    /// Whether `--expect` declares the cluster's [`Change`].
    pub(crate) expects: bool,
}

/// A wrong reaction to a roll that has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mistake {
    /// The operator continues, as if the change were good.
    Continues,
    /// The operator's correction has the same defect, on every node.
    BadCorrection,
    /// A job repeats the command twice without the plan file, which the operator then finds.
    LosesPlan,
}

/// How the restart command ends a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Restart {
    Graceful,
    /// A graceful restart that fits between two polls.
    Instant,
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
            sample: None,
            interruptions: Vec::new(),
            faults: Vec::new(),
            triggered: Vec::new(),
            prompt: Duration::ZERO,
            fatal_step: None,
            reaction: Reaction::Continue,
            loses_journal: false,
            rival: None,
            agenda: Vec::new(),
        }
    }

    /// When the command starts.
    pub(crate) fn start(&self) -> Duration {
        if self.cluster.has_append_times {
            return self.command.start() + Duration::from_secs(60);
        }
        self.command.start()
    }

    /// Creates a run that moves the three replicas of broker 1 to its second directory. Each gets
    /// 5 MB/s, and retention keeps it between 150 and 200 MB.
    pub(crate) fn moving_dirs() -> Self {
        let mut scenario = Self::new(Command::Reassign(Placement::MoveDirs), &[1], &[3]);
        scenario.cluster.record_bytes = 500_000;
        scenario.cluster.disks = Some(DiskSpec {
            capacities: [3_000_000_000; 2],
            retention_bytes: 150_000_000,
            ..DiskSpec::new(BrokerId(1))
        });
        scenario
    }

    /// Creates a run in which broker 1 copies 1.2 GB of `t0-0`, and has 20 MB/s to spare beside the
    /// writes to `t1-0`.
    pub(crate) fn on_narrow_link() -> Self {
        let command = Command::Reassign(Placement::Replace(BrokerId(3)));
        let mut scenario = Self::new(command, &[1], &[3, 2]);
        scenario.cluster.add_empty_broker();
        scenario.cluster.has_append_times = true;
        scenario.cluster.narrow_link = Some(NarrowLink {
            broker: BrokerId(1),
            spare_records: 4.0,
            ctrl_c_after: None,
            first_wait: None,
        });

        // The log grows during the prompt.
        scenario.prompt = Duration::from_secs(150);
        scenario.cluster.topics[0].traffic = Traffic::Ending(scenario.start() + scenario.prompt);
        for topic in &mut scenario.cluster.topics {
            topic.partitions = 1;
        }
        scenario
    }

    pub(crate) fn inject(&mut self, fault: Fault, node: i32, start: Duration, seconds: u64) {
        self.faults.push(ScheduledFault {
            fault,
            node: BrokerId(node),
            period: start..start + Duration::from_secs(seconds),
        });
    }
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            brokers: 3,
            empty_brokers: 0,
            record_bytes: 1,
            disks: None,
            narrow_link: None,
            cordoned: None,
            has_racks: false,
            voter_count: 3,
            is_combined: false,
            topics: Vec::new(),
            returned: None,
            sole_leader: None,
            fetch_backoff: Duration::from_secs(1),
            max_lag: Duration::from_secs(30),
            is_old: false,
            catch_up_rate: None,
            has_second_listener: false,
            downtime: Duration::ZERO,
            discovery_time: Duration::ZERO,
            producer_pause: Range::default(),
            round_trip: Duration::from_millis(30),
            lookup_time: Duration::ZERO,
            listing_time: Duration::ZERO,
            access: Access::Direct,
            denied: None,
            change: Change::Setting,
            defect: None,
            defect_at: None,
            corrected: None,
            has_compacted_topics: false,
            has_tiered_topics: false,
            has_timestamps: true,
            host_clock_error_ms: 0,
            has_deleted_records: false,
            has_append_times: false,
        }
    }
}

impl ClusterSpec {
    pub(crate) fn nodes(&self) -> i32 {
        self.brokers.max(self.voters().end - 1)
    }

    /// Prepares a reassignment, in which the default throttle copies ten records in a tick.
    pub(crate) fn add_empty_broker(&mut self) -> BrokerId {
        self.brokers += 1;
        self.empty_brokers += 1;
        (self.record_bytes, self.catch_up_rate) = (500_000, Some(30));
        BrokerId(self.brokers)
    }

    /// Whether producers with this schedule write at the time `now`.
    pub(crate) fn writes_at(&self, traffic: Traffic, now: Duration) -> bool {
        traffic.writes_at(now) && !self.producer_pause.contains(&now)
    }

    /// Adds a topic with one partition and three replicas for each of the `preferred` leaders.
    pub(crate) fn add_partitions(&mut self, preferred: &[i32], traffic: Traffic) {
        for &id in preferred {
            self.topics.push(TopicSpec {
                name: format!("t{}", self.topics.len()),
                partitions: 1,
                replication_factor: 3,
                min_isr: 2,
                traffic,
                first_broker: BrokerId(id),
                is_imbalanced: false,
            });
        }
    }

    pub(crate) fn is_cordoned(&self, id: BrokerId) -> bool {
        self.cordoned == Some(id) && !self.is_old
    }

    /// Whether a topic exists for the whole run.
    pub(crate) fn has_topic(&self, name: &str) -> bool {
        self.topics.iter().any(|it| it.name == name)
    }

    /// Returns the min ISR in the config of `topic`, unless it inherits the brokers' default.
    pub(crate) fn own_min_isr(&self, topic: &TopicSpec) -> Option<String> {
        (!self.is_old || topic.min_isr > 1).then(|| topic.min_isr.to_string())
    }

    pub(crate) fn voters(&self) -> Range<i32> {
        let first = if self.is_combined {
            1
        } else {
            self.brokers + 1
        };
        first..first + self.voter_count
    }

    /// Like [`Self::broker_after`], but a dedicated controller is in the ring of the voters.
    pub(crate) fn peer_after(&self, id: BrokerId, steps: i32) -> BrokerId {
        let voters = self.voters();
        match id.0 <= self.brokers {
            true => self.broker_after(id, steps),
            false => BrokerId(voters.start + (id.0 - voters.start + steps) % voters.len() as i32),
        }
    }

    /// Returns the broker that is `steps` after `id`, in a ring.
    pub(crate) fn broker_after(&self, id: BrokerId, steps: i32) -> BrokerId {
        BrokerId((id.0 - 1 + steps) % self.brokers + 1)
    }
}

impl DiskSpec {
    pub(crate) fn new(broker: BrokerId) -> Self {
        Self {
            broker,
            capacities: [LARGE_DISK; 2],
            retention_bytes: u64::MAX,
            announcements: Announcements::Honoured,
            is_first_cordoned: false,
            other_files: None,
            foreign_moves_at: None,
            throttle: None,
            ctrl_c_after: None,
        }
    }
}

impl Placement {
    pub(crate) fn apply(self, replicas: &[BrokerId], cluster: &ClusterSpec) -> Vec<BrokerId> {
        let new = BrokerId(cluster.brokers);
        match self {
            Self::Replace(old) => {
                Vec::from_iter(replicas.iter().map(|&id| if id == old { new } else { id }))
            }
            // Each run generates its own targets.
            Self::Retire(_) | Self::MoveDirs => replicas.to_vec(),
            #[cfg(test)]
            Self::Prepend => [&[new], replicas].concat(),
            Self::Extend => {
                let added = [BrokerId(new.0 - 1), new].into_iter();
                let added = added.filter(|id| !replicas.contains(id));
                replicas.iter().copied().chain(added).collect()
            }
        }
    }
}

impl RollSpec {
    pub(crate) const GOOD: Self = Self {
        restart: Restart::Graceful,
        is_blocking: true,
        change: None,
        delay: Duration::ZERO,
        failure: None,
        spared_restarts: 0,
        lost_restart: None,
        mistake: None,
        corrects: false,
        verifies: false,
        is_external: false,
        parallel: 1,
        settle: Duration::from_secs(2),
        drain: true,
        expects: false,
    };
}

impl Task {
    pub(crate) const ALL: [Self; 6] = [
        Self::Drain,
        Self::Restore,
        Self::Balance,
        Self::WeightedBalance,
        Self::Elect,
        Self::Roll,
    ];
}

impl Command {
    /// When the command starts. A recovery needs an outage to have developed.
    pub(crate) fn start(self) -> Duration {
        match self {
            Self::Recover { .. } | Self::Unclean { .. } | Self::Respond => 2 * START,
            _ => START,
        }
    }
}
