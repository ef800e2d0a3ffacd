//! A read that fails during an admission must neither admit a broker, nor refuse it once the fault
//! has passed. The sweep's bases `unread-*` try every read; these tests take one of them.

use std::time::Duration;

use crate::fault::{Fault, Read, ReadScope};
use crate::report::Milestone;
use crate::scenario::Scenario;
use crate::steps::StepKind;
use crate::sweep::unread::{admissions, with_rejecting_broker};
use crate::traffic::Traffic;
use crate::{Report, simulate};

const SECOND: Duration = Duration::from_secs(1);

/// How long the reads must work again before klamm chooses a partition.
const RECOVERY: Duration = Duration::from_secs(20);

/// Returns the time of the last read with which the search for a written partition notices a fault.
fn last_search_read(healthy: &Scenario) -> Duration {
    let broker = healthy.nodes.first().copied();
    let election_of = |report: &Report| {
        let mut steps = report.steps.iter();
        let election = steps.find(|step| step.kind == StepKind::Election && step.node == broker);
        election.expect("the broker is elected").at
    };

    // The later reads are those of the view before the election.
    let delays_election = |&start: &Duration| {
        let report = simulate(0, |_| with_failed_read(healthy.clone(), start, 3));
        election_of(&report) > start + RECOVERY
    };
    let report = simulate(0, |_| healthy.clone());
    let elected_at = election_of(&report);
    let reads = report.steps.iter().flat_map(|step| &step.reads).copied();
    let last = reads.filter(|&at| at < elected_at).rfind(delays_election);
    last.unwrap_or_else(|| panic!("no failed read delays the search of {:?}", healthy.command))
}

/// Fails ListOffsets for the first partition on the scenario's broker.
fn with_failed_read(mut scenario: Scenario, start: Duration, seconds: u64) -> Scenario {
    let broker = *scenario.nodes.first().expect("a broker is selected");
    let fault = Fault::Unreadable(Read::Offsets, ReadScope::Partition);
    scenario.inject(fault, broker.0, start, seconds);
    scenario
}

fn run(scenario: &Scenario) -> (Report, String) {
    let report = simulate(0, |_| scenario.clone());
    let trace = report.trace.join("\n");
    assert!(report.has_passed(), "{trace}\n{report}");
    (report, trace)
}

#[test]
fn passing_read_fault_changes_no_verdict() {
    for (_, healthy) in admissions() {
        let start = last_search_read(&healthy);
        let healthy = with_failed_read(healthy, start, 3);
        let (report, trace) = run(&healthy);
        assert_eq!(report.time_of("klamm fails"), None, "{trace}");

        let (report, trace) = run(&with_rejecting_broker(healthy));
        let verdict = report.time_of("producers do not write to broker");
        assert!(verdict.is_some(), "{trace}");
    }
}

#[test]
fn lasting_read_fault_defers_the_broker() {
    let [(_, mut scenario), ..] = admissions();
    scenario.strict = false;
    let start = last_search_read(&scenario);

    let (report, trace) = run(&with_failed_read(scenario, start, 90));
    report.assert_order(
        "ListOffsets for t0-0 failed with KAFKA_STORAGE_ERROR",
        "klamm sends ElectLeaders",
    );
    assert!(
        report.count(Milestone::Admission("deferred")) > 0,
        "{trace}"
    );
}

#[test]
fn failed_proof_of_steady_traffic_admits_no_rejecting_broker() {
    for (seconds, result) in [(3, "failed"), (45, "deferred")] {
        let [(_, healthy), ..] = admissions();

        // By then, the first partition has been taken back.
        let start = healthy.command.start() + 15 * SECOND;
        let scenario = with_failed_read(with_rejecting_broker(healthy), start, seconds);

        let (report, trace) = run(&scenario);
        assert_eq!(report.count(Milestone::Admission(result)), 1, "{trace}");
    }
}

#[test]
fn idle_broker_is_admitted_after_a_passing_read_fault() {
    let [(_, mut scenario), ..] = admissions();
    scenario.cluster.topics[0].traffic = Traffic::Idle;
    let start = scenario.command.start() + 3 * SECOND / 2;

    let (report, trace) = run(&with_failed_read(scenario, start, 3));
    assert_eq!(report.time_of("klamm fails"), None, "{trace}");
    let admitted = report.time_of("its partitions are idle").expect(&trace);
    assert!(admitted > start + RECOVERY, "{trace}");
}

#[test]
fn deleted_topic_does_not_delay_an_admission() {
    let [(_, mut scenario), ..] = admissions();
    let start = scenario.command.start();
    // The id of broker 1 selects the idle topic.
    scenario.inject(Fault::TopicDeletion, 1, start + SECOND, 1);
    // The search lasts until then, because the producer pauses.
    scenario.cluster.producer_pause = start - SECOND..start + 3 * SECOND / 2;

    let report = simulate(0, |_| scenario);
    let trace = report.trace.join("\n");
    let election = report.time_of("klamm sends ElectLeaders").expect(&trace);
    assert!(election < start + 5 * SECOND, "{trace}");
    assert_eq!(report.count(Milestone::Admission("passed")), 1, "{trace}");
}
