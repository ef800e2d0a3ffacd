//! `drain --deadline` ends in time, and with exit status 0 if the broker leads nothing.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::fault::{BadChange, Fault};
use crate::scenario::{Command, START, Scenario};
use crate::{Report, simulate};

const DEADLINE: Duration = Duration::from_secs(60);

/// Broker 1 leads every partition, so both successors need a trial.
fn drain() -> Scenario {
    let mut scenario = Scenario::new(Command::DrainOnce, &[1], &[3]);
    scenario.deadline = Some(DEADLINE);
    scenario.cluster.fetch_backoff = Duration::from_secs(1);
    scenario.cluster.sole_leader = Some(BrokerId(1));

    let is_full = std::env::var_os("KLAMM_FULL").is_some();
    scenario.cluster.topics[0].partitions = if is_full { 1_000 } else { 100 };
    scenario
}

fn succeed_in_time(scenario: Scenario) -> Report {
    let report = simulate(0, |_| scenario);
    let trace = report.trace.join("\n");
    assert!(report.has_passed(), "{trace}\n{report}");

    let ended = report.time_of("klamm succeeds").expect(&trace);
    println!("the drain took {:?}", ended - START);
    assert!(ended <= START + DEADLINE, "{trace}");
    report
}

#[test]
fn trials_of_two_successors_end_in_time() {
    let mut scenario = drain();
    // Only one trial ends in the first half.
    scenario.cluster.discovery_time = Duration::from_secs(18);
    let report = succeed_in_time(scenario);
    assert!(report.time_of("to meet its deadline").is_some());
}

#[test]
fn slow_follower_does_not_outlast_the_deadline() {
    let mut scenario = drain();
    scenario.inject(Fault::Lag, 3, START / 2, 600);
    succeed_in_time(scenario);
}

#[test]
fn slow_lookups_do_not_outlast_the_deadline() {
    let mut scenario = drain();
    let partitions = scenario.cluster.topics[0].partitions.unsigned_abs();
    scenario.cluster.lookup_time = Duration::from_millis(120) * 1_000 / partitions;

    let report = succeed_in_time(scenario);
    assert!(report.time_of("the comparison of broker").is_some());
}

#[test]
fn known_evidence_still_refuses_at_the_deadline() {
    let mut scenario = drain();
    scenario.cluster.topics[0].partitions = 12;
    scenario.deadline = Some(DEADLINE / 2);
    scenario.cluster.discovery_time = Duration::from_secs(18);
    scenario.cluster.defect = Some((BrokerId(2), BadChange::ShortensRetention));

    let report = succeed_in_time(scenario);
    assert!(report.time_of("to meet its deadline").is_some());
    assert_eq!(report.time_of("(leader 2,"), None);
}
