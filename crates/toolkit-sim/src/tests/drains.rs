//! Drains whose circumstances are too rare for random seeds.

use std::time::Duration;

use klamm_protocol::BrokerId;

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
