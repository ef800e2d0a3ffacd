//! The group coordinator under failovers.

use klamm_sim::{GroupFault, run_groups};

use crate::shifted;

#[test]
fn consumer_groups_keep_committed_offsets_and_converge_across_failovers() {
    let seeds = if std::env::var_os("KLAMM_FULL").is_some() {
        2_000
    } else {
        50
    };
    let run = |seed| {
        run_groups(seed, None)
            .unwrap_or_else(|violation| panic!("group coordinator invariant violated: {violation}"))
    };
    let seeds = shifted(0..seeds);
    let reports: Vec<_> = seeds.clone().map(run).collect();
    assert_eq!(
        run(seeds.start),
        reports[0],
        "the same seed must produce the same simulation report"
    );
    assert!(reports.iter().all(|it| it.checked_offsets > 0));
    assert!(reports.iter().map(|it| it.lost_records).sum::<usize>() > 100);
    assert!(reports.iter().map(|it| it.compacted_records).sum::<usize>() > 100);
}

#[test]
fn simulator_detects_a_group_coordinator_that_responds_before_its_records_commit() {
    for expected in ["lost offset", "two owners"] {
        let run = |seed| run_groups(seed, Some(GroupFault::RespondBeforeCommit)).err();
        assert!(
            (0..1_000)
                .filter_map(run)
                .any(|violation| violation.contains(expected)),
            "no seed detected the violation '{expected}'"
        );
    }
}
