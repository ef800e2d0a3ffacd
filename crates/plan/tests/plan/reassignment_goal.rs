//! Generating for a goal, and judging a run by it.

use klamm_plan::PlacementObstacle::{ExtraReplicas, OutOfSyncReplica, TooFewReplicas};
use klamm_plan::{
    FindingKind, LogDir, PlacementObstacle, ReassignmentGoal, ReassignmentPlan, View,
};

use super::*;
use crate::placement::without_racks;

pub(crate) fn removing(id: i32) -> ReassignmentGoal {
    let mut goal = ReassignmentGoal::default();
    goal.remove_brokers = ids(&[id]);
    goal
}

pub(crate) fn adding(id: i32) -> ReassignmentGoal {
    let mut goal = ReassignmentGoal::default();
    goal.add_brokers = ids(&[id]);
    goal
}

fn lowering(factor: usize) -> ReassignmentGoal {
    let mut goal = ReassignmentGoal::default();
    (goal.replication_factor, goal.allow_lower) = (Some(factor), true);
    goal
}

/// Returns all replica lists after the reassignment.
fn placed(view: &View, goal: &ReassignmentGoal) -> Result<Vec<Vec<i32>>, Vec<PlacementObstacle>> {
    let result = goal.place(view, &Default::default());
    let mut after = view.cluster.clone();
    for it in result
        .map_err(|it| Vec::from_iter(it.into_keys()))?
        .assignments
    {
        after
            .partition_mut(&it.partition.0, it.partition.1)
            .unwrap()
            .replicas = it.replicas;
    }
    Ok(partitions(&after)
        .map(|it| it.replicas.iter().map(|id| id.0).collect())
        .collect())
}

#[test]
fn extra_replicas_need_a_stated_factor() {
    for brokers in [4, 5] {
        let view = without_racks(brokers, &[&[3, 1, 2, 4], &[4, 1, 2]]);
        assert!(
            view.risks()
                .iter()
                .any(|it| it.kind == FindingKind::UnevenReplication)
        );
        let mut goal = removing(3);
        assert_eq!(placed(&view, &goal), Err(vec![ExtraReplicas]));
        assert_eq!(placed(&view, &adding(4)), Err(vec![ExtraReplicas]));
        goal.replication_factor = Some(3);
        assert_eq!(placed(&view, &goal), Err(vec![ExtraReplicas]));
        goal.allow_lower = true;
        assert_eq!(placed(&view, &goal).unwrap(), [[1, 2, 4], [4, 1, 2]]);
    }
}

#[test]
fn excluded_broker_gets_no_replica_from_any_goal() {
    let mut raising = ReassignmentGoal::default();
    raising.replication_factor = Some(3);
    let mut rebalance = ReassignmentGoal::default();
    rebalance.rebalance = true;

    for hosted in [0, 1] {
        let mut lists = [&[1, 2][..], &[2, 3], &[3, 1]].repeat(10);
        lists.extend([&[4, 1][..]].repeat(hosted));
        let view = with_sizes(&without_racks(5, &lists), &[100; 31]);

        for mut goal in [removing(1), raising.clone(), adding(5), rebalance.clone()] {
            let count = |goal: &ReassignmentGoal, id| {
                let lists = placed(&view, goal).unwrap();
                lists.iter().filter(|list| list.contains(&id)).count()
            };
            assert!(count(&goal, 4) > hosted || !goal.add_brokers.is_empty());

            goal.excluded_brokers = ids(&[4]);
            assert!(
                count(&goal, 4) == hosted && count(&goal, 5) >= 10,
                "{goal:?}"
            );
        }
    }
}

#[test]
fn exclusion_that_leaves_too_few_brokers_is_an_obstacle() {
    let mut goal = removing(1);
    goal.excluded_brokers = ids(&[2, 3]);
    let result = placed(&without_racks(3, &[&[1, 2]]), &goal);
    assert_eq!(result, Err(vec![PlacementObstacle::TooFewBrokers(2)]));
}

#[test]
fn uneven_topic_blocks_only_its_long_partitions() {
    let view = without_racks(4, &[&[1, 2], &[3]]);
    assert_eq!(placed(&view, &removing(3)).unwrap(), [&[1, 2][..], &[4]]);
    let mut goal = removing(1);
    (goal.replication_factor, goal.partitions) = (Some(2), [0].into());
    assert_eq!(placed(&view, &goal).unwrap(), [&[4, 2][..], &[3]]);
}

#[test]
fn lowering_keeps_the_leader_the_isr_and_the_racks() {
    for seed in 0..500 {
        let mut rng = Rng::with_seed(seed);
        let mut replicas = [1, 2, 3, 4, 5, 6];
        rng.shuffle(&mut replicas);
        let (mut view, factor) = (View::new(cluster(6, &[&replicas[..5]])), rng.usize(1..5));
        rng.shuffle(&mut replicas[..5]);
        let isr = &replicas[..rng.usize(1..=5)];
        let now = view.cluster.partition_mut("t", 0).unwrap();
        (now.leader, now.isr, now.reported_isr) = (Some(BrokerId(isr[0])), ids(isr), ids(isr));
        let result = placed(&view, &lowering(factor));
        if isr.len() < factor {
            assert!(
                matches!(result.unwrap_err()[..], [OutOfSyncReplica(_)]),
                "seed {seed}"
            );
            continue;
        }
        let kept = result.unwrap().remove(0);
        let racks = |list: &[i32]| BTreeSet::from_iter(list.iter().map(|id| id % 2)).len();
        assert!(
            kept.contains(&isr[0]) && kept.iter().all(|id| isr.contains(id)),
            "seed {seed}"
        );
        assert_eq!(
            (kept.len(), racks(&kept)),
            (factor, racks(isr).min(factor)),
            "seed {seed}"
        );
    }
}

#[test]
fn lowering_is_even_and_stops_at_the_min_isr() {
    let mut view = without_racks(3, &[&[1, 2, 3][..]; 10]);
    view.cluster.topics.get_mut("t").unwrap().min_isr = 2;
    let lists = placed(&view, &lowering(2)).unwrap();
    assert_eq!(lists.iter().filter(|it| **it == [1, 2]).count(), 5);
    assert_eq!(placed(&view, &lowering(1)), Err(vec![TooFewReplicas]));
}

#[test]
fn remaining_replicas_follow_the_selection() {
    let (mut view, mut goal) = (without_racks(3, &[&[1, 3], &[1, 2], &[3, 2]]), removing(3));
    view.brokers.get_mut(&BrokerId(3)).unwrap().hidden = [("secret".into(), 0)].into();
    let count = |goal: &ReassignmentGoal| goal.remaining_replicas(&view).values().flatten().count();
    assert_eq!(count(&goal), 3);
    goal.excluded_topics = vec!["s*".into()];
    assert_eq!(count(&goal), 2);
    goal.partitions = [1].into();
    assert!(goal.remaining_replicas(&view).is_empty());
}

#[test]
fn file_that_piles_up_preferred_leaders_skews_its_topic() {
    let view = without_racks(4, &[&[1][..], &[2], &[3], &[4]].repeat(6));
    let skew = |lists: &[&[i32]]| {
        let targets = (0..24).zip(lists.iter().cycle());
        let targets = targets.map(|(index, list)| (("t".into(), index), ids(list)));
        let plan = ReassignmentPlan::new(&view, &targets.collect()).unwrap();
        let skewed = plan.skewed_topics(&view.cluster);
        skewed.first().map(|topic| (topic.before, topic.after))
    };
    assert_eq!(skew(&[&[1, 2, 3]]), Some((6, 24)));
    assert_eq!(skew(&[&[1, 3], &[2, 4]]), Some((6, 12)));
    assert_eq!(skew(&[&[1, 2], &[2, 3], &[3, 4], &[4, 1]]), None);
    // Fewer brokers lead more partitions each.
    assert_eq!(skew(&[&[1, 2], &[2, 1]]), None);
}

/// Returns ten topics on six of the `brokers`, and the skewed size of each partition.
fn skewed(rng: &mut Rng, brokers: i32) -> (View, Vec<u64>) {
    let (mut view, mut sizes) = (without_racks(brokers, &[]), Vec::new());
    for topic in 0..10 {
        let (start, scale) = (rng.i32(0..6), 1 << rng.u32(..6));
        let replicas = |index| (0..3).map(move |it| BrokerId((start + index + it) % 6 + 1));
        let indexes = 0..rng.choice([1, 6, 12, 24]).unwrap();
        sizes.extend(indexes.clone().map(|_| scale << rng.u32(..8)));
        let lists = indexes.map(|index| Partition::new(index, replicas(index).collect()));
        (view.cluster.topics).insert(
            format!("t{topic}").into(),
            Topic::new(None, lists.collect()),
        );
    }
    (view, sizes)
}

fn with_sizes(view: &View, sizes: &[u64]) -> View {
    let mut sized = view.clone();
    for (id, broker) in &mut sized.brokers {
        let hosted = view
            .cluster
            .partitions()
            .zip(sizes)
            .filter(|((.., it), _)| it.replicas.contains(id));
        let mut dir = LogDir::default();
        dir.replicas = hosted
            .map(|((name, _, it), &size)| ((name.clone(), it.index), size))
            .collect();
        broker.log_dirs = Some(vec![dir]);
    }
    sized
}

/// Returns the bytes of the fullest broker, relative to the mean.
fn imbalance(lists: &[Vec<i32>], sizes: &[u64]) -> f64 {
    let brokers = BTreeSet::from_iter(lists.iter().flatten());
    let bytes = brokers.iter().map(|id| {
        let hosted = lists
            .iter()
            .zip(sizes)
            .filter(|(list, _)| list.contains(id));
        hosted.map(|(_, size)| size).sum::<u64>()
    });
    bytes.clone().max().unwrap() as f64 * brokers.len() as f64 / bytes.sum::<u64>() as f64
}

#[test]
fn sizes_level_the_bytes() {
    for (goal, brokers, share) in [(adding(7), 7, 0.5), (removing(6), 6, 0.95)] {
        let mut excess = [0.0; 2];
        for seed in 0..60 {
            let (view, sizes) = skewed(&mut Rng::with_seed(seed), brokers);
            for (sum, view) in excess.iter_mut().zip([&view, &with_sizes(&view, &sizes)]) {
                *sum += (imbalance(&placed(view, &goal).unwrap(), &sizes) - 1.0) / 60.0;
            }
        }
        println!("the fullest broker's excess, without and with sizes: {excess:.2?}");
        assert!(excess[1] < excess[0] * share, "{goal:?}");
    }
}

#[test]
fn sizes_lose_no_rack_and_no_evenness() {
    for seed in 0..60 {
        let (mut view, sizes) = skewed(&mut Rng::with_seed(seed), 8);
        view.cluster.brokers = cluster(8, &[]).brokers;
        let mut goal = adding(7);
        goal.add_brokers.insert(BrokerId(8));
        let [blind, sized] =
            [&view, &with_sizes(&view, &sizes)].map(|it| placed(it, &goal).unwrap());
        assert!(
            sized
                .iter()
                .all(|it| it.iter().any(|id| id % 2 != it[0] % 2)),
            "seed {seed}"
        );
        assert!(
            imbalance(&sized, &sizes) <= imbalance(&blind, &sizes),
            "seed {seed}"
        );
    }
}
