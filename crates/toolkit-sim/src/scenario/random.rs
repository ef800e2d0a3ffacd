//! Derives a scenario from a seed. The commands and bad changes take turns, so that every range of
//! seeds has its share of each. Everything else is random.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use klamm_client::leadership::plan::RollPhase;
use klamm_protocol::BrokerId;

use super::{
    Access, ClusterSpec, Command, DeniedApi, ElectSpec, LARGE_SCALE, Mistake, Placement, Reaction,
    Restart, RollSpec, Scenario, TopicSpec,
};
use crate::fault::{BadChange, Boundary, CommandFailure, Fault, ScheduledFault, TriggeredFault};
use crate::traffic::Traffic;

impl Scenario {
    pub(crate) fn random(seed: u64, rng: &mut Rng) -> Self {
        // A roll costs as much as ten other commands, so under a quarter of the seeds are rolls.
        let turn = seed / 10;
        let command = match seed % 10 {
            0 => Command::Roll(RollSpec::random(rng, None)),
            1 => Command::Roll(RollSpec::random(rng, Some(cycle(&BadChange::RANDOM, turn)))),
            2 if turn.is_multiple_of(4) => Command::Roll(RollSpec::random_external(rng)),
            2 | 3 => Command::DrainAndRestore,
            4 => Command::BalanceAndRestore,
            7 if turn.is_multiple_of(2) => return Self::random_reassignment(rng),
            5..8 => Command::Elect(ElectSpec {
                runs: rng.u64(1..=2),
                has_plan: rng.u8(..3) > 0,
            }),
            8 => Command::Check { waits: false },
            _ => Command::Recover { to: None },
        };
        let mut cluster = ClusterSpec::random(rng, command);
        let nodes = select_nodes(rng, &cluster, command);
        let has_returned = match command {
            Command::Elect(_) | Command::BalanceAndRestore => rng.u8(..4) > 0,
            Command::DrainAndRestore => rng.u8(..4) == 0,
            _ => false,
        };
        if has_returned {
            cluster.returned = nodes.first().copied();
        }
        let mut scenario = Self {
            pace: rng.u8(..3) > 0,
            // A strict command needs all evidence.
            strict: rng.u8(..4) == 0
                && cluster.denied.is_none()
                && cluster.access != Access::Tunnel,
            scale: pick(rng, [1, LARGE_SCALE]),
            batch_size: pick(rng, [NonZeroUsize::MIN, NonZeroUsize::MAX]),
            cluster,
            nodes,
            ..Self::new(command, &[], &[])
        };
        scenario.add_faults(rng);
        match command {
            Command::Roll(RollSpec { change: None, .. }) if !turn.is_multiple_of(7) => {
                scenario.add_triggered_fault(rng, cycle(&Boundary::OF_ROLL, turn))
            }
            Command::Roll(_) => {}
            Command::Check { .. } => {
                scenario.strict = rng.u8(..3) == 0;
                if rng.u8(..4) > 0 {
                    scenario.add_fresh_fault(rng);
                }
            }
            Command::Recover { .. } if rng.u8(..4) == 0 => {
                scenario.add_triggered_fault(rng, Boundary::Confirmation)
            }
            _ => match rng.u8(..8) {
                0 => scenario.add_triggered_fault(rng, Boundary::Reorder),
                1 => scenario.add_triggered_fault(rng, Boundary::Election),
                2..5 => scenario.add_fresh_fault(rng),
                _ => scenario.break_returned_broker(rng),
            },
        }
        if let Command::Recover { .. } = command {
            scenario.add_outage(rng);
        }
        scenario
    }

    /// Moves replicas to a new broker, which may have a defect.
    fn random_reassignment(rng: &mut Rng) -> Self {
        let old = BrokerId(rng.i32(1..=3));
        let command = Command::Reassign(pick(
            rng,
            [
                Placement::Retire(old),
                Placement::Replace(old),
                Placement::Extend,
            ],
        ));
        let mut cluster = ClusterSpec::random(rng, command);
        let new = cluster.add_empty_broker();
        if let Command::Reassign(Placement::Retire(_)) = command {
            cluster.cordoned = rng.bool().then_some(old);
        }
        // Without a surviving replica, a cordon rules out the trial that `--strict` requires.
        let is_testable =
            cluster.cordoned.is_none() || cluster.topics.iter().all(|it| it.replication_factor > 1);
        // A reassignment must read each broker's settings.
        (cluster.access, cluster.denied) = (pick(rng, [Access::Direct, Access::Proxies]), None);
        let mut scenario = Self {
            pace: rng.u8(..4) > 0,
            strict: rng.u8(..4) == 0 && is_testable,
            scale: pick(rng, [1, LARGE_SCALE]),
            batch_size: pick(rng, [NonZeroUsize::MIN, NonZeroUsize::MAX]),
            reaction: pick(
                rng,
                [
                    Reaction::Continue,
                    Reaction::Continue,
                    Reaction::Undo,
                    Reaction::Revert,
                ],
            ),
            cluster,
            ..Self::new(command, &[new.0], &[])
        };
        if !scenario.pace {
            // All copies run at once, so the throttle must exceed the writes of all partitions.
            scenario.cluster.record_bytes /= 4;
        }
        scenario.add_faults(rng);
        match rng.u8(..6) {
            0 => scenario.add_triggered_fault(rng, Boundary::Reorder),
            1 => scenario.add_triggered_fault(rng, Boundary::Election),
            2 if scenario.pace && is_testable => {
                scenario.cluster.defect = Some((new, pick(rng, BadChange::OF_NEW_LEADER)));
                scenario.cluster.has_second_listener = true;
            }
            _ => {}
        }
        scenario
    }

    fn add_faults(&mut self, rng: &mut Rng) {
        // Roughly how long the command runs, and how many requests it sends.
        let steps = self.nodes.len() as u64;
        let (duration, requests) = match self.command {
            Command::Roll(_) => (30 * steps, 500 * steps),
            Command::Elect(_) | Command::Recover { .. } => (3, 100),
            Command::Reassign(_) => (60, 1_000),
            _ => (15, 150),
        };
        // Many runs have none of these faults, because each one also excuses a refusal.
        for _ in 0..pick(rng, [0, 0, 0, 1, 1, 2, 4]) {
            let start = match rng.u8(..3) {
                0 => self.command.start() - seconds(rng, 0..20),
                _ => self.command.start() + seconds(rng, 0..duration),
            };
            self.faults.push(self.random_fault(rng, start));
        }
        for _ in 0..pick(rng, [0, 0, 0, 1, 2]) {
            self.interruptions.push(rng.u64(1..requests));
        }
    }

    /// Fails a node on which the command's next action depends.
    fn add_triggered_fault(&mut self, rng: &mut Rng, boundary: Boundary) {
        use Fault::{Bounce, Crash, Lag, Pause, Stall};
        let is_restarted = boundary >= Boundary::Phase(RollPhase::InSync);
        let (fault, distance) = match rng.u8(..4) {
            0 => (self.random_fault(rng, Duration::ZERO).fault, rng.i32(0..3)),
            _ if boundary == Boundary::Confirmation => (Crash, 0),
            1 | 2 if is_restarted => (pick(rng, [Bounce, Bounce, Crash, Lag, Stall]), 0),
            _ if boundary == Boundary::Watch => (pick(rng, [Crash, Pause]), rng.i32(1..3)),
            _ => (pick(rng, [Crash, Pause]), rng.i32(0..3)),
        };
        let delay = Duration::from_millis(pick(rng, [0, 0, 200, 800]));
        let period = delay
            ..delay
                + seconds(
                    rng,
                    if boundary == Boundary::Confirmation {
                        20..40
                    } else {
                        3..30
                    },
                );
        self.triggered.push(TriggeredFault {
            boundary,
            fault,
            distance,
            period,
        });
        if let (Command::Roll(roll), Boundary::Reorder) = (&mut self.command, boundary) {
            roll.drain = true;
        }
    }

    /// Begins a fault so shortly before the command that no broker has been fenced for it yet.
    fn add_fresh_fault(&mut self, rng: &mut Rng) {
        use Fault::{
            ClosedPort, ControllerCut, Crash, FollowerCut, Lag, Pause, Reassignment, ReusedAddress,
            Stall,
        };
        let fault = pick(
            rng,
            [
                Crash,
                Pause,
                Pause,
                Lag,
                Stall,
                ControllerCut,
                FollowerCut,
                ClosedPort,
                ReusedAddress,
                Reassignment,
            ],
        );
        let fault = match self.command {
            Command::Check { .. } => pick(rng, [Pause, FollowerCut, fault, fault]),
            Command::Elect(_) => pick(rng, [ClosedPort, ReusedAddress, fault, fault, fault]),
            _ => fault,
        };
        let node = self
            .cluster
            .peer_after(*pick(rng, &self.nodes), pick(rng, [0, 0, 1]));
        let start = self.command.start() - seconds(rng, 1..2);
        let period = start..start + seconds(rng, 15..40);
        self.faults.push(ScheduledFault {
            fault,
            node,
            period,
        });
    }

    /// Gives the broker that has returned a lasting fault, which shows only once it leads.
    fn break_returned_broker(&mut self, rng: &mut Rng) {
        if let Command::Elect(elect) = &mut self.command {
            elect.runs = 2;
        }
        self.faults
            .extend(self.cluster.returned.map(|node| ScheduledFault {
                fault: pick(rng, [Fault::FollowerCut, Fault::LinkCut]),
                node,
                period: Duration::ZERO..Duration::MAX,
            }));
    }

    fn random_fault(&self, rng: &mut Rng, start: Duration) -> ScheduledFault {
        let cluster = &self.cluster;
        let fault = match pick(rng, Fault::ALL) {
            Fault::ProxyRestart if cluster.access != Access::Proxies => Fault::Lag,
            Fault::Reassignment if matches!(self.command, Command::Reassign(_)) => {
                pick(rng, Fault::BESIDE_REASSIGNMENT)
            }
            fault => fault,
        };
        let last = match fault {
            Fault::Crash | Fault::Pause | Fault::ControllerCut | Fault::Reset => cluster.nodes(),
            _ => cluster.brokers,
        };
        let node = Some(*pick(rng, &self.nodes)).filter(|id| id.0 <= last && rng.bool());
        let length = match fault.fixed_length() {
            Some(length) => length,
            None if rng.u8(..3) == 0 => seconds(rng, 1..8),
            None => seconds(rng, 8..40),
        };
        ScheduledFault {
            fault,
            node: node.unwrap_or_else(|| BrokerId(rng.i32(1..=last))),
            period: start..start + length,
        }
    }

    /// Takes two brokers out of the ISRs at different offsets, and then loses the third. One of the
    /// two may keep uncommitted records, so that the longest log is not the best.
    fn add_outage(&mut self, rng: &mut Rng) {
        let lost = *self.nodes.first().expect("a node is selected");
        let mut others =
            [1, self.cluster.brokers - 1].map(|steps| self.cluster.broker_after(lost, steps));
        rng.shuffle(&mut others);
        let [diverging, stalled] = others;
        let crashed_at = seconds(rng, 10..16);
        let lost_at = Duration::from_secs(48);
        for (fault, node, period) in [
            (
                Fault::FollowerCut,
                diverging,
                seconds(rng, 7..10)..crashed_at,
            ),
            (
                Fault::Crash,
                diverging,
                crashed_at..lost_at + seconds(rng, 0..13),
            ),
            (
                Fault::SlowStart,
                diverging,
                lost_at..lost_at + seconds(rng, 0..20),
            ),
            (Fault::Stall, stalled, seconds(rng, 7..28)..lost_at),
            (Fault::Crash, lost, lost_at..Duration::MAX),
        ] {
            self.faults.push(ScheduledFault {
                fault,
                node,
                period,
            });
        }
    }
}

impl ClusterSpec {
    pub(crate) fn random(rng: &mut Rng, command: Command) -> Self {
        let is_recovery = matches!(command, Command::Recover { .. });
        let roll = match command {
            Command::Roll(roll) => roll,
            _ => RollSpec::GOOD,
        };
        let brokers = match command {
            Command::Recover { .. } | Command::Reassign(_) => rng.i32(3..=4),
            _ if roll.parallel > 1 => pick(rng, [4, 6, 6]),
            // The cost of a run grows with the brokers, and a roll is by far the longest command.
            Command::Roll(_) if rng.u8(..16) > 0 => rng.i32(3..=4),
            _ => rng.i32(3..=12).min(pick(rng, [4, 5, 6, 12])),
        };
        let has_traffic = is_recovery || rng.u8(..5) > 0;
        let topics = (0..rng.u8(1..=3)).map(|index| {
            // The first topic gives every broker a replicated partition to lead.
            let (partitions, (replication_factor, min_isr)) = match index {
                0 => (brokers, (3, if is_recovery { 1 } else { 2 })),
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
                is_imbalanced: matches!(command, Command::Elect(_) | Command::BalanceAndRestore)
                    && rng.u8(..3) > 0,
            }
        });
        let topics = topics.collect();
        let is_combined = !is_recovery && rng.u8(..3) == 0;
        // A tunnel hides logs, settings, and instant or external restarts.
        let needs_each_broker =
            is_recovery || roll.expects || roll.is_external || roll.restart == Restart::Instant;
        let access = match rng.u8(..12) {
            0 if !needs_each_broker => Access::Tunnel,
            1..5 => Access::Proxies,
            _ => Access::Direct,
        };
        Self {
            brokers,
            has_racks: brokers % 3 == 0,
            voter_count: if matches!(command, Command::Check { .. }) && !is_combined {
                rng.i32(3..=5)
            } else {
                3
            },
            is_combined,
            topics,
            fetch_backoff: Duration::from_millis(pick(rng, [50, 1_000])),
            max_lag: Duration::from_secs(if is_recovery || rng.bool() { 12 } else { 30 }),
            is_old: rng.u8(..6) == 0,
            catch_up_rate: pick(rng, [Some(3), Some(3), None]),
            has_second_listener: rng.u8(..4) == 0
                || roll.change == Some(BadChange::ClosesSecondPort),
            round_trip: Duration::from_millis(pick(rng, [4, 30, 60, 90])),
            access,
            denied: match rng.u8(..12) {
                0 if !roll.expects => Some(DeniedApi::DescribeBrokerConfigs),
                // Without the quorum, a roll needs each broker's word that it is no controller.
                1 if !is_combined && access != Access::Tunnel => Some(DeniedApi::DescribeQuorum),
                _ => None,
            },
            ..Self::default()
        }
    }
}

impl RollSpec {
    fn random_external(rng: &mut Rng) -> Self {
        let change = rng.bool().then(|| pick(rng, BadChange::RANDOM));
        Self {
            is_external: true,
            is_blocking: true,
            delay: Duration::ZERO,
            failure: None,
            spared_restarts: 0,
            parallel: 1,
            ..Self::random(rng, change)
        }
    }

    fn random(rng: &mut Rng, change: Option<BadChange>) -> Self {
        use Restart::{Graceful, Instant, Kill, ReplacePod};
        let restart = pick(
            rng,
            [Graceful, Graceful, Instant, Instant, Kill, ReplacePod],
        );
        // The default settling time is costly, but only it waits for producers and DNS caches.
        let needs_patience = change == Some(BadChange::RejectsWrites) || restart == ReplacePod;
        let is_patient = rng.u8(..8) < if needs_patience { 4 } else { 1 };
        Self {
            restart,
            is_blocking: rng.bool(),
            delay: Duration::from_secs(pick(rng, [0, 0, 0, 0, 6])),
            failure: (rng.u8(..5) == 0).then(|| (rng.usize(..2), pick(rng, CommandFailure::ALL))),
            change,
            spared_restarts: usize::from(rng.u8(..5) == 0),
            lost_restart: None,
            mistake: (rng.u8(..3) == 0)
                .then(|| pick(rng, [Mistake::Continues, Mistake::BadCorrection])),
            corrects: rng.u8(..3) == 0,
            // Without steady producers, nothing else can show that writes are rejected.
            verifies: rng.bool() || change == Some(BadChange::RejectsWrites),
            is_external: false,
            parallel: if rng.u8(..6) == 0 { 2 } else { 1 },
            settle: Duration::from_secs(if is_patient { 10 } else { 2 }),
            // `--no-drain` accepts that Kafka's rebalancer elects a broker that deletes records.
            drain: rng.u8(..5) < 4 || change.is_some_and(BadChange::deletes_records),
            expects: rng.u8(..6) == 0 || change.is_some_and(BadChange::is_only_unintended),
        }
    }
}

fn select_nodes(rng: &mut Rng, cluster: &ClusterSpec, command: Command) -> BTreeSet<BrokerId> {
    let first = BrokerId(rng.i32(1..=cluster.brokers));
    let last = match cluster.denied {
        Some(DeniedApi::DescribeQuorum) => cluster.brokers,
        _ => cluster.nodes(),
    };
    let second = match command {
        Command::Roll(_) if rng.u8(..24) == 0 => return (1..=last).map(BrokerId).collect(),
        Command::Roll(roll) if roll.parallel > 1 => return select_parallel_nodes(cluster, first),
        Command::Roll(roll) if roll.change == Some(BadChange::ClosesControllerPort) => {
            BrokerId(rng.i32(cluster.voters()).min(last))
        }
        Command::Roll(_) | Command::Check { .. } => BrokerId(rng.i32(1..=last)),
        _ => first,
    };
    [first, second].into()
}

/// Selects a canary, and two brokers that follow it in a roll. Those three apart are in one rack,
/// and share no partition on six brokers. Neighbours share partitions, and must restart in turn.
fn select_parallel_nodes(cluster: &ClusterSpec, drawn: BrokerId) -> BTreeSet<BrokerId> {
    let nodes = match (cluster.has_racks, cluster.brokers) {
        (true, _) => [3, 1, 4],
        (false, 6..) if drawn.0 > 2 => [1, 2, 5],
        (false, _) => [1, 2, 3],
    };
    nodes.map(BrokerId).into()
}

pub(crate) fn seconds(rng: &mut Rng, range: Range<u64>) -> Duration {
    Duration::from_millis(rng.u64(range.start * 1_000..range.end * 1_000))
}

fn cycle<T: Copy>(choices: &[T], turn: u64) -> T {
    choices[(turn % choices.len() as u64) as usize]
}

fn pick<T>(rng: &mut Rng, choices: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>) -> T {
    rng.choice(choices).expect("there is a choice")
}
