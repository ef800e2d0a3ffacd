//! The goal that repairs the racks and evens out the brokers.

mod budget;
mod disks;
mod emptying;
mod layouts;
mod machines;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use klamm_plan::PlacementObstacle::{
    AbsentReplica, CordonedReplica, MissingRack, NoLeader, Reassigning, UnusableBroker,
};
use klamm_plan::{
    BrokerId, BrokerStatus, Filling, Partition, ReassignmentGoal, Rebalance, View, drained_by_order,
};

use self::layouts::{History, Layout, ring, striped};
use crate::placement::cordon;
use crate::{ids, partitions, partitions_mut};

const UNTIDY: [(History, &str); 18] = [
    (History::Grown, "----"),
    (History::Grown, "--------"),
    (History::Grown, "abcabc"),
    (History::Grown, "abababab"),
    (History::Grown, "abcabcab"),
    (History::Grown, "abcabcabcabc"),
    (History::Grown, "abcabcabcabcabcabcabcabc"),
    (History::LateRacks, "aabbcc"),
    (History::LateRacks, "aaabbb"),
    (History::LateRacks, "aaabbbccc"),
    (History::LateRacks, "aaaabbbcc"),
    (History::LateRacks, "aaaaaabbbbbbcccccc"),
    (History::Handwritten, "abab"),
    (History::Handwritten, "-----"),
    (History::Handwritten, "aabbcc"),
    (History::Handwritten, "abcabcabc"),
    (History::Handwritten, "------------"),
    (History::Handwritten, "abcabcabcabcabca"),
];

struct Outcome {
    after: Layout,
    filling: Filling,
    report: Rebalance,
    copied_bytes: u64,
}

fn goal() -> ReassignmentGoal {
    let mut goal = ReassignmentGoal::default();
    goal.rebalance = true;
    goal
}

fn place(view: &View, goal: &ReassignmentGoal) -> Filling {
    goal.place(view, &Default::default()).unwrap()
}

fn is_settled(layout: &Layout) -> bool {
    place(&layout.view(), &goal()).assignments.is_empty()
}

/// Executes a rebalance, and asserts what holds for every one.
fn rebalance(layout: &Layout, goal: &ReassignmentGoal) -> Outcome {
    let mut filling = place(&layout.view(), goal);
    let report = filling.rebalance.take().unwrap();
    let mut after = layout.clone();
    let mut copied_bytes = 0;

    for assignment in &filling.assignments {
        let (name, index) = &assignment.partition;
        let target = &assignment.replicas;
        let partition = after.cluster.partition_mut(name, *index).unwrap();
        let added = target.iter().filter(|id| !partition.replicas.contains(id));
        assert!(goal.selects(name, *index));
        assert!(added.eq(&assignment.adding) && partition.replicas != *target);
        assert_eq!(BTreeSet::from_iter(target).len(), partition.replicas.len());

        let size = layout.sizes.get(&assignment.partition).unwrap_or(&0);
        copied_bytes += size * assignment.adding.len() as u64;
        *partition = Partition::new(*index, target.clone());
    }

    for (usage, layout) in [(&report.before, layout), (&report.after, &after)] {
        for (id, stored) in layout.stored() {
            assert_eq!(usage[&id].replicas, count(layout, id.0, usize::MAX));
            assert!(usage[&id].bytes.is_none_or(|bytes| bytes == stored));
        }
    }
    Outcome {
        after,
        filling,
        report,
        copied_bytes,
    }
}

/// Counts the lists that have a broker in one of their first `positions`.
fn count(layout: &Layout, id: i32, positions: usize) -> usize {
    let replicas =
        partitions(&layout.cluster).flat_map(|partition| partition.replicas.iter().take(positions));
    replicas.filter(|replica| replica.0 == id).count()
}

/// Counts the partitions in which a rack has two replicas more than one with a spare broker.
fn rack_violations(layout: &Layout) -> usize {
    let racks = &layout.cluster.brokers;
    let is_violated = |partition: &&Partition| {
        let replicas = &partition.replicas;
        let in_rack = |id| {
            replicas
                .iter()
                .filter(|other| racks[other] == racks[id])
                .count()
        };
        let most = replicas.iter().map(in_rack).max().unwrap();
        let mut spare = racks.keys().filter(|id| !replicas.contains(id));
        spare.any(|id| in_rack(id) + 2 <= most)
    };
    partitions(&layout.cluster).filter(is_violated).count()
}

/// Whether a disk has become fuller than the fullest one was, and than 105% of its share.
fn exceeds_ceiling(before: &Layout, after: &Layout) -> bool {
    after.fullest_over_share() > before.fullest_over_share().max(1.05) + 1e-9
}

fn total(layout: &Layout) -> u64 {
    layout.stored().values().sum()
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Iterates over the untidy layouts of some seeds, each with its description.
fn untidy_layouts() -> impl Iterator<Item = (String, Layout)> {
    let rounds = if std::env::var_os("KLAMM_FULL").is_some() {
        20
    } else {
        2
    };
    (0..)
        .zip(UNTIDY.repeat(rounds))
        .map(|(seed, (history, racks))| {
            let layout = Layout::random(&mut Rng::with_seed(seed), history, racks);
            (format!("seed {seed}, {history:?} {racks}"), layout)
        })
}

#[test]
fn untidy_cluster_is_repaired_and_evened_out_with_few_copies() {
    let [mut peaks, mut copied, mut reordered] = <[Vec<f64>; 3]>::default();
    for (name, before) in untidy_layouts() {
        let outcome = rebalance(&before, &goal());
        let after = &outcome.after;
        assert_eq!(rack_violations(after), 0, "{name}");
        assert!(is_settled(after), "{name}");

        let has_grown = exceeds_ceiling(&before, after);
        let report = &outcome.report;
        assert_eq!(
            report.repaired_partitions,
            rack_violations(&before),
            "{name}"
        );
        assert_eq!(report.overfilled_brokers.is_empty(), !has_grown, "{name}");
        assert!(!has_grown || report.repaired_partitions > 0, "{name}");
        let drained = drained_by_order(&after.cluster, None);
        assert!(drained.is_subset(&report.drained_brokers), "{name}");

        let pairs = partitions(&before.cluster).zip(partitions(&after.cluster));
        let new_leaders = pairs.filter(|(old, new)| old.leader != new.leader).count();
        reordered.push(new_leaders as f64 / before.sizes.len() as f64);
        peaks.push(after.fullest_over_share());
        copied.push(outcome.copied_bytes as f64 / total(&before) as f64);
    }

    let [peak, copied, reordered] = [peaks, copied, reordered].map(median);
    println!("medians: fullest {peak:.3}, copied {copied:.3}, new leaders {reordered:.3}");
    assert!(peak <= 1.1 && copied <= 0.25 && reordered <= 0.1);
}

#[test]
fn drift_of_the_sizes_rarely_causes_another_rebalance() {
    let mut rng = Rng::with_seed(0);
    let mut settled = Vec::new();
    for (_, layout) in untidy_layouts().step_by(2) {
        let mut after = rebalance(&layout, &goal()).after;
        after.drift(&mut rng);
        settled.push(is_settled(&after));
    }
    let moved = settled.iter().filter(|&&is_settled| !is_settled).count();
    assert!(moved * 8 <= settled.len(), "{settled:?}");
}

#[test]
fn even_cluster_does_not_move() {
    let shapes = [
        "----",
        "abcabc",
        "ababab",
        &"abc".repeat(4),
        &"abc".repeat(8),
    ];
    for (seed, racks) in (0..).zip(shapes.repeat(4)) {
        let layout = Layout::random(&mut Rng::with_seed(seed), History::Even, racks);
        assert!(is_settled(&layout), "seed {seed}, {racks}");
    }
}

#[test]
fn drained_broker_gets_replicas_but_stays_last() {
    for (name, mut layout) in untidy_layouts().step_by(3) {
        let drained = *layout.cluster.brokers.keys().last().unwrap();
        layout.add("single", &vec![vec![1]; 30], || 1 << 30);
        for partition in partitions_mut(&mut layout.cluster) {
            partition.replicas.sort_by_key(|&id| id == drained);
        }

        let Outcome { after, report, .. } = rebalance(&layout, &goal());
        assert_eq!(report.drained_brokers, [drained].into(), "{name}");
        assert_eq!(count(&after, drained.0, 1), 0, "{name}");
        for partition in partitions(&after.cluster) {
            let (_, others) = partition.replicas.split_last().unwrap();
            assert!(!others.contains(&drained), "{name}");
        }
    }
}

#[test]
fn empty_broker_gets_its_share_of_the_preferred_leaders() {
    for (racks, factor) in [("----", 1), ("----", 2), ("----", 3), ("abcabc", 3)] {
        let mut layout = Layout::empty(racks);
        for name in ["a", "b"] {
            layout.add(name, &ring(&[1, 2, 3], 24, factor), || 100);
        }

        let Outcome { after, report, .. } = rebalance(&layout, &goal());
        assert!(report.drained_brokers.is_empty());
        for id in (4..).take(racks.len() - 3) {
            assert_eq!(count(&after, id, 3), 48 * factor / racks.len(), "{racks}");
            assert_eq!(count(&after, id, 1), 48 / racks.len(), "{racks}");
        }
    }
}

#[test]
fn new_broker_that_follows_one_partition_is_not_drained() {
    let mut layout = Layout::empty("----");
    layout.add("t", &ring(&[1, 2, 3], 48, 3), || 100);
    layout.add("small", &[vec![1, 4]], || 1);

    let Outcome { after, report, .. } = rebalance(&layout, &goal());
    assert_eq!(report.drained_brokers, [].into());
    assert_eq!(count(&after, 4, 1), 12);
}

/// Once such a broker appears to be drained, the other one in its lists does too.
#[test]
fn third_broker_that_shares_all_its_lists_with_one_other_looks_like_no_drain() {
    for (lists, unreplicated) in (20..40).flat_map(|lists| [(lists, 0), (lists, 24)]) {
        let mut layout = Layout::empty("aba");
        layout.add("t", &ring(&[1, 2], lists, 2), || 100);
        layout.add("u", &ring(&[1, 2], unreplicated, 1), || 100);

        let after = rebalance(&layout, &goal()).after;
        let drained = drained_by_order(&after.cluster, None);
        assert_eq!(drained, [].into(), "{lists} and {unreplicated} partitions");
        assert!(count(&after, 3, 1) >= lists / 4, "{lists} partitions");
    }
}

#[test]
fn repair_that_fills_a_small_rack_is_reported_and_looks_like_no_drain() {
    let mut layout = Layout::empty("aaaaaaaab");
    layout.add("t", &ring(&[1, 2, 3, 4, 5, 6, 7, 8, 9], 180, 2), || 100);

    let Outcome { after, report, .. } = rebalance(&layout, &goal());
    assert_eq!(count(&after, 9, 2), 180);
    assert_eq!(report.overfilled_brokers, ids(&[9]));
    assert!(report.uneven_disks.contains(&BrokerId(9)));
    assert!(report.uneven_topics.is_empty(), "the racks permit no move");
    assert_eq!(drained_by_order(&after.cluster, None), [].into());
    assert!(is_settled(&after));
}

#[test]
fn many_small_topics_are_evened_out_by_their_remainders() {
    for factor in [1, 2] {
        let mut layout = Layout::empty("----");
        for (topic, list) in ring(&[1, 2, 3], 4_500, factor).into_iter().enumerate() {
            layout.add(&format!("t{topic}"), &[list], || 100);
        }
        let outcome = rebalance(&layout, &goal());
        assert!(outcome.after.fullest_over_share() < 1.05);
        assert!(outcome.copied_bytes <= total(&layout) / 4);
    }
}

#[test]
fn small_disk_gets_a_share_by_its_size() {
    let mut layout = Layout::empty("----");
    layout.add("t", &ring(&[1, 2, 3], 60, 2), || 100);
    layout.disks = (1..)
        .map(BrokerId)
        .zip([8_000, 8_000, 8_000, 4_000])
        .collect();

    let Outcome { after, report, .. } = rebalance(&layout, &goal());
    assert_eq!(after.stored()[&BrokerId(4)], 1_700);
    assert_eq!(report.overfilled_brokers, [].into());
    assert_eq!(report.uneven_topics, [].into());
    assert!(is_settled(&after));
}

#[test]
fn copies_stop_below_ninety_percent_of_a_disk() {
    let mut layout = Layout::empty("aab");
    layout.add("t", &ring(&[1, 2], 20, 2), || 100);
    layout.disks = (1..).map(BrokerId).zip([9_000, 9_000, 1_000]).collect();

    let outcome = rebalance(&layout, &goal());
    assert_eq!(outcome.copied_bytes, 800);
    assert_eq!(outcome.filling.short_of_space, ids(&[3]));
    assert!(!outcome.filling.may_gain_space);
    assert_eq!(outcome.report.unrepaired_topics, ["t".into()].into());
}

#[test]
fn unselected_partitions_stay_but_count_as_bytes() {
    let mut layout = Layout::empty("---");
    layout.add("pinned", &[vec![1]], || 3_000);
    for (topic, list) in ring(&[1, 2, 3], 60, 1).into_iter().enumerate() {
        layout.add(&format!("t{topic}"), &[list], || 100);
    }
    let mut goal = goal();
    goal.excluded_topics = vec!["pinned".into()];

    let after = rebalance(&layout, &goal).after;
    assert!(after.fullest_over_share() < 1.05, "{:?}", after.stored());
    assert_eq!(place(&after.view(), &goal).assignments, []);
}

#[test]
fn broker_with_a_large_excluded_topic_comes_close_to_its_share() {
    let mut goal = goal();
    goal.excluded_topics = vec!["pinned".into()];

    let mut peaks = Vec::new();
    for seed in 0..20 {
        let mut rng = Rng::with_seed(seed);
        let racks = "-".repeat(rng.usize(3..=8));
        let mut layout = Layout::empty(&racks);
        for topic in 0..30 * racks.len() {
            let lists = striped(&mut rng, &racks, 1, 2);
            layout.add(&format!("t{topic}"), &lists, || rng.u64(50..150));
        }
        let bytes = total(&layout) / racks.len() as u64 * rng.u64(60..=100) / 100;
        layout.add("pinned", &[vec![1]], || bytes);

        let after = rebalance(&layout, &goal).after;
        assert_eq!(place(&after.view(), &goal).assignments, [], "seed {seed}");
        peaks.push(after.fullest_over_share());
    }
    assert!(peaks.iter().all(|&peak| peak < 1.05), "{peaks:?}");
}

#[test]
fn selected_topic_stays_spread_beside_uneven_unselected_ones() {
    let mut layout = Layout::empty("----");
    layout.add("pinned", &ring(&[1, 2, 3, 4], 9, 1), || 5_000);
    layout.add("t", &ring(&[1, 2, 3, 4], 80, 1), || 250);
    let mut goal = goal();
    goal.topics = vec!["t".into()];

    let after = rebalance(&layout, &goal).after;
    assert!(count(&after, 1, 1) >= 3 + 15, "{:?}", after.stored());
}

#[test]
fn hidden_partitions_count_as_bytes_and_are_named_if_selected() {
    let mut layout = Layout::empty("--");
    layout.add("secret", &[vec![2]], || 1_000);
    for topic in 0..10 {
        layout.add(&format!("t{topic}"), &[vec![1]], || 100);
    }
    let mut view = layout.view();
    view.cluster.topics.remove("secret");
    view.brokers.get_mut(&BrokerId(2)).unwrap().hidden = [("secret".into(), 0)].into();
    assert_eq!(place(&view, &goal()).assignments, []);

    let hidden = |goal| place(&view, goal).rebalance.unwrap().hidden_topics;
    let mut selective = goal();
    selective.topics = vec!["t*".into()];
    let all = goal();
    assert_eq!(hidden(&all), ["secret".into()].into());
    assert_eq!(hidden(&selective), [].into());
}

#[test]
fn unknown_size_permits_only_the_repair_of_racks() {
    let mut layout = Layout::empty("aabb");
    layout.add("shared", &ring(&[1, 2], 2, 2), || 100);
    layout.add("uneven", &ring(&[1, 3], 20, 2), || 100);
    layout.sizes.remove(&("uneven".into(), 0));

    let outcome = rebalance(&layout, &goal());
    let assignments = outcome.filling.assignments.iter();
    assert!(
        assignments
            .map(|moved| moved.partition.0.as_str())
            .eq(["shared"; 2])
    );
    assert_eq!(outcome.report.unmeasured_topics, ["uneven".into()].into());
    assert_eq!(outcome.report.before[&BrokerId(1)].bytes, None);
    assert_eq!(outcome.report.before[&BrokerId(2)].bytes, Some(200));
}

#[test]
fn broker_that_accepts_no_replicas_gets_none() {
    let mut layout = Layout::empty("abcabc-");
    let lists = striped(&mut Rng::with_seed(0), "abc", 12, 3);
    layout.add("t", &lists, || 100);
    let mut view = layout.view();
    cordon(&mut view, 5);
    view.brokers.get_mut(&BrokerId(6)).unwrap().status = BrokerStatus::Hung;

    let mut received = BTreeMap::new();
    for assignment in place(&view, &goal()).assignments {
        for id in assignment.adding {
            *received.entry(id.0).or_default() += 1;
        }
    }
    assert_eq!(received, [(4, 6)].into());
}

#[test]
fn interrupted_retirement_keeps_its_topic_and_its_broker_gets_nothing() {
    // The surplus replica is first before the hand-over, and second after it.
    for surplus in [vec![4, 1, 2, 3], vec![3, 4, 1, 2]] {
        let mut layout = Layout::empty("-----");
        layout.add("done", &ring(&[1, 2, 3], 12, 3), || 100);
        let mut lists = ring(&[1, 2, 3], 6, 3);
        lists.push(surplus);
        layout.add("unfinished", &lists, || 100);
        let mut view = layout.view();
        let throttled = view.brokers.get_mut(&BrokerId(1)).unwrap();
        throttled.throttle_sources = [klamm_plan::SettingSource::Node].into();

        let filling = place(&view, &goal());
        assert!(!filling.assignments.is_empty());
        for assignment in &filling.assignments {
            assert_eq!(assignment.partition.0.as_str(), "done");
            assert!(!assignment.replicas.contains(&BrokerId(4)));
        }
        let report = filling.rebalance.unwrap();
        assert_eq!(report.unfinished_topics, ["unfinished".into()].into());
        assert!(report.retiring_brokers.contains(&BrokerId(4)));
    }
}

#[test]
fn broker_that_a_running_reassignment_leaves_gets_nothing() {
    let mut layout = Layout::empty("-----");
    layout.add("done", &ring(&[1, 2, 3], 12, 3), || 100);
    layout.add("running", &[vec![1, 2, 4]], || 100);
    let mut view = layout.view();
    let mut running = klamm_plan::Reassignment::default();
    running.removing.push(BrokerId(4));
    view.reassignments.insert(("running".into(), 0), running);
    let mut goal = goal();
    goal.excluded_topics = vec!["running".into()];

    let assignments = place(&view, &goal).assignments;
    assert!(!assignments.is_empty());
    assert!(assignments.iter().all(|it| it.adding == [BrokerId(5)]));
}

#[test]
fn impossible_rebalance_names_the_obstacle() {
    let mut layout = Layout::empty("abca-");
    let lists = [[1, 2], [1, 2], [1, 2], [1, 3], [1, 4], [1, 5]];
    layout.add("t", &lists.map(Vec::from), || 100);
    let mut view = layout.view();
    view.cluster.partition_mut("t", 0).unwrap().leader = None;
    view.cluster.partition_mut("t", 1).unwrap().reassigning = true;
    view.cluster.partition_mut("t", 2).unwrap().replicas = ids(&[1, 9]);
    view.brokers.get_mut(&BrokerId(3)).unwrap().status = BrokerStatus::Slow;
    cordon(&mut view, 4);

    let obstacles = [
        NoLeader,
        Reassigning,
        AbsentReplica(BrokerId(9)),
        UnusableBroker(BrokerId(3)),
        CordonedReplica(BrokerId(4)),
        MissingRack(BrokerId(5)),
    ];
    let expected = (0..)
        .zip(obstacles)
        .map(|(index, obstacle)| (obstacle, [("t".into(), index)].into()));
    assert_eq!(
        goal().place(&view, &Default::default()),
        Err(expected.collect())
    );
}

/// Small clusters have the cases that large ones lack, such as a broker with a single replica.
#[test]
fn any_small_cluster_is_repaired_and_then_settled() {
    for seed in 0..500 {
        let mut rng = Rng::with_seed(seed);
        let racks: String = (0..rng.usize(1..=7)).map(|_| rng.char('a'..='c')).collect();
        let mut layout = Layout::empty(&racks);
        for topic in 0..rng.usize(..5) {
            let mut brokers: Vec<_> = (1..).take(rng.usize(1..=racks.len())).collect();
            let factor = rng.usize(1..=brokers.len().min(4));
            let mut lists = Vec::new();
            for _ in 0..rng.usize(1..12) {
                rng.shuffle(&mut brokers);
                lists.push(brokers[..factor].to_vec());
            }
            layout.add(&format!("t{topic}"), &lists, || rng.u64(..4).pow(4));
        }

        let Outcome { after, report, .. } = rebalance(&layout, &goal());
        assert_eq!(rack_violations(&after), 0, "seed {seed}");
        // A drained broker that loses its last follower looks like a new one to a second run.
        let has_emptied_drained_broker = report.drained_brokers.iter().any(|id| {
            let mut lists = partitions(&after.cluster).map(|partition| &partition.replicas);
            !lists.any(|list| list.len() > 1 && list.contains(id))
        });
        assert!(
            has_emptied_drained_broker || is_settled(&after),
            "seed {seed}"
        );
        let has_grown = exceeds_ceiling(&layout, &after);
        assert!(!has_grown || report.repaired_partitions > 0, "seed {seed}");
        for id in report.drained_brokers {
            assert!(
                count(&after, id.0, 1) <= count(&layout, id.0, 1),
                "seed {seed}"
            );
        }
    }
}
