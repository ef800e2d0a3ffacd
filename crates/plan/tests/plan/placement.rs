use std::collections::BTreeSet;

use fastrand::Rng;
use klamm_plan::PlacementObstacle::{
    AbsentReplica, CordonedReplica, Hidden, MissingRack, NoLeader, Reassigning, TooFewBrokers,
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

pub(crate) fn cordon(view: &mut View, id: i32) {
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
        let named = [Some("a"), Some("b"), Some("c"), Some("d")];
        let racks = match rng.usize(..=4) {
            0 => &[None],
            count => &named[..count],
        };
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

#[test]
fn broker_without_a_rack_gets_no_replica_while_another_has_one() {
    let mut view = View::new(cluster(4, &[&[1, 2], &[2, 3], &[3, 1]]));
    view.cluster.brokers.insert(BrokerId(4), None);
    for options in [options(3, &[]), options(0, &[1])] {
        let after = reassigned(&view, &options).cluster;
        assert!(partitions(&after).all(|partition| !partition.replicas.contains(&BrokerId(4))));
    }

    let obstacles = |options| {
        let obstacles = place_replicas(&view, &options, |_, _| true).unwrap_err();
        Vec::from_iter(obstacles.into_keys())
    };
    assert_eq!(obstacles(options(4, &[])), [MissingRack(BrokerId(4))]);
    assert_eq!(obstacles(options(3, &[1])), [MissingRack(BrokerId(4))]);
    assert_eq!(obstacles(options(5, &[])), [TooFewBrokers(5)]);
}

#[test]
fn only_broker_with_a_rack_can_be_removed() {
    let mut view = without_racks(3, &[&[1, 2]]);
    view.cluster.brokers.insert(BrokerId(1), Some("a".into()));
    let after = reassigned(&view, &options(0, &[1])).cluster;
    assert_eq!(
        after.topics["t"].partitions[0].replicas,
        [3, 2].map(BrokerId)
    );
}

/// Gives a broker a disk of 1,000 bytes, with replicas of the first partitions of `t`.
pub(crate) fn set_disk(view: &mut View, id: i32, free: u64, sizes: &[u64]) {
    let mut dir = LogDir::default();
    (dir.total_bytes, dir.usable_bytes) = (Some(1_000), Some(free));
    dir.replicas = ((0..).zip(sizes))
        .map(|(index, &size)| (("t".into(), index), size))
        .collect();
    view.brokers.get_mut(&BrokerId(id)).unwrap().log_dirs = Some(vec![dir]);
}

pub(crate) fn without_racks(brokers: i32, lists: &[&[i32]]) -> View {
    let mut cluster = cluster(brokers, lists);
    cluster.brokers.values_mut().for_each(|rack| *rack = None);
    View::new(cluster)
}

fn preferred_count(view: &View, id: i32) -> usize {
    let preferred = partitions(&view.cluster).filter(|it| it.replicas[0] == BrokerId(id));
    preferred.count()
}

#[test]
fn nearly_full_broker_is_the_last_choice() {
    for seed in 0..500 {
        let mut rng = Rng::with_seed(seed);
        let mut view = without_racks(4, &[&[1][..]; 12]);
        let sizes = [0; 12].map(|_| rng.u64(..100));
        set_disk(&mut view, 1, 0, &sizes);
        let mut free = [0; 5].map(|_| rng.i64(0..600));
        for id in 2..=4 {
            set_disk(&mut view, id, free[id as usize] as u64, &[]);
        }
        let after = reassigned(&view, &options(0, &[1]));
        let brokers = partitions(&after.cluster).map(|it| it.replicas[0].0 as usize);
        let placed = Vec::from_iter(brokers.zip(sizes.map(u64::cast_signed)));
        for &(id, size) in &placed {
            free[id] -= size;
        }
        for (id, size) in placed {
            let fits_elsewhere = free[2..].iter().any(|free| free - size > 100);
            assert!(free[id] > 100 || !fits_elsewhere, "seed {seed}");
        }
    }
}

#[test]
fn running_reassignments_reserve_space() {
    let mut view = without_racks(3, &[&[3, 2], &[1], &[3]]);
    set_disk(&mut view, 1, 900, &[0, 100]);
    set_disk(&mut view, 2, 400, &[200]);
    set_disk(&mut view, 3, 400, &[500]);
    let target =
        |view: &View| place_replicas(view, &options(0, &[1]), |_, _| true).unwrap()[0].adding[0];
    assert_eq!(target(&view), BrokerId(2));
    let mut running = Reassignment::default();
    running.adding = vec![BrokerId(2)];
    view.reassignments.insert(("t".into(), 0), running);
    assert_eq!(target(&view), BrokerId(3));
    for leader in [Some(BrokerId(3)), None] {
        view.cluster.partition_mut("t", 0).unwrap().leader = leader;
        assert_eq!(view.disk_space()[&BrokerId(2)].pending.known(), Some(300));
    }
}

#[test]
fn space_is_that_of_the_open_log_directories() {
    let dir = |total: u64, free: u64, is_cordoned| {
        let mut dir = LogDir::default();
        (dir.total_bytes, dir.usable_bytes) = (Some(total), Some(free));
        dir.is_cordoned = is_cordoned;
        dir
    };
    let space = |dirs| {
        let mut view = without_racks(1, &[]);
        view.brokers.get_mut(&BrokerId(1)).unwrap().log_dirs = Some(dirs);
        view.disk_space()[&BrokerId(1)].clone()
    };
    let uneven = space(vec![
        dir(9_000, 9_000, false),
        dir(1_000, 200, false),
        dir(1_000, 0, true),
    ]);
    let percents = [8_199, 8_200].map(|bytes| uneven.nearly_full_percent(bytes, 0));
    assert_eq!(percents, [None, Some(90)]);
}

#[test]
fn new_preferred_leaders_are_spread() {
    let lists: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
    for size in [1, 2, 3, 6, 20] {
        for (remove, free) in [
            (&[1][..], 900),
            (&[1, 2], 900),
            (&[1, 2, 3], 900),
            (&[1, 2, 3], 50),
        ] {
            let mut view = without_racks(6, &lists.repeat(7)[..size]);
            set_disk(&mut view, 6, free, &[]);
            let topic = view.cluster.topics["t"].clone();
            let copies = (1..100).map(|it| (format!("t{it}").into(), topic.clone()));
            view.cluster.topics.extend(copies);
            let after = reassigned(&view, &options(0, remove));
            let mut counts = [4, 5, 6].map(|id| preferred_count(&after, id));
            counts.sort_unstable();
            assert!(
                counts[2] - counts[0] <= 1,
                "{size} partitions, without {remove:?}: {counts:?}"
            );
        }
    }
}

#[test]
fn copy_time_follows_the_busiest_sender_or_receiver() {
    let effort = |lists: &[&[i32]], options: PlacementOptions| {
        let mut view = without_racks(3, lists);
        set_disk(&mut view, 1, 0, &[100, 100]);
        set_disk(&mut view, 2, 800, &[100, 100]);
        let assignments = place_replicas(&view, &options, |_, _| true).unwrap();
        let effort = klamm_plan::ReassignmentEffort::new(&view, &assignments);
        let seconds = effort.copy_time(10).as_secs();
        (effort.size.known().unwrap(), effort.leader_changes, seconds)
    };
    assert_eq!(effort(&[&[1], &[1]], options(3, &[])), (400, 0, 40));
    assert_eq!(effort(&[&[1, 2], &[2, 1]], options(0, &[1])), (200, 1, 20));
}
