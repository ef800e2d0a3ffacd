//! A few seeds of each simulation. `cargo test -p klamm-sim --test sim` runs the whole campaigns,
//! and checks that they cover every fault.

use klamm_sim::{Plan, run, run_groups, transactions};

const SEEDS: std::ops::Range<u64> = 0..10;

#[test]
fn quorum_invariants_hold() {
    for seed in SEEDS {
        run(Plan::new(seed)).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn cluster_invariants_hold() {
    for seed in SEEDS {
        run(Plan::controller(seed)).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn consumer_groups_keep_committed_offsets() {
    for seed in SEEDS {
        assert!(run_groups(seed, None).unwrap().checked_offsets > 0);
    }
}

#[test]
fn transactions_are_atomic() {
    let commits = SEEDS.map(|seed| transactions::run(seed, None).unwrap().commits);
    assert!(commits.sum::<u64>() > 0);
}
