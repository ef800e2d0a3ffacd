//! The names and the advice for an unclean election that lacks its proof, or has not succeeded.

use std::collections::BTreeSet;

use klamm_client::leadership::Outcome;
use klamm_plan::{Obstacle, UncleanObstacle};

use super::report::Row;
use crate::ui::command;
use crate::ui::errors::Problem;

pub(super) const AWAIT_FENCING: &str = "if a broker has just crashed, repeat this command once the \
    controller has fenced it, usually within 20 s; otherwise run 'klamm check'";

pub(super) const RESTORE_MIN_ISR: &str = "start another replica's broker, or wait for those that \
    are catching up; 'klamm check' shows which";

pub(super) fn error_name(obstacle: UncleanObstacle) -> &'static str {
    match obstacle {
        UncleanObstacle::BetterLog { .. } => "BETTER_LOG",
        UncleanObstacle::StillServing { .. } => "STILL_SERVING",
        UncleanObstacle::UnverifiedStop(_) => "UNVERIFIED_STOP",
        UncleanObstacle::Starting { .. } | UncleanObstacle::MayBeStarting { .. } => {
            "BROKER_STARTING"
        }
        UncleanObstacle::UnknownReplicas => "UNKNOWN_REPLICAS",
        UncleanObstacle::FaultyLeader(_) => "FAULTY_BROKER",
        UncleanObstacle::ShuttingDown(_) => "SHUTTING_DOWN",
        UncleanObstacle::ReplicasChanged => "REPLICAS_CHANGED",
        _ => "UNREAD_LOG",
    }
}

pub(super) fn advice(obstacle: UncleanObstacle) -> String {
    match obstacle {
        UncleanObstacle::BetterLog { winner, .. } => format!(
            "Run 'klamm recover', which elects the best replica. To truncate the better log \
             instead, repeat this command with --force-broker {winner}."
        ),
        UncleanObstacle::StillServing { winner, fenced } => format!(
            "Reconnect broker {fenced} to the controllers, or stop it and run 'klamm recover'. To \
             discard the writes that it still acknowledges instead, repeat this command with \
             --force-broker {winner}."
        ),
        UncleanObstacle::UnverifiedStop(fenced) => format!(
            "Resume broker {fenced} or reconnect it to the controllers if you can, which keeps its \
             records. Otherwise, make sure that it has stopped, because klamm cannot verify that. \
             Then repeat this command with --force-broker {fenced}."
        ),
        UncleanObstacle::Starting { winner, starting } => format!(
            "Wait until broker {starting} has started, and run 'klamm recover' if the partition is \
             still offline. To truncate its log instead, repeat this command with --force-broker \
             {winner}."
        ),
        UncleanObstacle::MayBeStarting { winner, fenced } => format!(
            "Check the controllers with 'klamm check', and repeat this command. To give up the \
             records of broker {fenced} instead, add --force-broker {winner}."
        ),
        UncleanObstacle::UnreadLog { winner, unread } => format!(
            "Run 'klamm recover', which names the cause, and elects the best replica once broker \
             {unread} can be read. To give up its records instead, choose another replica with \
             'klamm recover --to ID'. If klamm can read no replica, but broker {winner} works, \
             --force-broker {winner} elects it and truncates the other logs."
        ),
        UncleanObstacle::DeniedRead { winner } => format!(
            "Grant READ on the topic, and repeat this command. To elect broker {winner} without a \
             comparison instead, which can truncate a better log, add --force-broker {winner}."
        ),
        UncleanObstacle::UnknownReplicas => format!(
            "{}. To elect the first live replica without a comparison instead, which can truncate \
             a better log, add --force-broker with that replica's broker id.",
            if command::is_for_controllers() {
                "Repeat this command with --bootstrap-server and a broker"
            } else {
                "Grant READ on the topic, which includes DESCRIBE, and repeat this command"
            }
        ),
        UncleanObstacle::FaultyLeader(leader) => format!(
            "If broker {leader} has just crashed, repeat this command once the controller has \
             fenced it, usually within 20 s. Otherwise, run 'klamm check'."
        ),
        UncleanObstacle::ShuttingDown(broker) => format!(
            "Repeat this command. If broker {broker} is shutting down, restart it instead, which \
             keeps every committed record."
        ),
        _ => "Repeat this command.".to_owned(),
    }
}

pub(super) fn advise_on_hidden_topics(problem: Problem) -> Problem {
    problem
        .next(
            "select the visible topics with --topic '*', or name the hidden partitions. To compare \
             the logs of all topics, grant READ, and repeat this command:",
        )
        .commands(vec![command::grant("Read", ["*"])])
}

/// Returns the command that lets this user compare the logs of `rows`, if any of them needs it.
pub(super) fn grant<'a>(rows: impl Iterator<Item = &'a Row>) -> Option<String> {
    let is_denied = |row: &&Row| match row.outcome {
        Outcome::Skipped(Obstacle::Unclean(obstacle)) => match obstacle {
            UncleanObstacle::DeniedRead { .. } => true,
            UncleanObstacle::UnknownReplicas => !command::is_for_controllers(),
            _ => false,
        },
        _ => false,
    };

    let topics: BTreeSet<_> = rows
        .filter(is_denied)
        .map(|row| row.partition.topic.as_str())
        .collect();
    (!topics.is_empty()).then(|| command::grant("Read", topics))
}
