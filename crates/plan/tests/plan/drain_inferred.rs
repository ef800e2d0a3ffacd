//! A restore on a host that has no file of the drain.

use fastrand::Rng;
use klamm_plan::{
    BrokerId, Cluster, Partition, Plan, Refusal, State, Topic, drain, staying_behind,
};

use crate::balance::{fail_over, ring};
use crate::{apply, cluster, healthy, ids, partitions, restore};

const DRAINED: BrokerId = BrokerId(1);

pub(crate) fn restore_without_file(cluster: &Cluster, brokers: &[i32]) -> Cluster {
    let mut plan = Plan::infer_drain(cluster, &ids(brokers), &[]).unwrap();
    restore(&mut plan, cluster)
}

fn drained(cluster: &Cluster, brokers: &[i32]) -> (Plan, Cluster) {
    let mut plan = drain(cluster, &ids(brokers), &[].into(), None).unwrap();
    let after = apply(&mut plan, cluster);
    (plan, after)
}

/// Has a topic of each of the `sizes`.
fn rings(brokers: i32, sizes: &[i32]) -> Cluster {
    let mut cluster = cluster(brokers, &[]);
    for (number, &size) in sizes.iter().enumerate() {
        let name = format!("ring-{number}");
        cluster.topics.insert(name.into(), ring(brokers, size));
    }
    cluster
}

fn count_at(cluster: &Cluster, topic: &str, position: usize) -> usize {
    let lists = cluster.topics[topic].partitions.iter();
    lists
        .filter(|found| found.replicas[position] == DRAINED)
        .count()
}

#[test]
fn broker_gets_its_share_of_each_topic_and_position() {
    let (_, after) = drained(&rings(3, &[6, 24]), &[1]);
    let restored = restore_without_file(&after, &[1]);

    for position in 0..3 {
        assert_eq!(count_at(&restored, "ring-0", position), 2);
        assert_eq!(count_at(&restored, "ring-1", position), 8);
    }
    assert_eq!(
        Vec::from_iter(restored.leader_counts().into_values()),
        [10; 3]
    );
}

#[test]
fn topics_with_one_partition_are_shared_evenly() {
    let mut before = cluster(3, &[]);
    for number in 0..30 {
        let list = [0, 1, 2].map(|offset| (number + offset) % 3 + 1);
        let topic = Topic::new(None, vec![Partition::new(0, ids(&list))]);
        before.topics.insert(format!("t{number}").into(), topic);
    }

    let restored = restore_without_file(&drained(&before, &[1]).1, &[1]);
    assert_eq!(
        Vec::from_iter(restored.leader_counts().into_values()),
        [10; 3]
    );
}

#[test]
fn only_the_restored_broker_moves_and_a_repetition_changes_nothing() {
    let others = |list: &Partition| -> Vec<_> {
        let replicas = list.replicas.iter().copied();
        replicas.filter(|&id| id != DRAINED).collect()
    };

    for seed in 0..300 {
        let (_, after) = drained(&healthy(&mut Rng::with_seed(seed), 60), &[1]);
        let restored = restore_without_file(&after, &[1]);
        for (old, new) in partitions(&after).zip(partitions(&restored)) {
            assert_eq!(others(old), others(new), "seed {seed}");
            assert!(
                [old.leader, Some(DRAINED)].contains(&new.leader),
                "seed {seed}"
            );
        }

        assert_eq!(
            restore_without_file(&restored, &[1]),
            restored,
            "seed {seed}"
        );
    }
}

#[test]
fn broker_that_is_not_drained_has_nothing_to_restore() {
    let plan = Plan::infer_drain(&rings(3, &[1, 2, 12]), &ids(&[3]), &[]).unwrap();
    assert_eq!((plan.state(), plan.moves()), (State::Restored, &[][..]));
    assert!(Plan::infer_drain(&rings(3, &[3]), &ids(&[9]), &[]).is_err());
}

#[test]
fn share_counts_a_broker_that_stays_drained() {
    let (_, one) = drained(&rings(4, &[48]), &[1]);
    let (_, both) = drained(&one, &[2]);

    let restored = restore_without_file(&both, &[1]);
    assert_eq!(restored.leader_counts()[&DRAINED], 12);
    assert_eq!(staying_behind(&restored), ids(&[2]));
}

#[test]
fn demotion_that_omits_a_topic_is_restored() {
    // The larger topic has its own retention, as __consumer_offsets has.
    let mut before = rings(3, &[6, 51]);
    fail_over(&mut before, 1);
    let mut demotion = Plan::demotion(&before, DRAINED, |topic, _| topic == "ring-0");
    let after = apply(&mut demotion, &before);

    let restored = restore_without_file(&after, &[1]);
    assert_eq!(count_at(&restored, "ring-0", 0), 2);
    assert_eq!(restored.topics["ring-1"], after.topics["ring-1"]);
}

#[test]
fn file_of_a_rack_gives_one_broker_its_partitions_and_its_evidence() {
    let before = rings(6, &[36]);
    let (mut rack, after) = drained(&before, &[1, 4]);
    rack.refusals_mut().record(DRAINED, &Refusal::compaction());

    let mut plan = Plan::infer_drain(&after, &[DRAINED].into(), &[rack.clone()]).unwrap();
    assert!(plan.refusals().may_be_compacted(DRAINED));
    let restored = restore(&mut plan, &after);
    for (old, new) in partitions(&before).zip(partitions(&restored)) {
        assert_eq!(old.leader == Some(DRAINED), new.leader == Some(DRAINED));
    }

    rack.close_stale(&restored);
    assert_eq!(
        restore(&mut rack, &restored).leader_counts(),
        before.leader_counts()
    );
}

#[test]
fn broker_that_is_in_every_list_gets_no_more_than_the_others() {
    let lists = [&[1, 2][..], &[2, 1], &[3, 1], &[4, 1]].repeat(6);
    let (_, after) = drained(&cluster(4, &lists), &[1]);
    assert_eq!(
        restore_without_file(&after, &[1]).leader_counts()[&DRAINED],
        6
    );
}

#[test]
fn demotion_in_small_topics_is_restored_once() {
    let mut before = rings(3, &[51]);
    for number in 0..30 {
        let list = [0, 1, 2].map(|offset| (number + offset) % 3 + 1);
        let topic = Topic::new(None, vec![Partition::new(0, ids(&list))]);
        before.topics.insert(format!("t{number}").into(), topic);
    }
    assert_eq!(restore_without_file(&before, &[1]), before);

    fail_over(&mut before, 1);
    let mut demotion = Plan::demotion(&before, DRAINED, |topic, _| topic != "ring-0");
    let restored = restore_without_file(&apply(&mut demotion, &before), &[1]);
    let preferred = |cluster: &Cluster| {
        let lists = partitions(cluster);
        lists.filter(|found| found.replicas[0] == DRAINED).count()
    };
    assert_eq!(preferred(&restored), 27);
    assert_eq!(preferred(&restore(&mut demotion, &restored)), 27);
}
