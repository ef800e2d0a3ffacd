//! A broker that has, or had, a short retention does not become a leader.

use std::ops::ControlFlow;
use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::fault::{BadChange, Fault};
use crate::report::Milestone;
use crate::scenario::{Command, ElectSpec, RollSpec, START, Scenario};
use crate::{Campaign, Cases, Report, simulate};

fn with_short_retention(command: Command, broker: i32) -> Scenario {
    let mut scenario = Scenario::new(command, &[1], &[3]);
    scenario.cluster.defect = Some((BrokerId(broker), BadChange::ShortensRetention));
    scenario.cluster.max_lag = Duration::from_secs(600);
    scenario
}

/// Returns the events until the end of the next command.
fn next_run(report: &Report) -> String {
    let events = report.trace.iter().map(String::as_str);
    let is_last = |it: &&str| it.contains("klamm fails") || it.contains("klamm succeeds");
    Vec::from_iter(events.take_while(|it| !is_last(it))).join("\n")
}

#[test]
fn successor_of_a_hung_leader_is_compared() {
    let command = Command::Elect(ElectSpec {
        runs: 1,
        has_plan: true,
    });
    for pace in [false, true] {
        let mut elect = with_short_retention(command, 1);
        (elect.pace, elect.strict) = (pace, true);
        elect.cluster.returned = Some(BrokerId(1));
        elect.inject(Fault::FollowerCut, 2, START / 2, 3_600);
        let run = next_run(&simulate(0, |_| elect));
        assert!(run.contains("broker 1 would delete records"), "{run}");
        assert!(!run.contains("(leader 1,"), "{run}");
    }
}

#[test]
fn drain_of_a_failed_broker_keeps_the_records() {
    let command = Command::Roll(RollSpec {
        change: Some(BadChange::RejectsWrites),
        verifies: true,
        settle: Duration::from_secs(2),
        drain: false,
        ..RollSpec::GOOD
    });
    // The restart makes broker 2 the leader of broker 1's partitions, so only the drain has a choice.
    let mut roll = with_short_retention(command, 3);
    roll.cluster.topics[0].partitions = 6;
    let run = next_run(&simulate(0, |_| roll).since("Draining"));
    for partition in ["t0-0", "t0-3"] {
        assert!(run.contains(&format!("{partition} (leader 2,")), "{run}");
    }
}

#[test]
fn corrected_broker_is_refused_without_a_file() {
    let command = Command::Elect(ElectSpec {
        runs: 1,
        has_plan: false,
    });
    for corrected in [Some(BrokerId(2)), None] {
        let mut elect = Scenario::new(command, &[2], &[3]);
        elect.pace = true;
        elect.strict = true;
        elect.cluster.returned = Some(BrokerId(2));
        elect.cluster.corrected = corrected;

        let run = next_run(&simulate(0, |_| elect));
        assert_eq!(
            run.contains("broker 2 lacks records of"),
            corrected.is_some(),
            "{run}"
        );
        assert_eq!(run.contains("(leader 2,"), corrected.is_none(), "{run}");
    }
}

#[test]
fn emptied_or_deleted_segment_hides_no_gap() {
    let command = Command::Elect(ElectSpec {
        runs: 1,
        has_plan: false,
    });
    for is_emptied in [true, false] {
        let mut elect = Scenario::new(command, &[2], &[3]);
        elect.cluster.returned = Some(BrokerId(2));
        elect.cluster.corrected = Some(BrokerId(2));
        elect.cluster.has_compacted_topics = is_emptied;
        elect.cluster.has_deleted_records = !is_emptied;

        let run = next_run(&simulate(0, |_| elect));
        assert!(run.contains("broker 2 lacks records of"), "{run}");
        assert!(!run.contains("(leader 2,"), "{run}");
    }
}

#[test]
fn tiered_replica_is_refused_only_for_a_gap() {
    let command = Command::Elect(ElectSpec {
        runs: 1,
        has_plan: false,
    });
    // Broker 3 is healthy, but starts later than the others too.
    for (broker, has_gap) in [(2, true), (3, false)] {
        let mut elect = Scenario::new(command, &[broker], &[3]);
        elect.strict = true;
        elect.cluster.has_tiered_topics = true;
        elect.cluster.returned = Some(BrokerId(broker));
        elect.cluster.corrected = has_gap.then_some(BrokerId(broker));

        let run = next_run(&simulate(0, |_| elect));
        assert_eq!(run.contains("lacks records of"), has_gap, "{run}");
        assert_eq!(
            run.contains(&format!("(leader {broker},")),
            !has_gap,
            "{run}"
        );
    }
}

#[test]
fn later_start_without_timestamps_is_named_and_fails_no_strict_command() {
    let elect = Command::Elect(ElectSpec {
        runs: 1,
        has_plan: false,
    });
    let mut election = Scenario::new(elect, &[3], &[3]);
    election.cluster.returned = Some(BrokerId(3));

    // Broker 3 starts later than the others, and broker 2 earlier.
    let drain = Scenario::new(Command::DrainAndRestore, &[2], &[3]);
    let roll = Scenario::new(Command::Roll(RollSpec::GOOD), &[2], &[3]);

    for (mut scenario, partition) in [(election, "t0-2"), (drain, "t0-1"), (roll, "t0-1")] {
        scenario.strict = true;
        scenario.cluster.has_timestamps = false;

        let trace = scenario.pass(0).trace.join("\n");
        let note = format!("has all retained records of {partition}");
        assert!(trace.contains(&note), "{trace}");
    }
}

#[test]
fn no_command_elects_an_incomplete_replica() {
    let campaign = Campaign {
        cases: Cases::Matching("gap-*".to_owned()),
        ..Campaign::default()
    };
    let report = campaign.run(|_| ControlFlow::Continue(()));
    assert!(report.has_passed(), "{report}");
    assert!(report.count(Milestone::Recopy) > 0, "{report}");
}
