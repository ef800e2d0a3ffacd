//! The lifecycle scenario: logs are trimmed, recreated and uncleanly elected during outages, under
//! Java and librdkafka producers with default settings.
//!
//! Each of three rounds takes down one to three brokers in turn, often after a pause or a disk
//! stall. Afterwards, every broker in turn becomes the leader of all partitions, and a consumer
//! reads them:
//!
//! - Every acknowledged record is at its offset, unless it was deleted, has expired, or was
//!   acknowledged before an unclean election of its partition.
//! - A recreated topic has no record of its predecessor.
//! - The Java producer's sends succeed, and its records are unique and in order, except for those
//!   sent before a recreation or an unclean election. librdkafka is not idempotent by default.
//! - As in Apache Kafka, a leader without a producer's state accepts any sequence number, so a
//!   first batch that a later one overtakes times out. Sends may therefore fail until the first
//!   acknowledgement after a recreation, a `DeleteRecords` or an unclean election.
//! - Both producers resume writing. The librdkafka producer is restarted after a recreation,
//!   because of a client fault that docs/nodes/tested-clients.md describes.

mod check;
mod cluster;
mod plan;
mod producers;

use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

use crate::plan::BROKERS;
use crate::report::{Report, catch};
use crate::testbed::crash;
use crate::timeouts::POLL;
use check::{Client, EventKind, History, Violation};
use cluster::Cluster;
use plan::{Partition, Plan, Step};
use producers::Producers;

/// Runs the plan of a seed until it ends or an invariant is violated.
pub(crate) fn run(seed: u64, is_verbose: bool) -> Report {
    let plan = Plan::new(seed);
    if is_verbose {
        println!("{plan}");
    }
    let began = Instant::now();
    let runtime = Runtime::new().expect("threads can be started");
    // Nodes exit with the thread that starts them, so the steps run on this one.
    let mut cluster = Cluster::start(&plan, &runtime);
    let mut producers = Producers::new(&cluster.nodes, seed);
    let executed =
        catch(|| runtime.block_on(execute(&plan, &mut cluster, &mut producers, is_verbose)));

    let mut report = Report::new(seed);
    report.violations = match executed {
        Ok(violations) => violations.iter().map(Violation::to_string).collect(),
        Err(panic) => vec![panic],
    };
    report.violations.extend(crash(&cluster.nodes));
    let history = producers.stop();
    report.counts = history.counts();
    report.longest_send = history.longest_send();
    report.took = began.elapsed();
    report.conclude(&mut cluster.nodes, &plan);
    report
}

async fn execute(
    plan: &Plan,
    cluster: &mut Cluster,
    producers: &mut Producers,
    is_verbose: bool,
) -> Vec<Violation> {
    let began = Instant::now();
    until_all_acknowledge(producers).await;
    for &step in &plan.steps {
        if is_verbose {
            println!("{:7.3} s: {step:?}", began.elapsed().as_secs_f64());
        }
        let record = |partition, kind| producers.history().record(partition, kind);
        match step {
            Step::Wait(duration) => sleep(duration).await,
            Step::Kill(broker) => cluster.kill(broker),
            Step::Stop(broker) => cluster.stop(broker),
            Step::Start(broker) => cluster.start_broker(broker).await,
            Step::Pause(broker) => cluster.nodes.pause(broker),
            Step::Resume(broker) => cluster.nodes.resume(broker),
            Step::StallDisk(node) => cluster.nodes.stall_disk(node),
            Step::ResumeDisk(node) => cluster.nodes.resume_disk(node),
            Step::DeleteRecords { topic, percent } => {
                for partition in topic.partitions() {
                    let end = producers.history().acknowledged_end(partition);
                    let below = end * percent / 100;
                    cluster.delete_records(partition, below).await;
                    record(partition, EventKind::RecordsDeleted { below });
                }
            }
            Step::Recreate(topic) => {
                let began = Instant::now();
                cluster.recreate(topic).await;
                for partition in topic.partitions() {
                    record(partition, EventKind::Recreated { began });
                }
                // librdkafka ignores the new topic's lower leader epochs, also on Apache Kafka.
                producers.start(Client::Librdkafka, &cluster.nodes);
            }
            Step::ElectUnclean => {
                for partition in cluster.elect_unclean().await {
                    record(partition, EventKind::UncleanElection);
                }
            }
            Step::Verify => {
                let violations = verify(cluster, producers).await;
                if !violations.is_empty() {
                    return violations;
                }
            }
        }
    }
    Vec::new()
}

/// Makes each broker the leader of every partition in turn, and checks what a consumer reads.
async fn verify(cluster: &Cluster, producers: &Producers) -> Vec<Violation> {
    cluster.until_in_sync().await;
    until_all_acknowledge(producers).await;
    for broker in BROKERS {
        cluster.move_leaders_to(broker).await;
        let began = Instant::now();
        let end = |partition| producers.history().acknowledged_end(partition);
        let logs = cluster.read(Partition::all().map(|it| (it, end(it)))).await;
        let violations = check::violations(&producers.history(), broker, &logs, began);
        if !violations.is_empty() {
            return violations;
        }
    }
    cluster.restore_leaders().await;
    Vec::new()
}

/// Waits until each producer has an acknowledgement from each partition for a new record.
async fn until_all_acknowledge(producers: &Producers) {
    let since = Instant::now();
    let check = |history: &History| history.unacknowledged_since(since).map_or(Ok(()), Err);
    POLL.eventually("producing", async || check(&producers.history()))
        .await;
}
