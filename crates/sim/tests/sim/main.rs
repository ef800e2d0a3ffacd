//! Simulation invariant tests. `KLAMM_FULL=1` runs many more seeds, and `KLAMM_SEED` selects
//! other ones.

mod controller;
mod groups;
mod transactions;

use std::ops::Range;
use std::time::Duration;

use klamm_sim::{Coverage, Milestone, Plan, run, run_with_coverage, trace};

/// Shifts a range of seeds by `KLAMM_SEED`. Tests that look for a certain event keep their seeds.
fn shifted(seeds: Range<u64>) -> Range<u64> {
    let shift = std::env::var("KLAMM_SEED")
        .map_or(0, |seed| seed.parse().expect("KLAMM_SEED must be a number"));
    seeds.start + shift..seeds.end + shift
}

/// Runs every second seed, so that two tests share the work.
fn hold(plan: fn(u64) -> Plan, first: u64) {
    let is_full = std::env::var_os("KLAMM_FULL").is_some();
    for seed in shifted(first..if is_full { 10_000 } else { 250 }).step_by(2) {
        if let Err(failure) = run(plan(seed)) {
            panic!("simulation failed: {failure}");
        }
    }
}

/// Asserts that a pinned plan passes, and that it still reaches the case for which it was chosen.
#[track_caller]
fn assert_reaches(plan: Plan, milestone: Milestone) {
    let (seed, mut coverage) = (plan.seed, Coverage::new());
    if let Err(failure) = run_with_coverage(plan, &mut coverage) {
        panic!("simulation failed: {failure}");
    }
    assert!(
        coverage.contains_key(&milestone),
        "seed {seed} no longer reaches {milestone:?}; search with `klamm-sim [--controller] --seeds`"
    );
}

#[test]
fn quorum_invariants_hold_for_even_seeds() {
    hold(Plan::new, 0);
}

#[test]
fn quorum_invariants_hold_for_odd_seeds() {
    hold(Plan::new, 1);
}

/// In this seed, delayed votes elect a leader of epoch 11 after epoch 12 has committed records.
#[test]
fn simulator_accepts_a_superseded_leader_without_the_commits_of_later_epochs() {
    assert_reaches(Plan::new(503_129), Milestone::SupersededQuorumLeader);
}

/// A run is a function of its plan.
#[test]
fn quorum_simulation_is_deterministic() {
    for seed in [3, 14, 159] {
        let first = run(Plan::new(seed)).unwrap();
        let second = run(Plan::new(seed)).unwrap();
        assert_eq!(format!("{first:?}"), format!("{second:?}"));
    }
}

/// Without faults, one election is enough.
#[test]
fn quorum_without_faults_keeps_its_first_leader() {
    for voters in 1..=5 {
        for seed in 0..5 {
            let report = run(Plan::calm(seed, voters, 2)).unwrap();
            // A split vote may require another election.
            assert!(
                report.elections <= 2,
                "too many elections with {voters} voters, seed {seed}: {report:?}"
            );
            assert!(report.committed.0 > 0);
        }
    }
}

/// The seeds must cause truncations and new elections to be useful.
#[test]
fn quorum_simulation_exercises_elections_crashes_truncations_and_snapshot_installs() {
    let reports: Vec<_> = (0..40).map(|seed| run(Plan::new(seed)).unwrap()).collect();
    assert!(reports.iter().map(|report| report.elections).sum::<u64>() > 80);
    assert!(reports.iter().map(|report| report.crashes).sum::<u64>() > 80);
    assert!(reports.iter().map(|report| report.truncations).sum::<u64>() > 5);
    assert!(reports.iter().map(|report| report.installs).sum::<u64>() > 5);
}

#[test]
fn simulation_exercises_voter_changes_disk_loss_and_one_way_network_partitions() {
    for plan in [Plan::new, Plan::controller] {
        let mut missing = vec![
            "from 3 to 2 voters",
            "from 2 to 1 voters",
            "from 1 to 2 voters",
            "from 2 to 3 voters",
            "loses its disk",
            "DropResponses",
        ];
        let mut plans = (1..1_000)
            .step_by(2)
            .map(plan)
            .filter(|plan| plan.voters > 1);
        let is_covered = plans.any(|plan| {
            let events = trace(plan).1.concat();
            missing.retain(|event| !events.contains(event));
            missing.is_empty()
        });
        assert!(
            is_covered,
            "events that never occurred in the simulation: {missing:?}"
        );
    }
}

#[test]
fn simulation_exercises_quorum_leader_resignation_on_a_disk_stall() {
    for plan in [Plan::new, Plan::controller] {
        let is_covered = (0..1_000).step_by(3).any(|seed| {
            let events = trace(plan(seed)).1.concat();
            events.contains("ResignedForStall") && events.contains("DiskRecovered")
        });
        assert!(is_covered);
    }
}

/// The checkers verify durability independently of the state machine.
#[test]
fn simulator_detects_loss_of_fsynced_writes() {
    let found = (0..100).any(|seed| {
        let plan = Plan {
            forgetful: true,
            crash_every: Some(Duration::from_millis(800)),
            ..Plan::new(seed)
        };
        run(plan).is_err()
    });
    assert!(found);
}
