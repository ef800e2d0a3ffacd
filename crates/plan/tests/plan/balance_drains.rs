//! What a balance does to a drain, and to the plan that its file already holds.

use fastrand::Rng;
use klamm_plan::{
    BalanceOptions, BrokerId, Cluster, PlanError, drain, drained_by_order, plan_balance,
};

use crate::balance::{fail_over, ring};
use crate::balance_load::{by_steady_rates, by_weights, loads, peak, sample, weighted};
use crate::{apply, balance, cluster, healthy, ids, partitions, partitions_mut, restore};

const DRAINED: BrokerId = BrokerId(3);

fn with_drains(cluster: &Cluster) -> BalanceOptions {
    let mut options = BalanceOptions::default();
    options.drained = drained_by_order(cluster, None);
    options
}

fn after_drain(cluster: &Cluster) -> Cluster {
    let mut plan = drain(cluster, &[DRAINED].into(), &[].into(), None).unwrap();
    apply(&mut plan, cluster)
}

/// Broker 3 is drained, and broker 1 has three times the load of broker 2.
fn drained_and_uneven() -> Cluster {
    let mut even = cluster(3, &[]);
    even.topics.insert("t".into(), ring(3, 24));

    let mut drained = after_drain(&even);
    for partition in partitions_mut(&mut drained).filter(|p| p.leader == Some(BrokerId(1))) {
        partition.weight = 3;
    }
    drained
}

#[test]
fn weighted_balance_never_promotes_a_drained_broker() {
    let mut kept = 0;
    for seed in 0..400 {
        let rng = &mut Rng::with_seed(seed);
        let mut before = after_drain(&healthy(rng, 40));
        if rng.bool() {
            fail_over(&mut before, 1);
        }
        let mut options = with_drains(&before);
        if rng.bool() {
            options.preferred_racks.push("odd".into());
        }

        for planner in [by_steady_rates, by_weights] {
            let mut result = planner(&before, &options);
            assert_eq!(result.kept_drains, result.drained, "seed {seed}");
            kept += usize::from(result.drained.contains(&DRAINED));

            let after = apply(&mut result.plan, &before);
            for (old, new) in partitions(&before).zip(partitions(&after)) {
                for &id in &result.drained {
                    let gains = |old, new| old != Some(id) && new == Some(id);
                    assert!(!gains(old.leader, new.leader), "seed {seed}");
                    assert!(
                        !gains(old.preferred_leader(), new.preferred_leader()),
                        "seed {seed}"
                    );
                }
            }
        }
    }
    assert!(kept > 300, "only {kept} runs had a drained broker");
}

#[test]
fn weighted_balance_evens_out_the_other_brokers() {
    let before = drained_and_uneven();
    for planner in [by_steady_rates, by_weights] {
        let mut result = planner(&before, &with_drains(&before));
        let after = apply(&mut result.plan, &before);
        assert_eq!(Vec::from_iter(loads(&after).into_values()), [24, 24, 0]);
        assert_eq!(result.kept_drains, ids(&[3]));
    }
}

#[test]
fn balance_by_counts_keeps_a_drain() {
    let mut before = drained_and_uneven();
    before.topics.insert("new".into(), ring(3, 3));
    let mut options = BalanceOptions::default();
    options.keep_drains(&before, false);

    let result = plan_balance(&before, None, &options).unwrap();
    assert!(!result.plan.takeovers(&before).contains_key(&DRAINED));
    assert_eq!(result.kept_drains, ids(&[3]));
}

#[test]
fn balance_by_counts_repairs_a_broker_that_is_merely_never_first() {
    let lists = [&[1, 3, 2][..], &[2, 3, 1], &[1, 2, 3], &[2, 1, 3]].repeat(3);
    let before = cluster(3, &lists);
    let mut options = BalanceOptions::default();
    options.keep_drains(&before, false);

    let plan = balance(&before, &options).unwrap();
    assert_eq!(plan.takeovers(&before), [(DRAINED, 4)].into());
    assert_eq!(plan.require_kept_drains(&before), Ok(()));
    assert_eq!(
        plan.require_kept_drains(&after_drain(&before)),
        Err(PlanError::ElectsDrained(vec![DRAINED]))
    );
}

#[test]
fn busy_empty_and_excluded_brokers_are_not_drained() {
    for (unreplicated, expected) in [(10, ids(&[])), (9, ids(&[3]))] {
        let before = weighted(4, &[(&[1, 3], 15), (&[2, 3], 15), (&[3], unreplicated)]);
        let mut options = with_drains(&before);
        assert_eq!(options.drained, ids(&[3, 4]));
        assert_eq!(by_steady_rates(&before, &options).drained, expected);

        options.excluded = ids(&[3]);
        assert_eq!(by_steady_rates(&before, &options).drained, ids(&[]));
    }
}

#[test]
fn required_move_uses_a_drained_broker_only_as_a_last_resort() {
    // An idle cluster must not count as one in which every broker has the mean load.
    let before = weighted(
        3,
        &[(&[1, 2, 3], 0), (&[2, 1, 3], 0), (&[1, 3], 0), (&[3], 0)],
    );
    let mut options = with_drains(&before);
    options.excluded = ids(&[1]);

    let result = by_steady_rates(&before, &options);
    let expected = [(BrokerId(2), 1), (DRAINED, 1)];
    assert_eq!(result.plan.takeovers(&before), expected.into());
    assert_eq!((result.drained, result.kept_drains), (ids(&[3]), ids(&[])));
}

#[test]
fn drained_broker_is_not_awaited_where_it_is_still_preferred() {
    let mut before = drained_and_uneven();
    before.topics.insert("new".into(), ring(3, 3));
    fail_over(&mut before, 3);

    let mut result = by_steady_rates(&before, &with_drains(&before));
    assert_eq!((result.withheld, result.waiting.len()), (None, 0));

    let after = apply(&mut result.plan, &before);
    assert_eq!((peak(&after), loads(&after)[&DRAINED]), (26, 0));
}

#[test]
fn interrupted_balance_is_not_finished_against_the_new_options() {
    let before = drained_and_uneven();
    let rates = sample(&before, |partition| [partition.weight as f64; 2]);
    let mut options = BalanceOptions::default();
    let mut plan = by_steady_rates(&before, &options).plan;
    plan.begin_apply(&before).unwrap();

    assert!(plan.is_worth_finishing(&before, &rates, &options));
    assert!(!plan.is_worth_finishing(&before, &rates, &with_drains(&before)));
    options.fixed_topics.insert("t".into());
    assert!(!plan.is_worth_finishing(&before, &rates, &options));
}

#[test]
fn interrupted_balance_is_finished_only_within_the_limit_of_moves() {
    let before = drained_and_uneven();
    let rates = sample(&before, |partition| [partition.weight as f64; 2]);
    let mut options = BalanceOptions::default();
    let mut plan = by_steady_rates(&before, &options).plan;
    plan.begin_apply(&before).unwrap();
    let remaining: usize = plan.takeovers(&before).values().sum();

    options.max_moves = Some(remaining);
    assert!(plan.is_worth_finishing(&before, &rates, &options));

    options.max_moves = Some(remaining - 1);
    assert!(!plan.is_worth_finishing(&before, &rates, &options));
}

#[test]
fn limit_of_moves_does_not_make_an_uneven_result_worth_finishing() {
    let before = drained_and_uneven();
    let rates = sample(&before, |partition| [partition.weight as f64; 2]);
    let mut options = BalanceOptions::default();
    let mut plan = by_steady_rates(&before, &options).plan;
    plan.begin_apply(&before).unwrap();
    plan.retain_moves(|_| false);

    options.max_moves = Some(0);
    assert!(!plan.is_worth_finishing(&before, &rates, &options));
}

#[test]
fn only_a_finished_balance_is_reported_as_joining_a_new_one() {
    let before = cluster(3, &[&[1, 2, 3][..]; 6]);
    let mut plan = balance(&before, &BalanceOptions::default()).unwrap();
    assert_eq!(plan.joins_new_balance(&before), Ok(false));

    plan.begin_apply(&before).unwrap();
    assert_eq!(plan.joins_new_balance(&plan.forecast(&before)), Ok(false));

    let after = apply(&mut plan, &before);
    assert_eq!(plan.joins_new_balance(&after), Ok(true));
    assert!(matches!(
        plan.joins_new_balance(&after_drain(&after)),
        Err(PlanError::Reordered(_))
    ));

    let restored = restore(&mut plan, &after);
    assert_eq!(plan.joins_new_balance(&restored), Ok(false));
}
