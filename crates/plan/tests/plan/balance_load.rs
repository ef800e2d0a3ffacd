//! Balances by stored weights and by sampled rates.

use std::collections::BTreeMap;

use fastrand::Rng;
use klamm_plan::{
    Balance, BalanceOptions, BrokerId, Cluster, Goal, LoadSample, LoadUnit, Partition, PlanError,
    Rate, Topic, Withheld, plan_balance,
};

use crate::balance::{fail_over, leaders, ring, with_lag};
use crate::{apply, cluster, degraded, healthy, ids, partitions, partitions_mut};

const RECORDS_PER_SECOND: f64 = 3_000.0;
const HALF_SAMPLE_SECONDS: f64 = 5.0;

pub(crate) fn sample(
    cluster: &Cluster,
    mut halves: impl FnMut(&Partition) -> [f64; 2],
) -> LoadSample {
    let mut sample = LoadSample::new(LoadUnit::Bytes);
    for (name, _, partition) in cluster.partitions() {
        let [first, second] = halves(partition);
        let rate = Rate::new((first + second) / 2.0, [first, second]);
        sample.insert(name, partition.index, rate);
    }
    sample
}

/// Balances by a sample in which each partition's rate is exactly its weight.
pub(crate) fn by_steady_rates(cluster: &Cluster, options: &BalanceOptions) -> Balance {
    let sample = sample(cluster, |partition| [partition.weight as f64; 2]);
    plan_balance(cluster, Some(&sample), options).unwrap()
}

pub(crate) fn by_weights(cluster: &Cluster, options: &BalanceOptions) -> Balance {
    let mut options = options.clone();
    options.goal = Goal::Weight;
    plan_balance(cluster, None, &options).unwrap()
}

pub(crate) fn weighted(brokers: i32, layout: &[(&[i32], u64)]) -> Cluster {
    let lists: Vec<_> = layout.iter().map(|&(replicas, _)| replicas).collect();
    let mut cluster = cluster(brokers, &lists);
    for (partition, &(_, weight)) in partitions_mut(&mut cluster).zip(layout) {
        partition.weight = weight;
    }
    cluster
}

pub(crate) fn loads(cluster: &Cluster) -> BTreeMap<BrokerId, u64> {
    let mut loads: BTreeMap<_, _> = cluster.brokers.keys().map(|&id| (id, 0)).collect();
    for partition in partitions(cluster) {
        if let Some(leader) = partition.leader {
            *loads.get_mut(&leader).unwrap() += partition.weight;
        }
    }
    loads
}

pub(crate) fn peak(cluster: &Cluster) -> u64 {
    loads(cluster).into_values().max().unwrap()
}

fn after_preferred_election(cluster: &Cluster) -> Cluster {
    let mut after = cluster.clone();
    for partition in partitions_mut(&mut after) {
        if !partition.reassigning && partition.isr.contains(&partition.replicas[0]) {
            partition.leader = partition.preferred_leader();
        }
    }
    after
}

/// Lowers `best` to the least peak of any choice of leaders for `rest`, by branch and bound.
fn search_optimum(rest: &[&Partition], loads: &mut [u64], best: &mut u64) {
    let peak = *loads.iter().max().unwrap();
    if peak >= *best {
        return;
    }
    let Some((partition, rest)) = rest.split_first() else {
        *best = peak;
        return;
    };

    for id in &partition.replicas {
        loads[id.0 as usize] += partition.weight;
        search_optimum(rest, loads, best);
        loads[id.0 as usize] -= partition.weight;
    }
}

/// Three to five brokers and 12 partitions, whose mean byte rates follow Zipf's law.
fn zipf_layout(rng: &mut Rng) -> Cluster {
    let brokers = rng.i32(3..=5);
    let exponent = 0.4 + 0.4 * rng.f64();
    let partition = |index: i32| {
        let mut replicas: Vec<_> = (1..=brokers).map(BrokerId).collect();
        rng.shuffle(&mut replicas);
        let mut partition = Partition::new(index, replicas[..3].to_vec());
        partition.weight = (1e6 / f64::from(index + 1).powf(exponent)) as u64;
        partition
    };

    let mut cluster = cluster(brokers, &[]);
    let topic = Topic::new(None, (0..12).map(partition).collect());
    cluster.topics.insert("t".into(), topic);
    cluster
}

/// Counts the arrivals of a Poisson process that has `mean` arrivals on average.
fn poisson(rng: &mut Rng, mean: f64) -> f64 {
    let (mut count, mut time) = (0.0, 0.0);
    loop {
        time -= (1.0 - rng.f64()).ln();
        if time > mean {
            return count;
        }
        count += 1.0;
    }
}

/// Samples Poisson traffic whose mean byte rates are the weights. Record sizes differ tenfold.
fn poisson_sample(rng: &mut Rng, cluster: &Cluster) -> LoadSample {
    let records = |partition: &Partition| {
        partition.weight as f64 / [200.0, 500.0, 2_000.0][partition.index as usize % 3]
    };
    let total: f64 = partitions(cluster).map(records).sum();

    sample(cluster, |partition| {
        let mean = records(partition) / total * RECORDS_PER_SECOND * HALF_SAMPLE_SECONDS;
        [(); 2].map(|()| poisson(rng, mean) / mean * partition.weight as f64)
    })
}

#[test]
fn sampled_balance_nears_the_optimum_and_then_rests() {
    const LAYOUTS: usize = 100;
    let mut ratios = Vec::new();
    let mut restless_runs = 0;

    for seed in 0..LAYOUTS {
        let rng = &mut Rng::with_seed(seed as u64);
        let before = zipf_layout(rng);
        let mut run = |cluster: &Cluster| {
            let sample = poisson_sample(rng, cluster);
            let mut result = plan_balance(cluster, Some(&sample), &Default::default()).unwrap();
            apply(&mut result.plan, cluster)
        };
        let after = run(&before);
        restless_runs += usize::from(leaders(&run(&after)) != leaders(&after));

        let mut optimum = peak(&after);
        search_optimum(
            &Vec::from_iter(partitions(&before)),
            &mut [0; 6],
            &mut optimum,
        );
        ratios.push(peak(&after) as f64 / optimum as f64);
    }

    ratios.sort_by(f64::total_cmp);
    let [median, ninth_decile, worst] = [50, 90, 99].map(|rank| ratios[rank * LAYOUTS / 100]);
    println!(
        "busiest broker / optimum: median {median:.3}, 90% {ninth_decile:.3}, worst {worst:.3}; \
         {restless_runs} of {LAYOUTS} repeated runs move a leader"
    );
    assert!(median <= 1.05);
    assert!(restless_runs <= LAYOUTS / 10);
}

#[test]
fn no_plan_makes_the_busiest_broker_heavier() {
    for seed in 0..600 {
        let rng = &mut Rng::with_seed(seed);
        let mut before = degraded(rng, 30);
        if seed % 3 == 0 {
            before = with_lag(&before, 1);
        }
        let mut options = BalanceOptions::default();
        options.max_moves = rng.bool().then(|| rng.usize(..5));

        for planner in [by_steady_rates, by_weights] {
            let after = apply(&mut planner(&before, &options).plan, &before);
            let moves = partitions(&before)
                .zip(partitions(&after))
                .filter(|(old, new)| old.leader != new.leader);
            assert!(peak(&after) <= peak(&before), "seed {seed}");
            assert!(
                moves.count() <= options.max_moves.unwrap_or(30),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn sampled_balance_makes_no_needless_move() {
    for seed in 0..300 {
        let before = healthy(&mut Rng::with_seed(seed), 40);
        let mut plan = by_steady_rates(&before, &Default::default()).plan;
        let after = apply(&mut plan, &before);

        for change in plan.moves() {
            let mut undone = after.clone();
            let partition = undone.partition_mut(&change.topic, change.partition);
            partition.unwrap().leader = Some(change.original[0]);
            assert!(peak(&undone) > peak(&after), "seed {seed}: {change:?}");
        }
    }
}

#[test]
fn preferred_election_keeps_the_result_and_returns_idle_partitions() {
    for seed in 0..300 {
        let rng = &mut Rng::with_seed(seed);
        let mut before = healthy(rng, 40);
        partitions_mut(&mut before).for_each(|partition| partition.weight *= rng.u64(..2));
        fail_over(&mut before, 1);

        for planner in [by_steady_rates, by_weights] {
            let mut result = planner(&before, &Default::default());
            if result.withheld.is_some() {
                assert_eq!(result.plan.moves(), [], "seed {seed}");
                continue;
            }

            let after = apply(&mut result.plan, &before);
            let elected = after_preferred_election(&after);
            assert!(peak(&elected) * 100 <= peak(&after) * 102, "seed {seed}");
            for (old, new) in partitions(&before).zip(partitions(&elected)) {
                let has_returned = new.leader == old.preferred_leader();
                assert!(old.weight > 0 || has_returned, "seed {seed}");
            }
        }
    }
}

#[test]
fn balance_after_a_restart_changes_no_replica_order() {
    let mut even = cluster(3, &[]);
    even.topics.insert("nightly".into(), ring(3, 30));
    partitions_mut(&mut even).for_each(|partition| partition.weight = 0);
    even.topics.insert("t".into(), ring(3, 6));
    let mut before = even.clone();
    fail_over(&mut before, 3);

    for planner in [by_steady_rates, by_weights] {
        let after = apply(&mut planner(&before, &Default::default()).plan, &before);
        assert_eq!(peak(&after), 2);
        assert_eq!(after_preferred_election(&after), even);

        let lagging = planner(&with_lag(&before, 3), &Default::default());
        assert_eq!(lagging.withheld, Some(Withheld::Waiting));
        assert_eq!(lagging.plan.moves(), []);
    }
}

#[test]
fn failover_does_not_justify_a_small_gain() {
    let placed = weighted(2, &[(&[1, 2], 50), (&[1, 2], 4), (&[2, 1], 46)]);
    let mut before = placed.clone();
    fail_over(&mut before, 2);

    let mut plan = by_steady_rates(&before, &Default::default()).plan;
    assert_eq!(apply(&mut plan, &before), placed);
}

#[test]
fn load_of_a_stopped_broker_is_balanced_only_if_it_is_excluded() {
    let mut before = weighted(
        3,
        &[(&[1, 2], 50), (&[1, 2], 50), (&[2, 3], 100), (&[3, 1], 100)],
    );
    fail_over(&mut before, 3);
    before.brokers.remove(&BrokerId(3));
    partitions_mut(&mut before).for_each(|partition| partition.isr.retain(|id| id.0 != 3));

    for planner in [by_steady_rates, by_weights] {
        let mut options = BalanceOptions::default();
        let result = planner(&before, &options);
        assert_eq!(result.plan.moves(), []);
        assert!(result.waiting.contains_key(&BrokerId(3)));

        options.excluded = ids(&[3]);
        let after = apply(&mut planner(&before, &options).plan, &before);
        assert_eq!(peak(&after), 150);
    }
}

#[test]
fn gain_must_hold_in_both_halves() {
    let before = cluster(2, &[&[1, 2], &[1, 2]]);
    for (halves, withheld) in [
        ([20.0, 20.0], None),
        ([9.0, 9.0], Some(Withheld::SmallGain)),
        ([0.0, 0.0], Some(Withheld::SmallGain)),
        ([0.0, 100.0], Some(Withheld::UnsteadyGain)),
        ([15.0, 1.0], Some(Withheld::UnsteadyGain)),
    ] {
        let sample = sample(&before, |p| [[100.0; 2], halves][p.index as usize]);
        let result = plan_balance(&before, Some(&sample), &Default::default()).unwrap();
        assert_eq!(result.withheld, withheld, "{halves:?}");
        assert_eq!(result.plan.moves().is_empty(), withheld.is_some());
    }
}

#[test]
fn gain_is_judged_before_max_moves() {
    let before = cluster(2, &[&[1, 2][..]; 40]);
    let mut options = BalanceOptions::default();
    options.max_moves = Some(1);
    let result = by_steady_rates(&before, &options);
    assert_eq!((result.plan.moves().len(), result.omitted_moves), (1, 19));
}

#[test]
fn required_moves_need_no_gain() {
    let before = weighted(3, &[(&[1, 2], 10), (&[2, 1], 10), (&[3, 1], 0)]);
    let mut excluding = BalanceOptions::default();
    excluding.excluded = ids(&[1]);
    let mut preferring = BalanceOptions::default();
    preferring.preferred_racks.push("even".into());

    for options in [excluding, preferring] {
        let mut result = by_steady_rates(&before, &options);
        let after = apply(&mut result.plan, &before);
        assert_eq!(Vec::from_iter(loads(&after).into_values()), [0, 20, 0]);
        assert_eq!(result.withheld, Some(Withheld::SmallGain));
    }
}

#[test]
fn search_swaps_if_no_single_move_helps() {
    let layout: [(&[i32], _); 4] = [(&[1, 2], 7), (&[1, 2], 7), (&[2, 1], 4), (&[2, 1], 4)];
    let before = weighted(2, &layout);
    let mut plan = by_steady_rates(&before, &Default::default()).plan;
    assert_eq!(peak(&apply(&mut plan, &before)), 11);
}

#[test]
fn unmeasured_partition_fails_the_balance() {
    let sample = sample(&cluster(2, &[&[1, 2]]), |_| [1.0; 2]);
    let mut grown = cluster(2, &[&[1, 2], &[1, 2]]);
    let plan = |cluster: &Cluster| plan_balance(cluster, Some(&sample), &Default::default());
    assert_eq!(plan(&grown), Err(PlanError::Unmeasured("t-1".into())));

    // An offline partition has no leader to measure.
    grown.partition_mut("t", 1).unwrap().leader = None;
    assert!(plan(&grown).is_ok());
}

#[test]
fn fixed_topic_is_weighed_and_never_changed() {
    for seed in 0..300 {
        let before = degraded(&mut Rng::with_seed(seed), 40);
        let mut options = BalanceOptions::default();
        options.fixed_topics.insert("t".into());

        let after = apply(&mut by_steady_rates(&before, &options).plan, &before);
        assert_eq!(after.topics["t"], before.topics["t"], "seed {seed}");
        assert!(peak(&after) <= peak(&before), "seed {seed}");
    }
}

#[test]
fn other_topics_make_room_for_a_fixed_one() {
    let mut before = weighted(3, &[(&[1, 2, 3], 3)]);
    before.topics.insert("u".into(), ring(3, 6));
    let mut options = BalanceOptions::default();
    options.fixed_topics.insert("t".into());

    let after = apply(&mut by_steady_rates(&before, &options).plan, &before);
    assert_eq!(Vec::from_iter(loads(&after).into_values()), [3, 3, 3]);

    let mut measured = before.clone();
    measured.topics.remove("t");
    let partial = sample(&measured, |_| [1.0; 2]);
    let result = plan_balance(&before, Some(&partial), &options).unwrap();
    assert_eq!(result.plan.moves(), []);
}

#[test]
fn lagging_follower_is_named_unless_it_is_excluded() {
    let layout: [(&[i32], _); 5] = [
        (&[1, 2, 3], 10),
        (&[1, 2, 3], 10),
        (&[2, 3, 1], 10),
        (&[2, 3, 1], 10),
        (&[3, 1, 2], 1),
    ];
    let before = with_lag(&weighted(3, &layout), 3);
    let mut options = BalanceOptions::default();
    let result = by_steady_rates(&before, &options);
    assert_eq!(result.withheld, Some(Withheld::SmallGain));
    assert_eq!(result.lagging, ids(&[3]));

    options.excluded = ids(&[3]);
    assert_eq!(by_steady_rates(&before, &options).lagging, ids(&[]));
}

/// A search that scanned the busiest broker's partitions in each step would take minutes.
#[test]
fn large_skewed_cluster_is_balanced() {
    let mut before = cluster(3, &vec![&[1, 2, 3][..]; 30_000]);
    let rng = &mut Rng::with_seed(0);
    partitions_mut(&mut before).for_each(|partition| partition.weight = rng.u64(1..100));

    let plan = by_steady_rates(&before, &Default::default()).plan;
    assert!(peak(&plan.forecast(&before)) * 100 < peak(&before) * 35);
}
