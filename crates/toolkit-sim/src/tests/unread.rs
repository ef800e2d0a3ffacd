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

/// How long before its election klamm looks for a written partition.
const SEARCH: Duration = Duration::from_millis(700);

/// How long the reads must work again before klamm chooses a partition.
const RECOVERY: Duration = Duration::from_secs(20);

/// Fails ListOffsets for the first partition, from the last read that is `search_time` before the
/// broker's election.
fn fail_search(scenario: &mut Scenario, search_time: Duration, seconds: u64) -> Duration {
    let broker = *scenario.nodes.first().expect("a broker is selected");
    let report = simulate(0, |_| scenario.clone());
    let election = report
        .steps
        .iter()
        .find(|step| step.kind == StepKind::Election && step.node == Some(broker))
        .expect("the broker is elected");

    let mut reads = report.steps.iter().flat_map(|step| &step.reads);
    let start = reads
        .rfind(|&&at| at + search_time < election.at)
        .expect("the search reads offsets");
    let fault = Fault::Unreadable(Read::Offsets, ReadScope::Partition);
    scenario.inject(fault, broker.0, *start, seconds);
    *start
}

fn run(scenario: &Scenario) -> (Report, String) {
    let report = simulate(0, |_| scenario.clone());
    let trace = report.trace.join("\n");
    assert!(report.has_passed(), "{trace}\n{report}");
    (report, trace)
}

#[test]
fn passing_read_fault_admits_no_rejecting_broker() {
    for (_, healthy) in admissions() {
        let mut scenario = with_rejecting_broker(healthy);
        fail_search(&mut scenario, SEARCH, 3);

        let (report, trace) = run(&scenario);
        let verdict = report.time_of("producers do not write to broker");
        assert!(verdict.is_some(), "{trace}");
    }
}

#[test]
fn passing_read_fault_refuses_no_healthy_broker() {
    for (_, mut scenario) in admissions() {
        let start = fail_search(&mut scenario, SEARCH, 3);

        let (report, trace) = run(&scenario);
        assert_eq!(report.time_of("klamm fails"), None, "{trace}");
        let mut elections = report.times_of("klamm sends ElectLeaders");
        let election = elections.find(|&time| time > start).expect(&trace);
        assert!(election > start + RECOVERY, "{trace}");
    }
}

#[test]
fn lasting_read_fault_defers_the_broker() {
    let [(_, mut scenario), ..] = admissions();
    scenario.strict = false;
    fail_search(&mut scenario, SEARCH, 90);

    let (report, trace) = run(&scenario);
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
        let mut scenario = with_rejecting_broker(healthy);

        // By then, the first partition has been taken back.
        let start = scenario.command.start() + 15 * SECOND;
        let fault = Fault::Unreadable(Read::Offsets, ReadScope::Partition);
        scenario.inject(fault, 1, start, seconds);

        let (report, trace) = run(&scenario);
        assert_eq!(report.count(Milestone::Admission(result)), 1, "{trace}");
    }
}

#[test]
fn idle_broker_is_admitted_after_a_passing_read_fault() {
    let [(_, mut scenario), ..] = admissions();
    scenario.cluster.topics[0].traffic = Traffic::Idle;
    let start = fail_search(&mut scenario, SECOND, 3);

    let (report, trace) = run(&scenario);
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
