//! Rolls of whole clusters in three racks, with several brokers in a step.

use std::time::Duration;

use klamm_client::leadership::RollOptions;

use crate::Report;
use crate::fault::BadChange;
use crate::scenario::{Command, RollSpec, START, Scenario};

/// The size of a cluster and of its roll.
#[derive(Clone, Copy)]
struct Fleet {
    brokers: i32,
    parallel: usize,
    leaders_per_broker: i32,
    downtime: Duration,
    settle: Duration,
}

const SMALL: Fleet = Fleet {
    brokers: 6,
    parallel: 2,
    leaders_per_broker: 1,
    downtime: Duration::ZERO,
    settle: RollSpec::GOOD.settle,
};

fn large() -> Fleet {
    Fleet {
        brokers: 150,
        parallel: 15,
        leaders_per_broker: 2,
        downtime: Duration::from_secs(180),
        settle: RollOptions::default().settle,
    }
}

/// Has full and partial steps like the large fleet, whose roll takes minutes to simulate.
fn medium() -> Fleet {
    Fleet {
        brokers: 24,
        parallel: 5,
        ..large()
    }
}

/// A step of an undisturbed roll.
struct Step {
    /// The number of restarts in the earlier steps.
    earlier_restarts: usize,
    size: usize,
}

impl Fleet {
    /// A roll of all brokers, under steady traffic.
    fn roll(self, vary: impl FnOnce(&mut RollSpec)) -> Scenario {
        let mut spec = RollSpec {
            parallel: self.parallel,
            settle: self.settle,
            ..RollSpec::GOOD
        };
        vary(&mut spec);

        let nodes: Vec<_> = (1..=self.brokers).collect();
        let mut roll = Scenario::new(Command::Roll(spec), &nodes, &[3]);
        roll.cluster.brokers = self.brokers;
        roll.cluster.has_racks = true;
        roll.cluster.downtime = self.downtime;
        roll.cluster.topics[0].partitions = self.brokers * self.leaders_per_broker;
        roll
    }

    /// The canary, the rest of its rack, and the other two racks.
    fn steps(self) -> Vec<Step> {
        let rack = self.brokers as usize / 3;

        let mut steps = Vec::new();
        let mut earlier_restarts = 0;
        for mut left in [1, rack - 1, rack, rack] {
            while left > 0 {
                let size = left.min(self.parallel);
                steps.push(Step {
                    earlier_restarts,
                    size,
                });
                earlier_restarts += size;
                left -= size;
            }
        }
        steps
    }

    /// Returns the duration of an undisturbed roll.
    fn roll_in_steps(self) -> Duration {
        let report = self.roll(|_| {}).pass(0);

        let expected: Vec<_> = self.steps().iter().map(|step| step.size).collect();
        assert_eq!(step_sizes(&report), expected);
        report.time_of("klamm succeeds").unwrap() - START
    }

    fn stop_bad_change_in_each_step(self) {
        for (index, step) in self.steps().iter().enumerate() {
            let roll = self.roll(|spec| {
                spec.change = Some(BadChange::ShortensRetention);
                spec.spared_restarts = step.earlier_restarts;
                spec.corrects = true;
            });
            let report = roll.pass(0);

            let stopped_at = report.time_of("klamm fails").unwrap();
            let begun = report.times_of("Restarting(").filter(|&at| at < stopped_at);
            assert_eq!(begun.count(), index + 1);
        }
    }

    fn lose_broker_in_each_step(self) {
        for step in self.steps() {
            let roll = self.roll(|spec| spec.lost_restart = Some(step.earlier_restarts));
            let report = roll.pass(0);

            report.assert_order("moves the replicas", "klamm succeeds");
            let restarts: usize = step_sizes(&report).iter().sum();
            assert_eq!(restarts, self.brokers as usize);
        }
    }

    /// Kills klamm about `kills_per_step` times in each step, each time in a new roll.
    fn interrupt_each_step(self, kills_per_step: u64) {
        let requests = self.roll(|_| {}).pass(0).requests;
        let kills = kills_per_step * self.steps().len() as u64;

        let mut interrupted_steps = Vec::new();
        for kill in 0..kills {
            let mut roll = self.roll(|_| {});
            roll.interruptions = vec![requests * (2 * kill + 1) / (2 * kills)];
            let report = roll.pass(0);

            let killed_at = report.time_of("klamm is killed").unwrap();
            let begun = report.times_of("Restarting(").filter(|&at| at < killed_at);
            interrupted_steps.push(begun.count());
        }

        for step in 1..=self.steps().len() {
            assert!(interrupted_steps.contains(&step), "{interrupted_steps:?}");
        }
    }
}

fn step_sizes(report: &Report) -> Vec<usize> {
    let steps = report.trace.iter().filter(|it| it.contains("Restarting("));
    steps.map(|it| it.matches("BrokerId").count()).collect()
}

#[test]
fn canary_precedes_the_parallel_steps() {
    SMALL.roll_in_steps();
}

#[test]
fn bad_change_reaches_only_its_step() {
    SMALL.stop_bad_change_in_each_step();
}

#[test]
fn roll_finishes_without_a_lost_broker() {
    SMALL.lose_broker_in_each_step();
}

#[test]
fn interrupted_step_continues() {
    SMALL.interrupt_each_step(2);
}

#[test]
fn brokers_of_the_same_partitions_restart_in_turn() {
    let mut roll = Fleet {
        brokers: 3,
        ..SMALL
    }
    .roll(|_| {});
    roll.cluster.has_racks = false;
    roll.cluster.topics[0].min_isr = 1;
    assert_eq!(step_sizes(&roll.pass(0)), [1, 1, 1]);
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn large_cluster_rolls_in_a_fifth_of_the_time_of_its_restarts() {
    let fleet = large();
    let in_turn = fleet.downtime * fleet.brokers.unsigned_abs();

    let duration = fleet.roll_in_steps();
    println!("simulated: {duration:?} for restarts that take {in_turn:?} in turn");
    assert!(duration <= in_turn / 5, "{duration:?}");
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn medium_cluster_stops_a_bad_change_in_each_step() {
    medium().stop_bad_change_in_each_step();
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn medium_cluster_loses_a_broker_in_each_step() {
    medium().lose_broker_in_each_step();
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn medium_cluster_continues_each_interrupted_step() {
    medium().interrupt_each_step(2);
}
