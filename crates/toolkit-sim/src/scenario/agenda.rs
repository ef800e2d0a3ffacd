//! The actions of a [`Command::Hosts`](super::Command::Hosts), which happen one after the other.

use std::time::Duration;

use fastrand::Rng;
use klamm_protocol::BrokerId;

use super::{Command, Scenario};
use crate::traffic::Traffic;

/// A machine with its own default drain files and plan files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    #[default]
    A,
    B,
    C,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The command of the shipped timer: a strict election with `--plan`.
    Timer(Host),
    /// `elect --all`, which uses the default files.
    Elect(Host),
    /// `drain ID`.
    Drain(Host, BrokerId),
    /// `drain ID --plan FILE`.
    DrainToFile(Host, BrokerId),
    /// `restore ID`, with `--recopied` after the repair of a compaction.
    Restore(Host, BrokerId),
    /// `restore FILE` for the file of an earlier [`Self::DrainToFile`].
    RestoreFile(Host, BrokerId),
    Balance(Host),
    /// Kafka places an idle topic, whose first partition prefers this broker.
    CreateTopic(BrokerId),
    /// A round of Kafka's automatic rebalancer.
    Rebalance,
    /// The broker restarts, and so leads nothing.
    Damage(BrokerId, Damage),
    /// The operator corrects the cleanup policy of a demoted broker, but copies no replica yet.
    CorrectPolicy,
    /// The damaged broker restarts without its defect, and with all records.
    Repair,
    /// Every broker has been restored. Each host's elections must succeed, with even counts.
    Verify,
}

/// A lasting reason to refuse a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Damage {
    HarmfulSetting,
    Compaction,
    Gap,
    FailedTrial,
}

impl Host {
    pub(crate) const ALL: [Self; 3] = [Self::A, Self::B, Self::C];

    pub(crate) fn random(rng: &mut Rng) -> Self {
        Self::ALL[rng.usize(..Self::ALL.len())]
    }
}

impl Damage {
    pub(crate) const ALL: [Self; 4] = [
        Self::HarmfulSetting,
        Self::Compaction,
        Self::Gap,
        Self::FailedTrial,
    ];
}

impl Scenario {
    /// Creates a run of several hosts. Each of three brokers is preferred in six partitions.
    pub(crate) fn of_hosts(agenda: Vec<Action>) -> Self {
        let mut scenario = Self::new(Command::Hosts, &[], &[3, 3]);
        scenario.agenda = agenda;

        let cluster = &mut scenario.cluster;
        cluster.fetch_backoff = Duration::from_millis(50);
        cluster.topics[0].partitions = 6;
        cluster.topics[1].partitions = 12;
        scenario
    }

    /// Draws one or two incidents. Consecutive seeds begin with each kind of damage in turn.
    pub(crate) fn random_hosts(seed: u64, rng: &mut Rng) -> Self {
        let mut damages = vec![Damage::ALL[seed as usize % Damage::ALL.len()]];
        if rng.u8(..3) == 0 {
            damages.extend(rng.choice(Damage::ALL));
        }

        let mut scenario = Self::of_hosts(Vec::new());
        let cluster = &mut scenario.cluster;
        if rng.u8(..3) == 0 {
            cluster.brokers = 4;
            cluster.topics[0].partitions = 8;
        }

        // Another host's drain elects an only successor, which after a compaction loses records.
        let has_compaction = damages.contains(&Damage::Compaction);
        if !has_compaction && rng.u8(..3) == 0 {
            cluster.topics[0].replication_factor = 2;
            cluster.topics[0].min_isr = 1;
        }
        if !has_compaction && rng.u8(..4) == 0 {
            cluster.topics[0].traffic = Traffic::Idle;
        }

        // Too many new topics hide a demotion from the other hosts, with the same loss.
        let mut agenda = Agenda {
            actions: Vec::new(),
            brokers: cluster.brokers,
            topics_left: if has_compaction { 1 } else { 3 },
            drain: None,
            stale_files: Vec::new(),
            rng,
        };
        for damage in damages {
            agenda.add_incident(damage);
        }
        scenario.agenda = agenda.actions;
        scenario
    }
}

/// Draws the actions of operators who have at most one broker in maintenance.
struct Agenda<'a> {
    actions: Vec<Action>,
    brokers: i32,
    topics_left: usize,
    /// The drain that has not been restored yet.
    drain: Option<Action>,
    /// The restores of the plan files whose drains were ended without them.
    stale_files: Vec<Action>,
    rng: &'a mut Rng,
}

impl Agenda<'_> {
    fn add_incident(&mut self, damage: Damage) {
        let damaged = self.random_broker();
        self.add_routine(0..3, damaged);

        self.actions.push(Action::Damage(damaged, damage));
        self.add_routine(0..2, damaged);
        let host = self.random_host();
        self.actions.push(Action::Timer(host));
        if damage == Damage::Compaction {
            self.actions.push(Action::CorrectPolicy);
        }
        self.add_routine(2..5, damaged);

        // No host can see that the restore of a compacted broker is premature.
        if damage != Damage::Compaction && self.rng.u8(..4) == 0 {
            let host = self.random_host();
            self.actions.push(Action::Restore(host, damaged));
        }

        self.actions.push(Action::Repair);
        self.add_routine(0..2, damaged);
        let host = self.random_host();
        self.actions.push(Action::Restore(host, damaged));

        self.end_drain();
        self.actions.append(&mut self.stale_files);
        self.actions.push(Action::Verify);
    }

    /// Adds everyday actions, none of which names the `damaged` broker.
    fn add_routine(&mut self, count: std::ops::Range<usize>, damaged: BrokerId) {
        for _ in 0..self.rng.usize(count) {
            let host = self.random_host();
            match self.rng.u8(..8) {
                0 => self.actions.push(Action::Timer(host)),
                1 => self.actions.push(Action::Elect(host)),
                2 | 3 if self.topics_left > 0 => {
                    self.topics_left -= 1;
                    let first = self.random_broker();
                    self.actions.push(Action::CreateTopic(first));
                }
                2..5 => self.actions.push(Action::Balance(host)),
                _ if self.drain.is_some() => self.end_drain(),
                _ => self.begin_drain(host, damaged),
            }
        }
    }

    fn begin_drain(&mut self, host: Host, damaged: BrokerId) {
        let distance = self.rng.i32(1..self.brokers);
        let broker = BrokerId((damaged.0 - 1 + distance) % self.brokers + 1);
        let drain = match self.rng.bool() {
            true => Action::Drain(host, broker),
            false => Action::DrainToFile(host, broker),
        };

        self.drain = Some(drain);
        self.actions.push(drain);
    }

    fn end_drain(&mut self) {
        let any_host = self.random_host();
        match self.drain.take() {
            Some(Action::Drain(_, broker)) => self.actions.push(Action::Restore(any_host, broker)),
            Some(Action::DrainToFile(host, broker)) if self.rng.bool() => {
                self.actions.push(Action::RestoreFile(host, broker));
            }
            Some(Action::DrainToFile(host, broker)) => {
                self.actions.push(Action::Restore(any_host, broker));
                self.stale_files.push(Action::RestoreFile(host, broker));
            }
            _ => {}
        }
    }

    fn random_host(&mut self) -> Host {
        Host::random(self.rng)
    }

    fn random_broker(&mut self) -> BrokerId {
        BrokerId(self.rng.i32(1..=self.brokers))
    }
}
