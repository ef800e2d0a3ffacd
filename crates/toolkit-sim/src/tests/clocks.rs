//! The clock of the operator's host decides nothing, as long as the controller reports its time.

use klamm_protocol::BrokerId;

use crate::fault::BadChange;
use crate::scenario::{Command, DeniedApi, ElectSpec, RollSpec, Scenario};
use crate::simulate;
use crate::traffic::Traffic;

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

fn election(broker: i32, factors: &[usize]) -> Scenario {
    let command = Command::Elect(ElectSpec {
        runs: 1,
        has_plan: false,
    });
    let mut scenario = Scenario::new(command, &[broker], factors);
    scenario.cluster.returned = Some(BrokerId(broker));
    scenario
}

/// Broker 2 lacks a record that expires within a day.
fn election_with_gap() -> Scenario {
    let mut scenario = election(2, &[3]);
    scenario.cluster.corrected = Some(BrokerId(2));
    scenario
}

/// Broker 3 starts later than the others, because a record has expired within the last day.
fn healthy_election() -> Scenario {
    election(3, &[3])
}

/// Only the timestamps of the last minute show that broker 1 has stopped the producer.
fn election_of_rejecting_broker() -> Scenario {
    let mut scenario = election(1, &[]);
    scenario.cluster.add_partitions(&[1], Traffic::Fragile);
    scenario.cluster.has_append_times = true;
    scenario.cluster.defect = Some((BrokerId(1), BadChange::RejectsWrites));
    scenario
}

/// Returns the events of a run, which include every verdict.
fn events(scenario: &Scenario, host_clock_error_ms: i64) -> String {
    let mut scenario = scenario.clone();
    scenario.cluster.host_clock_error_ms = host_clock_error_ms;

    // The first line describes the scenario.
    simulate(0, |_| scenario).trace[1..].join("\n")
}

#[test]
fn host_clock_that_is_a_day_ahead_or_behind_changes_no_verdict() {
    let drain = Scenario::new(Command::DrainAndRestore, &[1], &[3]);
    let roll = Scenario::new(Command::Roll(RollSpec::GOOD), &[1], &[3]);

    for (scenario, verdict) in [
        (election_with_gap(), "broker 2 lacks records of"),
        (healthy_election(), "klamm succeeds"),
        (election_of_rejecting_broker(), "was written steadily"),
        (drain, "klamm succeeds"),
        (roll, "klamm succeeds"),
    ] {
        let expected = events(&scenario, 0);
        assert!(expected.contains(verdict), "{expected}");

        for error_ms in [DAY_MS, -DAY_MS] {
            assert_eq!(events(&scenario, error_ms), expected, "{error_ms} ms");
        }
    }
}

#[test]
fn host_clock_decides_if_the_controller_never_reports_its_time() {
    for (mut scenario, error_ms) in [(election_with_gap(), DAY_MS), (healthy_election(), -DAY_MS)] {
        scenario.cluster.denied = Some(DeniedApi::DescribeQuorum);
        let has_gap = |error_ms| events(&scenario, error_ms).contains("lacks records of");

        let is_incomplete = scenario.cluster.corrected.is_some();
        assert_eq!(has_gap(0), is_incomplete);
        assert_eq!(has_gap(error_ms), !is_incomplete);
    }
}
