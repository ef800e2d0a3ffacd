//! A command keeps the work of the one before it. The default run has every pair.

use crate::Report;
use crate::checker::Check;
use crate::report::Milestone;
use crate::sweep::pair_cases;

/// Runs a case, which must reach `check`.
fn pass(name: &str, check: Check) -> Report {
    let name = format!("pairs/{name}");
    let case = pair_cases().into_iter().find(|case| case.name == name);

    let report = case.expect("the case exists").run();
    let is_checked = report.count(Milestone::Checked(check)) > 0;
    let trace = report.trace.join("\n");
    assert!(report.has_passed() && is_checked, "{trace}\n{report}");
    report
}

#[test]
fn strict_weighted_balance_evens_out_the_undrained_brokers() {
    let report = pass("Drain-WeightedBalance/healthy", Check::Drain);
    report.assert_order("the sample ends", "load: led [0, 4, 4]");
}

#[test]
fn second_drain_elects_the_drained_broker_only_without_a_choice() {
    let report = pass("Drain-Drain/healthy", Check::Drain).since("klamm succeeds");

    let elections = report.trace.iter().filter(|it| it.contains("(leader 1,"));
    let led: Vec<_> = elections
        .filter_map(|line| line.split_whitespace().nth(1))
        .collect();
    assert_eq!(led, ["t1-0"]);
}

#[test]
fn refused_broker_is_never_elected() {
    for name in ["Drain-Balance/refused", "Roll-WeightedBalance/refused"] {
        let report = pass(name, Check::Order);
        let events = report.trace.iter();
        let mut before_repair = events.take_while(|it| !it.contains("node 3 exits"));
        let election = before_repair.find(|it| it.contains("(leader 3,"));
        assert_eq!(election, None, "{}", report.trace.join("\n"));
    }
}
