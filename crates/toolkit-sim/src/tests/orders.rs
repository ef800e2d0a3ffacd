//! What a command refuses, Kafka does not elect later. [`Check::Order`] judges every command.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::checker::Check;
use crate::fault::BadChange;
use crate::report::Milestone;
use crate::scenario::{Command, ElectSpec, RollSpec, Scenario};
use crate::{Report, simulate};

const UNFIT: BrokerId = BrokerId(2);

/// Broker 2 has restarted with `defect`, or else with gaps.
fn with_unfit_broker(command: Command, node: i32, defect: Option<BadChange>) -> Scenario {
    let mut scenario = Scenario::new(command, &[node], &[3]);
    scenario.cluster.topics[0].partitions = 6;
    scenario.cluster.max_lag = Duration::from_secs(600);
    scenario.cluster.returned = Some(UNFIT);
    scenario.cluster.defect = defect.map(|defect| (UNFIT, defect));
    scenario.cluster.corrected = defect.is_none().then_some(UNFIT);
    scenario
}

fn pass(scenario: Scenario) -> Report {
    let report = simulate(0, |_| scenario);
    let is_checked = report.count(Milestone::Checked(Check::Order)) > 0;
    assert!(
        report.has_passed() && is_checked,
        "{}\n{report}",
        report.trace.join("\n")
    );
    report
}

const DEFECTS: [Option<BadChange>; 4] = [
    None,
    Some(BadChange::ShortensRetention),
    Some(BadChange::Compacts),
    Some(BadChange::RejectsWrites),
];

#[test]
fn refused_election_demotes_the_broker() {
    for defect in DEFECTS {
        for has_plan in [false, true] {
            let command = Command::Elect(ElectSpec { runs: 3, has_plan });
            let report = pass(with_unfit_broker(command, 2, defect));

            // Every scheduled run fails until the repair.
            assert!(report.times_of("klamm fails").count() >= 3, "{defect:?}");
            report.assert_order("AlterPartitionReassignments", "klamm fails");
        }
    }
}

#[test]
fn drain_and_restore_put_an_unfit_follower_last() {
    for defect in DEFECTS {
        for drained in [1, 3] {
            pass(with_unfit_broker(Command::DrainAndRestore, drained, defect));
        }
    }
}

#[test]
fn drain_chooses_a_fit_successor_by_itself() {
    let defect = Some(BadChange::ShortensRetention);
    let report = pass(with_unfit_broker(Command::DrainAndRestore, 1, defect));

    assert_eq!(report.time_of("klamm fails"), None);
    assert_eq!(report.time_of("(leader 2,"), None);
}

#[test]
fn balance_puts_an_unfit_follower_last() {
    for defect in DEFECTS {
        pass(with_unfit_broker(Command::BalanceAndRestore, 1, defect));
    }
}

#[test]
fn roll_demotes_an_incomplete_replica_that_it_has_not_drained() {
    let spec = RollSpec {
        drain: false,
        ..RollSpec::GOOD
    };
    pass(with_unfit_broker(Command::Roll(spec), 2, None));
}

#[test]
fn healthy_election_changes_no_order() {
    let command = Command::Elect(ElectSpec {
        runs: 2,
        has_plan: false,
    });
    let mut scenario = with_unfit_broker(command, 2, None);
    scenario.cluster.corrected = None;

    let report = scenario.pass(0);
    assert_eq!(report.time_of("AlterPartitionReassignments"), None);
}
