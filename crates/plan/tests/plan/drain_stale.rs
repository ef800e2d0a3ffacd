//! The file of a drain whose broker has received leaders from someone else.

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

fn is_stale(plan: &Plan, cluster: &Cluster) -> bool {
    let mut closed = plan.clone();
    closed.close_stale(cluster);
    closed.state() != plan.state()
}

/// Gives `t-0`, which broker 1 has led, to its second replica.
fn after_transfer(cluster: &Cluster) -> Cluster {
    let second = cluster.partition("t", 0).unwrap().replicas[1];
    apply(&mut transfer(cluster, "t", 0, second).unwrap(), cluster)
}

#[test]
fn reassignment_that_prefers_the_drained_broker_leaves_the_rest_to_its_restore() {
    let before = cluster(4, &[&[1, 2, 3], &[2, 1, 3], &[3, 4, 2], &[4, 3, 2]]);
    let (mut plan, mut after) = drained(&before, 1);
    after.partition_mut("t", 0).unwrap().replicas = ids(&[1, 2, 4]);
    assert!(!is_stale(&plan, &after));

    let restored = restore(&mut plan, &after);
    let replicas = &restored.partition("t", 1).unwrap().replicas;
    assert_eq!(*replicas, before.partition("t", 1).unwrap().replicas);
}

#[test]
fn late_restore_after_a_balance_does_not_overload_the_broker() {
    let mut ended = 0;
    for seed in 0..200 {
        let (plan, after) = drained(&scattered(seed), 1);
        assert!(!is_stale(&plan, &after), "seed {seed}");

        let mut balance = balance(&after, &BalanceOptions::default()).unwrap();
        let balanced = apply(&mut balance, &after);
        let is_ended = is_stale(&plan, &balanced);
        ended += usize::from(is_ended);

        let led = |cluster: &Cluster| cluster.leader_counts()[&DRAINED];
        let most = led(&scattered(seed)).max(led(&balanced));
        let restored = restore(&mut plan.clone(), &balanced);
        assert!(led(&restored) <= most, "seed {seed}");

        let undone = restore(&mut balance, &balanced);
        assert!(!is_stale(&plan, &undone), "seed {seed}");
    }
    assert!(ended > 100, "{ended}");
}

#[test]
fn later_drain_of_another_broker_does_not_end_a_drain() {
    for seed in 0..200 {
        let (plan, after) = drained(&scattered(seed), 1);
        let (_, both) = drained(&after, 2);
        assert!(!is_stale(&plan, &both), "seed {seed}");
    }
}

#[test]
fn later_drain_does_not_end_a_drain_whose_broker_it_needs() {
    let before = cluster(3, &[&[1, 2][..], &[2, 3], &[3, 1]].repeat(4));
    let (mut plan, after) = drained(&before, 2);
    let (_, both) = drained(&after, 3);
    assert!(both.prefers(BrokerId(2)));
    assert!(!is_stale(&plan, &both));

    let partly_restored = restore(&mut plan, &both);
    assert!(!is_stale(&plan, &partly_restored));
}

#[test]
fn drain_of_one_topic_is_judged_by_that_topic() {
    let before = two_rings();
    let is_selected = |topic: &str, _| topic == "t";
    let mut plan = drain_selected(&before, &ids(&[1]), &[].into(), None, is_selected).unwrap();
    let after = after_transfer(&apply(&mut plan, &before));

    assert!(!is_stale(&plan, &after));
}

#[test]
fn leaders_that_a_drain_has_not_selected_do_not_end_it() {
    let before = two_rings();
    let is_selected = |_: &str, index| index < 6;
    let mut plan = drain_selected(&before, &ids(&[1]), &[].into(), None, is_selected).unwrap();
    let after = after_transfer(&apply(&mut plan, &before));

    let stored = Plan::from_json(&plan.to_json()).unwrap();
    assert!(!is_stale(&stored, &after));
}

#[test]
fn restored_drain_has_not_ended_elsewhere() {
    let (mut plan, after) = drained(&two_rings(), 1);
    let later = after_transfer(&restore(&mut plan, &after));
    assert!(!is_stale(&plan, &later));
}

#[test]
fn restore_returns_only_what_its_broker_lacks() {
    let (mut plan, mut now) = drained(&two_rings(), 1);
    for index in [1, 2, 4] {
        now = apply(&mut transfer(&now, "t", index, DRAINED).unwrap(), &now);
    }
    assert!(!is_stale(&plan, &now));

    assert_eq!(restore(&mut plan, &now).leader_counts()[&DRAINED], 8);
}

#[test]
fn interrupted_drain_and_restore_end_with_the_original_lists() {
    let before = two_rings();
    let (_, after) = drained(&before, 1);

    // Only the first partition has its drained order.
    let mut now = before.clone();
    *now.partition_mut("t", 0).unwrap() = after.partition("t", 0).unwrap().clone();

    let mut interrupted_drain = drain(&before, &ids(&[1]), &[].into(), None).unwrap();
    interrupted_drain.begin_apply(&before).unwrap();
    let (mut interrupted_restore, _) = drained(&before, 1);
    interrupted_restore.begin_restore(&after).unwrap();

    for mut plan in [interrupted_drain, interrupted_restore] {
        plan.record(&now);
        assert!(!is_stale(&plan, &now));
        assert_eq!(restore(&mut plan, &now), before);
    }
}
