//! Balances by traffic, with faults before and during the sample.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::fault::Fault;
use crate::scenario::{Command, SAMPLE, START, Scenario};
use crate::traffic::Traffic;
use crate::{Report, simulate};

const EVEN: &str = "load: led [2, 2, 2], preferred [2, 2, 2]";
const BLOCKED: &str = "a request blocks a handler";

/// Creates a written partition for each of the `preferred` leaders, and three idle ones.
fn balance(preferred: [i32; 6]) -> Scenario {
    let mut scenario = Scenario::new(Command::BalanceAndRestore, &[1], &[]);
    scenario.sample = Some(SAMPLE);
    scenario.cluster.add_partitions(&preferred, Traffic::Steady);
    scenario.cluster.add_partitions(&[1, 2, 3], Traffic::Idle);
    scenario
}

/// Runs the scenario with a fault that begins `offset` seconds after the command.
fn disturb(mut scenario: Scenario, fault: Fault, node: i32, offset: u64, seconds: u64) -> Report {
    scenario.inject(fault, node, START + Duration::from_secs(offset), seconds);
    let report = simulate(0, |_| scenario);
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));

    report.assert_order("the sample begins", &format!("{fault:?} begins"));
    report.assert_order(&format!("{fault:?} begins"), "the sample ends");
    report
}

#[test]
fn balance_evens_out_the_written_partitions() {
    let report = balance([1; 6]).pass(0);
    report.assert_order("the sample ends", EVEN);
}

#[test]
fn lagging_broker_is_measured_and_stays_the_preferred_leader() {
    for start in [START - SAMPLE, START + SAMPLE / 2] {
        let mut scenario = balance([1, 1, 1, 1, 3, 3]);
        scenario.inject(Fault::Lag, 3, start, 3_600);
        scenario.pass(0).assert_order("Lag begins", EVEN);
    }
}

#[test]
fn lagging_broker_is_not_demoted_after_a_failover() {
    let mut scenario = balance([1, 1, 2, 2, 3, 3]);
    scenario.cluster.returned = Some(BrokerId(3));
    scenario.inject(Fault::Lag, 3, START - SAMPLE, 3_600);

    let report = scenario.pass(0);
    report.assert_order("Lag begins", "load: led [4, 2, 0], preferred [2, 2, 2]");
}

#[test]
fn hung_disk_fails_the_balance_and_blocks_one_request_of_the_sample() {
    for offset in [2, 5, 9] {
        let report = disturb(balance([1; 6]), Fault::HungDisk, 1, offset, 3_600);

        let end = report.time_of("klamm fails: failed to read the load of");
        let blocked = report.times_of(BLOCKED).filter(|&time| Some(time) <= end);
        assert_eq!(blocked.count(), 1, "{}", report.trace.join("\n"));
        report.assert_order("HungDisk ends", "klamm sends");
        report.assert_order("HungDisk ends", EVEN);
    }
}

#[test]
fn known_fault_of_a_leader_fails_the_balance_before_the_sample() {
    // The view finds one disk by its timeout, and avoids the other because its broker is stale.
    for faults in [
        &[Fault::HungDisk][..],
        &[Fault::HungDisk, Fault::LateMetadata],
    ] {
        let mut scenario = balance([1; 6]);
        for &fault in faults {
            scenario.inject(fault, 1, START - SAMPLE, 3_600);
        }

        let report = simulate(0, |_| scenario);
        let trace = report.trace.join("\n");
        assert!(report.has_passed(), "{trace}\n{report}");
        report.assert_order("t0-0: the broker is ", "HungDisk ends");
        report.assert_order("HungDisk ends", "the sample begins");
    }
}

#[test]
fn election_during_the_sample_leaves_every_partition_measured() {
    for offset in [2, 5, 9] {
        let mut scenario = balance([1; 6]);
        scenario.cluster.returned = Some(BrokerId(1));

        let report = disturb(scenario, Fault::Rebalance, 1, offset, 1);
        let trace = report.trace.join("\n");
        assert!(!trace.contains("failed to read the load"), "{trace}");
        report.assert_order("the sample ends", EVEN);
    }
}

#[test]
fn failover_during_the_sample_fails_the_balance() {
    // A broker that is only cut off keeps reporting logs that no longer grow.
    for fault in [Fault::Crash, Fault::Pause, Fault::ControllerCut] {
        let mut scenario = balance([1; 6]);
        scenario.sample = Some(3 * SAMPLE);

        let report = disturb(scenario, fault, 1, 3, 60);
        let failed_at = report.time_of("failed to read the load of");
        let failed_at = failed_at.unwrap_or_else(|| panic!("{}", report.trace.join("\n")));
        // The repeated balance may change nothing either, while the broker is down.
        assert!(report.times_of("klamm sends").all(|time| time > failed_at));
    }
}
