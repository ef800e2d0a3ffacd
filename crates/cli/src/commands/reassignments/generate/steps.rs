//! The commands that execute a generated file.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{Assignment, BrokerId, BrokerStatus, View};

use super::min_isr::{MIN_ISR, Override};
use crate::engines::remedy::{Remedy, topic_flag};
use crate::ui::escape::quoted;
use crate::ui::table::{Look, command_lines, wrapped};

/// The name in the commands if standard output is not a file.
const DEFAULT_FILE: &str = "reassignment.json";

pub(super) struct Procedure<'a> {
    pub(super) view: &'a View,
    pub(super) assignments: &'a [Assignment],
    pub(super) overrides: &'a [Override],
    /// In bytes per second.
    pub(super) throttle: i64,
    /// The connection flags.
    pub(super) flags: &'a str,
}

impl Procedure<'_> {
    pub(super) fn render(&self, look: Look) -> String {
        let steps = (1..).zip(self.steps(output_file().as_deref()));
        let step = |(number, step): (usize, Remedy)| {
            wrapped(&format!("{number}. {}", step.advice), "", look.width)
                + &command_lines(&step.commands)
        };
        steps.map(step).collect()
    }

    fn steps(&self, file: Option<&str>) -> Vec<Remedy> {
        let Self {
            flags, throttle, ..
        } = *self;
        let mut steps = Vec::new();
        let mut step = |advice: &str, commands| {
            let advice = advice.to_owned();
            steps.push(Remedy { advice, commands });
        };
        if file.is_none() {
            step(&format!("Save the JSON as {DEFAULT_FILE}."), Vec::new());
        }
        if !self.overrides.is_empty() {
            let lower = |it: &Override| self.set_min_isr(&it.topic, Some(it.temporary));
            step(
                "Lower min.insync.replicas to the current number of replicas, or writes with \
                 acks=all fail during the copy. Save these steps first: you must restore it even \
                 if you abandon this file, and another --generate cannot know the old value:",
                self.overrides.iter().map(lower).collect(),
            );
        }
        let file = quoted(file.unwrap_or(DEFAULT_FILE));
        let tool = format!("kafka-reassign-partitions.sh {flags} --reassignment-json-file {file}");
        let mut execute = format!("{tool} --execute");
        if !self.view.reassignments.is_empty() {
            execute += " --additional";
        }
        match self.unavailable_source() {
            Some(id) => step(
                &format!(
                    "Set the throttle. The tool's own --throttle would time out on broker {id}:"
                ),
                self.throttle_commands(),
            ),
            None => execute += &format!(" --throttle {throttle}"),
        }
        step(
            "Start copying. The throttle, in bytes per second, must exceed these partitions' write rate:",
            vec![execute],
        );
        step(
            "Wait for the copy. Continue only once this command succeeds:",
            vec![format!("klamm reassignments --wait 24h {flags}")],
        );
        step(
            "Remove the throttle. This must report every partition as completed:",
            vec![format!("{tool} --verify")],
        );
        if !self.overrides.is_empty() {
            let restore = |it: &Override| self.set_min_isr(&it.topic, it.original);
            step(
                "Restore min.insync.replicas:",
                self.overrides.iter().map(restore).collect(),
            );
        }
        step("Check the result:", vec![format!("klamm check {flags}")]);
        steps
    }

    /// With `--throttle`, Apache Kafka's tool configures every broker of the new and the running
    /// reassignments, and starts nothing if one of them does not respond.
    fn unavailable_source(&self) -> Option<BrokerId> {
        let ids = self.assignments.iter().map(|it| &it.partition);
        let ids = ids.chain(self.view.reassignments.keys());
        let partitions = ids.filter_map(|(name, index)| self.view.cluster.partition(name, *index));
        let mut replicas = partitions.flat_map(|it| it.replicas.iter().copied());
        replicas.find(|&id| self.view.status(id) != Some(BrokerStatus::Responding))
    }

    /// Throttles the new replicas. The tool's `--verify` removes these settings too.
    fn throttle_commands(&self) -> Vec<String> {
        let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        let entry = |index: i32| move |id: &BrokerId| format!("{index}:{id}");
        for Assignment {
            partition: (name, index),
            adding,
            ..
        } in self.assignments
        {
            (topics.entry(name).or_default()).extend(adding.iter().map(entry(*index)));
        }
        // The list replaces that of a running reassignment.
        for ((name, index), running) in &self.view.reassignments {
            if let Some(replicas) = topics.get_mut(name.as_str()) {
                replicas.extend(running.adding.iter().map(entry(*index)));
            }
        }
        let brokers = BTreeSet::from_iter(self.assignments.iter().flat_map(|it| &it.adding));
        let rates = brokers.into_iter().map(|id| {
            let rate = format!(
                "--add-config follower.replication.throttled.rate={}",
                self.throttle
            );
            self.alter(&format!("--broker {id}"), &rate)
        });
        let lists = topics.into_iter().map(|(name, replicas)| {
            let replicas = replicas.join(",");
            let list =
                format!("--add-config 'follower.replication.throttled.replicas=[{replicas}]'");
            self.alter(&topic_flag(name), &list)
        });
        rates.chain(lists).collect()
    }

    fn set_min_isr(&self, topic: &str, value: Option<usize>) -> String {
        let change = match value {
            Some(value) => format!("--add-config {MIN_ISR}={value}"),
            None => format!("--delete-config {MIN_ISR}"),
        };
        self.alter(&topic_flag(topic), &change)
    }

    fn alter(&self, resource: &str, change: &str) -> String {
        format!(
            "kafka-configs.sh {} --alter {resource} {change}",
            self.flags
        )
    }
}

/// Returns the file to which standard output is redirected. Only Linux reveals it.
fn output_file() -> Option<String> {
    let path = std::fs::read_link("/proc/self/fd/1").ok()?;
    path.to_str().filter(|_| path.is_file()).map(str::to_owned)
}
