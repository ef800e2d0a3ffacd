//! Drains that overlap each other, or the changes of another tool.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use klamm_plan::policy::Evidence;
use klamm_plan::{BrokerId, Cluster, Effect, Plan, PlanError, State, Step, Unfit};

use crate::{apply, cluster, ids, partitions, restore, transfer};

/// Plans a drain that continues the one in `file`, as a repeated command does, and applies it.
fn drain(file: &mut Option<Plan>, cluster: &Cluster, broker: i32) -> Cluster {
    let mut plan = klamm_plan::drain(cluster, &ids(&[broker]), &[].into(), file.as_ref()).unwrap();
    if let Some(previous) = file {
        plan.supersede(previous, cluster).unwrap();
    }

    let after = apply(&mut plan, cluster);
    *file = Some(Plan::from_json(&plan.to_json()).unwrap());
    after
}

fn undo(file: &mut Option<Plan>, cluster: &Cluster) -> Cluster {
    let plan = file.as_mut().unwrap();
    plan.close_stale(cluster);
    assert_ne!(plan.state(), State::Restored);
    let after = restore(plan, cluster);
    assert_eq!(plan.state(), State::Restored);
    after
}

fn order(cluster: &Cluster) -> Vec<i32> {
    let replicas = &cluster.partition("t", 0).unwrap().replicas;
    replicas.iter().map(|id| id.0).collect()
}

fn reorder(cluster: &mut Cluster, replicas: &[i32]) {
    let partition = cluster.partition_mut("t", 0).unwrap();
    partition.replicas = ids(replicas);
    partition.leader = Some(BrokerId(replicas[0]));
}

fn stop(cluster: &mut Cluster, broker: i32) {
    cluster.brokers.remove(&BrokerId(broker));
    for partition in crate::partitions_mut(cluster) {
        partition.isr.retain(|id| id.0 != broker);
        partition.reported_isr.retain(|id| id.0 != broker);
        partition.leader = partition
            .replicas
            .iter()
            .copied()
            .find(|id| partition.isr.contains(id));
    }
}

/// 240 partitions with three replicas, whose preferred leaders are even.
fn scattered(rng: &mut Rng, brokers: i32) -> Cluster {
    let list = |index: i32| {
        let first = index % brokers + 1;
        let mut others: Vec<_> = (1..=brokers).filter(|&id| id != first).collect();
        rng.shuffle(&mut others);
        vec![first, others[0], others[1]]
    };
    let lists: Vec<_> = (0..240).map(list).collect();
    cluster(brokers, &Vec::from_iter(lists.iter().map(Vec::as_slice)))
}

/// The toolkit's simulator runs the drains at the same time.
#[test]
fn drains_in_turn_are_restored_in_any_order() {
    const SEEDS: u64 = 10;
    for (brokers, count) in [(4, 2), (6, 2), (6, 3), (12, 3)] {
        let mut changed = 0;
        for seed in 0..SEEDS {
            let rng = &mut Rng::with_seed(seed);
            let before = scattered(rng, brokers);
            let mut drained = rng.choose_multiple(1..=brokers, count);
            rng.shuffle(&mut drained);
            let all: BTreeSet<_> = ids(&drained);
            let has_other_replica =
                |replicas: &[BrokerId]| replicas.iter().any(|id| !all.contains(id));

            let mut now = before.clone();
            let mut files = BTreeMap::new();
            for &broker in &drained {
                now = drain(files.entry(broker).or_default(), &now, broker);
            }
            for partition in partitions(&now).filter(|found| has_other_replica(&found.replicas)) {
                assert!(
                    !all.contains(&partition.replicas[0]),
                    "seed {seed}: {partition:?}"
                );
            }

            rng.shuffle(&mut drained);
            for broker in &drained {
                now = undo(files.get_mut(broker).unwrap(), &now);
            }
            changed += partitions(&before)
                .zip(partitions(&now))
                .filter(|(old, new)| {
                    has_other_replica(&old.replicas) && old.replicas[0] != new.replicas[0]
                })
                .count();
        }

        let allowed = if count == 2 {
            0
        } else {
            240 * SEEDS as usize / 50
        };
        println!("{brokers} brokers, {count} drains: {changed} other preferred leaders");
        assert!(
            changed <= allowed,
            "{brokers} brokers, {count} drains: {changed}"
        );
    }
}

#[test]
fn any_sequence_of_drains_and_restores_finishes() {
    for seed in 0..100 {
        let rng = &mut Rng::with_seed(seed);
        let mut now = crate::healthy(rng, 8);
        let mut files = BTreeMap::<i32, Option<Plan>>::new();

        for _ in 0..12 {
            let broker = rng.i32(1..=3);
            let file = files.entry(broker).or_default();
            if rng.u8(..3) > 0 {
                now = drain(file, &now, broker);
                let mut lists = partitions(&now).map(|partition| &partition.replicas);
                assert!(
                    !lists.any(|list| list.len() > 1 && list[0].0 == broker),
                    "seed {seed}"
                );
            } else if let Some(plan) = file {
                now = restore(plan, &now);
                assert_eq!(plan.state(), State::Restored, "seed {seed}");
            }
        }
    }
}

#[test]
fn repeated_drain_leaves_a_later_drain_behind_it() {
    let before = scattered(&mut Rng::with_seed(1), 5);
    let (mut first, mut second) = (None, None);
    let both = drain(&mut second, &drain(&mut first, &before, 2), 3);

    let repeated = drain(&mut first, &both, 2);
    assert_eq!(repeated, both);
    assert_eq!(undo(&mut first, &undo(&mut second, &repeated)), before);
}

#[test]
fn repeated_drain_plans_from_the_present_order_and_keeps_the_original() {
    let before = cluster(3, &[&[3, 2, 1]]);
    let mut file = None;
    let mut now = drain(&mut file, &before, 2);
    reorder(&mut now, &[2, 1, 3]);

    now = drain(&mut file, &now, 2);
    assert_eq!(order(&now).last(), Some(&2));
    assert_eq!(undo(&mut file, &now), before);
}

#[test]
fn restore_does_not_displace_a_leader_that_someone_else_has_chosen() {
    let mut file = None;
    let mut now = drain(&mut file, &cluster(3, &[&[1, 2, 3]]), 1);
    let [successor, other, _] = order(&now)[..] else {
        unreachable!("the partition has three replicas");
    };

    reorder(&mut now, &[other, successor, 1]);
    assert_eq!(order(&undo(&mut file, &now)), [other, 1, successor]);
}

#[test]
fn restore_leaves_a_later_drained_broker_behind_even_if_it_is_dead() {
    let (mut first, mut second) = (None, None);
    let mut now = drain(
        &mut second,
        &drain(&mut first, &cluster(3, &[&[2, 3, 1]]), 2),
        3,
    );
    stop(&mut now, 3);

    let restored = undo(&mut first, &now);
    assert_eq!(order(&restored), [2, 1, 3]);
    assert_eq!(
        restored.partition("t", 0).unwrap().leader,
        Some(BrokerId(2))
    );
}

#[test]
fn restore_returns_a_first_replica_only_if_it_was_down_before_the_drain() {
    for was_down in [true, false] {
        let mut now = cluster(3, &[&[2, 1, 3]]);
        now.partition_mut("t", 0).unwrap().leader = Some(BrokerId(1));
        if was_down {
            stop(&mut now, 2);
        }
        let mut plan = klamm_plan::drain(&now, &ids(&[1]), &ids(&[2]), None).unwrap();
        now = apply(&mut plan, &now);
        stop(&mut now, 2);

        let mut plan = Plan::from_json(&plan.to_json()).unwrap();
        plan.begin_restore(&now).unwrap();
        let effect = plan.effect(&plan.moves()[0], &now);
        assert_eq!(effect, Some(Effect::ReordersFollowers));
        let expected = if was_down { [2, 1, 3] } else { [3, 1, 2] };
        assert_eq!(order(&restore(&mut plan, &now)), expected);
    }
}

#[test]
fn restore_sorts_an_unfit_replica_last_unless_it_is_to_lead() {
    for (original, unfit, expected) in [
        ([1, 2, 3], 2, [1, 3, 2]),
        ([3, 1, 2], 1, [3, 2, 1]),
        // The run refuses this one.
        ([1, 2, 3], 1, [1, 2, 3]),
    ] {
        let mut file = None;
        let now = drain(&mut file, &cluster(3, &[&original]), 1);
        let mut plan = file.unwrap();
        plan.begin_restore(&now).unwrap();

        let mut replicas = Unfit::default();
        replicas.insert(("t".into(), 0), BrokerId(unfit), Evidence::Gap);
        plan.sort_unfit(&replicas, &now);
        let after = plan.forecast(&now);
        assert_eq!(order(&after), expected);
        assert_eq!(plan.step(&plan.moves()[0], &after), Step::Done);
    }
}

#[test]
fn other_plans_keep_the_rule_of_exact_orders() {
    let before = cluster(3, &[&[1, 2, 3]]);
    let mut plan = transfer(&before, "t", 0, BrokerId(2)).unwrap();
    let mut now = apply(&mut plan, &before);
    reorder(&mut now, &[2, 3, 1]);

    let mut repeated = transfer(&now, "t", 0, BrokerId(2)).unwrap();
    let refusal = Err(PlanError::Reordered("t-0".into()));
    assert_eq!(repeated.supersede(&plan, &now), refusal);
    assert_eq!(restore(&mut plan, &now), now);
    assert_eq!(plan.state(), State::Restoring);
}

#[test]
fn drain_takes_back_what_it_has_given_to_a_rival() {
    let before = cluster(4, &[&[3, 2, 4]]);
    let drain = |cluster| klamm_plan::drain(cluster, &ids(&[3]), &ids(&[4]), None);
    let mut first = drain(&before).unwrap();
    let now = apply(&mut first, &before);

    let mut second = drain(&now).unwrap();
    second.add_moves(first.moves_off_rivals(&ids(&[2]), &now));
    second.supersede(&first, &now).unwrap();
    let now = apply(&mut second, &now);

    let partition = now.partition("t", 0).unwrap();
    assert_eq!(partition.replicas[..], [4, 2, 3].map(BrokerId));
    assert_eq!(partition.leader, Some(BrokerId(4)));
    assert_eq!(restore(&mut second, &now), before);
}

#[test]
fn repeated_drain_records_the_list_that_it_really_replaces() {
    let before = cluster(3, &[&[1, 2, 3], &[3, 1, 2]]);
    let mut first = klamm_plan::drain(&before, &ids(&[1]), &ids(&[3]), None).unwrap();
    let drained = apply(&mut first, &before);
    assert_eq!(order(&drained), [2, 3, 1]);

    // The drain of broker 2 is saved, but the restore of broker 1 comes before its first change.
    let mut interrupted = klamm_plan::drain(&drained, &ids(&[2]), &[].into(), None).unwrap();
    interrupted.begin_apply(&drained).unwrap();
    let restored = restore(&mut first, &drained);

    let mut second =
        klamm_plan::drain(&restored, &ids(&[2]), &[].into(), Some(&interrupted)).unwrap();
    second.supersede(&interrupted, &restored).unwrap();
    let drained = apply(&mut second, &restored);
    assert_eq!(order(&restore(&mut second, &drained)), [1, 2, 3]);
}
