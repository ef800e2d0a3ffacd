//! Light traffic must fail no healthy broker, and hide no broker that rejects its producers.
//!
//! The ignored tests run elections at each of nine rates, from a record every 5 s to one every 10
//! minutes on each partition. They do so for one partition, whose past decides, and for 1,000, among
//! which one may look steady.

use std::thread;
use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::fault::BadChange;
use crate::report::Milestone::Admission;
use crate::scenario::{Command, ElectSpec, START, Scenario};
use crate::traffic::Traffic;
use crate::{Report, simulate};

const SECOND: Duration = Duration::from_secs(1);
const MANY_PARTITIONS: usize = 1_000;

/// The elections at each rate. Fewer cannot tell a failure rate of 0.3% from the limit of 1%.
const RUNS: u64 = 1_000;

/// A rate needs only this many elections if none fails, because each takes about a second.
/// A failure rate of 2% has a chance of under 2% to pass them.
const FLAWLESS_RUNS: u64 = 200;

/// Returns an election in which broker 1 is to lead a partition for each
/// element of `traffic`.
fn election(traffic: impl IntoIterator<Item = Traffic>) -> Scenario {
    let spec = ElectSpec {
        runs: 1,
        has_plan: true,
    };
    let mut scenario = Scenario::new(Command::Elect(spec), &[1], &[]);
    scenario.cluster.returned = Some(BrokerId(1));
    for traffic in traffic {
        scenario.cluster.add_partitions(&[1], traffic);
    }
    scenario
}

/// Like [`election`], but the timestamps show the past of each partition.
fn election_with_past(traffic: impl IntoIterator<Item = Traffic>) -> Scenario {
    let mut scenario = election(traffic);
    scenario.cluster.has_append_times = true;
    scenario
}

/// Runs the election of a healthy broker. Each partition receives a record every `seconds` on
/// average.
fn elect_under_random_traffic(partitions: usize, seconds: u32, seed: u64) -> Report {
    simulate(seed, |rng| {
        let random = || Traffic::Random {
            interval: seconds * SECOND,
            seed: rng.u64(..),
        };
        election_with_past(std::iter::repeat_with(random).take(partitions))
    })
}

/// One record every `seconds`, of which one comes just after the command has started.
fn periodic(seconds: u32) -> Traffic {
    periodic_bursts(seconds, SECOND / 10, SECOND)
}

/// A burst every `seconds`, of which one begins `delay` after the command.
fn periodic_bursts(seconds: u32, burst: Duration, delay: Duration) -> Traffic {
    let period = seconds * SECOND;
    Traffic::Bursty {
        burst,
        pause: period - burst,
        phase: 60 * period - START - delay,
    }
}

#[test]
fn random_traffic_fails_no_healthy_broker() {
    // The first partition stays silent, while hundreds of others are written.
    let report = elect_under_random_traffic(MANY_PARTITIONS, 120, 0);
    assert!(report.has_passed(), "{report}");
    assert_eq!(report.count(Admission("untested")), 1, "{report}");
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn random_traffic_on_one_partition_fails_under_one_percent_of_the_trials() {
    assert_rare_failures_at_any_rate(1);
}

#[test]
#[ignore = "slow; `.ci/full toolkit_sim_long` runs it"]
fn random_traffic_on_many_partitions_fails_under_one_percent_of_the_trials() {
    assert_rare_failures_at_any_rate(MANY_PARTITIONS);
}

fn assert_rare_failures_at_any_rate(partitions: usize) {
    // A shorter interval leaves no minute of silence, and a longer one no steady partition.
    thread::scope(|scope| {
        for seconds in [5, 10, 15, 20, 30, 45, 60, 120, 600] {
            scope.spawn(move || assert_rare_failures(partitions, seconds));
        }
    });
}

fn assert_rare_failures(partitions: usize, seconds: u32) {
    let mut total = Report::default();
    for seed in 0..RUNS {
        total.add(elect_under_random_traffic(partitions, seconds, seed));
        if total.runs() == FLAWLESS_RUNS && refusals(&total) == 0 {
            break;
        }
    }

    let [passed, untested] = ["passed", "untested"].map(|name| total.count(Admission(name)));
    let refused = refusals(&total);
    println!(
        "{partitions} partitions, every {seconds} s: {passed} passed, {untested} untested, \
         {refused} refused"
    );
    assert!(passed + untested >= total.runs() - refused, "{total}");
    assert!(100 * refused < total.runs(), "every {seconds} s: {total}");
}

fn refusals(report: &Report) -> u64 {
    report.count(Admission("failed")) + report.count(Admission("deferred"))
}

#[test]
fn producer_that_writes_every_ten_seconds_fails_a_rejecting_broker() {
    for (partitions, evidence) in [(1, "for 60 s"), (3, "; neither has t2-0")] {
        let mut scenario = election(vec![periodic(10); partitions]);
        scenario.cluster.defect = Some((BrokerId(1), BadChange::RejectsWrites));

        let report = simulate(0, |_| scenario);
        let trace = report.trace.join("\n");
        assert!(report.has_passed(), "{trace}\n{report}");
        assert_eq!(report.count(Admission("failed")), 1, "{trace}");
        assert!(report.time_of(evidence).is_some(), "{trace}");
    }
}

#[test]
fn slow_producer_fails_a_rejecting_broker_whenever_the_command_starts() {
    for delay in 0..10 {
        // Only the eleventh record of a log, and any later one, has a recent timestamp.
        let traffic = periodic_bursts(10, SECOND / 2, delay * SECOND);
        let mut scenario = election(vec![traffic; 3]);
        scenario.cluster.defect = Some((BrokerId(1), BadChange::RejectsWrites));

        let report = simulate(0, |_| scenario);
        assert!(report.has_passed(), "after {delay} s: {report}");
        assert_eq!(report.count(Admission("failed")), 1, "after {delay} s");
    }
}

#[test]
fn late_record_passes_while_another_partition_is_proven() {
    // The first partition is the last of those that grow together.
    let report = election([periodic(8), periodic(25)]).pass(0);
    assert!(report.time_of("its followers replicate t1-0").is_some());
    assert_eq!(report.time_of("AlterPartitionReassignments"), None);
}

#[test]
fn finished_job_fails_no_broker() {
    for partitions in [1, 3] {
        let mut scenario = election(vec![Traffic::Ending(START + SECOND); partitions]);
        scenario.cluster.discovery_time = 2 * SECOND;
        assert_eq!(scenario.pass(0).count(Admission("untested")), 1);
    }
}

#[test]
fn producer_that_exits_does_not_excuse_a_rejecting_broker() {
    for partitions in [1, 3] {
        let mut scenario = election_with_past(vec![Traffic::Fragile; partitions]);
        scenario.cluster.defect = Some((BrokerId(1), BadChange::RejectsWrites));

        let report = simulate(0, |_| scenario);
        let trace = report.trace.join("\n");
        assert!(report.has_passed(), "{trace}\n{report}");
        assert_eq!(report.count(Admission("failed")), 1, "{trace}");

        let elected = report.time_of("-0 (leader 1").expect(&trace);
        let failed = report.time_of("was written steadily").expect(&trace);
        let silence = (failed - elected).as_secs();
        assert!((60..65).contains(&silence), "{trace}");
    }
}

#[test]
fn steady_past_fails_no_broker_that_accepts_a_late_record() {
    let mut scenario = election_with_past([Traffic::Steady]);
    scenario.cluster.topics[0].traffic = Traffic::Bursty {
        burst: scenario.start() + SECOND,
        pause: 50 * SECOND,
        phase: Duration::ZERO,
    };

    let report = scenario.pass(0);
    assert_eq!(report.count(Admission("passed")), 1);
    assert_eq!(report.time_of("AlterPartitionReassignments"), None);
}

#[test]
fn steady_past_fails_no_broker_that_another_partition_clears() {
    // The first partition is the last of those that grow together, and its job ends.
    let mut scenario = election_with_past([Traffic::Steady; 2]);
    scenario.cluster.topics[1].traffic = Traffic::Ending(scenario.start() + 2 * SECOND);
    scenario.cluster.discovery_time = 3 * SECOND;

    let report = scenario.pass(0);
    report.assert_order("t1-0 (leader 1", "t0-0 (leader 1");
    assert!(report.time_of("its followers replicate t0-0").is_some());
}

#[test]
fn pause_in_the_last_minute_proves_no_steady_past() {
    let mut scenario = election_with_past([Traffic::Steady]);
    let start = scenario.start();
    scenario.cluster.topics[0].traffic = Traffic::Ending(start + SECOND);
    scenario.cluster.producer_pause = start - 45 * SECOND..start - 25 * SECOND;
    scenario.cluster.discovery_time = 2 * SECOND;

    assert_eq!(scenario.pass(0).count(Admission("untested")), 1);
}
