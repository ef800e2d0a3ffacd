//! Follows the next steps that `klamm check` prints. They must not make a working partition
//! unwritable, or lose a record that was acknowledged with `acks=all`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use klamm_client::TopicPartition;
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use serde_json::Value;

use super::plan::{Kind, State};
use super::testbed::Testbed;
use super::{AFTER_APPROVAL, list, tool};
use crate::report::Report;
use crate::toolkit::Options;
use crate::toolkit::metadata::Metadata;
use crate::toolkit::requests::{Acks, PRODUCE_VERSION, batch, call, produce_request};
use crate::toolkit::tool::Run;

/// The value of the records that are written before the advice is followed.
const MARKER: u32 = 0xC0FF_EE42;
const FETCH_VERSION: i16 = 12;
/// The conditions of steps that hold in no state, because every fault is temporary and keeps the logs.
const FALSE_CONDITIONS: [&str; 4] = [
    "lost power or has a damaged disk",
    "cannot be brought back",
    "lost for good",
    "has a new disk",
];

pub(super) struct Outcome {
    /// The check, and the commands that it advised.
    runs: Vec<Run>,
    /// The number of brokers that were killed as advised.
    kills: usize,
    /// The working partitions that now reject writes or lack their record.
    harmed: Vec<TopicPartition>,
}

pub(super) async fn follow(testbed: &mut Testbed, state: &State, options: &Options) -> Outcome {
    testbed.prepare(state).await;
    testbed.inject(state).await;
    let tool = tool(testbed, state, options, state.bootstrap);
    let check = tool.run("check");
    let report = check.json().unwrap_or_default();
    let mut working = write_markers(testbed, state).await;

    let (mut runs, mut killed) = (vec![check], Vec::new());
    for command in commands(&report) {
        let mut command = command.replace("--plan ", &format!("--plan {}", state.topics[0].name));
        if command == "recover" {
            command = tool.recover("--yes");
        } else if command.starts_with("drain ") {
            // No round restores its drain, so the rounds must not share the default file.
            let name = command.replace(' ', "-");
            command += &format!(" --plan {}{name}.json", state.topics[0].name);
        }

        let run = tool.run(&command);
        if let Some(broker) = command.strip_prefix("check --stop ")
            && run.succeeded()
        {
            let broker = broker.parse().expect("the advice names a broker");
            testbed.cluster.kill(broker);
            killed.push(broker);
        }
        runs.push(run);
    }

    testbed.wait_until_fenced(&killed).await;
    let mut unwritten: BTreeSet<_> = working.keys().cloned().collect();
    let is_unharmed = async || {
        testbed.write(&mut unwritten, Acks::All).await;
        let metadata = testbed.metadata().await;
        for (partition, offset) in working.clone() {
            if !unwritten.contains(&partition)
                && has_marker(testbed, &metadata, &partition, offset).await
            {
                working.remove(&partition);
            }
        }
        working.is_empty()
    };
    let _ = AFTER_APPROVAL
        .until("unharmed partitions", is_unharmed)
        .await;
    Outcome {
        runs,
        kills: killed.len(),
        harmed: working.into_keys().collect(),
    }
}

/// Returns the arguments of the commands that an operator would run.
fn commands(report: &Value) -> Vec<String> {
    let mut commands = Vec::new();
    for cause in report["causes"].as_array().into_iter().flatten() {
        let steps = cause["next_steps"].as_array().into_iter().flatten();
        for step in steps.filter_map(Value::as_str) {
            commands.extend(commands_of_step(step, &cause["node"]));
        }
    }

    // Causes that share a step each list it.
    let mut seen = BTreeSet::new();
    commands.retain(|command| seen.insert(command.clone()));
    commands
}

/// `node` is that of the cause which lists the step.
fn commands_of_step(step: &str, node: &Value) -> Vec<String> {
    if FALSE_CONDITIONS.iter().any(|&text| step.contains(text)) {
        return Vec::new();
    }

    let mut commands = Vec::new();
    let quoted = step
        .split('\'')
        .filter_map(|part| part.strip_prefix("klamm "));
    // Waiting changes nothing, and the faults stay.
    for command in quoted.filter(|command| !command.contains("--wait")) {
        // The tool adds the connection flags itself.
        let (args, _) = command
            .split_once(" --bootstrap-server ")
            .expect("the advice names its cluster");

        // A step for several nodes shows only the first one's command.
        let first_id = args.split(' ').find(|word| word.parse::<u32>().is_ok());
        commands.push(match first_id {
            Some(id) if step.contains("with its id in the command") => {
                args.replace(id, &node.to_string())
            }
            _ => args.to_owned(),
        });
    }
    commands
}

/// Writes a record to each partition, and returns the offsets of the acknowledged ones. A partition
/// that depends on a broker that is about to be fenced does not count as working.
async fn write_markers(testbed: &mut Testbed, state: &State) -> BTreeMap<TopicPartition, i64> {
    let doomed = state.nodes_with(&[Kind::IsolatedBroker]);
    let record = batch(Default::default(), [(0, MARKER)]);
    let mut offsets = BTreeMap::new();
    for (partition, it) in testbed.metadata().await.partitions {
        let is_doomed = doomed.iter().any(|id| it.isr.contains(id));
        let Some(leader) = it.leader.filter(|_| !is_doomed) else {
            continue;
        };
        let request = produce_request(std::slice::from_ref(&partition), &record, Acks::All);
        let address = testbed.cluster.nodes.broker(leader);
        if let Ok(response) = call(&address, PRODUCE_VERSION, &request).await
            && let result = &response.responses[0].partition_responses[0]
            && result.error_code == 0
        {
            offsets.insert(partition, result.base_offset);
        }
    }
    offsets
}

async fn has_marker(
    testbed: &Testbed,
    metadata: &Metadata,
    partition: &TopicPartition,
    offset: i64,
) -> bool {
    let Some(leader) = metadata.leader(partition) else {
        return false;
    };
    let request = FetchRequest {
        topics: vec![FetchTopic {
            topic: partition.topic.clone(),
            partitions: vec![FetchPartition {
                partition: partition.partition.0,
                fetch_offset: offset,
                partition_max_bytes: 1,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = call(
        &testbed.cluster.nodes.broker(leader),
        FETCH_VERSION,
        &request,
    )
    .await;
    let topics = response.into_iter().flat_map(|response| response.responses);
    let mut batches = topics
        .flat_map(|it| it.partitions)
        .flat_map(|it| it.records);
    batches.any(|batch| batch.windows(4).any(|it| it == MARKER.to_be_bytes()))
}

impl Outcome {
    pub(super) fn add_to(&self, report: &mut Report, index: usize, state: &State) {
        let context = format!("state {index}, {:?}", state.faults);
        if !self.harmed.is_empty() {
            let harmed = list(&self.harmed);
            (report.violations).push(format!("{context}: the advice harmed {harmed}: {self}"));
        }
        let crashed = self.runs.iter().filter(|run| run.crashed());
        (report.violations).extend(crashed.map(|run| format!("{context}: {run}")));
        let counts = [
            ("states with advice", 1),
            ("advised commands", self.runs.len() - 1),
            ("advised kills", self.kills),
            ("harmful advice", usize::from(!self.harmed.is_empty())),
        ];
        report.counts.extend(counts);
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.runs.iter().try_for_each(|run| write!(f, "\n  {run}"))
    }
}
