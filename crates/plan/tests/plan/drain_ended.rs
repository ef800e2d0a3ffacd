//! A drain that another plan has ended.

use fastrand::Rng;
use klamm_plan::{BalanceOptions, BrokerId, Cluster, Plan, drain, drain_selected};

use crate::balance::ring;
use crate::{apply, balance, cluster, ids, restore, transfer};

const DRAINED: BrokerId = BrokerId(1);

/// Five brokers, and 30 partitions with three random replicas.
fn scattered(seed: u64) -> Cluster {
    let mut rng = Rng::with_seed(seed);
    let mut replicas = [1, 2, 3, 4, 5];
    let lists: Vec<_> = (0..30)
        .map(|_| {
            rng.shuffle(&mut replicas);
            replicas[..3].to_vec()
        })
        .collect();
    cluster(5, &Vec::from_iter(lists.iter().map(Vec::as_slice)))
}

fn two_rings() -> Cluster {
    let mut cluster = cluster(3, &[]);
    for name in ["t", "u"] {
        cluster.topics.insert(name.into(), ring(3, 12));
    }
    cluster
}

fn drained(cluster: &Cluster, broker: i32) -> (Plan, Cluster) {
    let mut plan = drain(cluster, &ids(&[broker]), &[].into(), None).unwrap();
    let after = apply(&mut plan, cluster);
    (plan, after)
}

/// Gives `t-0`, which broker 1 has led, to its second replica.
fn after_transfer(cluster: &Cluster) -> Cluster {
    let second = cluster.partition("t", 0).unwrap().replicas[1];
    apply(&mut transfer(cluster, "t", 0, second).unwrap(), cluster)
}

#[test]
fn balance_ends_a_drain_until_it_is_restored() {
    for seed in 0..200 {
        let (plan, after) = drained(&scattered(seed), 1);
        assert!(!plan.has_ended_elsewhere(&after), "seed {seed}");

        let mut balance = balance(&after, &BalanceOptions::default()).unwrap();
        let balanced = apply(&mut balance, &after);
        let is_reordered = plan.has_reordered_partition(&balanced);
        assert_eq!(
            plan.has_ended_elsewhere(&balanced),
            is_reordered,
            "seed {seed}"
        );
        assert_eq!(
            plan.is_outdated_drain(&balanced),
            is_reordered,
            "seed {seed}"
        );

        let undone = restore(&mut balance, &balanced);
        assert!(!plan.has_ended_elsewhere(&undone), "seed {seed}");
    }
}

#[test]
fn later_drain_of_another_broker_does_not_end_a_drain() {
    for seed in 0..200 {
        let (plan, after) = drained(&scattered(seed), 1);
        let (_, both) = drained(&after, 2);
        assert!(!plan.is_outdated_drain(&both), "seed {seed}");
    }
}

#[test]
fn later_drain_does_not_end_a_drain_whose_broker_it_needs() {
    let before = cluster(3, &[&[1, 2][..], &[2, 3], &[3, 1]].repeat(4));
    let (mut plan, after) = drained(&before, 2);
    let (_, both) = drained(&after, 3);
    assert!(both.prefers(BrokerId(2)) && plan.has_reordered_partition(&both));
    assert!(!plan.is_outdated_drain(&both));
    assert!(!plan.has_ended_elsewhere(&both));

    let partly_restored = restore(&mut plan, &both);
    assert!(!plan.is_outdated_drain(&partly_restored));
}

#[test]
fn drain_of_one_topic_is_judged_by_that_topic() {
    let before = two_rings();
    let is_selected = |topic: &str, _| topic == "t";
    let mut plan = drain_selected(&before, &ids(&[1]), &[].into(), None, is_selected).unwrap();
    let after = after_transfer(&apply(&mut plan, &before));

    assert!(plan.has_reordered_partition(&after));
    assert!(!plan.has_ended_elsewhere(&after));
}

#[test]
fn unfinished_restore_can_continue_but_does_not_block_the_next_drain() {
    let (mut plan, after) = drained(&two_rings(), 1);
    let restored = restore(&mut plan, &after_transfer(&after));
    assert!(restored.prefers(DRAINED));

    assert!(!plan.has_ended_elsewhere(&restored));
    assert!(plan.is_outdated_drain(&restored));
}

#[test]
fn restored_drain_has_not_ended_elsewhere() {
    let (mut plan, after) = drained(&two_rings(), 1);
    let later = after_transfer(&restore(&mut plan, &after));
    assert!(!plan.is_outdated_drain(&later));
}
