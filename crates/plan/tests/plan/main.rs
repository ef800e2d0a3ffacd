//! Properties of the planners on seeded random clusters, the health checks, and the file format.

#![allow(clippy::unwrap_used, reason = "test helpers")]

mod advice;
mod balance;
mod balance_drains;
mod balance_load;
mod change;
mod change_security;
mod check;
mod demotion;
mod disk_space;
mod drain;
mod drain_inferred;
mod drain_overlap;
mod drain_stale;
mod effect;
mod eligibility;
mod filling;
mod format;
mod gap;
mod handover;
mod maintenance;
mod merge;
mod placement;
mod policy;
mod rack_outages;
mod reassignment;
mod reassignment_goal;
mod reassignment_journal;
mod reassignment_schedule;
mod rebalance;
mod recovery;
mod released;
mod released_0_14;
mod released_0_6;
mod released_0_7;
mod released_0_8;
mod released_0_9;
mod released_roll;
mod replication;
mod risks;
mod roll;
mod roll_listeners;
mod roll_parallel;
mod roll_retry;
mod unfinished;
mod unrelated;
mod verdict;
mod voters;

use std::collections::BTreeSet;

use fastrand::Rng;
use klamm_plan::{BalanceOptions, BrokerId, Cluster, Partition, Plan, PlanError, Topic};

/// Parses a roll file without the keys that its nodes had until 0.8, which are now its refusals.
fn without_node_records(text: &str) -> serde_json::Value {
    const KEYS: [&str; 3] = [
        "may_lack_records",
        "may_be_compacted",
        "incomplete_replicas",
    ];
    let mut document: serde_json::Value = text.parse().unwrap();
    let nodes = document
        .get_mut("nodes")
        .and_then(|nodes| nodes.as_array_mut());
    for comparison in nodes
        .into_iter()
        .flatten()
        .filter_map(|node| node.get_mut("comparison"))
    {
        comparison
            .as_object_mut()
            .unwrap()
            .retain(|key, _| !KEYS.contains(&key.as_str()));
    }
    document
}

fn ids<T: FromIterator<BrokerId>>(ids: &[i32]) -> T {
    ids.iter().copied().map(BrokerId).collect()
}

/// Brokers 1 to `brokers`, in racks `even` and `odd`, and a healthy topic `t`.
fn cluster(brokers: i32, assignment: &[&[i32]]) -> Cluster {
    let mut cluster = Cluster::new("test");
    let rack = |id| if id % 2 == 0 { "even" } else { "odd" };
    cluster
        .brokers
        .extend((1..=brokers).map(|id| (BrokerId(id), Some(rack(id).into()))));
    let partitions = (0..)
        .zip(assignment)
        .map(|(index, replicas)| Partition::new(index, ids(replicas)));
    let id = "AAAAAAAAAAAAAAAAAAAABw".parse().unwrap();
    cluster
        .topics
        .insert("t".into(), Topic::new(Some(id), partitions.collect()));
    partitions_mut(&mut cluster).for_each(|partition| partition.isr.sort());
    cluster
}

/// A healthy cluster with mixed replication factors and skewed placement.
fn healthy(rng: &mut Rng, max_partitions: usize) -> Cluster {
    let brokers = rng.i32(3..=5);
    let mut cluster = cluster(brokers, &[]);
    for _ in 0..rng.usize(..=max_partitions) {
        let mut replicas: Vec<_> = (1..=rng.i32(2..=brokers)).map(BrokerId).collect();
        rng.shuffle(&mut replicas);
        replicas.truncate(rng.choice([1, 2, 2, 3, 3]).unwrap());
        let name = rng.choice(["t", "u", "v"]).unwrap();
        let topic = cluster
            .topics
            .entry(name.into())
            .or_insert(Topic::new(None, Vec::new()));
        let mut partition = Partition::new(topic.partitions.len() as i32, replicas);
        partition.weight = rng.u64(..100).pow(2);
        topic.partitions.push(partition);
    }
    cluster
}

/// Adds lagging replicas, displaced leaders, offline partitions and reassignments.
fn degraded(rng: &mut Rng, max_partitions: usize) -> Cluster {
    let mut cluster = healthy(rng, max_partitions);
    for partition in partitions_mut(&mut cluster) {
        partition.isr.retain(|_| rng.u8(..8) > 0);
        partition.leader = rng.choice(&partition.isr).copied();
        partition.reassigning = rng.u8(..15) == 0;
    }
    cluster
}

fn partitions(cluster: &Cluster) -> impl Iterator<Item = &Partition> {
    cluster.partitions().map(|(_, _, partition)| partition)
}

fn partitions_mut(cluster: &mut Cluster) -> impl Iterator<Item = &mut Partition> {
    cluster
        .topics
        .values_mut()
        .flat_map(|topic| &mut topic.partitions)
}

/// Executes a started plan, and asserts the invariants that hold for every plan.
fn execute(plan: &mut Plan, before: &Cluster) -> Cluster {
    let after = plan.forecast(before);
    for (old, new) in partitions(before).zip(partitions(&after)) {
        assert_eq!(old.replicas.len(), new.replicas.len());
        assert_eq!(
            BTreeSet::from_iter(&old.replicas),
            BTreeSet::from_iter(&new.replicas)
        );
        assert!(new.leader == old.leader || old.isr.contains(&new.leader.unwrap()));
        assert!(!old.reassigning || old == new);
    }
    plan.record(&after);
    assert_eq!(
        plan.forecast(&after),
        after,
        "applying a plan a second time must change nothing"
    );
    assert_eq!(Plan::from_json(&plan.to_json()).unwrap(), *plan);
    after
}

fn apply(plan: &mut Plan, cluster: &Cluster) -> Cluster {
    plan.begin_apply(cluster).unwrap();
    execute(plan, cluster)
}

fn restore(plan: &mut Plan, cluster: &Cluster) -> Cluster {
    plan.begin_restore(cluster).unwrap();
    execute(plan, cluster)
}

/// Plans a balance by counts.
fn balance(cluster: &Cluster, options: &BalanceOptions) -> Result<Plan, PlanError> {
    Ok(klamm_plan::plan_balance(cluster, None, options)?.plan)
}

/// Plans the transfer of one partition.
fn transfer(
    cluster: &Cluster,
    topic: &str,
    partition: i32,
    leader: BrokerId,
) -> Result<Plan, PlanError> {
    klamm_plan::transfer_partitions(cluster, topic, [partition], leader)
}
