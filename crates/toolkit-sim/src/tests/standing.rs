//! A proven broker is spared its trial only if its offsets can be read.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::cluster::TICK;
use crate::fault::{Fault, Read, ReadScope};
use crate::scenario::{Command, Scenario};
use crate::steps::StepKind;
use crate::{Report, simulate};

/// Drains broker 1. Its only successor is broker 2, which leads a written partition.
fn drain(leads_only_new: bool) -> Scenario {
    let mut drain = Scenario::new(Command::DrainAndRestore, &[1], &[2, 2]);
    // Each request then has a tick of its own.
    drain.cluster.round_trip = TICK;
    for (topic, leader) in drain.cluster.topics.iter_mut().zip([1, 2]) {
        (topic.partitions, topic.first_broker) = (1, BrokerId(leader));
    }

    if !leads_only_new {
        drain.inject(Fault::Bounce, 2, Duration::from_secs(5), 1);
        drain.inject(Fault::Rebalance, 2, Duration::from_secs(10), 1);
    }
    drain
}

fn has_trial(report: &Report) -> bool {
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    let verdict = "broker 2 was admitted as a leader: its followers replicate";
    report.time_of(verdict).is_some()
}

#[test]
fn proven_broker_has_a_trial_after_a_failed_read() {
    for leads_only_new in [true, false] {
        let undisturbed = drain(leads_only_new).pass(0);
        assert!(!has_trial(&undisturbed));
        let mut steps = undisturbed.steps.iter();
        let reorder = steps.find(|step| step.kind == StepKind::Reorder).unwrap();

        // The first fault fails each partition of a request, and the second the request itself.
        let unreadable = Fault::Unreadable(Read::Offsets, ReadScope::Broker);
        for fault in [unreadable, Fault::Reset] {
            // The other reads are those of the view and of the comparison.
            let causes_trial = |&read_at: &Duration| {
                let mut scenario = drain(leads_only_new);
                scenario.inject(fault, 2, read_at, 5);
                has_trial(&simulate(0, |_| scenario))
            };
            assert!(
                reorder.reads.iter().rev().any(causes_trial),
                "{fault:?}, leads only new partitions: {leads_only_new}"
            );
        }
    }
}
