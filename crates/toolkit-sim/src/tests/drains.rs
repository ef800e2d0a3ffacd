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

/// A hung disk blocks the request handlers only once the next records arrive, which can be between
/// any two requests of the drain.
#[test]
fn broker_that_hangs_before_the_first_election_is_drained_in_time() {
    let healthy = simulate(0, |_| distant_drain());
    let first_change = healthy.time_of("klamm sends").expect("a reorder");
    let limit = Duration::from_secs(15) + (first_change - START);

    let mut late = Vec::new();
    let onsets = (0..).map(|tick| START + TICK * tick);
    for onset in onsets.take_while(|&onset| onset < first_change) {
        let mut drain = distant_drain();
        drain.inject(Fault::BlockedHandlers, 1, onset, 60);

        let report = simulate(0, |_| drain);
        let trace = report.trace.join("\n");
        assert!(report.has_passed(), "{trace}\n{report}");

        let delay = report.time_of("t0-0 (leader 2").expect(&trace) - onset;
        if delay > limit {
            late.push((onset, delay));
        }
    }

    // The exception is a hang between the broker's first response and the DescribeQuorum that it
    // forwards. That looks like a failed controller at first.
    assert!(late.len() <= 1, "{late:?}");
}

/// Each request takes a tick, so that a fault can begin after any of them.
fn distant_drain() -> Scenario {
    let mut drain = Scenario::new(Command::DrainOnce, &[1], &[3]);
    drain.cluster.round_trip = TICK;
    drain
}
