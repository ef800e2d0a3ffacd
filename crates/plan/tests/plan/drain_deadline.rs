//! The successors that a drain chooses once it has no time left.

use klamm_plan::policy::Evidence;
use klamm_plan::{BrokerId, Cluster, KnownSuccessors, drain_at_deadline};

use crate::{cluster, ids};

fn successors(cluster: &Cluster, compared: &[i32], proven: &[i32], refused: &[i32]) -> Vec<i32> {
    let known = KnownSuccessors {
        compared: ids(compared),
        proven: ids(proven),
        refused: ids(refused),
    };
    let plan = drain_at_deadline(cluster, &ids(&[1]), &[].into(), None, &known, |_, _| true);
    let plan = plan.unwrap();
    plan.moves()
        .iter()
        .map(|change| change.target[0].0)
        .collect()
}

/// An earlier command has put broker 3 last, so a choice by counts would give it half.
fn demoted() -> Cluster {
    cluster(3, &[&[1, 2, 3][..]; 4])
}

#[test]
fn without_evidence_the_first_in_sync_replica_takes_over() {
    for (compared, proven) in [(&[][..], &[][..]), (&[], &[2, 3]), (&[2, 3], &[])] {
        assert_eq!(successors(&demoted(), compared, proven, &[]), [2; 4]);
    }

    let mut cluster = demoted();
    cluster.partition_mut("t", 0).unwrap().isr = ids(&[1, 3]);
    assert_eq!(successors(&cluster, &[], &[], &[]), [3, 2, 2, 2]);
}

#[test]
fn compared_and_proven_successor_is_preferred_unless_it_stays_behind() {
    let mixed = cluster(3, &[&[1, 2, 3], &[1, 2, 3], &[1, 3, 2]]);
    assert_eq!(successors(&mixed, &[2, 3], &[3], &[]), [3; 3]);
    assert_eq!(successors(&demoted(), &[2, 3], &[3], &[]), [2; 4]);
}

#[test]
fn known_evidence_rules_out_the_first_replica() {
    assert_eq!(successors(&demoted(), &[], &[], &[2]), [3; 4]);

    let mut cluster = demoted();
    cluster
        .unfit
        .insert(("t".into(), 0), BrokerId(2), Evidence::Gap);
    assert_eq!(successors(&cluster, &[2], &[2], &[]), [3, 2, 2, 2]);
}
