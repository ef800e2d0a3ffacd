use std::collections::BTreeMap;

use fastrand::Rng;
use klamm_plan::{
    BalanceOptions, BrokerId, Cluster, Goal, Obstacle, Partition, PlanError, State, Topic, View,
    plan_balance,
};

use crate::{apply, balance, cluster, degraded, healthy, ids, partitions, partitions_mut, restore};

fn options(goal: Goal) -> BalanceOptions {
    let mut options = BalanceOptions::default();
    options.goal = goal;
    options
}

/// A topic whose partitions are led by the first `brokers` brokers in turn.
pub(crate) fn ring(brokers: i32, count: i32) -> Topic {
    let partition = |index| {
        let replicas = (0..3).map(|step| BrokerId((index + step) % brokers + 1));
        Partition::new(index, replicas.collect())
    };
    Topic::new(None, (0..count).map(partition).collect())
}

/// Gives a broker's partitions to their next replicas, as its restart does.
pub(crate) fn fail_over(cluster: &mut Cluster, broker: i32) {
    for partition in partitions_mut(cluster) {
        if partition.leader == Some(BrokerId(broker)) && partition.replicas.len() > 1 {
            partition.leader = Some(partition.replicas[1]);
        }
    }
}

/// Returns the cluster as planners see it while a broker lags: on t-0, unless it leads that.
pub(crate) fn with_lag(cluster: &Cluster, broker: i32) -> Cluster {
    let mut view = View::new(cluster.clone());
    let state = view.brokers.get_mut(&BrokerId(broker)).unwrap();
    state.is_lagging = true;
    if cluster.partition("t", 0).and_then(|p| p.leader) != Some(BrokerId(broker)) {
        state.lagging_replicas.insert(("t".into(), 0), 10);
    }
    view.for_moves().cluster
}

/// Three brokers with 12 partitions each, after a restart of broker 3.
fn restarted() -> Cluster {
    let mut cluster = cluster(3, &[]);
    cluster.topics.insert("t".into(), ring(3, 36));
    fail_over(&mut cluster, 3);
    cluster
}

fn preferred_count(cluster: &Cluster, broker: i32) -> usize {
    partitions(cluster)
        .filter(|partition| partition.replicas[0] == BrokerId(broker))
        .count()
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

#[test]
fn lagging_preferred_replica_keeps_its_place() {
    for seed in 0..200 {
        let mut before = healthy(&mut Rng::with_seed(seed), 40);
        fail_over(&mut before, 2);

        // The broker is either behind within the ISRs, or has yet to rejoin them.
        let before = if seed % 2 == 0 {
            with_lag(&before, 2)
        } else {
            for partition in partitions_mut(&mut before).filter(|p| p.replicas.len() > 1) {
                partition.isr.retain(|id| id.0 != 2);
            }
            View::new(before).for_moves().cluster
        };
        let is_displaced = |p: &Partition| p.replicas[0].0 == 2 && !p.is_led_by_preferred();

        for goal in [Goal::BrokersThenTopics, Goal::Brokers, Goal::Weight] {
            let mut result = plan_balance(&before, None, &options(goal)).unwrap();
            let after = apply(&mut result.plan, &before);
            for (old, new) in partitions(&before).zip(partitions(&after)) {
                assert!(!is_displaced(old) || old == new, "seed {seed}, {goal:?}");
            }
            assert_eq!(
                result.waiting.contains_key(&BrokerId(2)),
                partitions(&before).any(is_displaced),
                "seed {seed}, {goal:?}"
            );
        }
    }
}

#[test]
fn failover_from_a_lagging_broker_reorders_no_other_partition() {
    let result = plan_balance(&with_lag(&restarted(), 3), None, &Default::default()).unwrap();
    assert_eq!(result.plan.moves(), []);
    assert_eq!(
        result.waiting,
        [(BrokerId(3), Obstacle::Lagging(BrokerId(3)))].into()
    );
}

#[test]
fn required_move_displaces_a_preferred_replica_only_where_it_lags() {
    let mut before = restarted();
    before.partition_mut("t", 0).unwrap().replicas = ids(&[3, 1, 2]);
    let before = with_lag(&before, 3);
    let mut options = BalanceOptions::default();
    options.excluded = ids(&[1]);

    let mut result = plan_balance(&before, None, &options).unwrap();
    let after = apply(&mut result.plan, &before);
    assert_eq!(after.leader_counts()[&BrokerId(1)], 0);
    assert_eq!(after.partition("t", 0).unwrap().leader, Some(BrokerId(2)));
    assert_eq!(preferred_count(&after, 3), 12);
    assert_eq!(result.demoted, ids(&[3]));
}

#[test]
fn excluded_broker_loses_its_place_even_if_it_lags() {
    for goal in [Goal::BrokersThenTopics, Goal::Weight] {
        let before = with_lag(&restarted(), 3);
        let mut options = options(goal);
        options.excluded = ids(&[3]);

        let mut result = plan_balance(&before, None, &options).unwrap();
        assert_eq!(preferred_count(&apply(&mut result.plan, &before), 3), 0);
        assert!(result.waiting.is_empty() && result.demoted.is_empty());
    }
}

#[test]
fn one_of_several_preferred_racks_may_be_down() {
    let mut before = restarted();
    before.brokers.insert(BrokerId(3), Some("north".into()));
    let mut options = BalanceOptions::default();
    options.preferred_racks = vec!["south".into(), "even".into()];
    let unknown = |rack: &str| Err(PlanError::UnknownRack(rack.into()));
    assert_eq!(balance(&before, &options), unknown("south"));

    before.brokers.remove(&BrokerId(3));
    partitions_mut(&mut before).for_each(|partition| partition.isr.retain(|id| id.0 != 3));
    options.preferred_racks[0] = "north".into();
    let mut result = plan_balance(&before, None, &options).unwrap();
    let after = apply(&mut result.plan, &before);
    assert_eq!(after.leader_counts()[&BrokerId(2)], 36);
    assert_eq!(result.missing_racks, ["north"]);
    assert_eq!(result.demoted, ids(&[3]));

    options.preferred_racks.pop();
    assert_eq!(balance(&before, &options), unknown("north"));
}

#[test]
fn half_of_a_swap_is_reported_as_omitted() {
    let mut before = cluster(2, &[&[1, 2], &[1, 2]]);
    let other = (0..2).map(|index| Partition::new(index, ids(&[2, 1])));
    let other = Topic::new(None, other.collect());
    before.topics.insert("u".into(), other);

    for (limit, expected) in [(1, (0, 2)), (2, (2, 0))] {
        let mut options = BalanceOptions::default();
        options.max_moves = Some(limit);
        let result = plan_balance(&before, None, &options).unwrap();
        assert_eq!((result.plan.moves().len(), result.omitted_moves), expected);
    }
}

#[test]
fn topic_that_becomes_less_even_is_named() {
    let skewed = |old_brokers, excluded: &[i32]| {
        let mut grown = cluster(4, &[]);
        grown.topics.insert("old".into(), ring(old_brokers, 50));
        grown.topics.insert("orders".into(), ring(4, 24));
        let mut options = BalanceOptions::default();
        options.excluded = ids(excluded);

        let topics = plan_balance(&grown, None, &options).unwrap().skewed_topics;
        let describe = |topic: &klamm_plan::SkewedTopic| {
            format!("{} {} {}", topic.name, topic.before, topic.after)
        };
        topics.iter().map(describe).collect::<Vec<_>>()
    };
    assert_eq!(skewed(3, &[]), ["orders 6 18"]);
    assert!(skewed(4, &[]).is_empty());
    assert!(skewed(4, &[4]).is_empty());
}
