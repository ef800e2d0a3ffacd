//! A reassignment gives broker 4 new replicas while klamm cannot connect to their leader, broker 1.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::fault::{BadChange, Fault};
use crate::scenario::{Command, Placement, Scenario};
use crate::{Report, simulate};

const WHOLE_RUN: u64 = 3_600;
const REQUEST: &str = "klamm sends AlterPartitionReassignments";
const REPAIR: &str = "ClientCut ends on node 1";

/// Replaces broker 1 in the only partition of a topic with one replica.
fn replacement(defect: Option<BadChange>) -> Scenario {
    let command = Command::Reassign(Placement::Replace(BrokerId(1)));
    let mut scenario = Scenario::new(command, &[4], &[1]);
    let new = scenario.cluster.add_empty_broker();
    scenario.cluster.topics[0].partitions = 1;
    scenario.cluster.topics[0].min_isr = 1;
    scenario.cluster.defect = defect.map(|defect| (new, defect));
    scenario
}

fn run(scenario: &Scenario) -> Report {
    let report = simulate(0, |_| scenario.clone());
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    report
}

#[test]
fn new_replica_is_compared_with_another_broker_if_no_old_one_responds() {
    for defect in [BadChange::ShortensRetention, BadChange::Compacts] {
        let mut scenario = replacement(Some(defect));
        scenario.inject(Fault::ClientCut, 1, Duration::ZERO, WHOLE_RUN);

        let report = run(&scenario);
        report.assert_order("would not serve their new partitions", REPAIR);
        report.assert_order(REPAIR, REQUEST);
    }
}

#[test]
fn healthy_new_replica_is_copied_once_its_unreachable_leader_reports_the_size() {
    let mut scenario = replacement(None);
    scenario.inject(Fault::ClientCut, 1, Duration::ZERO, 120);

    let report = run(&scenario);
    assert_eq!(report.time_of("klamm fails"), None, "{:#?}", report.trace);
    report.assert_order(REPAIR, REQUEST);
}
