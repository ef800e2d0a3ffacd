//! The stop scenario, which tests the verdicts and the advice of `klamm check`.
//!
//! Three controllers and four brokers pass through degraded states. The scenario runs `klamm check
//! --stop` for a node, **stops that node whatever the answer**, and then writes to every partition
//! with `acks=all`. An approval must not be followed by an outage, and after `klamm drain` exits
//! with 0, the broker must lead no selected partition. In a third of the states, the scenario
//! follows the next steps that `klamm check` prints instead. They must not make a working partition
//! unwritable, or lose an `acks=all` record.
//!
//! `bash .ci/full toolkit` runs 300 states on klamm's nodes, 20 on Apache Kafka's, and 13 in
//! ZooKeeper mode, which leaves out the states that need a quorum or ACLs.

mod advice;
mod control_plane;
mod plan;
mod quorum;
mod testbed;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use klamm_client::TopicPartition;
use klamm_testkit::Poll;
use tokio::runtime::Runtime;

use super::Options;
use super::cluster::INTERVAL;
use super::metadata::Metadata;
use super::requests::Acks;
use super::tool::{Run, Tool};
use crate::report::{Report, catch};
use crate::testbed::crash;
use plan::{Kind, Plan, State};
use testbed::Testbed;

/// How long the cluster has to become available after an approved stop. Only a wrong answer takes
/// this long, so the limit allows for a busy machine.
const AFTER_APPROVAL: Poll = Poll::within(Duration::from_secs(45)).every(INTERVAL);
/// The same after a refusal, where an outage is expected and only counted.
const AFTER_REFUSAL: Poll = Poll::within(Duration::from_secs(7)).every(INTERVAL);

/// The results of the commands in one state.
struct Outcome {
    check: Run,
    /// Whether the controller changed a partition or fenced a broker during the check.
    is_disturbed: bool,
    /// The controller's state between the check and the stop.
    before_stop: Metadata,
    /// A description of the availability that the stop cost.
    outage: Option<String>,
    /// `None` if the drain was to follow the stop, but the quorum was lost.
    drain: Option<Drained>,
}

struct Drained {
    run: Run,
    /// The selected partitions that the broker leads afterwards.
    led: Vec<TopicPartition>,
}

/// Runs the states of a seed on one cluster.
pub(crate) fn run(seed: u64, options: &Options, is_verbose: bool) -> Report {
    let plan = Plan::new(seed, options.cases, options.nodes);
    if is_verbose {
        println!("{plan}");
    }
    let began = Instant::now();
    let runtime = Runtime::new().expect("threads can be started");
    let mut testbed = Testbed::start(&plan, options.nodes, &runtime);
    let mut report = Report::new(seed);
    let states = async {
        for (index, state) in plan.states.iter().enumerate() {
            if index > 0 {
                testbed.heal(&plan.states[index - 1]).await;
            }
            if state.follows_advice {
                let outcome = advice::follow(&mut testbed, state, options).await;
                if is_verbose {
                    println!("{:.1?}: state {index}: {outcome}", began.elapsed());
                }
                outcome.add_to(&mut report, index, state);
                continue;
            }
            let outcome = execute(&mut testbed, state, options).await;
            if is_verbose {
                println!("{:.1?}: state {index}: {}", began.elapsed(), outcome.check);
                println!("  outage: {}", outcome.outage.as_deref().unwrap_or("none"));
            }
            outcome.add_to(&mut report, index, state);
        }
    };
    let panic = catch(|| runtime.block_on(states)).err();
    let nodes = &mut testbed.cluster.nodes;
    report
        .violations
        .extend(panic.into_iter().chain(crash(nodes)));
    report.took = began.elapsed();
    report.conclude(nodes, &plan);
    report
}

async fn execute(testbed: &mut Testbed, state: &State, options: &Options) -> Outcome {
    testbed.prepare(state).await;
    let load = match state.load {
        Some(pause) => Some(testbed.start_load(pause).await),
        None => None,
    };
    let mut before_check = testbed.metadata().await;
    testbed.inject(state).await;
    let mut drained = None;
    if state.drain.is_first {
        drained = Some(drain(testbed, state, options).await);
        before_check = testbed.metadata().await;
    }
    let tool = tool(testbed, state, options, state.bootstrap);
    let check = tool.run(&format!("check --stop {}", state.target));
    let before_stop = testbed.metadata().await;
    testbed.cluster.stop(state.target);
    drop(load);

    let poll = match check.succeeded() {
        true => AFTER_APPROVAL,
        false => AFTER_REFUSAL,
    };
    let write = async || testbed.write_to_quorum().await;
    let outage = match poll.until("a write to the quorum", write).await {
        Err(error) => Some(error.to_string()),
        Ok(()) => {
            let lost = lost_partitions(testbed, state, &before_stop, poll).await;
            if !state.drain.is_first {
                drained = Some(drain(testbed, state, options).await);
            }
            (!lost.is_empty()).then(|| format!("acks=all fails on {}", list(&lost)))
        }
    };
    Outcome {
        check,
        is_disturbed: before_check != before_stop || !before_check.is_in_sync(),
        before_stop,
        outage,
        drain: drained,
    }
}

fn tool(testbed: &Testbed, state: &State, options: &Options, bootstrap: u32) -> Tool {
    let is_limited = state.kind == Kind::HiddenTopic;
    Tool::new(options, &testbed.cluster.nodes, bootstrap, is_limited)
}

async fn drain(testbed: &mut Testbed, state: &State, options: &Options) -> Drained {
    let (broker, topic) = (state.drain.broker, state.drain.topic.as_deref());
    let selection = topic.map(|topic| format!(" --topic {topic}"));
    let run = tool(testbed, state, options, state.drain.bootstrap).run(&format!(
        "drain {broker} --plan {}.json --timeout 10s{}",
        state.topics[0].name,
        selection.unwrap_or_default()
    ));
    let mut partitions = testbed.metadata().await.partitions;
    partitions.retain(|partition, it| {
        it.leader == Some(broker) && topic.is_none_or(|topic| *partition.topic == *topic)
    });
    let led = partitions.into_keys().collect();
    Drained { run, led }
}

/// Writes to every partition with the faults still in place, and returns those that the stop has
/// made unavailable.
async fn lost_partitions(
    testbed: &mut Testbed,
    state: &State,
    before_stop: &Metadata,
    poll: Poll,
) -> Vec<TopicPartition> {
    // A write may succeed only because a broker that is cut off has not been fenced yet.
    let mut failed =
        state.nodes_with(&[Kind::IsolatedBroker, Kind::FrozenBroker, Kind::DeadBroker]);
    failed.push(state.target);
    testbed.wait_until_fenced(&failed).await;

    let hung = state.nodes_with(&[Kind::HungDisk, Kind::UnreachableLeader]);
    let at_stake = partitions_at_stake(before_stop, state.target, &hung);
    let mut pending = before_stop.partitions.keys().cloned().collect();
    let write = async || {
        testbed.write(&mut pending, Acks::All).await;
        at_stake.is_disjoint(&pending)
    };
    let _ = poll.until("a write to every partition", write).await;
    at_stake.intersection(&pending).cloned().collect()
}

/// Returns the partitions that must be available after a safe stop: all with the node in their ISR,
/// except those that another broker keeps unavailable anyway, as a hung leader.
fn partitions_at_stake(metadata: &Metadata, node: u32, hung: &[u32]) -> BTreeSet<TopicPartition> {
    let is_hung = |leader| leader != node && hung.contains(&leader);
    let partitions = metadata.partitions.iter();
    let partitions = partitions.filter(|(_, it)| it.isr.contains(&node));
    let partitions = partitions.filter(|(_, it)| it.leader.is_some_and(|it| !is_hung(it)));
    partitions.map(|(partition, _)| partition.clone()).collect()
}

fn list(partitions: &[TopicPartition]) -> String {
    Vec::from_iter(partitions.iter().map(ToString::to_string)).join(", ")
}

impl Outcome {
    fn add_to(&self, report: &mut Report, index: usize, state: &State) {
        let (check, verdict) = (&self.check, self.verdict());
        let is_approved = check.succeeded() || verdict == "safe";
        let drain = self.drain.as_ref();
        let done = drain.filter(|drain| drain.run.succeeded());
        let wrong_approval = self.outage.as_ref().filter(|_| is_approved);
        let wrong_drain = done.filter(|drain| !drain.led.is_empty());

        let mut violations = Vec::new();
        if let Some(outage) = wrong_approval {
            violations.push(format!(
                "{outage} after {check}; before: {}",
                self.before_stop
            ));
        }
        if let Some(Drained { run, led }) = wrong_drain {
            violations.push(format!("the broker leads {} after {run}", list(led)));
        }
        if state.kind == Kind::Healthy && !self.is_disturbed {
            let first_drain = drain.filter(|_| state.drain.is_first).map(|it| &it.run);
            let refused = first_drain.into_iter().chain([check]);
            let refused = refused.filter(|run| !run.succeeded());
            violations.extend(refused.map(|run| format!("the cluster is healthy, but {run}")));
        }
        let runs = drain.map(|it| &it.run).into_iter().chain([check]);
        violations.extend(runs.filter(|run| run.crashed()).map(Run::to_string));
        let context = format!("state {index}, {:?}", state.faults);
        let violations = violations.iter().map(|it| format!("{context}: {it}"));
        report.violations.extend(violations);

        let kind = match state.kind {
            Kind::Healthy if self.is_disturbed => "healthy, with a spurious failover",
            kind => kind.name(),
        };
        let counts = [
            ("states", true),
            ("safe", verdict == "safe"),
            ("unsafe", verdict == "unsafe"),
            ("unverified", verdict == "unverified"),
            ("without a report", verdict.is_empty()),
            ("approved", is_approved),
            ("outages", self.outage.is_some()),
            ("wrong approvals", wrong_approval.is_some()),
            ("drains", drain.is_some()),
            ("drains done", done.is_some()),
            ("wrong drains", wrong_drain.is_some()),
        ];
        report.add_case(
            kind.to_owned(),
            &counts.map(|(name, it)| (name, usize::from(it))),
        );
    }

    /// Returns the check's verdict, which is empty without a report. Releases before 0.2 have only
    /// the exit status.
    fn verdict(&self) -> String {
        let by_status = if self.check.succeeded() {
            "safe"
        } else {
            "unsafe"
        };
        let report = self.check.json().filter(|it| it["ok"].is_boolean());
        let verdict = report.map(|it| it["verdict"].as_str().unwrap_or(by_status).to_owned());
        verdict.unwrap_or_default()
    }
}
