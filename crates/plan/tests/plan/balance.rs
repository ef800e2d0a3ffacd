use std::collections::BTreeMap;

use fastrand::Rng;
use klamm_plan::{BalanceOptions, BrokerId, Cluster, Goal, Partition, PlanError, State, balance};

use crate::{apply, cluster, degraded, healthy, ids, partitions, restore};

fn options(goal: Goal) -> BalanceOptions {
    let mut options = BalanceOptions::default();
    options.goal = goal;
    options
}

fn balanced(cluster: &Cluster, options: &BalanceOptions) -> Cluster {
    apply(&mut balance(cluster, options).unwrap(), cluster)
}

pub(crate) fn leaders(cluster: &Cluster) -> Vec<Option<BrokerId>> {
    partitions(cluster)
        .map(|partition| partition.leader)
        .collect()
}

/// Squared loads per broker, squared counts per topic and broker, and leader changes.
pub(crate) fn score(before: &Cluster, leaders: &[Option<BrokerId>], goal: Goal) -> [u64; 3] {
    let (mut brokers, mut slots, mut moves) = (BTreeMap::new(), BTreeMap::new(), 0);
    for ((name, _, partition), leader) in before.partitions().zip(leaders) {
        *brokers.entry(leader).or_insert(0) += if goal == Goal::Weight {
            partition.weight
        } else {
            1
        };
        *slots.entry((leader, name)).or_insert(0) += u64::from(goal == Goal::BrokersThenTopics);
        moves += u64::from(*leader != partition.leader);
    }
    [
        brokers.values().map(|n| n * n).sum(),
        slots.values().map(|n| n * n).sum(),
        moves,
    ]
}

/// The best score among all combinations of candidates.
pub(crate) fn brute_force(
    cluster: &Cluster,
    goal: Goal,
    candidates: impl Fn(&Partition) -> Vec<BrokerId>,
) -> [u64; 3] {
    let mut combinations = vec![Vec::new()];
    for partition in partitions(cluster) {
        let mut choices: Vec<_> = candidates(partition).into_iter().map(Some).collect();
        if choices.is_empty() || partition.reassigning {
            choices = vec![partition.leader];
        }
        combinations = combinations
            .iter()
            .flat_map(|prefix| {
                choices
                    .iter()
                    .map(move |&choice| [&prefix[..], &[choice]].concat())
            })
            .collect();
    }
    combinations
        .iter()
        .map(|leaders| score(cluster, leaders, goal))
        .min()
        .unwrap()
}

#[test]
fn leader_balance_matches_the_brute_force_optimum() {
    for seed in 0..1_500 {
        let rng = &mut Rng::with_seed(seed);
        let before = if rng.bool() {
            healthy(rng, 10)
        } else {
            degraded(rng, 13)
        };
        let mut options = options(if seed % 3 == 0 {
            Goal::Brokers
        } else {
            Goal::BrokersThenTopics
        });
        options
            .excluded
            .extend((seed % 5 == 0).then_some(BrokerId(1)));
        options
            .preferred_racks
            .extend((seed % 7 == 0).then(|| "odd".to_owned()));
        let best = brute_force(&before, options.goal, |partition| {
            let mut candidates = partition.isr.clone();
            candidates.retain(|id| !options.excluded.contains(id));
            if seed % 7 == 0 && candidates.iter().any(|id| id.0 % 2 == 1) {
                candidates.retain(|id| id.0 % 2 == 1);
            }
            candidates
        });
        let after = balanced(&before, &options);
        assert_eq!(
            score(&before, &leaders(&after), options.goal),
            best,
            "seed {seed}: leader balance must match the brute-force optimum"
        );
    }
}

#[test]
fn leader_balance_is_idempotent_and_can_be_undone() {
    for seed in 0..60 {
        for goal in [Goal::BrokersThenTopics, Goal::Brokers, Goal::Weight] {
            let before = healthy(&mut Rng::with_seed(seed), 300);
            let mut plan = balance(&before, &options(goal)).unwrap();
            let after = apply(&mut plan, &before);
            assert_eq!(
                balanced(&after, &options(goal)),
                after,
                "seed {seed}: a second balance must change nothing"
            );
            assert_eq!(
                restore(&mut plan, &after),
                before,
                "seed {seed}: restore must undo the balance"
            );
        }
    }
}

#[test]
fn leader_balance_is_not_undone_by_preferred_leader_election() {
    for seed in 0..200 {
        let after = balanced(
            &degraded(&mut Rng::with_seed(seed), 30),
            &BalanceOptions::default(),
        );
        for partition in
            partitions(&after).filter(|p| !p.reassigning && p.isr.contains(&p.replicas[0]))
        {
            assert_eq!(
                partition.leader,
                Some(partition.replicas[0]),
                "seed {seed}: an in-sync preferred replica must be the leader"
            );
        }
    }
}

#[test]
fn leader_balance_respects_max_moves_and_never_increases_the_imbalance() {
    for seed in 0..300 {
        for goal in [Goal::BrokersThenTopics, Goal::Brokers, Goal::Weight] {
            let before = degraded(&mut Rng::with_seed(seed), 40);
            let mut options = options(goal);
            options.max_moves = Some(seed as usize % 6);
            let [load, _, moves] = score(&before, &leaders(&balanced(&before, &options)), goal);
            assert!(
                moves <= seed % 6,
                "seed {seed}: leader moves must not exceed max_moves"
            );
            assert!(
                load <= score(&before, &leaders(&before), goal)[0],
                "seed {seed}: balance must not increase the imbalance"
            );
        }
    }
}

#[test]
fn balance_with_max_moves_takes_leaders_from_the_busiest_broker_first() {
    let before = cluster(
        4,
        &[[&[1, 2][..]; 8].as_slice(), &[&[3, 4][..]; 2]].concat(),
    );
    let mut options = BalanceOptions::default();
    options.max_moves = Some(2);
    assert_eq!(
        Vec::from_iter(balanced(&before, &options).leader_counts().into_values()),
        [6, 2, 2, 0]
    );
}

#[test]
fn weighted_leader_balance_dedicates_a_broker_to_a_heavily_loaded_partition() {
    let mut before = cluster(2, &[&[1, 2][..]; 4]);
    before.partition_mut("t", 2).unwrap().weight = 3;
    let after = balanced(&before, &options(Goal::Weight));
    assert_eq!(leaders(&after), [1, 1, 2, 1].map(|id| Some(BrokerId(id))));
}

#[test]
fn balance_rejects_unknown_racks_unknown_brokers_and_excluding_all_brokers() {
    let cluster = cluster(2, &[&[1, 2]]);
    let mut options = BalanceOptions::default();
    options.preferred_racks.push("north".into());
    assert_eq!(
        balance(&cluster, &options),
        Err(PlanError::UnknownRack("north".into()))
    );
    options.excluded = ids(&[1, 2]);
    assert_eq!(balance(&cluster, &options), Err(PlanError::NoBrokerLeft));
    options.excluded = ids(&[9]);
    assert!(matches!(
        balance(&cluster, &options),
        Err(PlanError::UnknownNode { .. })
    ));
}

#[test]
fn undoing_a_repeated_leader_balance_restores_the_state_before_the_first_run() {
    for seed in 0..100 {
        let before = healthy(&mut Rng::with_seed(seed), 30);
        let mut first = balance(&before, &BalanceOptions::default()).unwrap();
        let after = apply(&mut first, &before);
        let mut second = balance(&after, &BalanceOptions::default()).unwrap();
        second.supersede(&first, &after).unwrap();
        assert_eq!(
            restore(&mut second, &after),
            before,
            "seed {seed}: restore must undo both balance runs"
        );
        assert_eq!(
            apply(&mut second, &before),
            after,
            "seed {seed}: reapplying the plan must give the balanced state"
        );
    }
}

#[test]
fn repeated_balance_completes_after_a_reassignment() {
    let before = cluster(3, &[&[1, 2], &[1, 2]]);
    let mut first = balance(&before, &BalanceOptions::default()).unwrap();
    let mut now = apply(&mut first, &before);
    let moved = now.partition_mut("t", first.moves()[0].partition).unwrap();
    (moved.replicas, moved.isr) = (ids(&[2, 3]), ids(&[2, 3]));
    let mut second = balance(&now, &BalanceOptions::default()).unwrap();
    second.supersede(&first, &now).unwrap();
    assert_eq!(apply(&mut second, &now), now);
    assert_eq!(second.state(), State::Applied);
}
