//! No paced command succeeds while a partition that it has elected does not work.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::fault::Fault;
use crate::report::Milestone;
use crate::scenario::{Command, ElectSpec, OFFSETS_TOPIC, Placement, RollSpec, START, Scenario};
use crate::traffic::Traffic;
use crate::{Report, simulate};

/// Returns strict commands, each with a broker to which it gives a partition of each topic.
fn commands() -> [(Scenario, i32); 4] {
    let scenario = |command| {
        let mut scenario = Scenario::new(command, &[1], &[3, 2]);
        scenario.strict = true;
        scenario.cluster.topics[1].name = OFFSETS_TOPIC.to_owned();
        scenario
    };
    let mut elect = scenario(Command::Elect(ElectSpec {
        runs: 1,
        has_plan: true,
    }));
    elect.cluster.returned = Some(BrokerId(1));
    let mut reassign = scenario(Command::Reassign(Placement::Replace(BrokerId(1))));
    let new = reassign.cluster.add_empty_broker();
    reassign.cluster.record_bytes = 1;
    [
        (elect, 1),
        (scenario(Command::DrainAndRestore), 2),
        (scenario(Command::Roll(RollSpec::GOOD)), 1),
        (reassign, new.0),
    ]
}

/// Asserts that the first run fails with `cause`, and no strict one succeeds before the repair.
/// Any other run answers only for its own elections.
fn fails_until_repaired(scenario: Scenario, cause: &str) {
    let is_strict = scenario.strict;
    let report = simulate(0, |_| scenario);
    let trace = report.trace.join("\n");
    assert!(report.has_passed(), "{trace}\n{report}");
    // A reassignment reports the error, and retries until its wait ends.
    let failure = report
        .trace
        .iter()
        .find(|it| it.contains("klamm fails") || it.contains("Retrying"));
    assert!(failure.is_some_and(|it| it.contains(cause)), "{trace}");

    if is_strict {
        report.assert_order("ends on node", "klamm succeeds");
    }
}

#[test]
fn dead_coordinator_fails_every_command() {
    for (mut scenario, broker) in commands() {
        scenario.inject(Fault::LoadFailure, broker, START, 3_600);
        fails_until_repaired(scenario, "NOT_COORDINATOR");
    }
}

#[test]
fn slow_load_fails_no_command() {
    for is_old in [false, true] {
        for (mut scenario, _) in commands() {
            scenario.cluster.is_old = is_old;
            scenario.cluster.topics[1].partitions = 6;
            scenario.pass(0);
        }
    }
}

#[test]
fn stall_after_the_last_election_fails_every_command() {
    let variants = [
        (Traffic::Steady, false),
        (Traffic::Steady, true),
        (Traffic::Acknowledged, true),
    ];
    for (traffic, is_strict) in variants {
        for (mut scenario, broker) in commands() {
            scenario.strict = is_strict;
            scenario.cluster.topics[1].name = "t1".to_owned();
            scenario.cluster.max_lag = Duration::from_secs(600);
            for topic in &mut scenario.cluster.topics {
                topic.traffic = traffic;
            }
            let report = scenario.pass(0);
            let first_run = report
                .trace
                .array_windows()
                .take_while(|[event, _]| !event.contains("succeeds"));
            // A run can end with a request that elects no leader.
            let elections = first_run.filter(|[event, next]| {
                event.contains("ElectLeaders") && next.contains("(leader ")
            });
            let [last, _] = elections.last().unwrap();
            let elected_at = report.time_of(last).unwrap();
            scenario.inject(Fault::FollowerCut, broker, elected_at, 3_600);
            fails_until_repaired(scenario, &format!("broker {broker}"));
        }
    }
}

#[test]
fn continued_balance_fails_for_an_election_of_the_killed_run() {
    for factor in [3, 2] {
        // The replica orders are balanced already, so the plan has only an election.
        let mut balance = Scenario::new(Command::BalanceAndRestore, &[1], &[factor]);
        balance.cluster.returned = Some(BrokerId(1));
        balance.cluster.max_lag = Duration::from_secs(600);
        balance.inject(Fault::LinkCut, 1, Duration::ZERO, 3_600);

        let is_killed_in_trial = |report: &Report| {
            let [election, kill] = ["ElectLeaders", "is killed"].map(|text| report.time_of(text));
            election.is_some() && election < kill
        };
        let mut reports = (1..20).map(|step| {
            balance.interruptions = vec![step * 40];
            simulate(0, |_| balance.clone())
        });
        let report = reports.find(is_killed_in_trial).unwrap().since("is killed");

        let failure = report.time_of("klamm fails");
        let has_repeated = report.count(Milestone::Repetition) > 0;
        assert!(failure.is_some() && has_repeated, "{:#?}", report.trace);
        report.assert_order("ends on node", "klamm succeeds");
    }
}
