//! `klamm reassignments --execute` and `--cancel`.

use std::cell::RefCell;
use std::error::Error;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_client::Admin;
use klamm_client::leadership::plan::{PlacementObstacle, ReassignmentGoal, ReplicaDirs};
use klamm_client::leadership::{
    CancelOptions, CancelResult, CancelRun, CancelSelection, CancelShortfall, ReassignError,
    ReassignEvent, ReassignOptions, ReassignReport, ReassignShortfall, Reassigner,
    ReassignmentJournalFile, ViewOptions, read_view,
};
use tokio::time::{sleep, timeout};

use super::{Exit, Killed, Operator};
use crate::checker::{Checker, RelocationRules, Targets};
use crate::cluster::PATHS;
use crate::fault::BadChange;
use crate::report::Milestone;
use crate::scenario::{Placement, Reaction};

/// `--wait`. It outlasts every scheduled fault, and a short copy after it.
const WAIT: Duration = Duration::from_secs(120);
/// The further time for each partition, which grows while the others are copied.
const COPY_TIME: Duration = Duration::from_secs(40);
/// The time until a heartbeat has reported the end of a cordon.
const UNCORDON_TIME: Duration = Duration::from_secs(3);

/// The rollback files. The first one that lists a partition has its original replicas.
pub(super) type Rollback = RefCell<File>;

/// A reassignment file.
#[derive(Default)]
pub(super) struct File {
    targets: Targets,
    log_dirs: ReplicaDirs,
}

impl From<Targets> for File {
    fn from(targets: Targets) -> Self {
        let log_dirs = ReplicaDirs::new();
        Self { targets, log_dirs }
    }
}

impl Operator {
    /// Executes a file, and then the rollback file. The way back from an unfinished run is to
    /// cancel it first, or else to execute the rollback file at once.
    pub(super) async fn reassign(&self, placement: Placement) {
        let targets = self.targets(placement);
        self.set_election_rules([].into());
        {
            let mut checker = self.world.checker();
            // A reassignment lowers the min ISR of a topic that cannot spare a replica.
            checker.stop_rules.excluded_topics.clear();
            checker.relocation = Some(RelocationRules {
                targets: targets.clone(),
                is_paced: self.scenario.pace,
                batch_size: self.scenario.batch_size,
                is_rollback_refused: false,
            });
        }
        let file = File {
            log_dirs: self.log_dirs(placement, &targets),
            targets,
        };
        let rollback = Rollback::default();
        let cancels = self.reaction.get() == Reaction::Undo;
        let execute = async |admin: &Admin| match placement {
            Placement::Retire(id) => self.retire(admin, id, &rollback).await,
            _ => {
                self.relocate(admin, &file, Default::default(), &rollback)
                    .await
            }
        };
        let has_finished = self.complete("reassignments --execute", execute).await;
        if self.world.cluster().spec.cordoned.take().is_some() {
            self.trace("the operator ends the cordon");
            sleep(UNCORDON_TIME).await;
        }
        if !has_finished && cancels {
            let cancel = async |admin: &Admin| self.cancel(admin).await;
            self.complete("reassignments --cancel", cancel).await;
        }
        if let Some(disks) = &mut self.world.cluster().spec.disks {
            disks.is_first_cordoned = false;
        }
        let (originals, unused) = (rollback.take(), RefCell::default());
        // A rollback has no other way back than its completion.
        self.reaction.take();
        let roll_back = async |admin: &Admin| {
            self.relocate(admin, &originals, Default::default(), &unused)
                .await
        };
        self.complete("reassignments --execute ROLLBACK", roll_back)
            .await;
        self.world.check(Checker::check_rolled_back);
    }

    pub(super) fn note_killed_reassignment(&self) {
        if self.scenario.loses_journal && std::fs::remove_file(&self.plan_file).is_ok() {
            self.trace("the journal is lost");
            self.reach(Milestone::LostJournal);
            self.world.cluster().has_lost_journal = true;
        }
    }

    /// Only the journal knew that a topic had fewer replicas than its min ISR before the run too.
    fn lower_min_isrs(&self) {
        let mut cluster = self.world.cluster();
        if cluster.has_lost_journal {
            for topic in &mut cluster.spec.topics {
                topic.min_isr = topic.min_isr.min(topic.replication_factor);
            }
            cluster.reset_min_isrs();
        }
    }

    fn targets(&self, placement: Placement) -> Targets {
        let cluster = self.world.cluster();
        let partitions = cluster
            .partitions
            .values()
            .filter(|it| cluster.is_stable(it));
        let targets = partitions.map(|it| {
            let target = placement.apply(&it.assignment, &cluster.spec);
            ((it.topic.as_str().into(), it.index), target)
        });
        targets.collect()
    }

    fn log_dirs(&self, placement: Placement, targets: &Targets) -> ReplicaDirs {
        let (Placement::MoveDirs, Some(disks)) = (placement, self.scenario.cluster.disks) else {
            return ReplicaDirs::new();
        };
        let replicas = targets.keys().map(|id| (id.clone(), disks.broker));
        replicas
            .map(|replica| (replica, PATHS[1].to_owned()))
            .collect()
    }

    /// Executes a file, and repeats that with any throttle that klamm prints.
    pub(super) async fn relocate(
        &self,
        admin: &Admin,
        file: &File,
        goal: ReassignmentGoal,
        rollback: &Rollback,
    ) -> Exit {
        let exit = Box::pin(self.execute_file(admin, file, goal.clone(), rollback)).await;
        let Some(throttle) = exit
            .as_ref()
            .err()
            .and_then(|error| printed_throttle(&error.to_string()))
        else {
            return exit;
        };

        self.trace(format_args!("the operator adds --throttle {throttle}"));
        if let Some(disks) = &mut self.world.cluster().spec.disks {
            disks.throttle = Some(throttle);
        }
        Box::pin(self.execute_file(admin, file, goal, rollback)).await
    }

    /// A run stores its `rollback` file before it changes anything.
    async fn execute_file(
        &self,
        admin: &Admin,
        File { targets, log_dirs }: &File,
        goal: ReassignmentGoal,
        rollback: &Rollback,
    ) -> Exit {
        let mut options = ReassignOptions::default();
        options.log_dirs.clone_from(log_dirs);
        options.drain_files = self.drain_files();
        options.throttle = self.world.cluster().spec.disks.and_then(|it| it.throttle);
        (options.pace, options.strict) = (self.scenario.pace, self.scenario.strict);
        options.batch_size = Some(self.scenario.batch_size).filter(|&it| it < NonZeroUsize::MAX);
        // No offset shows that a compacted log has been copied again, so the operator says so.
        if let Some((id, BadChange::Compacts)) = self.scenario.cluster.defect
            && self.world.cluster().defective_broker().is_none()
        {
            options.overrides.brokers.insert(id);
        }
        (options.goal, options.skip_deleted) = (goal, true);
        let mut reassigner = self.open_journal(admin).await?;
        let mut prepared = reassigner.prepare(targets, options.clone()).await;
        if let Err(ReassignError::FewerRacks(_)) = &prepared {
            self.trace("the operator's file ignores racks, so it adds the printed flag");
            options.overrides.keys = [Reassigner::RACK_KEY.parse()?].into_iter().collect();
            prepared = reassigner.prepare(targets, options).await;
        }
        if let Err(ReassignError::Refused(obstacles)) = &prepared {
            self.trace(format_args!("klamm finds {obstacles:?}"));
            if obstacles.contains_key(&PlacementObstacle::TooFewReplicas) {
                self.lower_min_isrs();
            }
            let is_uncordoned =
                self.scenario.cluster.cordoned != self.world.cluster().spec.cordoned;
            if let Some(rules) = &mut self.world.checker().relocation {
                rules.is_rollback_refused |=
                    is_uncordoned && obstacles.contains_key(&PlacementObstacle::NoLeader);
            }
        }
        if let Err(error) = &mut prepared {
            reassigner.abandon(error).await?;
        }
        prepared?;
        self.note_unverified(&reassigner.view().unverified);
        self.note_unverified(reassigner.unverified());
        if self.world.cluster().has_lost_journal {
            self.note_unverified(reassigner.inconclusive());
        }
        self.prompt().await;
        rollback.borrow_mut().add_originals(&reassigner);
        // A run answers only for the moves that it can watch.
        self.world.cluster().dirs.needs_restart = false;
        reassigner.start().await?;
        self.check_rates_raised(&reassigner);
        // The logs have also grown during the earlier runs.
        let wait = (WAIT + COPY_TIME * targets.len() as u32).max(self.world.cluster().now);
        let link = self.world.cluster().spec.narrow_link;
        let first_wait = (self.world.cluster().spec.narrow_link.as_mut())
            .and_then(|link| link.first_wait.take());
        // A copy that yields takes several times as long.
        let wait = first_wait.unwrap_or(if link.is_some() { 3 * wait } else { wait });
        let mut warned = reassigner.warnings().len();
        let result = reassigner.run(wait, |event| match event {
            ReassignEvent::Progress(report) if link.is_some() => {
                for warning in &report.warnings[warned..] {
                    self.trace(format_args!("klamm warns: {warning}"));
                }
                warned = report.warnings.len();
                for slowdown in &report.slowdowns {
                    let (topic, index) = &slowdown.delayed;
                    self.trace(format_args!(
                        "klamm slows for the producers of {topic}-{index}"
                    ));
                }
            }
            ReassignEvent::Progress(_) | ReassignEvent::HandOver(_) => {}
            event => self.trace(format_args!("klamm reports {event:?}")),
        });
        let Some(result) = self.until_ctrl_c(result).await else {
            self.trace("the operator presses Ctrl-C");
            reassigner
                .wind_down(|restored| self.check_rates_raised(restored))
                .await?;
            self.check_dirs(&ReplicaDirs::new());
            return Err(Killed.into());
        };
        self.check_rates_raised(&reassigner);
        self.note_unverified(reassigner.unverified());
        self.note_admissions(reassigner.admissions());
        self.world.check(Checker::check_taken_back);
        result?;
        if !reassigner.report().unrecorded.is_empty() && self.world.cluster().has_lost_journal {
            self.trace("the operator restores the min ISR that klamm has named");
            self.world.cluster().reset_min_isrs();
        }
        let mut shortfalls = reassigner.shortfalls();
        if shortfalls.contains(&ReassignShortfall::SuspendedRetention) {
            self.trace("the operator restarts the broker that klamm has named");
            self.world.cluster().dirs.needs_restart = false;
            shortfalls.retain(|shortfall| *shortfall != ReassignShortfall::SuspendedRetention);
        }
        require_complete(shortfalls.is_empty(), &reassigner.report())?;
        self.world
            .check(|checker, cluster| checker.check_relocated(cluster, targets));
        if !targets.is_empty() {
            self.check_dirs(log_dirs);
        }
        Ok(())
    }

    async fn until_ctrl_c<T>(&self, run: impl Future<Output = T>) -> Option<T> {
        let delay = {
            let spec = &mut self.world.cluster().spec;
            let of_disks = spec.disks.as_mut().and_then(|it| it.ctrl_c_after.take());
            of_disks.or_else(|| spec.narrow_link.as_mut()?.ctrl_c_after.take())
        };
        match delay {
            Some(delay) => timeout(delay, run).await.ok(),
            None => Some(run.await),
        }
    }

    fn check_rates_raised(&self, reassigner: &Reassigner<'_>) {
        self.world.check(|checker, cluster| {
            checker.check_rates_raised(cluster, reassigner.unraised_rates())
        });
    }

    fn check_dirs(&self, dirs: &ReplicaDirs) {
        self.world
            .check(|checker, cluster| checker.check_dirs(cluster, dirs));
    }

    async fn cancel(&self, admin: &Admin) -> Exit {
        self.world
            .check(|checker, cluster| checker.kills.record_start(cluster.now));
        let mut view_options = ViewOptions::default();
        view_options.for_changes = false;
        let mut view = read_view(admin, view_options).await?;
        let journal = ReassignmentJournalFile::read(&self.plan_file).unwrap_or_default();

        let selection = CancelSelection::all(&view, &journal);
        let mut options = CancelOptions::default();
        options.drain_files = self.drain_files();
        let mut run = Box::pin(CancelRun::prepare(admin, &mut view, selection, options)).await;
        run.execute(Some(&self.plan_file)).await?;

        let mut shortfalls = run.shortfalls(self.scenario.strict);
        if self.needs_only_rollback_file(&run) {
            shortfalls.retain(|shortfall| *shortfall != CancelShortfall::Unfinished);
        }
        if let Some(reassigner) = run.reassigner() {
            self.check_rates_raised(reassigner);
            require_complete(true, &reassigner.report())?;
        }
        if !shortfalls.is_empty() {
            let results = (run.partition_results(), run.dir_results());
            return Err(format!("{shortfalls:?}: the results are {results:?}").into());
        }

        let cordoned = self.scenario.cluster.cordoned;
        self.world
            .check(|checker, cluster| checker.check_cancelled(cluster, cordoned));
        self.check_dirs(&ReplicaDirs::new());
        Ok(())
    }

    /// Whether `run` has cancelled everything except the partitions that have lost an original
    /// replica beside a cordon. Only the rollback file copies such a replica again.
    fn needs_only_rollback_file(&self, run: &CancelRun<'_>) -> bool {
        let cluster = self.world.cluster();
        let mut shrunk = Vec::new();
        for partition in cluster.partitions.values() {
            let mut originals = partition.assignment.iter();
            if originals.any(|&id| partition.replica(id).is_none()) {
                shrunk.push((partition.topic.as_str().into(), partition.index));
            }
        }

        let are_partitions_done = run
            .partition_results()
            .iter()
            .all(|(id, result)| match result {
                CancelResult::NotReverted(_) => shrunk.contains(id),
                _ => *result == CancelResult::Cancelled,
            });
        let mut dir_results = run.dir_results().values();
        let are_moves_done = dir_results.all(|result| *result == CancelResult::Cancelled);

        self.scenario.cluster.cordoned.is_some() && are_partitions_done && are_moves_done
    }

    async fn open_journal<'a>(&self, admin: &'a Admin) -> Result<Reassigner<'a>, Box<dyn Error>> {
        self.world
            .check(|checker, cluster| checker.kills.record_start(cluster.now));
        let journal = ReassignmentJournalFile::open(&self.plan_file)?;
        Ok(Reassigner::new(admin, journal).await?)
    }
}

impl File {
    /// Adds what undoes a prepared run, unless an earlier run has recorded it.
    fn add_originals(&mut self, prepared: &Reassigner<'_>) {
        for original in prepared.originals() {
            let entry = self.targets.entry(original.partition);
            entry.or_insert(original.replicas);
        }
        for (replica, path) in prepared.original_dirs() {
            self.log_dirs.entry(replica).or_insert(path);
        }
    }
}

/// Returns the highest `--throttle` in an error.
fn printed_throttle(error: &str) -> Option<u64> {
    let values = error.split("--throttle ").skip(1);
    let megabytes = values.filter_map(|value| value.split_once("MB")?.0.parse::<u64>().ok());
    Some(megabytes.max()? * 1_000_000)
}

/// The operator also repeats a run that has named a throttle which it could not remove.
fn require_complete(has_succeeded: bool, report: &ReassignReport) -> Exit {
    match has_succeeded && report.unrestored.is_empty() {
        true => Ok(()),
        false => Err(format!("the result is {report:?}").into()),
    }
}
