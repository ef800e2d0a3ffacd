//! The transaction coordinator under faults.

use klamm_sim::transactions::{Fault, Statistics, run};

use crate::shifted;

#[test]
fn transactions_are_atomic_and_never_hang() {
    let is_full = std::env::var_os("KLAMM_FULL").is_some();
    let seeds = shifted(0..if is_full { 2_000 } else { 100 });
    let first = seeds.start;
    let runs: Vec<_> = seeds.map(|seed| run(seed, None).unwrap()).collect();
    let total = |count: fn(&Statistics) -> u64| runs.iter().map(count).sum::<u64>();
    assert!(total(|run| run.commits) > 1_000);
    assert!(total(|run| run.fenced_commits) > 0);
    assert!(total(|run| run.timeouts) > 50);
    assert!(total(|run| run.overflows) > 50);
    assert!(total(|run| run.truncated) > 50);
    assert_eq!(run(first + 7, None), Ok(runs[7]));
}

#[test]
fn simulator_detects_injected_transaction_coordinator_bugs() {
    for fault in [
        Fault::IgnoreHighWatermark,
        Fault::IgnoreVerification,
        Fault::IgnoreMarkersInFlight,
    ] {
        assert!(
            (0..100).any(|seed| run(seed, Some(fault)).is_err()),
            "no seed detected the injected fault {fault:?}"
        );
    }
}
