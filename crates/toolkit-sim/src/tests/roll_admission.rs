//! What a roll does with the results of a leader's trial.

use std::time::Duration;

use crate::fault::{BadChange, Fault};
use crate::scenario::{Command, DeniedApi, Mistake, RollSpec, Scenario};
use crate::simulate;
use crate::traffic::Traffic;

const DEFAULT: RollSpec = RollSpec {
    settle: Duration::from_secs(10),
    ..RollSpec::GOOD
};

#[test]
fn broker_that_rejects_writes_stays_drained() {
    let spec = RollSpec {
        change: Some(BadChange::RejectsWrites),
        ..DEFAULT
    };
    let report = Scenario::new(Command::Roll(spec), &[1, 2], &[3]).pass(0);
    let cause = "has received no record for 60 s; klamm has drained broker 1";
    assert!(report.time_of(cause).is_some());
    assert_eq!(report.time_of("Restarted(BrokerId(2))"), None);
    // This warning is only for a broker that accepts records without replicating them.
    assert_eq!(report.time_of("may be lost"), None);
}

#[test]
fn search_for_steady_traffic_overlaps_the_settling() {
    let report = Scenario::new(Command::Roll(DEFAULT), &[1], &[3])
        .pass(0)
        .since("Restarted");
    let [in_sync, elected] = ["Settling", "t0-0 (leader 1"].map(|it| report.time_of(it).unwrap());
    let delay = elected.abs_diff(in_sync);
    assert!(delay < DEFAULT.settle * 3 / 2, "{delay:?}");
}

#[test]
fn drain_tries_a_broken_successor_only_once() {
    let mut roll = Scenario::new(Command::Roll(DEFAULT), &[1], &[3]);
    roll.cluster.topics[0].partitions = 1;
    for successor in [2, 3] {
        roll.inject(Fault::FollowerCut, successor, Duration::ZERO, 3_600);
    }
    let report = simulate(0, |_| roll);
    assert!(report.has_passed(), "{report}");
    let stop = report.time_of("was not admitted as a leader").unwrap();
    assert_eq!(report.time_of("klamm fails"), Some(stop));
    assert!(report.time_of("Restarting") > Some(stop));
}

#[test]
fn broker_that_twice_does_not_lead_is_drained() {
    let spec = RollSpec {
        change: Some(BadChange::AdvertisesWrongHost),
        ..RollSpec::GOOD
    };
    let mut roll = Scenario::new(Command::Roll(spec), &[1], &[3]);
    roll.cluster.denied = Some(DeniedApi::DescribeBrokerConfigs);
    let report = roll.pass(0);
    let [first, drain] =
        ["as the leader of t0-0", "Draining"].map(|it| report.time_of(it).unwrap());
    let delay = drain.abs_diff(first);
    assert!(delay < Duration::from_secs(30), "{delay:?}");
}

#[test]
fn end_of_the_traffic_does_not_undo_a_failed_trial() {
    for change in [BadChange::Isolates, BadChange::CutsLink] {
        let spec = RollSpec {
            change: Some(change),
            mistake: Some(Mistake::Continues),
            ..RollSpec::GOOD
        };
        let mut roll = Scenario::new(Command::Roll(spec), &[1], &[3]);
        let failure = roll.pass(0).time_of("klamm fails").unwrap();
        roll.cluster.topics[0].traffic = Traffic::Ending(failure);

        let report = roll.pass(0).since("klamm fails");
        let [revert, success] = ["--again", "klamm succeeds"].map(|text| report.time_of(text));
        assert!(revert.is_some() && success > revert, "{:#?}", report.trace);
    }
}

/// Returns a roll with a short settling time, whose broker is repaired after its failed trial.
fn roll_with_repaired_broker() -> Scenario {
    let mut roll = Scenario::new(Command::Roll(RollSpec::GOOD), &[1], &[3]);
    let restart = roll.pass(0).time_of("node 1 serves").unwrap();
    roll.inject(Fault::FollowerCut, 1, restart, 20);
    roll
}

#[test]
fn repaired_broker_passes_on_an_idle_cluster() {
    let mut roll = roll_with_repaired_broker();
    let failure = simulate(0, |_| roll.clone()).time_of("klamm fails");
    roll.cluster.topics[0].traffic = Traffic::Ending(failure.unwrap());

    let report = simulate(0, |_| roll);
    assert!(report.has_passed(), "{:#?}", report.trace);
    let continued = report.since("klamm fails").since("$ klamm roll");
    assert_eq!(continued.time_of("klamm fails"), None);
    assert!(continued.time_of("klamm succeeds").is_some());
}

#[test]
fn trial_without_a_result_does_not_undo_a_failed_one() {
    let mut roll = roll_with_repaired_broker();
    let continued = |roll: &Scenario| simulate(0, |_| roll.clone()).since("klamm fails");

    // The producers stop between the choice of the partition and its election.
    let trial = continued(&roll).time_of("Trial(BrokerId(1))").unwrap();
    roll.cluster.topics[0].traffic = Traffic::Ending(trial);

    let trace = continued(&roll).trace;
    let is_refusal = |line: &String| line.contains("must pass one or restart again");
    let Some(refusal) = trace.iter().position(is_refusal) else {
        panic!("{trace:#?}");
    };
    let state = trace[..refusal]
        .iter()
        .rfind(|line| line.contains("t0-0 ("));
    assert!(!state.unwrap().contains("leader 1"), "{trace:#?}");
}

#[test]
fn each_corrected_broker_has_an_idle_trial() {
    let spec = RollSpec {
        change: Some(BadChange::AddsSetting),
        mistake: Some(Mistake::Continues),
        corrects: true,
        parallel: 2,
        spared_restarts: 1,
        ..DEFAULT
    };
    let mut roll = Scenario::new(Command::Roll(spec), &[1, 2, 5], &[3]);
    roll.cluster.brokers = 6;
    roll.cluster.topics[0].partitions = 6;
    roll.cluster.topics[0].traffic = Traffic::Idle;

    // Broker 5 crashes during the first run, and broker 2 during the continued one.
    let first = simulate(0, |_| roll.clone()).time_of("Entered(BrokerId(2), Compared)");
    roll.inject(Fault::Crash, 5, first.unwrap(), 5);
    let continued = simulate(0, |_| roll.clone()).since("klamm fails");
    roll.inject(
        Fault::Crash,
        2,
        continued.time_of("reason: Trial").unwrap(),
        5,
    );

    let report = roll.pass(0).since("--again");
    for broker in [2, 5] {
        let trial = report.time_of(&format!("Trial(BrokerId({broker}))"));
        assert!(trial.is_some(), "{:#?}", report.trace);
    }
}
