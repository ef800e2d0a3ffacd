//! The rounds in which a reassignment removes old replicas.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::fault::BadChange;
use crate::scenario::{Command, Placement, Scenario};

/// Replaces broker 1 with broker 4, and returns the sizes of the rounds that the latter leads.
fn rounds(round_trip_ms: u64) -> Vec<usize> {
    let command = Command::Reassign(Placement::Replace(BrokerId(1)));
    let mut replace = Scenario::new(command, &[4], &[3]);
    (replace.cluster.brokers, replace.cluster.empty_brokers) = (4, 1);
    replace.cluster.topics[0].partitions = 36;
    replace.cluster.fetch_backoff = Duration::from_millis(50);
    replace.cluster.round_trip = Duration::from_millis(round_trip_ms);
    let trace = replace.pass(0).trace.join("\n");

    let (execution, _) = trace.split_once("ROLLBACK").unwrap();
    let requests = execution.split("klamm sends AlterPartitionReassignments");
    let removals = requests.map(|it| it.matches("(leader 4, replicas [4, 2, 3],").count());
    let rounds = Vec::from_iter(removals.filter(|&it| it > 0));
    assert_eq!(rounds.iter().sum::<usize>(), 12, "{execution}");
    rounds
}

#[test]
fn only_fast_rounds_grow() {
    assert_eq!(rounds(30), [1; 12]);
    let rounds = rounds(1);
    let largest = rounds.iter().max().unwrap();
    assert!(rounds[0] == 1 && *largest == 2, "{rounds:?}");
}

#[test]
fn min_isr_stays_lowered_until_the_old_replica_is_removed() {
    for factor in [1, 2] {
        let command = Command::Reassign(Placement::Replace(BrokerId(1)));
        let mut replace = Scenario::new(command, &[4], &[factor]);
        replace.cluster.add_empty_broker();
        replace.cluster.topics[0].min_isr = factor + 1;
        replace.pass(0);
    }
}

#[test]
fn new_preferred_broker_is_tested_although_no_replica_is_removed() {
    let mut prepend = Scenario::new(Command::Reassign(Placement::Prepend), &[4], &[2]);
    let new = prepend.cluster.add_empty_broker();
    prepend.pass(0);

    prepend.cluster.defect = Some((new, BadChange::RejectsWrites));
    let report = crate::simulate(0, |_| prepend);
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    report.assert_order("klamm reports BackingOut", "klamm succeeds");
}
