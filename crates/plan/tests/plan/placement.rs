use std::collections::BTreeSet;

use fastrand::Rng;
use klamm_plan::PlacementObstacle::{
    AbsentReplica, CordonedReplica, Hidden, NoLeader, Reassigning, TooFewBrokers,
};
use klamm_plan::{
    BrokerId, BrokerStatus, LogDir, PlacementOptions, Reassignment, View, place_replicas,
};

use crate::{cluster, healthy, ids, partitions};

fn options(factor: usize, remove: &[i32]) -> PlacementOptions {
    let mut options = PlacementOptions::default();
    (options.replication_factor, options.remove) = (factor, ids(remove));
    options
}

fn cordon(view: &mut View, id: i32) {
    let mut dir = LogDir::default();
    dir.is_cordoned = true;
    view.brokers.get_mut(&BrokerId(id)).unwrap().log_dirs = Some(vec![dir]);
}

/// Returns the view after the reassignment.
fn reassigned(view: &View, options: &PlacementOptions) -> View {
    let mut after = view.clone();
    for assignment in place_replicas(view, options, |_, _| true).unwrap() {
        let (name, index) = assignment.partition;
        let partition = after.cluster.partition_mut(&name, index).unwrap();
        let new = (assignment.replicas.iter()).filter(|id| !partition.replicas.contains(id));
        assert!(new.eq(&assignment.adding) && !assignment.adding.is_empty());
        partition.replicas = assignment.replicas;
    }
    after
}

/// Runs `test` with the views before and after random placements, and the permitted brokers.
fn for_random_placements(test: impl Fn(u64, &PlacementOptions, [&View; 2], &[BrokerId])) {
    for seed in 0..1_000 {
        let mut rng = Rng::with_seed(seed);
        let mut cluster = healthy(&mut rng, 30);
        let racks = &[Some("a"), Some("b"), Some("c"), None][rng.usize(..4)..];
        let rack = |id| (BrokerId(id), rng.choice(racks).unwrap().map(Into::into));
        cluster.brokers = (1..=8).map(rack).collect();
        let mut view = View::new(cluster);
        cordon(&mut view, 7);
        view.brokers.get_mut(&BrokerId(8)).unwrap().status = BrokerStatus::Hung;
        let remove = Vec::from_iter((0..rng.usize(..=2)).map(|_| rng.i32(1..=6)));
        let options = options(rng.usize(..=4), &remove);
        let permitted = Vec::from_iter((1..=6).filter(|id| !remove.contains(id)).map(BrokerId));
        test(
            seed,
            &options,
            [&view, &reassigned(&view, &options)],
            &permitted,
        );
    }
}

#[test]
fn placement_adds_the_fewest_replicas_and_keeps_the_others() {
    for_random_placements(|seed, options, [before, after], permitted| {
        for (old, new) in partitions(&before.cluster).zip(partitions(&after.cluster)) {
            let factor = old.replicas.len().max(options.replication_factor);
            let distinct = BTreeSet::from_iter(&new.replicas);
            assert_eq!(
                [new.replicas.len(), distinct.len()],
                [factor; 2],
                "seed {seed}"
            );
            assert!(
                distinct.iter().all(|id| permitted.contains(id)),
                "seed {seed}"
            );
            for (old, new) in old.replicas.iter().zip(&new.replicas) {
                assert!(old == new || options.remove.contains(old), "seed {seed}");
            }
        }
        assert_eq!(place_replicas(after, options, |_, _| true), Ok(vec![]));
    });
}

#[test]
fn no_new_replica_has_a_better_rack_or_broker() {
    for_random_placements(|seed, _, [before, after], permitted| {
        let racks = &after.cluster.brokers;
        for (old, (_, topic, new)) in partitions(&before.cluster).zip(after.cluster.partitions()) {
            for added in new.replicas.iter().filter(|id| !old.replicas.contains(id)) {
                let crowding = |id: &BrokerId| {
                    let others = new.replicas.iter().filter(|other| *other != added);
                    let hosted = (topic.partitions.iter())
                        .filter(|it| it.index != new.index && it.replicas.contains(id));
                    (
                        others.filter(|other| racks[other] == racks[id]).count(),
                        hosted.count(),
                    )
                };
                let mut unused = permitted.iter().filter(|id| !new.replicas.contains(id));
                assert!(
                    unused.all(|id| crowding(id) >= crowding(added)),
                    "seed {seed}"
                );
            }
        }
    });
}

#[test]
fn small_topics_are_spread_over_all_brokers() {
    let mut cluster = cluster(7, &[&[1]]);
    let topic = cluster.topics["t"].clone();
    (cluster.topics).extend((1..30).map(|it| (format!("t{it}").into(), topic.clone())));
    let after = reassigned(&View::new(cluster), &options(2, &[]));
    let hosted = |id| {
        partitions(&after.cluster)
            .filter(|it| it.replicas[1] == BrokerId(id))
            .count()
    };
    assert_eq!([2, 4, 6].map(hosted), [10; 3]);
}

#[test]
fn impossible_placement_names_every_partition() {
    let lists: [&[i32]; 7] = [&[1], &[1], &[1, 9], &[1, 4], &[1, 2, 3], &[1], &[1, 2]];
    let mut view = View::new(cluster(4, &lists));
    cordon(&mut view, 4);
    view.cluster.partition_mut("t", 0).unwrap().leader = None;
    for (index, removing) in [(1, &[][..]), (6, &[1])] {
        let mut running = Reassignment::default();
        running.removing = ids(removing);
        view.reassignments.insert(("t".into(), index), running);
        view.cluster.partition_mut("t", index).unwrap().reassigning = true;
    }
    view.brokers.get_mut(&BrokerId(2)).unwrap().hidden = [("secret".into(), 0)].into();
    let expected = [
        (NoLeader, "t", 0),
        (Reassigning, "t", 1),
        (AbsentReplica(BrokerId(9)), "t", 2),
        (CordonedReplica(BrokerId(4)), "t", 3),
        (TooFewBrokers(3), "t", 4),
        (Hidden, "secret", 0),
    ];
    let expected =
        expected.map(|(obstacle, name, index)| (obstacle, [(name.into(), index)].into()));
    let options = options(0, &[1]);
    assert_eq!(
        place_replicas(&view, &options, |_, _| true),
        Err(expected.into())
    );
    let selected = place_replicas(&view, &options, |_, index| index >= 5);
    assert_eq!(selected.unwrap().len(), 1);
}
