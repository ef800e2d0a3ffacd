//! Tests the checks with commands that make no library call, and whose requests the test chooses.

use std::time::Duration;

use fastrand::Rng;
use klamm_controller::alter_partition_reassignments;
use klamm_protocol::BrokerId;
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};

use super::failure::{Breach, FailureKind, Notice, Verb};
use super::model::{ProcessId, SharedModel, Transcript};
use super::script::{Change, Command, File, Placement};
use crate::Report;
use crate::cluster::{Cluster, TICK};
use crate::scenario::{self, Host, Scenario};

const ONE: BrokerId = BrokerId(1);
const DRAIN: Command = Command::Drain(ONE, File::Default);
const RESTORE: Command = Command::Restore(ONE, File::Default);
const EXECUTE: Command = Command::Execute(Placement::Rollback);

/// Three brokers, each of which is preferred for three partitions of `t0`.
struct Stage {
    cluster: Cluster,
    model: SharedModel,
}

impl Stage {
    fn new(sole_leader: Option<BrokerId>) -> Self {
        let mut spec = Scenario::new(scenario::Command::Hosts, &[], &[3]).cluster;
        spec.topics[0].partitions = 9;
        spec.sole_leader = sole_leader;

        let cluster = Cluster::boot(spec, Vec::new(), Rng::with_seed(0));
        let model = SharedModel::new(&cluster);
        let mut stage = Self { cluster, model };
        stage.wait();
        stage
    }

    /// Waits for longer than a command may take between its read and its request.
    fn wait(&mut self) {
        let end = self.cluster.now + Duration::from_secs(3);
        while self.cluster.now < end {
            self.cluster.tick();
            self.model.lock().observe(&self.cluster);
        }
    }

    fn begin(&mut self, host: Host, command: Command) -> ProcessId {
        let mut model = self.model.lock();
        let id = model.begin(&self.cluster, host, command);
        model.processes[id].first_read_at = Some(self.cluster.now);
        self.cluster.now += TICK;
        id
    }

    fn succeed(&mut self, id: ProcessId, transcript: &Transcript) {
        let mut model = self.model.lock();
        model.end(&mut self.cluster, id, true, transcript);
    }

    fn reorder(&mut self, author: ProcessId, partition_index: i32, replicas: [i32; 3]) {
        let partition = ReassignablePartition {
            partition_index,
            replicas: Some(replicas[..].into()),
            ..Default::default()
        };
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: "t0".into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };

        let decision = alter_partition_reassignments(&self.cluster.controller.view(), &request);
        self.cluster.commit(decision);
        let now = self.cluster.now;
        self.model
            .witness(author)
            .note_request(&mut self.cluster, now);
    }

    /// Drains broker 1 on host A. Kafka's rebalancer makes the elections.
    fn drain(&mut self) {
        let id = self.begin(Host::A, DRAIN);
        for index in [0, 3, 6] {
            self.reorder(id, index, [2, 3, 1]);
        }
        self.cluster.rebalance();
        self.model.lock().observe(&self.cluster);
        self.succeed(id, &Transcript::default());
    }

    fn failures(&self) -> Vec<FailureKind> {
        let failures = self.model.lock().take_failures();
        failures.iter().map(|failure| failure.kind).collect()
    }
}

#[test]
fn command_that_succeeds_without_a_request_misses_its_goal() {
    let two = BrokerId(2);
    let transfer = Command::Transfer {
        partition: 0,
        position: 1,
    };
    let transcript = Transcript {
        targets: [(("t0".into(), 0), vec![ONE, two])].into(),
        transferee: Some(two),
        ..Default::default()
    };

    for (command, breach) in [
        (DRAIN, Breach::LeavesLeader),
        (Command::DrainHook(ONE), Breach::LeavesLeader),
        (Command::Restore(two, File::Default), Breach::OmitsElection),
        (Command::RestoreHook(two), Breach::OmitsElection),
        (Command::Timer, Breach::OmitsElection),
        (Command::Balance, Breach::LeavesUneven),
        (transfer, Breach::OmitsElection),
        (Command::Roll(ONE, Change::Nothing), Breach::OmitsRestart),
        (EXECUTE, Breach::LeavesWrongList),
    ] {
        let mut stage = Stage::new(Some(ONE));
        let id = stage.begin(Host::A, command);
        stage.succeed(id, &transcript);
        assert_eq!(stage.failures(), [(command.into(), breach)]);
    }
}

#[test]
fn restore_may_leave_its_broker_behind_only_if_it_says_so() {
    let silent = vec![(Verb::Restore, Breach::LeavesBelowShare)];
    for (left_out, expected) in [(None, silent), (Some(ONE), Vec::new())] {
        let mut stage = Stage::new(None);
        stage.drain();
        stage.wait();

        let id = stage.begin(Host::B, RESTORE);
        let transcript = Transcript {
            left_out: left_out.into_iter().collect(),
            ..Default::default()
        };
        stage.succeed(id, &transcript);
        assert_eq!(stage.failures(), expected);
    }
}

#[test]
fn earlier_drain_binds_only_the_host_that_has_its_file() {
    let breach = (Verb::Balance, Breach::Promotes(Notice::File));
    for (host, command, loses_files, expected) in [
        (Host::A, Command::Balance, false, vec![breach]),
        (Host::A, Command::Balance, true, Vec::new()),
        (Host::B, Command::Balance, false, Vec::new()),
        (Host::A, RESTORE, false, Vec::new()),
    ] {
        let mut stage = Stage::new(None);
        stage.drain();
        stage.wait();
        if loses_files {
            stage.model.lock().lose_files(Host::A);
        }

        let id = stage.begin(host, command);
        stage.reorder(id, 0, [1, 2, 3]);
        assert_eq!(stage.failures(), expected, "{command} on {host:?}");
    }
}

#[test]
fn later_drain_binds_a_running_command_that_has_had_time_to_read_it() {
    let breach = (Verb::Execute, Breach::Promotes(Notice::ChangedList));
    for (has_time, expected) in [(true, vec![breach]), (false, Vec::new())] {
        let mut stage = Stage::new(None);
        let id = stage.begin(Host::B, EXECUTE);
        stage.drain();
        if has_time {
            stage.wait();
        }

        stage.reorder(id, 0, [1, 2, 3]);
        assert_eq!(stage.failures(), expected);
    }
}

#[test]
fn drained_broker_may_be_preferred_as_a_last_resort() {
    let mut stage = Stage::new(None);
    stage.drain();
    stage.wait();
    stage.model.lock().suspects.insert(BrokerId(3));

    let id = stage.begin(Host::A, Command::Drain(BrokerId(2), File::Default));
    stage.reorder(id, 0, [1, 3, 2]);
    assert_eq!(stage.failures(), []);
}

#[test]
fn known_failure_that_no_sequence_shows_is_reported() {
    let mut report = Report::default();
    let names: Vec<_> = super::known::names().collect();
    assert_eq!(report.vanished_failures().len(), names.len());

    for name in names {
        report.known_failures.insert(name, [0].into());
    }
    assert_eq!(report.vanished_failures().len(), 0);
}

#[test]
fn seed_replays_its_sequence() {
    for seed in 0..3 {
        let report = super::simulate(seed);
        assert!(report.requests > 0);
        assert_eq!(report, super::simulate(seed), "sequence {seed}");
    }
}
