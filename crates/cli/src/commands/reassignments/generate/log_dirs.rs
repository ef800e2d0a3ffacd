//! The checks and the advice for `--remove-log-dir`, and the effect of a file on the disks.

use std::collections::BTreeSet;
use std::path::Path;

use klamm_client::{Admin, ConfigResource, DescribeConfigsOptions};
use klamm_plan::{
    BrokerId, Filling, FullestDisk, LogDir, LogDirError, ReassignmentGoal, Unverified, View,
};

use super::NO_FILE;
use crate::ui::command;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::escape::quoted;
use crate::ui::output::Output;

const ROLES: &str = "process.roles";
/// The metadata log is in the first directory of the first of these that is set.
const METADATA_DIR_KEYS: [&str; 3] = ["metadata.log.dir", "log.dirs", "log.dir"];

/// Fails unless the goal's directories can be emptied, and then removed from their brokers.
pub(super) async fn require_removable(
    admin: &Admin,
    view: &mut View,
    goal: &ReassignmentGoal,
) -> Result<(), Problem> {
    view.require_nodes(&brokers(goal)).map_err(plan_problem)?;
    goal.require_log_dirs(view)
        .map_err(|error| refusal(&error))?;

    for id in brokers(goal) {
        let path = match read_quorum_directory(admin, id).await {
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
        if removed.any(|(broker, dir)| *broker == id && Path::new(dir) == Path::new(&path)) {
            return Err(Problem::failure(NO_FILE)
                .because(format!(
                    "node {id} is also a controller, and {path} has its metadata log, which no \
                     reassignment moves"
                ))
                .next("keep this directory, or first replace the node in the controller quorum"));
        }
    }
    Ok(())
}

/// Returns the directory of a node's metadata log, if it is also a controller. DescribeLogDirs
/// omits that log. Any other broker can fetch it again.
async fn read_quorum_directory(admin: &Admin, id: BrokerId) -> Result<Option<String>, String> {
    let keys = METADATA_DIR_KEYS.into_iter().chain([ROLES]);
    let options = DescribeConfigsOptions {
        keys: Some(keys.map(Into::into).collect()),
        ..Default::default()
    };
    let node = [ConfigResource::broker(id)];
    let described = admin.describe_configs(&node, &options).await;
    let described = described.map_err(|error| error.to_string())?;
    let configs = described[&node[0]].as_ref().map_err(ToString::to_string)?;

    quorum_directory(|key| configs.get(key)?.value.as_deref())
}

fn quorum_directory<'a>(
    setting: impl Fn(&str) -> Option<&'a str>,
) -> Result<Option<String>, String> {
    let value = |key: &str| setting(key).filter(|value| !value.is_empty());
    if !value(ROLES).is_some_and(|roles| roles.contains("controller")) {
        return Ok(None);
    }

    let dirs = METADATA_DIR_KEYS.into_iter().find_map(value);
    match dirs.and_then(|dirs| dirs.split(',').next()).map(str::trim) {
        Some(path) if path.starts_with('/') => Ok(Some(path.to_owned())),
        _ => Err("its settings have no absolute path for that log".to_owned()),
    }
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
pub(super) fn advise_cordons(view: &View, goal: &ReassignmentGoal, out: &Output) {
    let mut commands = Vec::new();
    for id in brokers(goal) {
        // The value replaces the present cordons.
        let is_listed = |dir: &&LogDir| dir.is_cordoned || goal.removes_log_dir(id, dir);
        let dirs = view.reported_dirs(id).iter();
        let listed: Vec<_> = dirs.filter(is_listed).collect();
        if listed.iter().all(|dir| dir.is_cordoned) {
            continue;
        }

        let paths: Vec<_> = listed.iter().map(|dir| dir.path.as_str()).collect();
        let config = format!("cordoned.log.dirs=[{}]", paths.join(","));
        let args = format!("--alter --broker {id} --add-config {}", quoted(&config));
        commands.push(command::kafka("kafka-configs.sh", &args));
    }

    if !commands.is_empty() {
        out.warn(
            "Kafka gives a new partition to the log directory with the fewest, so the emptied one \
             will fill again. From Kafka 4.3, cordon it first:",
        );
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_controller_has_a_directory_that_must_stay() {
        let directory = |roles, metadata_dir| {
            quorum_directory(|key| match key {
                ROLES => Some(roles),
                "metadata.log.dir" => Some(metadata_dir),
                "log.dirs" => Some("/a, /b"),
                _ => Some("/tmp/kafka-logs"),
            })
        };
        assert_eq!(directory("broker", "/b"), Ok(None));
        assert_eq!(directory("broker,controller", ""), Ok(Some("/a".into())));
        assert_eq!(directory("broker,controller", "/b"), Ok(Some("/b".into())));
        assert!(directory("broker,controller", "relative").is_err());
    }
}
