//! Drains whose circumstances are too rare for random seeds.

use std::time::Duration;

use crate::fault::Fault;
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
