//! Drains and restores that run at the same time, with separate files.

use klamm_protocol::BrokerId;

use crate::checker::Check;
use crate::report::Milestone;
use crate::scenario::{Command, Scenario};
use crate::traffic::Traffic;
use crate::{Report, simulate};

const PARTITIONS: i32 = 240;

fn drains(brokers: i32, drained: &[i32]) -> Scenario {
    let mut scenario = Scenario::new(Command::SimultaneousDrains, drained, &[3]);
    scenario.cluster.brokers = brokers;
    scenario.cluster.topics[0].partitions = PARTITIONS;
    scenario.cluster.topics[0].traffic = Traffic::Idle;
    scenario
}

fn count(report: &Report, label: &str) -> usize {
    let line = report.trace.iter().find(|line| line.contains(label));
    let number = line.and_then(|line| line.rsplit(' ').next());
    number.expect(label).parse().unwrap()
}

#[test]
fn simultaneous_drains_and_restores_converge() {
    let seeds = if std::env::var_os("KLAMM_FULL").is_some() {
        40
    } else {
        2
    };
    for (brokers, drained) in [(4, &[2, 3][..]), (6, &[1, 2, 4])] {
        let (mut preferred, mut changed) = (0, 0);
        for seed in 0..seeds {
            let report = simulate(seed, |_| drains(brokers, drained));
            assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
            preferred += count(&report, "still preferred:");
            changed += count(&report, "other preferred leader:");
        }

        let all = PARTITIONS as usize * seeds as usize;
        println!("{drained:?}: of {all}, {preferred} stay preferred and {changed} change");
        assert!(preferred * 200 <= all, "{preferred} of {all}");
        assert!(changed * 50 <= all, "{changed} of {all}");
    }
}

#[test]
fn simultaneous_drains_keep_an_unfit_replica_last() {
    let mut scenario = drains(5, &[1, 3]);
    scenario.cluster.topics[0].partitions = 20;
    scenario.cluster.topics[0].traffic = Traffic::Steady;
    scenario.cluster.returned = Some(BrokerId(2));
    scenario.cluster.corrected = Some(BrokerId(2));

    let report = simulate(0, |_| scenario);
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    assert!(report.count(Milestone::Checked(Check::Order)) >= 4);
}
