//! Reports the min ISRs that a run with another journal may have left lowered.
//!
//! The run fails after its copy if a min ISR is still lowered. If that cannot be determined, it
//! warns, and a strict run starts nothing.

use std::collections::BTreeSet;
use std::path::Path;

use klamm_client::leadership::{ReassignReport, Reassigner};
use klamm_plan::{TemporaryConfig, Unverified};

use crate::commands::reassignments::MAX_NAMED;
use crate::commands::reassignments::file::{File, MIN_ISR};
use crate::engines::remedy::topic_flag;
use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;
use crate::ui::table::abridged;

const LISTS: &str = "leader.replication.throttled.replicas,follower.replication.throttled.replicas";

/// Names the topics whose min ISR is not known to be the original one.
pub(super) fn unverified(prepared: &Reassigner<'_>) -> Option<Unverified> {
    let unrecorded = prepared.report().unrecorded.into_iter();
    let topics = Vec::from_iter(unrecorded.map(|it| format!("{} ({})", it.topic, it.value)));
    (!topics.is_empty()).then(|| {
        let topics = abridged(topics, MAX_NAMED);
        let subject = format!("that {MIN_ISR} of {topics} is the original value");
        let reason = "another run or tool has throttled these topics, and may have lowered it";
        Unverified::new(None, subject, reason)
    })
}

/// Returns the failure of a run whose file shows that a min ISR is still lowered. A generated file
/// has the original values.
pub(super) fn from_file(file: &File, path: &Path, prepared: &Reassigner<'_>) -> Option<Problem> {
    let journaled = prepared.report().unrestored;
    let planned = BTreeSet::from_iter(prepared.plan().assignments().map(|it| &*it.partition.0));
    let lowered = file.min_isr_overrides.iter().filter(|it| {
        planned.contains(it.topic.as_str())
            && prepared.view().cluster.topics[it.topic.as_str()].min_isr == it.temporary
            && !journaled.contains_key(&TemporaryConfig::MinIsr(it.topic.clone()))
    });
    let topics = Vec::from_iter(lowered.map(|it| &it.topic));
    if topics.is_empty() {
        return None;
    }
    let path = path.to_string_lossy();
    let restore = format!("reassignments --restore-min-isr {}", quoted(&path));
    let mut commands = vec![
        command::klamm(&restore),
        "# if that succeeds, remove the throttled replicas".to_owned(),
    ];
    let delete_lists = |topic: &&String| alter(topic, &format!("--delete-config {LISTS}"));
    commands.extend(topics.iter().take(MAX_NAMED).map(delete_lists));
    let topics = abridged(topics, MAX_NAMED);
    Some(advise(
        Problem::failure(format!("{MIN_ISR} of {topics} is still lowered")).because(
            "it has changed since the file was generated, and this journal has no record of it",
        ),
        commands,
    ))
}

/// Names the min ISRs whose values and throttles show that they are still lowered.
pub(super) fn from_throttles(report: &ReassignReport) -> Problem {
    let mut lowered = report.unrecorded.clone();
    lowered.retain(|min_isr| min_isr.looks_lowered);

    let mut commands = Vec::new();
    for it in lowered.iter().take(MAX_NAMED) {
        // As separate commands, the second could remove the trace after the first has failed.
        let change = format!("--add-config {MIN_ISR}=VALUE --delete-config {LISTS}");
        commands.push(format!(
            "# VALUE is the original value, or {} if that is intended",
            it.value
        ));
        commands.push(alter(&it.topic, &change));
    }
    let topics = abridged(
        Vec::from_iter(lowered.iter().map(|it| &it.topic)),
        MAX_NAMED,
    );
    advise(
        Problem::failure(format!("{MIN_ISR} of {topics} may still be lowered")).because(
            "the value and the throttles are those that an interrupted --execute leaves, and this \
             journal has no record of them",
        ),
        commands,
    )
}

fn advise(problem: Problem, mut commands: Vec<String>) -> Problem {
    commands.push("# this lists the rates that remain on the brokers".to_owned());
    commands.push(command::klamm("check"));
    let next = "repeat this command with the first run's journal. If there is none, wait until \
                these topics have no reassignment and all their replicas are in sync, and run:";
    problem.next(next).commands(commands)
}

fn alter(topic: &str, change: &str) -> String {
    let args = format!("--alter {} {change}", topic_flag(topic));
    command::kafka("kafka-configs.sh", &args)
}
