//! The faults scenario: nodes are killed, paused and network-partitioned under load.

use std::time::Duration;

use klamm_client::ServerAddress;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use crate::changes::Writers;
use crate::check::{Fault, History, faults};
use crate::joined;
use crate::load::{Outcome, RunningLoad};
use crate::plan::{BROKERS, Plan};
use crate::poller::{Poller, Reports};
use crate::reader::{Read, Reader};
use crate::report::{Report, catch};
use crate::testbed::{Testbed, crash};
use crate::timeouts::{POLL, TIMEOUT};
use crate::transactions::Workload;

/// Longer than any run, including all of its waits.
const RUN_LIMIT: Duration = Duration::from_secs(1_800);

/// Runs the plan of a seed, and checks the history.
pub(crate) fn run(seed: u64, is_verbose: bool) -> Report {
    let plan = Plan::new(seed);
    if is_verbose {
        println!("{plan}");
    }
    let began = Instant::now();
    let runtime = Runtime::new().expect("failed to start the runtime");
    // Nodes exit with the thread that starts them, so the steps run on this one.
    let mut testbed = Testbed::start(&plan, &runtime);
    let mut report = Report::new(seed);
    report.counts.push(("steps", plan.steps.len()));
    let played = catch(|| runtime.block_on(execute(&plan, &mut testbed, is_verbose, &mut report)));
    report.violations = match played {
        Ok(faults) => faults.iter().map(Fault::to_string).collect(),
        Err(panic) => vec![panic],
    };
    report.took = began.elapsed();
    report.conclude(&mut testbed.nodes, &plan);
    report
}

fn count(history: &History, report: &mut Report) {
    let sent = || history.sent.iter().flatten().flatten();
    let acknowledged = || sent().filter(|sent| matches!(sent.outcome, Outcome::Acked(_)));
    let longest_send = acknowledged().map(|sent| sent.took).max();
    report.longest_send = longest_send.unwrap_or_default();
    let read = history.live_read.records.iter().map(Vec::len).sum();
    let changes = history.changes.acked.iter().map(Vec::len).sum();
    report.counts.extend([
        ("records sent", sent().count()),
        ("acknowledged", acknowledged().count()),
        ("read during faults", read),
        ("metadata changes", changes),
    ]);
    if let Some([ledger, table, window]) = history.transactions.replicas.first() {
        report.counts.extend([
            ("transactions", ledger.len()),
            ("compacted", ledger.len().saturating_sub(table.len())),
            ("expired", ledger.len().saturating_sub(window.len())),
        ]);
    }
}

async fn execute(
    plan: &Plan,
    testbed: &mut Testbed,
    is_verbose: bool,
    report: &mut Report,
) -> Vec<Fault> {
    let partitions = plan.load.partitions;
    let workload = Workload::start(&testbed.servers, plan.seed).await;
    let load = RunningLoad::begin(&testbed.servers, plan.seed, &plan.load).await;
    let monitors = Monitors::start(&testbed.servers, partitions).await;
    let writers = Writers::start(&testbed.nodes);
    let mut found = inject_faults(plan, testbed, is_verbose).await;
    let changes = match writers.finish(&testbed.nodes).await {
        Ok(changes) => changes,
        Err(fault) => {
            found.push(fault);
            return found;
        }
    };
    // All faults are healed, so the cluster must recover.
    if let Err(fault) = testbed.until_in_sync().await {
        found.push(fault);
        return found;
    }
    found.extend(until_all_take_records(&load).await);
    let Ok(sent) = timeout(TIMEOUT, load.finish()).await else {
        let what = format!("producers have not finished {TIMEOUT:?} after the last record");
        found.push(Fault::Other(what));
        return found;
    };
    let transactions = workload.finish(BROKERS.len()).await;
    found.extend(testbed.until_replicas_match().await);
    // Records on all replicas are committed, although a new leader may not know that yet.
    let ends = testbed.log_ends();
    let last = reader(&testbed.servers, partitions).await;
    let (final_read, is_all) = last
        .read_until(TIMEOUT, |partition, position| position >= ends[partition])
        .await;
    if !is_all {
        found.push(Fault::Other(
            "failed to read to the end of the final logs".to_owned(),
        ));
    }
    let (live_read, is_all, reports) = monitors.finish(&final_read).await;
    if !is_all {
        let what = "the consumer that ran during the faults did not reach the log end";
        found.push(Fault::Other(what.to_owned()));
    }
    found.extend(crash(&testbed.nodes).map(Fault::Other));
    let history = History {
        sent,
        live_read,
        final_read,
        leaders: reports.leaders,
        offsets: reports.offsets,
        transactions,
        changes,
    };
    count(&history, report);
    found.extend(faults(&history));
    found
}

/// Executes each step at its scheduled time.
async fn inject_faults(plan: &Plan, testbed: &mut Testbed, is_verbose: bool) -> Vec<Fault> {
    let began = Instant::now();
    let mut found = Vec::new();
    for step in &plan.steps {
        sleep_until(began + step.at).await;
        // Check for a crash before the step kills or restarts the node.
        found.extend(crash(&testbed.nodes).map(Fault::Other));
        testbed.act(step.action);
        if is_verbose {
            println!("{:6.3} s: {step}", began.elapsed().as_secs_f64());
        }
    }
    found.dedup();
    found
}

/// Waits until every partition acknowledges new records.
async fn until_all_take_records(load: &RunningLoad) -> Option<Fault> {
    const ENOUGH: u64 = 5;
    let before = load.acked();
    let check = async || {
        let mut counts = load.acked().into_iter().zip(&before);
        let stuck = counts.position(|(now, before)| now < before + ENOUGH);
        stuck.map_or(Ok(()), |stuck| Err(format!("partition {stuck} is stuck")))
    };
    let result = POLL.until("writes to all partitions", check).await;
    result.err().map(|error| Fault::Other(error.to_string()))
}

async fn reader(servers: &[ServerAddress], partitions: usize) -> Reader {
    let connect = async || Reader::connect(servers, partitions).await;
    POLL.eventually("connecting a consumer", connect).await
}

/// The tasks that observe the cluster during the faults.
struct Monitors {
    stop: watch::Sender<bool>,
    pollers: Vec<JoinHandle<Reports>>,
    /// The offsets that the consumer must reach, once they are known.
    goal: watch::Sender<Option<Vec<i64>>>,
    reader: JoinHandle<(Read, bool)>,
}

impl Monitors {
    async fn start(servers: &[ServerAddress], partitions: usize) -> Self {
        let began = Instant::now();
        let (stop, stopped) = watch::channel(false);
        let poller = |(broker, server): (u32, &ServerAddress)| {
            let poller = Poller::new(broker, server.clone(), partitions, began);
            tokio::spawn(poller.run(stopped.clone()))
        };
        let (goal, goals) = watch::channel(None::<Vec<i64>>);
        let is_there = move |partition: usize, position: i64| {
            let goals = goals.borrow();
            goals
                .as_ref()
                .is_some_and(|goals| position >= goals[partition])
        };
        let reader = reader(servers, partitions).await;
        Self {
            pollers: BROKERS.into_iter().zip(servers).map(poller).collect(),
            stop,
            goal,
            reader: tokio::spawn(reader.read_until(RUN_LIMIT, is_there)),
        }
    }

    /// Waits for the consumer to reach the end of the final logs. Returns the observations, and
    /// whether it reached the end.
    async fn finish(self, final_read: &Read) -> (Read, bool, Reports) {
        let ends = final_read
            .records
            .iter()
            .map(|records| records.len() as i64);
        self.goal.send_replace(Some(ends.collect()));
        let read = timeout(TIMEOUT, self.reader).await;
        let (read, is_all) = read.map_or_else(|_| (Read::default(), false), joined);
        self.stop.send_replace(true);
        let mut all = Reports::default();
        for poller in self.pollers {
            let reports = joined(poller.await);
            all.leaders.extend(reports.leaders);
            all.offsets.extend(reports.offsets);
        }
        (read, is_all, all)
    }
}
