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
fn late_restore_after_a_balance_does_not_overload_the_broker() {
    let mut ended = 0;
    for seed in 0..200 {
        let (plan, after) = drained(&scattered(seed), 1);
        assert!(!plan.has_ended_elsewhere(&after), "seed {seed}");

        let mut balance = balance(&after, &BalanceOptions::default()).unwrap();
        let balanced = apply(&mut balance, &after);
        let is_ended = plan.has_ended_elsewhere(&balanced);
        ended += usize::from(is_ended);
        if !is_ended {
            let led = |cluster: &Cluster| cluster.leader_counts()[&DRAINED];
            let most = led(&scattered(seed)).max(led(&balanced));
            let restored = restore(&mut plan.clone(), &balanced);
            assert!(led(&restored) <= most + 1, "seed {seed}");
        }

        let undone = restore(&mut balance, &balanced);
        assert!(!plan.has_ended_elsewhere(&undone), "seed {seed}");
    }
    assert!(ended > 100, "{ended}");
}

#[test]
fn later_drain_of_another_broker_does_not_end_a_drain() {
    for seed in 0..200 {
        let (plan, after) = drained(&scattered(seed), 1);
        let (_, both) = drained(&after, 2);
        assert!(!plan.has_ended_elsewhere(&both), "seed {seed}");
    }
}

#[test]
fn later_drain_does_not_end_a_drain_whose_broker_it_needs() {
    let before = cluster(3, &[&[1, 2][..], &[2, 3], &[3, 1]].repeat(4));
    let (mut plan, after) = drained(&before, 2);
    let (_, both) = drained(&after, 3);
    assert!(both.prefers(BrokerId(2)));
    assert!(!plan.has_ended_elsewhere(&both));

    let partly_restored = restore(&mut plan, &both);
    assert!(!plan.has_ended_elsewhere(&partly_restored));
}

#[test]
fn drain_of_one_topic_is_judged_by_that_topic() {
    let before = two_rings();
    let is_selected = |topic: &str, _| topic == "t";
    let mut plan = drain_selected(&before, &ids(&[1]), &[].into(), None, is_selected).unwrap();
    let after = after_transfer(&apply(&mut plan, &before));

    assert!(!plan.has_ended_elsewhere(&after));
}

#[test]
fn leaders_that_a_drain_has_not_selected_do_not_end_it() {
    let before = two_rings();
    let is_selected = |_: &str, index| index < 6;
    let mut plan = drain_selected(&before, &ids(&[1]), &[].into(), None, is_selected).unwrap();
    let after = after_transfer(&apply(&mut plan, &before));

    let stored = Plan::from_json(&plan.to_json()).unwrap();
    assert!(!stored.has_ended_elsewhere(&after));
}

#[test]
fn restored_drain_has_not_ended_elsewhere() {
    let (mut plan, after) = drained(&two_rings(), 1);
    let later = after_transfer(&restore(&mut plan, &after));
    assert!(!plan.has_ended_elsewhere(&later));
}
