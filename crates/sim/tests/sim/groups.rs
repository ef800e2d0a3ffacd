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
    let run = |seed| run_groups(seed, None).unwrap_or_else(|violation| panic!("{violation}"));
    let seeds = shifted(0..seeds);
    let reports: Vec<_> = seeds.clone().map(run).collect();
    assert_eq!(run(seeds.start), reports[0], "a run must be deterministic");
    assert!(reports.iter().all(|it| it.checked_offsets > 0));
    assert!(reports.iter().map(|it| it.lost_records).sum::<usize>() > 100);
    assert!(reports.iter().map(|it| it.compacted_records).sum::<usize>() > 100);
}

#[test]
fn group_coordinator_responding_before_the_commit_is_detected() {
    for expected in ["lost offset", "two owners"] {
        let run = |seed| run_groups(seed, Some(GroupFault::RespondBeforeCommit)).err();
        assert!(
            (0..1_000)
                .filter_map(run)
                .any(|violation| violation.contains(expected)),
            "{expected}"
        );
    }
}
