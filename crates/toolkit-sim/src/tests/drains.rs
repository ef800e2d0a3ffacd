//! Drains whose circumstances are too rare for random seeds.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::cluster::TICK;
use crate::fault::{BadChange, Fault};
use crate::scenario::{Command, START, Scenario};
use crate::simulate;

#[test]
fn drain_keeps_a_reassignment_that_ends_during_a_read() {
    for seconds in 5..10 {
        let mut drain = Scenario::new(Command::DrainAndRestore, &[2], &[3]);
        drain.cluster.brokers = 4;
        let start = START - Duration::from_secs(5);
        drain.inject(Fault::Lag, 2, start, 20);
        drain.inject(Fault::Reassignment, 1, start, seconds);
        let report = simulate(0, |_| drain);
        assert_eq!(report.violations, [].into(), "{}", report.trace.join("\n"));
    }
}

#[test]
fn successor_that_fails_its_trial_is_not_moved_forward() {
    let mut drain = Scenario::new(Command::DrainAndRestore, &[1], &[3]);
    drain.cluster.returned = Some(BrokerId(2));
    drain.cluster.defect = Some((BrokerId(2), BadChange::RejectsWrites));
    drain.cluster.topics[0].partitions = 6;
    let report = simulate(0, |_| drain);
    assert!(report.has_passed(), "{report}");

    // Broker 3 leads `t0-2`, whose replicas are 3, 1 and 2.
    let is_promoted = |event: &String| event.contains("t0-2 (leader 3, replicas [3, 2, 1]");
    let end = report
        .trace
        .iter()
        .position(|it| it.contains("klamm fails"));
    let (first_run, later) = report.trace.split_at(end.expect("the trial fails"));
    let trace = report.trace.join("\n");
    assert!(later[0].contains("broker 2 was not admitted"), "{trace}");
    assert!(!first_run.iter().chain(later).any(is_promoted), "{trace}");
}

#[test]
fn broker_that_hangs_before_the_first_election_is_drained_in_time() {
    let drain = Scenario::new(Command::DrainOnce, &[1], &[3]);
    let mut late = delays_of_hangs(drain, "t0-0 (leader 2");
    late.retain(|&delay| delay > Duration::from_secs(15));

    // The exception is a hang just before the DescribeQuorum that the broker is to forward. That
    // looks like a failed controller at first.
    assert!(late.len() <= 1, "{late:?}");
}

#[test]
fn broker_that_hangs_during_the_planning_gets_a_fit_successor() {
    let mut drain = Scenario::new(Command::DrainOnce, &[1], &[3]);
    drain.cluster.corrected = Some(BrokerId(2));
    drain.cluster.returned = Some(BrokerId(2));
    delays_of_hangs(drain, "t0-0 (leader 3");
}

/// Blocks the handlers of broker 1 before each request of `drain` in turn. A hung disk does so only
/// once the next records arrive. Returns the time from each hang to the `election`, less the time
/// that the drain takes without a fault.
fn delays_of_hangs(mut drain: Scenario, election: &str) -> Vec<Duration> {
    // Each request then takes a tick.
    drain.cluster.round_trip = TICK;
    let healthy = simulate(0, |_| drain.clone());
    let first_change = healthy.time_of("klamm sends").expect("a reorder");

    let mut delays = Vec::new();
    let onsets = (0..).map(|tick| START + TICK * tick);
    for onset in onsets.take_while(|&onset| onset < first_change) {
        let mut drain = drain.clone();
        drain.inject(Fault::BlockedHandlers, 1, onset, 60);

        let report = simulate(0, |_| drain).since("$ klamm drain");
        let trace = report.trace.join("\n");
        assert!(report.has_passed(), "{trace}\n{report}");

        let delay = report.time_of(election).expect(&trace) - onset;
        assert!(delay < Duration::from_secs(30), "{trace}");
        delays.push(delay.saturating_sub(first_change - START));
    }
    delays
}

/// Broker 1 freezes, and Kafka replaces it with broker 2 in `t0-0`. Broker 3 has a gap, which only
/// the outage has excused.
#[test]
fn gap_is_refused_again_after_a_failover() {
    let mut failovers = 0;
    for step in 0..16 {
        let mut drain = Scenario::new(Command::DrainOnce, &[1, 2], &[3]);
        // Slow lookups let the failover fall into the comparison.
        drain.cluster.lookup_time = 2 * TICK;
        drain.cluster.corrected = Some(BrokerId(3));
        drain.cluster.returned = Some(BrokerId(3));
        drain.inject(Fault::Pause, 1, START - TICK * 5 * step, 60);

        let report = simulate(0, |_| drain);
        let trace = report.trace.join("\n");
        let Some(failover) = report.time_of("t0-0 (leader 2") else {
            continue;
        };
        failovers += 1;

        // Kafka has no conditional election, so a failover during the last read goes unnoticed.
        let election = report.time_of("t0-0 (leader 3");
        assert!(
            election.is_none_or(|at| at < failover + 5 * TICK),
            "{trace}"
        );
    }
    assert!(failovers > 0);
}
