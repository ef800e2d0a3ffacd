//! Says what remains to be done for the goal of a file whose partitions are all reassigned.

use std::collections::BTreeSet;

use klamm_client::leadership::ReassignReport;
use klamm_plan::{BrokerId, Controllers, ReassignmentGoal, View};

use crate::commands::reassignments::{MAX_NAMED, ReassignmentsArgs};
use crate::engines::reassignment::command_line;
use crate::engines::remedy::goals::{generate_args, level_factors};
use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::table::{abridged, named_brokers, plural};

const NEXT_FILE: &str = "remaining.json";

/// Names the selected replicas that a broker or a log directory to remove still has.
pub(super) fn remaining_replicas(
    goal: &ReassignmentGoal,
    report: &ReassignReport,
    throttle: u64,
    args: &ReassignmentsArgs,
) -> Problem {
    let remaining = &report.remaining_replicas;
    let ids = abridged(remaining.keys(), MAX_NAMED);
    let what = match remaining.len() {
        _ if !goal.remove_log_dirs.is_empty() => {
            format!(
                "a log directory of {} still has replicas",
                named_brokers(&remaining.keys().copied().collect::<BTreeSet<_>>())
            )
        }
        1 => format!("broker {ids} still has replicas"),
        _ => format!("brokers {ids} still have replicas"),
    };
    let partitions = BTreeSet::from_iter(remaining.values().flatten());
    let names = partitions
        .iter()
        .map(|(name, index)| format!("{name}-{index}"));

    let mut execute = super::arguments(NEXT_FILE, args);
    execute.extend(["--throttle".to_owned(), throttle.to_string()]);
    Problem::failure(what)
        .because(format!(
            "the file does not move these partitions, which may be newer than it: {}",
            abridged(names, MAX_NAMED)
        ))
        .next("keep the broker running, and move them too:")
        .commands(vec![generate_again(goal, args), command_line(&execute)])
}

/// Reports a log directory that the goal empties, and that cannot show that it is empty.
pub(super) fn unlisted_dir(id: BrokerId, path: &str) -> Problem {
    let what = format!("log directory {path} of broker {id} may still have replicas");
    Problem::failure(what)
        .because("it is offline, or the broker has not listed it")
        .next("repair the broker as 'klamm check' advises, and repeat this command")
}

/// Reports a broker to fill that has received nothing, although other partitions could move to it.
pub(super) fn empty_broker(
    id: BrokerId,
    goal: &ReassignmentGoal,
    args: &ReassignmentsArgs,
) -> Problem {
    Problem::failure(format!("broker {id} is still empty"))
        .because("the topics have changed since the file was generated")
        .next("generate another file, and execute it:")
        .commands(vec![generate_again(goal, args)])
}

/// Prints the steps that follow a successful run.
pub(super) fn show_last_steps(
    goal: &ReassignmentGoal,
    view: &View,
    report: &ReassignReport,
    args: &ReassignmentsArgs,
    out: &Output,
) {
    if *goal != ReassignmentGoal::default() && goal.partitions.is_empty() {
        warn_of_uneven_topics(view, report, &args.kept_flags(), out);
    }
    let may_fall_short = goal.replication_factor.is_some() || report.deleted().next().is_some();
    if may_fall_short && let count @ 1.. = count_moves(goal, view) {
        out.warn(&format!(
            "the topics have changed since the file was generated, and a new file would move {}:",
            plural(count, "partition")
        ));
        out.commands(&[generate_again(goal, args)]);
    }

    if goal.rebalance && report.partitions.len() > report.in_place.len() {
        out.talk("The rebalance has not considered the traffic. To even out the leaders by bytes:");
        out.commands(&[balance_by_bytes(goal)]);
    }

    let mut everywhere = ReassignmentGoal::default();
    everywhere.remove_brokers.clone_from(&goal.remove_brokers);
    let hosted = everywhere.remaining_replicas(view);
    for &id in &goal.remove_brokers {
        match hosted.get(&id) {
            Some(partitions) => out.note(&format!(
                "broker {id} is not empty: it keeps {} outside the file's selection",
                plural(partitions.len(), "replica")
            )),
            None => {
                out.talk(&format!("broker {id} has no replicas. To retire it:"));
                out.commands(&retirement(view, id));
            }
        }
    }
}

/// Kafka gives a new partition as many replicas as the topic's first one has at that moment.
fn warn_of_uneven_topics(view: &View, report: &ReassignReport, flags: &str, out: &Output) {
    let moved = BTreeSet::from_iter(report.partitions.keys().map(|(name, _)| name.as_str()));
    let uneven = &BTreeSet::from_iter(view.uneven_topics().map(|(name, _)| name.as_str())) & &moved;
    if let Some(remedy) = level_factors(view, &Default::default(), flags, |name| {
        uneven.contains(name)
    }) {
        out.warn(&format!(
            "the partitions of {} have different numbers of replicas, as when a topic is expanded \
             during a move. To repair that, generate a file, and execute it:",
            abridged(&uneven, MAX_NAMED)
        ));
        out.commands(&remedy.commands);
    }
}

fn count_moves(goal: &ReassignmentGoal, view: &View) -> usize {
    goal.place(view, &Default::default())
        .map_or(0, |it| it.assignments.len())
}

fn generate_again(goal: &ReassignmentGoal, args: &ReassignmentsArgs) -> String {
    let generate = command::klamm(&(generate_args(goal) + &args.kept_flags()));
    format!("{generate} > {NEXT_FILE}")
}

/// Builds a balance that leaves the goal's excluded topics alone. It keeps a drain, and says how
/// to end it.
fn balance_by_bytes(goal: &ReassignmentGoal) -> String {
    let mut words = vec!["balance --weight bytes --plan balance.json".to_owned()];
    for pattern in &goal.excluded_topics {
        words.push(command::flag("exclude-topic", pattern));
    }
    command::planned(&words.join(" "))
}

fn retirement(view: &View, id: BrokerId) -> Vec<String> {
    let mut steps = Vec::new();
    if matches!(&view.controllers, Controllers::Quorum(it) if it.voters.contains(&id)) {
        steps.push(format!(
            "# node {id} is also a controller; first replace it in the quorum"
        ));
    }
    if view.status(id).is_some() {
        steps.push(command::klamm(&format!("check --stop {id}")));
        steps.push("# stop the broker; this check then fails if a new topic has used it".into());
    }
    steps.push(command::klamm("check"));
    if !view.uses_zookeeper {
        steps.push("# a broker that stays registered blocks the next upgrade".into());
        steps.push(command::kafka(
            "kafka-cluster.sh unregister",
            &format!("--id {id}"),
        ));
    }
    steps
}
