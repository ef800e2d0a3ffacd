//! A command that retries by itself must first wait out a reorder whose outcome is unknown.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::cluster::TICK;
use crate::fault::Fault;
use crate::scenario::{Command, Placement, RollSpec, Scenario};
use crate::steps::StepKind;
use crate::traffic::Traffic;
use crate::{Report, simulate};

/// The time for which Apache Kafka's broker repeats a forwarded request.
const REPETITION: Duration = Duration::from_secs(60);

fn second_reorder(report: &Report) -> Duration {
    let steps = report.steps.iter();
    let mut reorders = steps.filter(|step| step.kind == StepKind::Reorder);
    reorders.nth(1).expect("two reorders").at
}

#[test]
fn lost_reorder_is_not_repeated_while_a_broker_may_hold_it() {
    let roll = Scenario::new(Command::Roll(RollSpec::GOOD), &[1], &[3]);
    let mut replace = Scenario::new(
        Command::Reassign(Placement::Replace(BrokerId(1))),
        &[4],
        &[3],
    );
    replace.cluster.add_empty_broker();

    for mut scenario in [roll, replace] {
        scenario.cluster.topics[0].traffic = Traffic::Idle;
        scenario.cluster.round_trip = 3 * TICK;
        let lost_at = second_reorder(&scenario.pass(0));

        // The request is then on its way.
        for id in 1..=scenario.cluster.brokers {
            scenario.inject(Fault::Reset, id, lost_at - TICK, 1);
        }
        let report = simulate(0, |_| scenario);

        let trace = report.trace.join("\n");
        assert!(report.has_passed(), "{trace}\n{report}");
        assert!(second_reorder(&report) > lost_at + REPETITION, "{trace}");
    }
}
