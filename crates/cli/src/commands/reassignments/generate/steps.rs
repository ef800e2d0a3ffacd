//! The commands that execute a generated file.

use klamm_plan::{Assignment, BrokerId, BrokerStatus, View};

use crate::commands::reassignments::file::Override;
use crate::engines::remedy::Remedy;
use crate::ui::command;
use crate::ui::escape::quoted;
use crate::ui::table::{Look, abridged, command_lines, wrapped};

/// The name in the commands if standard output is not a file.
const DEFAULT_FILE: &str = "reassignment.json";
/// The number of topics that a step names.
const MAX_TOPICS: usize = 5;

pub(super) struct Procedure<'a> {
    pub(super) view: &'a View,
    pub(super) assignments: &'a [Assignment],
    pub(super) overrides: &'a [Override],
    /// In bytes per second.
    pub(super) throttle: i64,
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
        let throttle = self.throttle;
        let mut steps = Vec::new();
        let mut step = |advice: &str, commands| {
            let advice = advice.to_owned();
            steps.push(Remedy { advice, commands });
        };
        if file.is_none() {
            step(&format!("Save the JSON as {DEFAULT_FILE}."), Vec::new());
        }
        let file = quoted(file.unwrap_or(DEFAULT_FILE));
        let klamm = |args: &str| vec![command::klamm(&format!("reassignments {args}"))];
        if !self.overrides.is_empty() {
            let topics = abridged(self.overrides.iter().map(|it| &it.topic), MAX_TOPICS);
            step(
                &format!(
                    "Lower min.insync.replicas of {topics} to the current number of replicas, or \
                     writes with acks=all fail during the copy. Do not overwrite the file: it has \
                     the old values, which you must restore even if you abandon the reassignment:"
                ),
                klamm(&format!("--lower-min-isr {file}")),
            );
        }
        let file_flag = format!("--reassignment-json-file {file}");
        let tool = command::kafka("kafka-reassign-partitions.sh", &file_flag);
        let mut execute = format!("{tool} --execute");
        if !self.view.reassignments.is_empty() {
            execute += " --additional";
        }
        match self.unavailable_source() {
            Some(id) => step(
                &format!(
                    "Set the throttle. The tool's own --throttle would time out on broker {id}:"
                ),
                klamm(&format!("--set-throttle {file} --throttle {throttle}")),
            ),
            None => execute += &format!(" --throttle {throttle}"),
        }
        step(
            if self.view.reassignments.is_empty() {
                "Start copying. The throttle, in bytes per second, must exceed these partitions' write rate:"
            } else {
                "Start copying. The throttle, in bytes per second, replaces that of the running \
                 reassignments, so it must exceed the write rate of their partitions and these:"
            },
            vec![execute],
        );
        step(
            "Wait for the copy. Continue only once this command succeeds:",
            klamm("--wait 24h"),
        );
        step(
            "Remove the throttle. This must report every partition as completed:",
            vec![format!("{tool} --verify")],
        );
        if !self.overrides.is_empty() {
            step(
                "Restore min.insync.replicas:",
                klamm(&format!("--restore-min-isr {file}")),
            );
        }
        step("Check the result:", vec![command::klamm("check")]);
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
}

/// Returns the file to which standard output is redirected. Only Linux reveals it.
fn output_file() -> Option<String> {
    let path = std::fs::read_link("/proc/self/fd/1").ok()?;
    path.to_str().filter(|_| path.is_file()).map(str::to_owned)
}
