//! Prints the steps that remove an emptied log directory from its broker.

use klamm_client::Admin;
use klamm_plan::{BrokerId, LogDir, ReassignmentGoal, View};

use crate::commands::reassignments::dir_settings::DirSettings;
use crate::ui::command;
use crate::ui::output::Output;
use crate::ui::table::{plural, printable};

pub(super) async fn show(admin: &Admin, goal: &ReassignmentGoal, view: &View, out: &Output) {
    for (id, path, dir) in goal.removed_log_dirs(view) {
        let Some(dir) = dir else {
            continue;
        };

        let subject = format!("log directory {} of broker {id}", printable(path));
        if let count @ 1.. = dir.replicas.len() + dir.future_replicas.len() {
            out.note(&format!(
                "{subject} is not empty: it has {} that the file does not move",
                plural(count, "replica")
            ));
            continue;
        }

        let settings = DirSettings::read(admin, id).await.ok();
        let is_metadata_dir = settings.and_then(|settings| settings.is_metadata_log_dir(path));
        out.talk(&format!("{subject} has no replicas. To remove it:"));
        out.commands(&steps(id, dir, is_metadata_dir));
    }
}

/// `is_metadata_dir` is `None` if that is unknown.
fn steps(id: BrokerId, dir: &LogDir, is_metadata_dir: Option<bool>) -> Vec<String> {
    const CHANGE: &str = "set metadata.log.dir to one of the remaining log directories";

    let mut steps = vec![
        command::klamm(&format!("check --stop {id}")),
        "# stop the broker, and make sure that no new partition is in the directory".to_owned(),
    ];
    if dir.is_cordoned {
        steps.push("# uncordon its directories with these flags of kafka-configs.sh:".to_owned());
        steps.push(format!(
            "#   --bootstrap-controller HOST:PORT --alter --broker {id} --delete-config \
             cordoned.log.dirs"
        ));
    }
    match is_metadata_dir {
        Some(true) => steps.push(format!("# {CHANGE}")),
        Some(false) => {}
        None => steps.push(format!("# if the directory has the metadata log, {CHANGE}")),
    }
    steps.push("# remove the directory from log.dirs, and start the broker".to_owned());
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_log_dir_is_a_step_unless_it_is_known_to_be_elsewhere() {
        for (is_metadata_dir, is_named) in [(Some(true), true), (None, true), (Some(false), false)]
        {
            let steps = steps(BrokerId(1), &LogDir::default(), is_metadata_dir);
            assert_eq!(steps.concat().contains("metadata.log.dir"), is_named);
        }
    }
}
