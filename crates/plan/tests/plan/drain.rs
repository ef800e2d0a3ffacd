use fastrand::Rng;
use klamm_plan::policy::Evidence;
use klamm_plan::{
    BrokerId, Cluster, Goal, Obstacle, Partition, Plan, PlanError, State, Step, Topic,
    drain_selected, drained_by_order,
};

use crate::balance::{brute_force, leaders, score};
use crate::{
    apply, cluster, degraded, healthy, ids, partitions, partitions_mut, restore, transfer,
};

fn drain(cluster: &Cluster, brokers: &[i32]) -> Plan {
    klamm_plan::drain(cluster, &ids(brokers), &ids(&[]), None).unwrap()
}

fn steps(plan: &Plan, cluster: &Cluster) -> Vec<Step> {
    plan.moves()
        .iter()
        .map(|change| plan.step(change, cluster))
        .collect()
}

#[test]
fn drain_moves_leadership_off_a_broker_wherever_another_in_sync_replica_exists() {
    for seed in 0..500 {
        let before = degraded(&mut Rng::with_seed(seed), 30);
        let brokers = &[1, 3][..=seed as usize % 2];
        let drained = |id: &BrokerId| brokers.contains(&id.0);
        let mut plan = drain(&before, brokers);
        let after = apply(&mut plan, &before);
        for (old, (name, _, new)) in partitions(&before).zip(after.partitions()) {
            let online = old.replicas.iter().filter(|&&id| before.is_online(old, id));
            if old.is_offline() && online.count() > 1 {
                assert_eq!(old, new, "seed {seed}: a recovery depends on this order");
                continue;
            }
            assert!(
                new.reassigning || new.replicas.iter().is_sorted_by_key(drained),
                "seed {seed}: drained brokers must be last in the replica list"
            );
            assert!(
                old.leader.iter().any(drained) || old.leader == new.leader,
                "seed {seed}: only leaders on drained brokers may move"
            );
            if new.leader.iter().any(drained) {
                assert!(
                    new.reassigning || new.isr.iter().all(drained),
                    "seed {seed}: leadership must move if another broker is in the ISR"
                );
                let change = plan
                    .moves()
                    .iter()
                    .find(|m| m.topic == *name && m.partition == new.index);
                assert!(
                    matches!(plan.step(change.unwrap(), &after), Step::Blocked(_)),
                    "seed {seed}: a leader left on a drained broker must be reported as blocked"
                );
            }
        }
    }
}

#[test]
fn drain_spreads_leaders_as_evenly_as_brute_force() {
    for seed in 0..300 {
        let before = healthy(&mut Rng::with_seed(seed), 30);
        let is_active = |id: &BrokerId| {
            partitions(&before).any(|p| p.replicas.len() > 1 && p.replicas[0] == *id)
        };
        let best = brute_force(&before, Goal::default(), |partition| {
            let mut others = partition
                .replicas
                .strip_prefix(&[BrokerId(1)])
                .unwrap_or_default()
                .to_vec();
            if others.iter().any(is_active) {
                others.retain(is_active);
            }
            others
        });
        let after = apply(&mut drain(&before, &[1]), &before);
        assert_eq!(
            score(&before, &leaders(&after), Goal::default()),
            best,
            "seed {seed}: leaders must be spread as evenly as by brute force"
        );
    }
}

#[test]
fn restore_undoes_a_leadership_drain_that_was_interrupted_and_rerun() {
    for seed in 0..500 {
        let rng = &mut Rng::with_seed(seed);
        let before = healthy(rng, 30);
        let (mut plan, mut now) = (drain(&before, &[1]), before.clone());
        for _ in 0..seed % 4 {
            plan.begin_apply(&now).unwrap();
            let complete = plan.forecast(&now);
            for (partition, goal) in partitions_mut(&mut now).zip(partitions(&complete)) {
                match rng.u8(..3) {
                    0 => partition.clone_from(goal),
                    1 => partition.replicas.clone_from(&goal.replicas),
                    _ => {}
                }
                partition
                    .isr
                    .retain(|&id| Some(id) == partition.leader || rng.u8(..4) > 0);
            }
            if rng.bool() {
                plan.record(&now);
            }
            let previous = std::mem::replace(&mut plan, drain(&now, &[1]));
            plan.supersede(&previous, &now).unwrap();
        }
        if rng.bool() {
            now = apply(&mut plan, &now);
        }
        for (partition, original) in partitions_mut(&mut now).zip(partitions(&before)) {
            partition.isr.clone_from(&original.isr);
        }
        assert_eq!(
            restore(&mut plan, &now),
            before,
            "seed {seed}: restore must undo the interrupted drain"
        );
        assert_eq!(plan.state(), State::Restored);
    }
}

#[test]
fn two_drains_that_share_partitions_can_be_fully_undone() {
    for seed in 0..500 {
        let before = healthy(&mut Rng::with_seed(seed), 8);
        let mut first = drain(&before, &[1]);
        let one = apply(&mut first, &before);
        let mut second = drain(&one, &[2]);
        let both = apply(&mut second, &one);
        let reversed = restore(&mut first.clone(), &restore(&mut second.clone(), &both));
        assert_eq!(
            reversed, before,
            "seed {seed}: restoring in reverse order must undo both drains"
        );

        let early = restore(&mut first, &both);
        restore(&mut second, &early);
        assert_eq!(
            [first.state(), second.state()],
            [State::Restored; 2],
            "seed {seed}: neither restore may wait for the other"
        );
    }
}

#[test]
fn drain_avoids_moving_leaders_to_drained_or_excluded_brokers() {
    let before = cluster(3, &[&[1, 2, 3], &[2, 1, 3], &[3, 1, 2]]);
    let one = apply(&mut drain(&before, &[1]), &before);
    assert_eq!(
        apply(&mut drain(&one, &[2]), &one).leader_counts()[&BrokerId(3)],
        3
    );
    let plan = klamm_plan::drain(&before, &ids(&[1]), &ids(&[2]), None).unwrap();
    assert_eq!(plan.moves()[0].target, ids::<Vec<_>>(&[3, 2, 1]));
}

#[test]
fn restore_skips_partitions_that_changed_after_the_drain() {
    let before = cluster(4, &[&[1, 2, 3][..]; 4]);
    let mut plan = drain(&before, &[1]);
    let mut now = apply(&mut plan, &before);
    now.partition_mut("t", 0).unwrap().replicas = ids(&[2, 3, 4]);
    now.partition_mut("t", 1).unwrap().replicas = ids(&[3, 2, 4, 1]);
    now.partition_mut("t", 2).unwrap().reassigning = true;
    now.partition_mut("t", 3).unwrap().isr = ids(&[2, 3]);
    assert_eq!(restore(&mut plan, &now), now);
    let expected = [
        Obstacle::Reassigned,
        Obstacle::Reassigned,
        Obstacle::Reassigning,
        Obstacle::NotInSync(BrokerId(1)),
    ];
    assert_eq!(steps(&plan, &now), expected.map(Step::Blocked));

    now.topics.get_mut("t").unwrap().id = Some("AAAAAAAAAAAAAAAAAAAACA".parse().unwrap());
    assert_eq!(
        steps(&plan, &now),
        [Step::Blocked(Obstacle::TopicDeleted); 4]
    );
}

#[test]
fn leadership_transfer_requires_an_in_sync_replica() {
    let mut before = cluster(4, &[&[1, 2, 3]]);
    before.partition_mut("t", 0).unwrap().isr = ids(&[1, 3]);
    let to = |id| transfer(&before, "t", 0, BrokerId(id));
    assert_eq!(
        leaders(&apply(&mut to(3).unwrap(), &before)),
        [Some(BrokerId(3))]
    );
    assert_eq!(apply(&mut to(2).unwrap(), &before), before);
    assert!(matches!(to(4), Err(PlanError::NotAReplica { .. })));
}

#[test]
fn resumed_drain_spreads_leaders_as_evenly_as_an_uninterrupted_drain() {
    for seed in 0..500 {
        let rng = &mut Rng::with_seed(seed);
        let before = healthy(rng, 12);
        let first = drain(&before, &[1]);
        let (complete, mut now) = (first.forecast(&before), before.clone());
        for (partition, goal) in partitions_mut(&mut now).zip(partitions(&complete)) {
            if rng.bool() {
                partition.clone_from(goal);
            }
        }
        let second = klamm_plan::drain(&now, &ids(&[1]), &ids(&[]), Some(&first)).unwrap();
        let evenness = |after: &Cluster| score(&before, &leaders(after), Goal::default());
        assert_eq!(
            evenness(&second.forecast(&now)),
            evenness(&complete),
            "seed {seed}: a resumed drain must spread leaders as evenly as an uninterrupted one"
        );
    }
}

#[test]
fn repeated_restore_skips_already_restored_partitions() {
    let before = cluster(2, &[&[1, 2], &[1, 2]]);
    let mut plan = drain(&before, &[1]);
    let mut now = apply(&mut plan, &before);
    now.partition_mut("t", 1).unwrap().isr = ids(&[2]);
    now = restore(&mut plan, &now);
    now = apply(&mut transfer(&now, "t", 0, BrokerId(2)).unwrap(), &now);
    assert_eq!(restore(&mut plan, &now), now);
}

/// Every order of three of the brokers 1 to `brokers`, five times.
fn evenly_placed(brokers: i32) -> Cluster {
    let all = || 1..=brokers;
    let orders = all().flat_map(|a| all().flat_map(move |b| all().map(move |c| [a, b, c])));
    let orders: Vec<_> = orders
        .filter(|[a, b, c]| a != b && b != c && a != c)
        .collect();
    let lists: Vec<_> = orders.iter().map(|order| &order[..]).collect();
    cluster(brokers, &lists.repeat(5))
}

#[test]
fn drain_avoids_previously_drained_brokers_even_if_they_lead_newly_created_partitions() {
    for (brokers, drained) in [(3, &[1][..]), (6, &[1, 2])] {
        let mut now = evenly_placed(brokers);
        assert_eq!(drained_by_order(&now, None), ids(&[]));
        for &broker in drained {
            now = apply(&mut drain(&now, &[broker]), &now);
            let new = Partition::new(0, ids(&[broker, brokers, 3 - broker]));
            now.topics
                .insert(format!("new{broker}").into(), Topic::new(None, vec![new]));
        }
        assert_eq!(drained_by_order(&now, None), ids(drained));
        let after = apply(&mut drain(&now, &[3]), &now);
        for partition in &after.topics["t"].partitions {
            let has_choice = partition
                .replicas
                .iter()
                .any(|id| id.0 != 3 && !drained.contains(&id.0));
            assert!(!has_choice || !drained.contains(&partition.leader.unwrap().0));
        }
    }
}

#[test]
fn drained_broker_is_unrestored_even_while_it_is_down() {
    let before = evenly_placed(3);
    assert_eq!(before.drained_below_share(), ids(&[]));

    let mut now = apply(&mut drain(&before, &[1]), &before);
    assert_eq!(now.drained_below_share(), ids(&[1]));

    now.brokers.retain(|id, _| id.0 != 1);
    for partition in &mut now.topics.get_mut("t").unwrap().partitions {
        partition.isr.retain(|id| id.0 != 1);
    }
    assert_eq!(now.drained_below_share(), ids(&[1]));
}

#[test]
fn broker_without_a_share_of_the_leaders_is_not_unrestored() {
    let small = cluster(4, &[&[1, 2, 3], &[2, 3, 1]]);
    assert_eq!(drained_by_order(&small, None), ids(&[3, 4]));
    assert_eq!(small.drained_below_share(), ids(&[]));
}

#[test]
fn drain_of_selected_partitions_still_avoids_previously_drained_brokers() {
    let before = evenly_placed(3);
    let mut now = apply(&mut drain(&before, &[1]), &before);
    let lists = [[2, 1, 3], [2, 1, 3], [1, 2, 3]];
    let new = (0..)
        .zip(lists)
        .map(|(index, list)| Partition::new(index, ids(&list)));
    now.topics
        .insert("new".into(), Topic::new(None, new.collect()));
    let is_selected = |topic: &str, index| topic == "new" && index != 1;
    let plan = drain_selected(&now, &ids(&[2]), &ids(&[]), None, is_selected).unwrap();
    let moves = plan.moves().iter().map(|m| (m.partition, m.target.clone()));
    assert_eq!(
        Vec::from_iter(moves),
        [(0, ids(&[3, 1, 2])), (2, ids(&[1, 3, 2]))]
    );
}

#[test]
fn drain_chooses_a_fit_successor_and_puts_the_unfit_replica_last() {
    let mut before = cluster(3, &[&[1, 2, 3], &[1, 2, 3], &[3, 1, 2], &[1, 2]]);
    for index in 0..4 {
        let partition = ("t".into(), index);
        before
            .unfit
            .insert(partition, BrokerId(2), Evidence::HarmfulSetting);
    }

    let plan = drain(&before, &[1]);
    let targets: Vec<_> = plan
        .moves()
        .iter()
        .map(|change| (change.partition, change.target.clone()))
        .collect();
    // The run refuses the only successor of the last partition.
    let expected = [
        (0, ids(&[3, 1, 2])),
        (1, ids(&[3, 1, 2])),
        (3, ids(&[2, 1])),
    ];
    assert_eq!(targets, expected);
}

#[test]
fn drain_prefers_a_gap_to_a_harmful_setting() {
    let mut before = cluster(3, &[&[1, 2, 3]]);
    for (id, evidence) in [(2, Evidence::HarmfulSetting), (3, Evidence::Gap)] {
        before.unfit.insert(("t".into(), 0), BrokerId(id), evidence);
    }
    assert_eq!(drain(&before, &[1]).moves()[0].target[0], BrokerId(3));
}
