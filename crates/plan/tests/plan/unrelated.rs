//! Events that affect a drain of broker 1 only if it leads the partition.

use klamm_plan::{Obstacle, State, Step, drain};

use super::*;

/// Broker 1 leads partition 0, and follows partition 1.
const LISTS: &[&[i32]] = &[&[1, 2, 3], &[2, 1, 3]];

fn begin_drain(cluster: &Cluster) -> Plan {
    let mut plan = drain(cluster, &ids(&[1]), &ids(&[]), None).unwrap();
    plan.begin_apply(cluster).unwrap();
    plan
}

fn begin_restore() -> (Plan, Cluster) {
    let mut plan = begin_drain(&cluster(4, LISTS));
    let drained = plan.forecast(&cluster(4, LISTS));
    plan.record(&drained);
    plan.begin_restore(&drained).unwrap();
    (plan, drained)
}

#[test]
fn reassignment_matters_only_to_a_leader() {
    for (index, is_complete) in [(0, false), (1, true)] {
        let before = cluster(4, LISTS);
        for (mut plan, mut cluster) in [(begin_drain(&before), before), begin_restore()] {
            cluster.partition_mut("t", index).unwrap().reassigning = true;
            plan.record(&plan.forecast(&cluster));
            assert_eq!(
                matches!(plan.state(), State::Applied | State::Restored),
                is_complete
            );
        }
    }
}

#[test]
fn restore_does_not_wait_for_offline_partitions() {
    let (plan, mut cluster) = begin_restore();
    for partition in partitions_mut(&mut cluster) {
        (partition.leader, partition.isr) = (None, Vec::new());
    }
    assert!(plan.awaited(&cluster).is_empty());
    let steps = Vec::from_iter(plan.moves().iter().map(|it| plan.step(it, &cluster)));
    assert_eq!(steps, [Step::Blocked(Obstacle::Offline); 2]);

    cluster.brokers.remove(&BrokerId(1));
    assert_eq!(
        plan.awaited(&cluster).len(),
        2,
        "the broker may bring them back"
    );
}

#[test]
fn offline_partition_keeps_its_order() {
    for index in [0, 1] {
        let before = cluster(4, LISTS);
        for (mut plan, mut cluster) in [(begin_drain(&before), before), begin_restore()] {
            let partition = cluster.partition_mut("t", index).unwrap();
            (partition.leader, partition.isr) = (None, Vec::new());
            let after = plan.forecast(&cluster);
            assert_eq!(after.partition("t", index), cluster.partition("t", index));
            plan.record(&after);
            assert!(matches!(plan.state(), State::Applying | State::Restoring));
        }
    }
}

#[test]
fn dead_broker_is_demoted_unless_survivors_compete() {
    let mut before = cluster(3, &[&[1, 2], &[1, 2, 3]]);
    before.brokers.remove(&BrokerId(1));
    for partition in partitions_mut(&mut before) {
        (partition.leader, partition.isr) = (None, Vec::new());
    }
    let plan = begin_drain(&before);
    assert!(plan.awaited(&before).is_empty());
    let after = plan.forecast(&before);
    let preferred = Vec::from_iter(after.partitions().map(|(.., it)| it.replicas[0].0));
    assert_eq!(preferred, [2, 1]);
}
