//! The planners on seeded random clusters with replication factor 3.

use std::time::Instant;

use fastrand::Rng;
use klamm_plan::{
    BalanceOptions, BrokerId, Cluster, Goal, Partition, PlacementOptions, Plan, PlanError, Topic,
    View, place_replicas,
};
use serde_json::json;

use super::{Options, assignment};
use crate::{Report, Result, Samples, Target, Unit};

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

/// Plans for 100 brokers. Memory is the peak heap size, including the cluster snapshot.
pub(crate) fn time_and_memory(options: &Options, report: &mut Report) -> Result<()> {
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
        for partitions in [20_000, 200_000] {
            let (cluster, snapshot) =
                klamm_bench_alloc::measure(|| generate(layout, partitions, 100, max_topic));
            let (_, planning) = klamm_bench_alloc::measure(|| plan(&cluster, goal));
            let mut times = Samples::default();
            for _ in 0..options.samples.get() {
                let start = Instant::now();
                std::hint::black_box(plan(&cluster, goal)?);
                times.add_time(true, start.elapsed());
            }
            let name =
                format!("{name}, {partitions} partitions, {layout:?}, topics up to {max_topic}");
            let memory = Samples::of_klamm((snapshot.peak + planning.peak) as f64 / 1e6);
            report.add(times.row(&name, Unit::Milliseconds, Target::most(1_000.0)));
            report.add(memory.row(name + ": memory", Unit::Megabytes, Target::most(300.0)));
        }
    }
    Ok(())
}

/// Adds two replicas to each of 100,000 partitions, on 100 brokers in three racks.
pub(crate) fn placement(options: &Options, report: &mut Report) -> Result<()> {
    let mut view = View::new(generate(Layout::Random, 100_000, 100, 200));
    for (id, rack) in &mut view.cluster.brokers {
        *rack = Some(format!("rack-{}", id.0 % 3).into());
    }
    let mut goal = PlacementOptions::default();
    goal.replication_factor = 5;
    let mut times = Samples::default();
    for _ in 0..options.samples.get() {
        let start = Instant::now();
        let placed = place_replicas(&view, &goal, |_, _| true);
        times.add_time(true, start.elapsed());
        placed.map_err(|obstacles| format!("the placement failed: {:?}", obstacles.keys()))?;
    }
    let name = "reassignments --generate, 100000 partitions, two new replicas each";
    report.add(times.row(name, Unit::Milliseconds, Target::most(1_000.0)));
    Ok(())
}

/// The lower bound needs no solver: each leader above a broker's equal share has to move.
pub(crate) fn leader_changes(options: &Options, report: &mut Report) -> Result<()> {
    for (partitions, brokers) in [(600, 12), (3_000, 30), (20_000, 100), (200_000, 100)] {
        let cluster = generate(Layout::Random, partitions, brokers, 200);
        let share = (partitions / brokers) as usize;
        let bound: usize = cluster
            .leader_counts()
            .values()
            .map(|count| count.saturating_sub(share))
            .sum();
        for (command, goal, target) in [
            (
                "balance --brokers-only",
                Goal::Brokers,
                Target::most(bound as f64),
            ),
            ("balance", Goal::BrokersThenTopics, Target::NONE),
        ] {
            let name =
                format!("{command}, {partitions} partitions, {brokers} brokers: leader changes");
            let plan = plan(&cluster, Some(goal))?;
            let counts = plan.forecast(&cluster).leader_counts();
            if counts.values().any(|&count| count != share) {
                return Err(format!("{name}: the leader counts are not equal").into());
            }
            let mut row =
                Samples::of_klamm(plan.moves().len() as f64).row(name, Unit::Count, target);
            row.notes = format!("lower bound {bound}");
            report.add(row);
        }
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
    Ok(())
}
