//! The planners on seeded random clusters with replication factor 3.

use std::time::Instant;

use fastrand::Rng;
use klamm_plan::{BalanceOptions, BrokerId, Cluster, Goal, Partition, Plan, PlanError, Topic};
use serde_json::json;

use crate::{Options, Result, assignment, median_ms, report_target};

#[derive(Clone, Copy, Debug)]
enum Layout {
    /// Replicas and leaders are uniformly random.
    Random,
    /// A tenth of the brokers have restarted and lead only where no other replica can.
    Restarted,
    /// A tenth of the brokers are new and host only every fifth topic, so equal counts are infeasible.
    Expanded,
}

/// Topic sizes are uniform in `1..=max_topic`.
fn generate(layout: Layout, partitions: i32, brokers: i32, max_topic: i32) -> Cluster {
    let mut rng = Rng::with_seed(1);
    let mut cluster = Cluster::new("bench");
    cluster
        .brokers
        .extend((0..brokers).map(|id| (BrokerId(id), None)));
    let (tenth, mut left) = (brokers / 10, partitions);
    while left > 0 {
        let (number, size) = (cluster.topics.len(), rng.i32(1..=max_topic).min(left));
        left -= size;
        let lowest = if matches!(layout, Layout::Expanded) && number % 5 > 0 {
            tenth
        } else {
            0
        };
        let partitions = (0..size).map(|index| {
            let mut replicas = Vec::new();
            while replicas.len() < 3 {
                let id = BrokerId(rng.i32(lowest..brokers));
                if !replicas.contains(&id) {
                    replicas.push(id);
                }
            }
            let mut partition = Partition::new(index, replicas);
            partition.weight = rng.u64(..1_000).pow(3);
            if matches!(layout, Layout::Restarted) {
                partition.leader = partition
                    .replicas
                    .iter()
                    .copied()
                    .min_by_key(|id| id.0 < tenth);
            }
            partition
        });
        cluster.topics.insert(
            format!("topic-{number}").into(),
            Topic::new(None, partitions.collect()),
        );
    }
    cluster
}

/// Balances towards `goal`, or drains one broker if there is none.
fn plan(cluster: &Cluster, goal: Option<Goal>) -> std::result::Result<Plan, PlanError> {
    let Some(goal) = goal else {
        return klamm_plan::drain(cluster, &[BrokerId(50)].into(), &[].into(), None);
    };
    let mut options = BalanceOptions::default();
    options.goal = goal;
    klamm_plan::balance(cluster, &options)
}

/// Memory is the peak heap size, including the cluster snapshot.
pub(crate) fn time_and_memory(options: &Options) -> Result<bool> {
    println!(
        "| planner, 100 brokers | layout | largest topic | 20,000 partitions | 200,000 partitions |"
    );
    println!("| --- | --- | --- | --- | --- |");
    let mut is_met = true;
    let per_topic = Some(Goal::BrokersThenTopics);
    for (name, goal, layout, max_topic) in [
        ("drain", None, Layout::Random, 200),
        (
            "balance --brokers-only",
            Some(Goal::Brokers),
            Layout::Random,
            200,
        ),
        ("balance --weight", Some(Goal::Weight), Layout::Random, 200),
        ("balance", per_topic, Layout::Random, 20),
        ("balance", per_topic, Layout::Random, 200),
        ("balance", per_topic, Layout::Random, 2_000),
        ("balance", per_topic, Layout::Restarted, 200),
        ("balance", per_topic, Layout::Expanded, 200),
    ] {
        print!("| {name} | {layout:?} | {max_topic} |");
        for partitions in [20_000, 200_000] {
            let (cluster, snapshot) =
                bench_alloc::measure(|| generate(layout, partitions, 100, max_topic));
            let (_, planning) = bench_alloc::measure(|| plan(&cluster, goal));
            let mut times = Vec::new();
            for _ in 0..options.samples {
                let start = Instant::now();
                std::hint::black_box(plan(&cluster, goal)?);
                times.push(start.elapsed());
            }
            let (ms, mb) = (
                median_ms(times),
                (snapshot.peak + planning.peak) as f64 / 1e6,
            );
            print!(" {ms:.0} ms, {mb:.0} MB |");
            is_met &= ms < 1_000.0 && mb < 300.0;
        }
        println!();
    }
    Ok(report_target("under 1 s and 300 MB", is_met))
}

/// The lower bound needs no solver: each leader above a broker's equal share has to move.
pub(crate) fn leader_changes(options: &Options) -> Result<bool> {
    println!(
        "| partitions | brokers | lower bound | changes, --brokers-only | changes, per topic too |"
    );
    println!("| --- | --- | --- | --- | --- |");
    let mut is_met = true;
    for (partitions, brokers) in [(600, 12), (3_000, 30), (20_000, 100), (200_000, 100)] {
        let cluster = generate(Layout::Random, partitions, brokers, 200);
        let share = (partitions / brokers) as usize;
        let bound: usize = cluster
            .leader_counts()
            .values()
            .map(|count| count.saturating_sub(share))
            .sum();
        print!("| {partitions} | {brokers} | {bound} |");
        for goal in [Goal::Brokers, Goal::BrokersThenTopics] {
            let plan = plan(&cluster, Some(goal))?;
            is_met &= plan
                .forecast(&cluster)
                .leader_counts()
                .values()
                .all(|&count| count == share);
            is_met &= goal != Goal::Brokers || plan.moves().len() == bound;
            print!(" {} |", plan.moves().len());
        }
        println!();
        if let Some(directory) = &options.export {
            let entries: Vec<_> = cluster
                .partitions()
                .map(|(name, _, p)| assignment(name, p.index, &p.replicas))
                .collect();
            let document = json!({ "version": 1, "partitions": entries });
            std::fs::write(
                directory.join(format!("{partitions}.json")),
                document.to_string(),
            )?;
        }
    }
    Ok(report_target(
        "equal counts with the minimum number of changes",
        is_met,
    ))
}
