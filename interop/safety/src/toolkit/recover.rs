//! The recover scenario, which tests the choice of `klamm recover`.
//!
//! Each history is a partition whose replicas fail in turn while it is written, so that their logs
//! diverge. Logs are plain, compacted, transactional or emptied. `klamm recover` must elect the
//! replica whose segment files have the highest last epoch and end offset, keep the replica order,
//! and leave the partition writable. A twin partition gets Kafka's plain unclean election.

mod log;
mod outages;
mod plan;
mod writer;

use std::collections::BTreeMap;
use std::time::Instant;

use klamm_client::TopicPartition;
use tokio::runtime::Runtime;

use super::cluster::{Cluster, POLL, spec};
use super::metadata::Metadata;
use super::tool::Tool;
use super::{Implementation, Options};
use crate::report::{Report, catch};
use crate::testbed::crash;
use log::Log;
use plan::Plan;
use writer::Writer;

const PROPERTIES: [(&str, &str); 5] = [
    ("broker.session.timeout.ms", "3000"),
    ("log.cleaner.backoff.ms", "500"),
    ("log.retention.check.interval.ms", "500"),
    ("log.initial.task.delay.ms", "0"),
    ("transaction.partition.verification.enable", "false"),
];

/// The logs of a partition's running replicas, by broker.
type Logs = BTreeMap<u32, Log>;

/// Runs the histories of a seed on one cluster.
pub(crate) fn run(seed: u64, options: &Options, is_verbose: bool) -> Report {
    let plan = Plan::new(
        seed,
        options.cases,
        options.nodes != Implementation::ZooKeeper,
    );
    if is_verbose {
        println!("{plan}");
    }
    let began = Instant::now();
    let runtime = Runtime::new().expect("threads can be started");
    let spec = spec(options.nodes, 1);
    let spec = PROPERTIES
        .iter()
        .fold(spec, |it, (key, value)| it.property(key, value));
    let mut cluster = Cluster::start(spec, &runtime);
    let mut report = Report::new(seed);
    let panic =
        catch(|| runtime.block_on(execute(&mut cluster, &plan, options, &mut report))).err();
    report
        .violations
        .extend(panic.into_iter().chain(crash(&cluster.nodes)));
    report.took = began.elapsed();
    report.conclude(&mut cluster.nodes, &plan);
    report
}

async fn execute(cluster: &mut Cluster, plan: &Plan, options: &Options, report: &mut Report) {
    if plan.is_secured {
        cluster.authorize_limited_user().await;
    }
    let mut writers = Vec::from_iter(plan.histories.iter().map(Writer::new));
    outages::run(cluster, plan, &mut writers).await;
    let partitions = Vec::from_iter(plan.histories.iter().flat_map(|it| it.partitions()));
    let is_offline =
        |metadata: &Metadata| partitions.iter().all(|it| metadata.leader(it).is_none());
    let offline = cluster.wait_for("offline partitions", is_offline).await;
    let before = read_logs(cluster, &offline, &partitions).await;

    let tool = Tool::new(options, &cluster.nodes, plan.bootstrap, plan.is_secured);
    for kind in plan.kinds() {
        let [topic, _] = kind.topics();
        report
            .violations
            .extend(recover(cluster, &tool, &topic).await.err());
    }
    let metadata = outages::elect_uncleanly(cluster).await;
    let after = read_logs(cluster, &metadata, &partitions).await;
    for writer in &writers {
        judge(plan, writer, &metadata, &before, &after, report);
    }
    // The losing replicas must have truncated, or these writes would not be acknowledged.
    for writer in &mut writers {
        writer.write_replicated(cluster, 1).await;
    }
}

/// Recovers a topic after a dry run, and checks that only the real run changes it, and only it.
async fn recover(cluster: &Cluster, tool: &Tool, topic: &str) -> Result<(), String> {
    let state = async |is_selected: bool| {
        let mut partitions = cluster.wait_for("all brokers", |_| true).await.partitions;
        partitions.retain(|partition, _| (*partition.topic == *topic) == is_selected);
        partitions
    };
    let (selected, others) = (state(true).await, state(false).await);
    let dry_run = tool.run(&tool.recover(&format!("--topic {topic} --dry-run")));
    if !dry_run.succeeded() || state(true).await != selected {
        return Err(format!("a failure or a change: {dry_run}"));
    }
    let run = tool.run(&tool.recover(&format!("--topic {topic} --yes")));
    if !run.succeeded() || state(true).await.values().any(|it| it.leader.is_none()) {
        return Err(format!("{topic} is not recovered: {run}"));
    }
    let now = state(false).await;
    let mut twins = others.iter().filter(|(it, _)| it.topic.ends_with("-twin"));
    match twins.find(|(partition, state)| now[*partition] != **state) {
        Some((partition, _)) => Err(format!("{partition} was not selected, but changed: {run}")),
        None => Ok(()),
    }
}

async fn read_logs(
    cluster: &Cluster,
    metadata: &Metadata,
    partitions: &[TopicPartition],
) -> BTreeMap<TopicPartition, Logs> {
    let mut logs = BTreeMap::<_, Logs>::new();
    for partition in partitions {
        let replicas = &metadata.partitions[partition].replicas;
        for &broker in replicas.iter().filter(|id| cluster.is_running(**id)) {
            let read = async || Log::read(&cluster.nodes, broker, partition);
            let log = POLL.eventually("reading a log", read).await;
            logs.entry(partition.clone())
                .or_default()
                .insert(broker, log);
        }
    }
    logs
}

/// Checks the leader and replica order of a history, and counts the losses of both elections.
fn judge(
    plan: &Plan,
    writer: &Writer<'_>,
    metadata: &Metadata,
    before: &BTreeMap<TopicPartition, Logs>,
    after: &BTreeMap<TopicPartition, Logs>,
    report: &mut Report,
) {
    let history = writer.history;
    let [partition, twin] = &history.partitions();
    let leader = |partition| metadata.leader(partition).expect("it is in sync");
    let logs = &before[partition];
    let positions = BTreeMap::from_iter(logs.iter().map(|(id, log)| (*id, log.position)));
    let best = positions.values().max().expect("a replica is running");
    let (winner, replicas) = (leader(partition), &metadata.partitions[partition].replicas);
    let kept = after[partition][&winner].position;
    let is_right =
        positions[&winner] == *best && kept.end == best.end && *replicas == history.replicas;
    if !is_right {
        report.violations.push(format!(
            "{partition} was on {:?} with {positions:?}; it is on {replicas:?} with leader \
             {winner} at {kept:?}",
            history.replicas
        ));
    }

    let missing_from = |logs: &[&Log]| {
        let records = writer.acknowledged.iter();
        records
            .filter(|it| !logs.iter().any(|log| log.contains(**it)))
            .count()
    };
    let lost = |partition| missing_from(&[&after[partition][&leader(partition)]]);
    let all = Vec::from_iter(logs.values());
    let unavoidable = missing_from(&all);
    // An earlier unclean election may have discarded records that an older log still has.
    if !plan.has_unclean_elections && lost(partition) > unavoidable {
        let violation = format!("{partition} lost acknowledged records that a running replica had");
        report.violations.push(violation);
    }
    let first = history.replicas.iter().find_map(|id| positions.get(id));
    let has_diverged = all.iter().any(|a| all.iter().any(|b| a.diverges_from(b)));
    let counts = [
        ("histories", 1),
        ("wrong", usize::from(!is_right)),
        ("first not best", usize::from(first != Some(best))),
        (
            "longest not best",
            usize::from(positions.values().any(|it| it.end > best.end)),
        ),
        ("diverged", usize::from(has_diverged)),
        ("with gaps", usize::from(all.iter().any(|log| log.has_gaps))),
        ("acknowledged", writer.acknowledged.len()),
        ("in no surviving log", unavoidable),
        ("lost by recover", lost(partition)),
        ("lost by a plain election", lost(twin)),
    ];
    let past = match plan.has_unclean_elections {
        true => "after unclean elections",
        false => "after clean elections",
    };
    report.add_case(format!("{past}: {}", history.kind.name()), &counts);
}
