//! `klamm reassignments --wait`: waits for reassignments, for moves between log directories, and
//! for a running `--execute`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use klamm_client::Admin;
use klamm_client::leadership::{Poller, ReassignmentJournalFile, ViewOptions, read_view};
use klamm_plan::{BrokerId, PartitionId, ReplicaDirs, View};

use super::file::{File, Targets};
use super::report::Report;
use super::{MAX_NAMED, ReassignmentsArgs, journal};
use crate::connect::read_problem;
use crate::ui::duration::Shown;
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::table::{abridged, plural};

/// Keeps the download of a wait near 400 kB/s.
const PAUSE_PER_REASSIGNMENT: Duration = Duration::from_micros(100);
/// Only a complete view shows the moves between log directories, so its pause grows with its cost.
const PAUSE_PER_READ: u32 = 10;
const UNFINISHED: &str = "the reassignment is unfinished";

/// What a wait has seen.
#[derive(Default)]
pub(super) struct Watch {
    /// The goal of the `--execute` that was running.
    targets: Targets,
    dirs: ReplicaDirs,
    /// The command from which that goal was read.
    command: Vec<String>,
    /// Whether the latest poll has found it running.
    awaits_execution: bool,
    /// The brokers that had a selected move when they last reported their log directories.
    moving: BTreeSet<BrokerId>,
    /// The selected partitions that lack that goal at the end.
    unreached: BTreeSet<PartitionId>,
}

/// Waits until nothing that is selected is running, or `timeout` expires.
pub(super) async fn wait(
    admin: &Admin,
    cluster_id: &str,
    args: &ReassignmentsArgs,
    timeout: Duration,
    out: &Output,
) -> Result<Watch, Problem> {
    let mut watch = Watch::default();
    let mut poller = Poller::new(timeout);
    let mut reported = String::new();
    let mut report = |line: String| {
        if line != reported {
            out.talk(&line);
            reported = line;
        }
    };

    while poller.tick().await {
        let is_executing = journal::is_in_use(args, cluster_id);
        watch.awaits_execution = is_executing;
        if is_executing {
            watch.read_goal(&journal::path(args, cluster_id)?);
        }

        let running = admin.list_partition_reassignments(None, Default::default());
        let running = running.await.map_err(|error| read_problem(error.into()))?;
        poller.postpone(PAUSE_PER_REASSIGNMENT.mul_f64(running.len() as f64));
        let count = running
            .keys()
            .filter(|id| args.selects(&id.topic, id.partition.0))
            .count();
        if count > 0 {
            report(format!("waiting for {}", plural(count, "reassignment")));
        }
        // Kafka lists nothing between two steps of a running --execute.
        if count > 0 || is_executing {
            continue;
        }

        let started = Instant::now();
        let mut options = ViewOptions::default();
        (options.for_changes, options.replication) = (false, false);
        let view = read_view(admin, options).await.map_err(read_problem)?;
        watch.observe(&view, args);
        if watch.moving.is_empty() {
            break;
        }
        report(format!(
            "waiting for moves between the log directories of {}",
            plural(watch.moving.len(), "broker")
        ));
        poller.postpone(PAUSE_PER_READ * started.elapsed());
    }
    Ok(watch)
}

impl Watch {
    /// Fails unless everything has finished. `report` must have been read after the wait.
    pub(super) fn require_finished(
        &self,
        report: &Report,
        timeout: Duration,
    ) -> Result<(), Problem> {
        if report.rows.iter().any(|row| row.is_copied) {
            return Err(Problem::failure(UNFINISHED)
                .because("some partitions are copied, and only --execute can finish them")
                .next("unless that command is still running, repeat it"));
        }
        if report.total() > 0 || !self.moving.is_empty() {
            let what = format!("reassignments are still running after {}", Shown(timeout));
            return Err(Problem::failure(what).next(
                "repeat this command; if they do not advance, raise the replication throttle",
            ));
        }
        if !report.unstarted.is_empty() {
            return Err(Problem::failure(UNFINISHED)
                .because("--execute has yet to start some partitions")
                .next(
                    "unless that command is still running, repeat it, or abandon those topics \
                     with --cancel --topic NAME",
                ));
        }
        if self.awaits_execution {
            let what = format!("--execute is still running after {}", Shown(timeout));
            return Err(Problem::failure(what).next("repeat this command"));
        }
        if self.unreached.is_empty() {
            return Ok(());
        }

        let names = self
            .unreached
            .iter()
            .map(|(name, index)| format!("{name}-{index}"));
        Err(Problem::failure("--execute has failed or backed out")
            .because(format!(
                "these partitions do not have the replicas that it wanted: {}",
                abridged(names, MAX_NAMED)
            ))
            .next("follow the step that --execute has printed"))
    }

    /// Whether the wait knows the goal of an `--execute`.
    pub(super) fn has_goal(&self) -> bool {
        !self.targets.is_empty()
    }

    /// Reads the goal of the run that has locked a journal. That journal has only the partitions
    /// that are underway, and the run's file has all, unless it was a pipe.
    fn read_goal(&mut self, path: &Path) {
        // The run may just have deleted it.
        let Ok(journal) = ReassignmentJournalFile::read(path) else {
            return;
        };

        // The journal has an earlier run's command until the new run first changes something.
        if !journal.command.is_empty() && journal.command != self.command {
            self.command.clone_from(&journal.command);
            (self.targets, self.dirs) = read_file(&journal.command).unwrap_or_default();
        }
        for (id, target) in journal.targets() {
            self.targets.entry(id).or_insert(target);
        }
    }

    fn observe(&mut self, view: &View, args: &ReassignmentsArgs) {
        let is_selected = |(name, index): &PartitionId| args.selects(name, *index);

        // Kafka resumes the moves of a broker that is restarting.
        self.moving.retain(|&id| view.reported_dirs(id).is_empty());
        let selected = view
            .dir_moves()
            .filter(|dir_move| is_selected(&dir_move.partition));
        self.moving.extend(selected.map(|dir_move| dir_move.broker));

        // A drain may have changed the order since, and a deleted topic is skipped.
        self.unreached.clear();
        for (id, target) in &self.targets {
            let partition = view.cluster.partition(&id.0, id.1);
            let wanted: BTreeSet<_> = target.iter().collect();
            if partition.is_some_and(|now| wanted != now.replicas.iter().collect()) {
                self.unreached.insert(id.clone());
            }
        }
        for (replica, path) in &self.dirs {
            let dir = view.replica_dir(replica);
            if dir.is_some_and(|dir| !dir.has_path(path)) {
                self.unreached.insert(replica.0.clone());
            }
        }
        self.unreached.retain(is_selected);
    }
}

/// Reads the file that the arguments of a command execute.
fn read_file(command: &[String]) -> Option<(Targets, ReplicaDirs)> {
    let mut words = command.iter().skip_while(|word| *word != "--execute");
    let path = Path::new(words.nth(1)?);
    let file = File::read(path).ok()?;
    Some((file.targets(path).ok()?, file.log_dirs(path).ok()?))
}
