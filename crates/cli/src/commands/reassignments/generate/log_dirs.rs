//! The checks and the advice for `--remove-log-dir`, and the effect of a file on the disks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use klamm_client::Admin;
use klamm_plan::{
    BrokerId, Filling, FullestDisk, LogDir, LogDirError, ReassignmentGoal, Unverified, View,
};

use super::NO_FILE;
use crate::commands::reassignments::dir_settings::DirSettings;
use crate::ui::command;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::escape::quoted;
use crate::ui::output::Output;

const REFILL: &str = "Kafka gives a new partition to the log directory with the fewest, so the \
                      emptied one will fill again";

/// The settings of each broker that has a directory to empty, or why they could not be read.
pub(super) type Settings = BTreeMap<BrokerId, Result<DirSettings, String>>;

/// Fails unless the goal's directories can be emptied, and then removed from their brokers.
pub(super) async fn require_removable(
    admin: &Admin,
    view: &mut View,
    goal: &ReassignmentGoal,
) -> Result<Settings, Problem> {
    view.require_nodes(&brokers(goal)).map_err(plan_problem)?;
    goal.require_log_dirs(view)
        .map_err(|error| refusal(&error))?;

    let mut settings = Settings::new();
    for id in brokers(goal) {
        settings.insert(id, DirSettings::read(admin, id).await);
    }

    for (&id, read) in &settings {
        let read = read.as_ref().map_err(String::clone);
        let path = match read.and_then(DirSettings::quorum_directory) {
            Ok(Some(path)) => path,
            Ok(None) => continue,
            Err(reason) => {
                let subject = format!("that the directory has no controller's log on node {id}");
                view.unverified
                    .push(Unverified::new(Some(id), subject, reason));
                continue;
            }
        };

        let mut removed = goal.remove_log_dirs.iter();
        if removed.any(|(broker, dir)| *broker == id && Path::new(dir) == Path::new(path)) {
            return Err(Problem::failure(NO_FILE)
                .because(format!(
                    "node {id} is also a controller, and {path} has its metadata log, which no \
                     reassignment moves"
                ))
                .next("keep this directory, or first replace the node in the controller quorum"));
        }
    }
    Ok(settings)
}

fn refusal(error: &LogDirError) -> Problem {
    let next = match error {
        LogDirError::Unknown { .. } => "name one of those directories",
        LogDirError::Offline(..) => "repair that directory as 'klamm check' advises",
        LogDirError::Moving(_) => {
            "run 'klamm reassignments', and wait for the moves or cancel them"
        }
        LogDirError::NoDestination(_) => {
            "add or uncordon a log directory, or empty the broker with --remove-broker"
        }
        LogDirError::UnknownSpace(_) => "upgrade the broker to Kafka 3.3 or later",
        _ => "repair the broker as 'klamm check' advises, or grant DESCRIBE on the cluster",
    };
    Problem::failure(NO_FILE)
        .because(error.to_string())
        .next(next)
}

/// Prints the cordons that keep new topics out of the goal's directories.
pub(super) fn advise_cordons(
    view: &View,
    goal: &ReassignmentGoal,
    settings: &Settings,
    out: &Output,
) {
    let mut commands = Vec::new();
    for (&id, read) in settings {
        // The value replaces the present cordons.
        let is_listed = |dir: &&LogDir| dir.is_cordoned || goal.removes_log_dir(id, dir);
        let dirs = view.reported_dirs(id).iter();
        let listed: Vec<_> = dirs.filter(is_listed).collect();
        if listed.iter().all(|dir| dir.is_cordoned) {
            continue;
        }

        let paths: Vec<_> = listed.iter().map(|dir| dir.path.as_str()).collect();
        let obstacle = match read {
            Ok(read) => paths
                .iter()
                .find(|path| !read.can_cordon(path))
                .map(|path| format!("write {path} in exactly that form in its log.dirs")),
            Err(cause) => Some(format!(
                "check that its log.dirs has these exact paths ({cause})"
            )),
        };
        if let Some(step) = obstacle {
            out.warn(&format!(
                "{REFILL}. Before you cordon it on broker {id}, {step}, because Kafka rejects or \
                 ignores any other spelling"
            ));
            continue;
        }

        let config = format!("cordoned.log.dirs=[{}]", paths.join(","));
        let args = format!("--alter --broker {id} --add-config {}", quoted(&config));
        commands.push(command::kafka("kafka-configs.sh", &args));
    }

    if !commands.is_empty() {
        out.warn(&format!("{REFILL}. From Kafka 4.3, cordon it first:"));
        out.commands(&commands);
    }
}

/// Returns a line for each broker whose directories the file names.
pub(super) fn effects(filling: &Filling) -> String {
    let named: BTreeSet<_> = filling.log_dirs.keys().map(|(_, id)| id).collect();
    filling
        .fullest_disks
        .iter()
        .filter(|(id, _)| named.contains(id))
        .map(|(id, fullest)| format!("fullest disk of broker {id}: {}\n", change(fullest)))
        .collect()
}

pub(super) fn change(fullest: &FullestDisk) -> String {
    format!("{}% -> {}%", fullest.before, fullest.after)
}

fn brokers(goal: &ReassignmentGoal) -> BTreeSet<BrokerId> {
    goal.remove_log_dirs.iter().map(|&(id, _)| id).collect()
}
