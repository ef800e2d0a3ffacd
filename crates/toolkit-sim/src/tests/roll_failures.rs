//! The brokers that a roll drains if one fails after the first step.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::cluster::TICK;
use crate::fault::{BadChange, Fault};
use crate::scenario::{Command, Reaction, RollSpec, Scenario};
use crate::steps::StepKind;
use crate::traffic::Traffic;
use crate::{Report, simulate};

/// Crashes broker `id` just after `time`, and returns the events from then on.
fn crash(mut roll: Scenario, id: i32, time: Duration) -> Report {
    roll.inject(Fault::Crash, id, time + TICK, 5);

    let report = simulate(0, |_| roll);
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    report.since("Crash begins")
}

#[track_caller]
fn assert_drains(report: &Report, brokers: &[i32]) {
    let brokers: BTreeSet<_> = brokers.iter().copied().map(BrokerId).collect();
    let drain = report.trace.iter().find(|line| line.contains("Draining"));
    assert!(
        drain.is_some_and(|line| line.ends_with(&format!("Draining({brokers:?})"))),
        "{}",
        report.trace.join("\n")
    );
}

/// Rolls brokers 1 and 2. An idle topic keeps their trials short.
fn roll(spec: RollSpec, brokers: i32, replication_factor: usize) -> Scenario {
    let mut roll = Scenario::new(Command::Roll(spec), &[1, 2], &[replication_factor]);
    roll.cluster.brokers = brokers;
    roll.cluster.topics[0].traffic = Traffic::Idle;
    roll
}

#[test]
fn late_failure_drains_the_untested_broker_of_the_next_step() {
    let good = roll(RollSpec::GOOD, 4, 3);
    let restarted_at = good.pass(0).time_of("Restarted(BrokerId(2))").unwrap();

    let isolating = RollSpec {
        change: Some(BadChange::Isolates),
        spared_restarts: 1,
        ..RollSpec::GOOD
    };
    let report = crash(roll(isolating, 4, 3), 1, restarted_at);
    assert_drains(&report, &[1, 2]);

    // Kafka's rebalancer must not elect broker 2.
    let demoted_at = report.time_of("t0-1 (leader 3, replicas [3, 4, 2]");
    assert!(demoted_at.is_some() && demoted_at <= report.time_of("klamm fails"));
}

#[test]
fn late_failure_leaves_a_partition_its_only_successor() {
    for brokers in [2, 4] {
        let roll = roll(RollSpec::GOOD, brokers, 2);
        let in_sync_at = roll.pass(0).time_of("Entered(BrokerId(2), InSync)");

        assert_drains(&crash(roll, 1, in_sync_at.unwrap()), &[1]);
    }
}

#[test]
fn failure_in_a_revert_drains_no_repaired_broker() {
    let mut roll = roll(RollSpec::GOOD, 3, 3);
    roll.fatal_step = Some(usize::MAX);
    let steps = roll.pass(0).steps;
    let is_verification = |kind| kind == StepKind::Verification;
    roll.fatal_step = steps.iter().rposition(|step| is_verification(step.kind));
    roll.reaction = Reaction::Revert;

    // The revert verifies its first broker only after the second has restarted.
    let revert = roll.pass(0).since("--again");
    let in_sync_at = |id| revert.time_of(&format!("Entered(BrokerId({id}), InSync)"));
    let (time, second) = Ord::max((in_sync_at(1), 1), (in_sync_at(2), 2));

    assert_drains(&crash(roll, second, time.unwrap()), &[second]);
}
