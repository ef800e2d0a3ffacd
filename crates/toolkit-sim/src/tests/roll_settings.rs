//! Rolls that change the brokers' settings.

use std::time::Duration;

use crate::fault::{BadChange, Fault};
use crate::report::Milestone;
use crate::scenario::{Command, Mistake, RollSpec, SECRET, START, Scenario};

fn scenario(change: BadChange, corrects: bool) -> Scenario {
    let spec = RollSpec {
        change: Some(change),
        mistake: Some(Mistake::Continues),
        spared_restarts: usize::from(change == BadChange::MissesSetting),
        expects: change.is_only_unintended(),
        corrects,
        ..RollSpec::GOOD
    };
    Scenario::new(Command::Roll(spec), &[1, 2], &[3])
}

#[test]
fn trimmed_broker_leads_only_after_copying_its_replicas() {
    for corrects in [false, true] {
        let mut roll = scenario(BadChange::ShortensRetention, corrects);
        for seconds in (0..60).step_by(2) {
            roll.inject(Fault::Rebalance, 1, START + Duration::from_secs(seconds), 1);
        }
        let report = roll.pass(0);
        assert_eq!(report.count(Milestone::Recopy), 1);
        assert_eq!(report.time_of("has deleted retained records"), None);
        assert_eq!(report.time_of(SECRET), None);
    }
}

#[test]
fn correction_restarts_only_the_node_that_missed_the_change() {
    let report = scenario(BadChange::MissesSetting, true).pass(0);
    let report = report.since("message.max.bytes is 1048588, not 4000000");
    assert!(report.time_of("node 2 exits").is_some());
    assert_eq!(report.time_of("node 1 exits"), None);
}

#[test]
fn retries_without_the_plan_restart_no_further_broker() {
    for (change, parallel) in [(BadChange::ShortensRetention, 1), (BadChange::Compacts, 2)] {
        let spec = RollSpec {
            change: Some(change),
            mistake: Some(Mistake::LosesPlan),
            corrects: false,
            parallel,
            ..RollSpec::GOOD
        };
        let report = Scenario::new(Command::Roll(spec), &[1, 2, 3], &[3]).pass(0);

        assert_eq!(report.count(Milestone::Mistake(Mistake::LosesPlan)), 1);
        assert_eq!(report.time_of("node 2 exits"), None);
        assert_eq!(report.time_of("node 3 exits"), None);
    }
}
