use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use klamm_plan::PlacementObstacle::{
    AbsentReplica, CordonedReplica, MissingRack, NoLeader, Reassigning, UnknownBroker,
    UnusableBroker,
};
use klamm_plan::{Assignment, BrokerId, Cluster, LogDir, Partition, Topic, View, fill_brokers};

use crate::placement::{cordon, set_disk, without_racks};
use crate::{cluster, healthy, ids, partitions};

/// Returns the view after the reassignment, and asserts what holds for every one.
fn filled(view: &View, new: &[i32]) -> View {
    let (new, mut after): (BTreeSet<_>, _) = (ids(new), view.clone());
    for assignment in fill_brokers(view, &new, |_, _| true).unwrap().assignments {
        let (name, index) = assignment.partition;
        let partition = after.cluster.partition_mut(&name, index).unwrap();
        let (old, target) = (&partition.replicas, assignment.replicas);
        let added = target.iter().filter(|id| !old.contains(id));
        assert!(added.eq(&assignment.adding) && *old != target);
        assert!(assignment.adding.iter().all(|id| new.contains(id)));
        assert!(target[0] == old[0] || new.contains(&target[0]));
        assert_eq!(BTreeSet::from_iter(&target).len(), old.len());
        let kept = target.iter().filter(|id| !new.contains(id));
        assert!(kept.eq((old.iter()).filter(|id| target.contains(id) && !new.contains(id))));
        *partition = Partition::new(index, target);
    }
    after
}

/// Returns a broker's replicas and preferred leaderships.
fn load<'a>(partitions: impl IntoIterator<Item = &'a Partition>, id: i32) -> [usize; 2] {
    let slot = |it: &Partition| it.replicas.iter().position(|it| it.0 == id);
    let slots = Vec::from_iter(partitions.into_iter().filter_map(slot));
    [slots.len(), slots.iter().filter(|&&it| it == 0).count()]
}

/// Returns the average replicas and preferred leaderships of the brokers, rounded down.
fn share<'a>(partitions: impl IntoIterator<Item = &'a Partition>, brokers: usize) -> [usize; 2] {
    let sizes = Vec::from_iter(partitions.into_iter().map(|it| it.replicas.len()));
    [sizes.iter().sum::<usize>() / brokers, sizes.len() / brokers]
}

/// Returns a skewed cluster, and the one to three empty brokers that it has gained.
fn grown(rng: &mut Rng, racks: &[Option<&str>]) -> (View, Vec<i32>) {
    let mut cluster = healthy(rng, 60);
    let old = cluster.brokers.len() as i32;
    let new = Vec::from_iter(old + 1..=old + rng.i32(1..=3));
    let rack = |id| (BrokerId(id), rng.choice(racks).unwrap().map(Into::into));
    cluster.brokers = (1..=old).chain(new.clone()).map(rack).collect();
    (View::new(cluster), new)
}

/// Adds `count` topics whose partitions Kafka has placed on brokers 1 to `brokers` in turn.
fn add_topics(cluster: &mut Cluster, brokers: i32, [count, size, factor]: [i32; 3]) {
    for topic in 0..count {
        let replicas = |index| (0..factor).map(move |it| (topic * size + index + it) % brokers + 1);
        let partition = |index| Partition::new(index, replicas(index).map(BrokerId).collect());
        let name = format!("t{}", cluster.topics.len());
        let topic = Topic::new(None, (0..size).map(partition).collect());
        cluster.topics.insert(name.into(), topic);
    }
}

#[test]
fn new_broker_gets_its_share_of_each_topic_and_overtakes_no_giver() {
    for seed in 0..400 {
        let (view, new) = grown(&mut Rng::with_seed(seed), &[None]);
        let after = filled(&view, &new).cluster;
        let brokers = after.brokers.len();
        for &id in &new {
            let total = share(partitions(&after), brokers)[0];
            let own = load(partitions(&after), id)[0];
            let old = (1..new[0]).map(|id| load(partitions(&after), id)[0]);
            let most = old.max().unwrap() + after.topics.len();
            assert!((total..=most).contains(&own), "seed {seed}: {own} replicas");
            for Topic { partitions, .. } in after.topics.values() {
                let (load, share) = (load(partitions, id), share(partitions, brokers));
                // A reorder may find no list that the broker shares with a busier leader.
                let has_share = load[0] >= share[0] && load[1] + 1 >= share[1];
                assert!(has_share, "seed {seed}: {load:?} instead of {share:?}");
            }
        }
    }
}

#[test]
fn filling_keeps_the_rack_spread_and_a_second_one_changes_nothing() {
    for seed in 0..400 {
        let racks = ["a", "b", "c", "d"].map(Some);
        let (view, new) = grown(&mut Rng::with_seed(seed), &racks[seed as usize % 4..]);
        let after = filled(&view, &new);
        let spread = |partition: &Partition| {
            let mut racks: BTreeMap<_, usize> = BTreeMap::new();
            for id in &partition.replicas {
                *racks.entry(&view.cluster.brokers[id]).or_default() += 1;
            }
            (racks.len(), racks.into_values().max())
        };
        for (old, new) in partitions(&view.cluster).zip(partitions(&after.cluster)) {
            let (old, new) = (spread(old), spread(new));
            assert!(new.0 >= old.0 && new.1 <= old.1, "seed {seed}");
        }
        assert_eq!(filled(&after, &new).cluster, after.cluster, "seed {seed}");
    }
}

#[test]
fn even_cluster_stays_even() {
    for seed in 0..200 {
        let mut rng = Rng::with_seed(seed);
        let (old, added) = (rng.i32(3..=8), rng.i32(1..=3));
        let mut view = without_racks(old + added, &[]);
        // Each topic must be even too, because levelling it precedes levelling the totals.
        let size = rng.choice([1, old, 3 * old, 10 * old]).unwrap();
        let shape = [old * (1 + 40 / size), size, rng.i32(1..=3)];
        add_topics(&mut view.cluster, old, shape);
        let after = filled(&view, &Vec::from_iter(old + 1..=old + added)).cluster;
        let share = share(partitions(&after), after.brokers.len());
        for id in 1..=old + added {
            let load = load(partitions(&after), id);
            // The last replicas are not worth their copies, and several new brokers compete for the
            // last leaderships.
            let tolerance = if id > old {
                [1 + share[0] / 100, added as usize - 1]
            } else {
                [3.max(share[0] / 10), 3]
            };
            assert!(
                (0..2).all(|it| load[it].abs_diff(share[it]) <= tolerance[it]),
                "seed {seed}, {shape:?}: broker {id} has {load:?} instead of {share:?}"
            );
        }
    }
}

#[test]
fn rack_with_one_replica_of_each_partition_is_levelled() {
    let loads = |racks: &str, lists: &[&[i32]]| {
        let mut cluster = cluster(0, &lists.repeat(24 / lists.len()));
        let rack = |(id, rack): (_, char)| (BrokerId(id), Some(rack.to_string().into()));
        cluster.brokers = (1..).zip(racks.chars()).map(rack).collect();
        let new = racks.len() as i32;
        let after = filled(&View::new(cluster), &[new]).cluster;
        Vec::from_iter((1..=new).map(|id| load(partitions(&after), id)))
    };
    assert_eq!(
        loads("abca", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]),
        [[12, 6], [24, 6], [24, 6], [12, 6]]
    );
    let replicas = loads(
        "aaabb",
        &[&[1, 4], &[2, 4], &[3, 4], &[4, 1], &[4, 2], &[4, 3]],
    );
    assert!(replicas.iter().map(|it| it[0]).eq([8, 8, 8, 12, 12]));
}

#[test]
fn new_broker_stays_below_ninety_percent_in_every_log_directory() {
    for seed in 0..500 {
        let mut rng = Rng::with_seed(seed);
        let mut view = without_racks(2, &[&[1][..]; 12]);
        let sizes = [0; 12].map(|_| rng.u64(..150));
        set_disk(&mut view, 1, 0, &sizes);
        let (free, dirs) = (rng.u64(110..600), rng.u64(1..=2));
        set_disk(&mut view, 2, free, &[]);
        let mut empty = LogDir::default();
        (empty.total_bytes, empty.usable_bytes) = (Some(1 << 40), Some(1 << 40));
        empty.is_cordoned = dirs == 1;
        empty.path = "/large".to_owned();
        let broker = view.brokers.get_mut(&BrokerId(2)).unwrap();
        broker.log_dirs.as_mut().unwrap().push(empty);

        let filling = fill_brokers(&view, &ids(&[2]), |_, _| true).unwrap();
        let moved = filling.assignments.iter();
        let size = |assignment: &Assignment| sizes[assignment.partition.1 as usize];
        let bytes: u64 = moved.clone().map(size).sum();
        let on_small_disk = moved.filter(|it| {
            !it.adding.is_empty()
                && filling.log_dirs[&(it.partition.clone(), BrokerId(2))] != "/large"
        });
        assert!(
            on_small_disk.map(size).sum::<u64>() + 100 < free,
            "seed {seed}"
        );

        // The share follows the disks, and whole partitions can only come close to it.
        let stored = sizes.iter().sum::<u64>() as f64;
        let capacity = view.disk_space()[&BrokerId(2)].free_bytes as f64;
        let has_share = (bytes + 150) as f64 > stored * capacity / (stored + capacity);
        assert!(
            has_share || filling.short_of_space == ids(&[2]),
            "seed {seed}"
        );
    }
}

#[test]
fn replica_outside_the_isr_does_not_become_the_preferred_leader() {
    let mut view = without_racks(2, &[&[1, 2][..]; 4]);
    for index in 0..3 {
        view.cluster.partition_mut("t", index).unwrap().isr = ids(&[1]);
    }
    let after = filled(&view, &[2]).cluster;
    assert!(
        partitions(&after)
            .map(|it| it.replicas[0].0)
            .eq([1, 1, 1, 2])
    );
}

#[test]
fn impossible_filling_names_the_obstacle() {
    let mut view = View::new(cluster(5, &[&[1], &[1], &[1, 9], &[1, 4], &[1], &[1]]));
    cordon(&mut view, 4);
    view.cluster.brokers.insert(BrokerId(5), None);
    view.cluster.partition_mut("t", 0).unwrap().leader = None;
    view.cluster.partition_mut("t", 1).unwrap().reassigning = true;
    for (broker, index, obstacle) in [
        (3, 0, NoLeader),
        (3, 1, Reassigning),
        (3, 2, AbsentReplica(BrokerId(9))),
        (3, 3, CordonedReplica(BrokerId(4))),
        (4, 4, UnusableBroker(BrokerId(4))),
        (5, 4, MissingRack(BrokerId(5))),
        (9, 4, UnknownBroker(BrokerId(9))),
    ] {
        let expected = [(obstacle, [("t".into(), index)].into())];
        let result = fill_brokers(&view, &ids(&[broker]), |_, it| it == index);
        assert_eq!(result, Err(expected.into()));
    }
}

#[test]
fn small_differences_of_free_space_do_not_change_the_plan() {
    let lists: [&[i32]; 6] = [
        &[1, 2, 3],
        &[2, 3, 1],
        &[3, 1, 2],
        &[1, 3, 2],
        &[2, 1, 3],
        &[3, 2, 1],
    ];
    let plan = |rng: &mut Rng| {
        let mut view = without_racks(4, &lists);
        for id in 1..=4 {
            set_disk(&mut view, id, 900 - rng.u64(..5), &[]);
        }
        filled(&view, &[4]).cluster
    };

    let rng = &mut Rng::with_seed(0);
    let first = plan(rng);
    for _ in 0..20 {
        assert_eq!(plan(rng), first);
    }
}
