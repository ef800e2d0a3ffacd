//! A copy on a narrow link. The checker fails a run in which a lowered rate exceeds the throttle,
//! holds an existing replica back, or outlives its run.

use std::time::Duration;

use crate::fault::{Fault, Read, ReadScope};
use crate::report::Report;
use crate::scenario::{LARGE_SCALE, NarrowLink, Reaction, Scenario};
use crate::simulate;
use crate::traffic::Traffic;

const CEILING: u64 = 50_000_000;
const RATE: &str = "leader.replication.throttled.rate of 1 to Some(\"";
const ROLLBACK: &str = "--execute ROLLBACK";
const UNMEASURED: &str = "cannot be measured";

/// The seconds since the copy began.
fn after(seconds: u64) -> Duration {
    let scenario = Scenario::on_narrow_link();
    scenario.start() + scenario.prompt + Duration::from_secs(seconds)
}

fn with_link(change: impl FnOnce(&mut NarrowLink)) -> Scenario {
    let mut scenario = Scenario::on_narrow_link();
    change(scenario.cluster.narrow_link.as_mut().unwrap());
    scenario
}

fn run(scenario: &Scenario) -> Report {
    let report = simulate(0, |_| scenario.clone());
    assert!(report.has_passed(), "{}\n{report}", report.trace.join("\n"));
    report
}

/// Returns the rates that broker 1 gets before the rollback, each with its time.
fn rates(report: &Report) -> Vec<(Duration, u64)> {
    let values = report.trace.iter().filter_map(|line| {
        let (_, value) = line.split_once(RATE)?;
        value.split_once('"')?.0.parse().ok()
    });
    let end = report.time_of(ROLLBACK).unwrap();
    let rates = report.times_of(RATE).zip(values);
    rates.take_while(|&(time, _)| time < end).collect()
}

fn rate_at(report: &Report, time: Duration) -> u64 {
    let rates = rates(report);
    rates.iter().rfind(|&&(at, _)| at <= time).unwrap().1
}

#[test]
fn copy_yields_to_the_producers_within_its_budgets() {
    for (scale, is_written) in [(1, false), (LARGE_SCALE, false), (1, true)] {
        let mut scenario = Scenario::on_narrow_link();
        scenario.scale = scale;
        if is_written {
            scenario.cluster.topics[0].traffic = Traffic::Steady;
        }
        let report = scenario.pass(0);
        let trace = report.trace.join("\n");

        assert!(report.longest_commit < Duration::from_secs(4), "{trace}");
        let seconds = (report.time_of(ROLLBACK).unwrap() - after(0)).as_secs();
        assert!(seconds < 400, "{trace}");
        assert!(rates(&report).len() as u64 <= 12 + seconds / 10, "{trace}");
        assert!(report.time_of("for the producers of t1-0").is_some());
        assert_eq!(report.time_of(UNMEASURED), None);

        // Each probe has two requests, and broker 1 receives them all.
        let running = report.elapsed - after(0);
        assert!(report.probes < 5 * running.as_secs());
    }
}

#[test]
fn unpaced_run_keeps_its_rate() {
    let mut scenario = Scenario::on_narrow_link();
    scenario.pace = false;
    let report = scenario.pass(0);

    assert_eq!((rates(&report).len(), report.probes), (1, 0));
    assert!(report.longest_commit > Duration::from_secs(10));
}

#[test]
fn ample_link_or_pausing_follower_changes_no_rate() {
    let mut scenario = with_link(|link| link.spare_records = f64::INFINITY);
    for start in [3, 9, 15] {
        scenario.inject(Fault::Pause, 2, after(start), 2);
    }
    let report = scenario.pass(0);

    assert!(report.probes > 0);
    assert_eq!(rates(&report).len(), 1, "{}", report.trace.join("\n"));
}

#[test]
fn lagging_old_replica_gets_the_ceiling() {
    let mut scenario = Scenario::on_narrow_link();
    scenario.cluster.topics[0].traffic = Traffic::Steady;
    scenario.cluster.catch_up_rate = Some(5);
    scenario.cluster.narrow_link.as_mut().unwrap().spare_records = 1.0;
    scenario.inject(Fault::Crash, 3, after(10), 120);
    let report = run(&scenario);

    // A replica whose broker is down gains nothing from a higher rate.
    assert!(rate_at(&report, after(125)) < CEILING);
    assert_eq!(rate_at(&report, after(150)), CEILING);
}

#[test]
fn failed_probes_change_no_rate() {
    let unreadable = Fault::Unreadable(Read::Offsets, ReadScope::Broker);

    let mut scenario = Scenario::on_narrow_link();
    scenario.inject(unreadable, 1, after(20), 40);
    let report = run(&scenario);
    assert!(rate_at(&report, after(21)) < CEILING);
    let mut times = rates(&report).into_iter().map(|(time, _)| time);
    assert!(!times.any(|time| (after(21)..after(60)).contains(&time)));

    let mut scenario = Scenario::on_narrow_link();
    scenario.inject(unreadable, 1, after(1), 40);
    let report = run(&scenario);
    assert_eq!(rates(&report).len(), 1);
    assert_eq!(report.times_of(UNMEASURED).count(), 1);
}

#[test]
fn ctrl_c_and_expired_wait_return_to_the_ceiling() {
    let delay = Some(Duration::from_secs(20));
    for mut scenario in [
        with_link(|link| link.ctrl_c_after = delay),
        with_link(|link| link.first_wait = delay),
    ] {
        scenario.reaction = Reaction::Undo;
        let report = run(&scenario);

        let end = report.time_of("klamm fails").unwrap();
        assert!(rate_at(&report, after(19)) < CEILING);
        assert_eq!(rate_at(&report, end), CEILING);
    }
}

#[test]
fn run_after_a_kill_removes_the_lowered_rate() {
    let mut base = Scenario::on_narrow_link();
    base.fatal_step = Some(usize::MAX);
    let steps = base.pass(0).steps;
    let first_cut = steps.iter().position(|step| step.at > after(2));

    for reaction in [Reaction::Continue, Reaction::Undo, Reaction::Revert] {
        let report = run(&Scenario {
            fatal_step: first_cut,
            reaction,
            ..base.clone()
        });
        let killed_at = report.time_of("klamm is killed").unwrap();
        let rates = report.trace.iter().filter(|line| line.contains(RATE));
        let count = report.times_of(RATE).filter(|&at| at <= killed_at).count();
        assert!(!rates.take(count).last().unwrap().contains("50000000"));
    }
}
