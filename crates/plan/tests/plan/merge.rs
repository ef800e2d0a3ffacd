use klamm_plan::{BrokerId, Cluster, Difference, Partition, Snapshots};
use klamm_protocol::LeaderEpoch;

use crate::{cluster, ids};

/// Three brokers, and a partition on all of them.
fn snapshot(epoch: i32, leader: i32, isr: &[i32]) -> Cluster {
    let mut cluster = cluster(3, &[&[1, 2, 3]]);
    let partition = cluster.partition_mut("t", 0).unwrap();
    partition.leader_epoch = Some(LeaderEpoch(epoch));
    (partition.leader, partition.isr) = (Some(BrokerId(leader)), ids(isr));
    cluster
}

/// Merges the snapshots of brokers 1, 2 and so on. Returns the brokers that differ too.
fn merge(reported: &[&Cluster], lagging: &[i32]) -> (Cluster, Vec<BrokerId>) {
    let mut snapshots = Snapshots::default();
    for (id, &cluster) in (1..).zip(reported) {
        snapshots.add(Some(BrokerId(id)), cluster.clone());
    }
    let (merged, differences) = snapshots.merge(&ids(lagging)).unwrap();
    let mut brokers: Vec<_> = differences.iter().map(Difference::broker).collect();
    brokers.dedup();
    (merged, brokers)
}

fn partition(cluster: &Cluster) -> &Partition {
    cluster.partition("t", 0).unwrap()
}

#[test]
fn merging_metadata_responses_prefers_a_higher_leader_epoch_over_the_majority() {
    let (old, new) = (snapshot(1, 1, &[1, 2, 3]), snapshot(2, 3, &[3]));
    assert_eq!(merge(&[&old, &old, &new], &[]), (new, ids(&[1, 2])));
}

#[test]
fn merging_metadata_responses_prefers_the_leaders_shrunk_isr_over_the_majority() {
    let (old, new) = (snapshot(1, 1, &[1, 2, 3]), snapshot(1, 1, &[1, 2]));
    assert_eq!(merge(&[&new, &old, &old], &[]), (new, ids(&[2, 3])));
}

#[test]
fn merging_metadata_responses_ignores_a_stale_isr_even_if_it_comes_from_the_leader() {
    let (old, new) = (snapshot(1, 1, &[1, 2, 3]), snapshot(1, 1, &[1, 2]));
    assert_eq!(merge(&[&old, &new, &new], &[]), (new, ids(&[1])));
}

#[test]
fn merging_metadata_responses_ignores_a_majority_that_lags_behind_the_metadata_log() {
    let old = snapshot(1, 1, &[1, 2, 3]);
    let mut new = old.clone();
    new.partition_mut("t", 0).unwrap().replicas = ids(&[2, 3, 1]);
    assert_eq!(merge(&[&old, &old, &new], &[1, 2]), (new, ids(&[1, 2])));
}

#[test]
fn merging_metadata_responses_ignores_brokers_with_empty_metadata() {
    let (empty, full) = (Cluster::new("test"), snapshot(1, 1, &[1, 2, 3]));
    assert_eq!(merge(&[&empty, &empty, &full], &[]), (full, ids(&[1, 2])));
}

#[test]
fn merging_metadata_responses_ignores_leader_epochs_from_before_a_topic_was_recreated() {
    let (mut deleted, created) = (snapshot(9, 3, &[3]), snapshot(0, 1, &[1, 2, 3]));
    deleted.topics.get_mut("t").unwrap().id = "AAAAAAAAAAAAAAAAAAAACA".parse().ok();
    let (merged, differing) = merge(&[&created, &created, &deleted], &[]);
    assert_eq!(partition(&merged), partition(&created));
    assert_eq!(differing, [BrokerId(3)]);
}

#[test]
fn identical_topic_metadata_from_several_brokers_is_kept_in_memory_only_once() {
    let mut snapshots = Snapshots::default();
    let mut latest = Cluster::new("test");
    for id in 1..=3 {
        latest = snapshot(id, id, &[id]);
        let unchanged = snapshot(1, 1, &[1]).topics["t"].clone();
        latest.topics.insert("unchanged".into(), unchanged);
        snapshots.add(Some(BrokerId(id)), latest.clone());
    }
    assert_eq!(format!("{snapshots:?}").matches("unchanged").count(), 1);
    assert_eq!(snapshots.merge(&ids(&[])).unwrap().0, latest);
}
