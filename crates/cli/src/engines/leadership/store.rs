//! Decides where a command keeps its plan: in the file that the user has named, or, for a drain of
//! whole brokers, in a [default file](saved_drains) that lasts until the restore.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use klamm_client::leadership::{PlanFile, PlanFileError};
use klamm_plan::{BrokerId, Cluster, Plan, Refusals, View};

use super::journal::{Journal, open_problem, save_problem};
use super::maintenance::missing_drain;
use super::{BrokerSelection, ExecutionArgs};
use crate::ui::errors::Problem;
use crate::ui::escape::printable;
use crate::ui::output::Output;
use crate::ui::table::id_list;
use crate::ui::{command, saved_drains, state};

/// Where the user wants a plan to be.
#[derive(Clone, Copy)]
pub(crate) enum Location<'a> {
    Nowhere,
    File(&'a Path),
    /// The default file for a drain of these brokers.
    Drain(&'a BrokerSelection),
}

impl<'a> From<Option<&'a Path>> for Location<'a> {
    fn from(path: Option<&'a Path>) -> Self {
        path.map_or(Self::Nowhere, Self::File)
    }
}

pub(super) struct Store<'a> {
    journal: Option<Journal>,
    /// Set while the plan belongs in a default file.
    default: Option<DefaultFile>,
    /// Whether an urgent drain has had to give up its default file.
    needs_temporary_file: bool,
    /// Whether the file holds a drain that has ended elsewhere, which the new one sets aside.
    is_outdated: bool,
    args: &'a ExecutionArgs,
    out: &'a Output,
}

struct DefaultFile {
    brokers: BTreeSet<BrokerId>,
    /// Whether the drain replaces a leader that does not work.
    is_urgent: bool,
}

impl<'a> Store<'a> {
    /// Opens a named file. A default file must wait for the cluster's id.
    pub(super) fn new(
        location: Location<'_>,
        args: &'a ExecutionArgs,
        out: &'a Output,
    ) -> Result<Self, Problem> {
        let journal = match location {
            Location::File(path) => Some(Journal::open(path)?),
            Location::Nowhere | Location::Drain(_) => None,
        };
        Ok(Self {
            journal,
            default: None,
            needs_temporary_file: false,
            is_outdated: false,
            args,
            out,
        })
    }

    /// Opens the default file for a new or repeated drain of `brokers`.
    pub(super) fn open_for_drain(
        &mut self,
        brokers: &BTreeSet<BrokerId>,
        view: &View,
    ) -> Result<(), Problem> {
        let cluster = &view.cluster;
        let is_urgent = cluster.partitions().any(|(.., partition)| {
            let mut leaders = cluster.possible_leaders(partition);
            leaders.any(|id| brokers.contains(&id)) && view.needs_new_leader(partition)
        });
        self.default = Some(DefaultFile {
            brokers: brokers.clone(),
            is_urgent,
        });

        let Some(path) = saved_drains::files().path(cluster, brokers) else {
            return self.give_up_default(no_directory());
        };
        match PlanFile::open(&path) {
            Ok(file) => {
                self.journal = Some(Journal::new(path, file));
                Ok(())
            }
            // Two commands that change the same partitions would spoil each other's plans.
            Err(error @ PlanFileError::Locked) => Err(open_problem(&path, &error)),
            Err(error) => self.give_up_default(open_problem(&path, &error)),
        }
    }

    /// Opens the default file of the drain of `brokers`, which must exist.
    pub(super) fn open_for_restore(
        &mut self,
        brokers: &BTreeSet<BrokerId>,
        cluster: &Cluster,
    ) -> Result<(), Problem> {
        let path = saved_drains::files().path(cluster, brokers);
        let existing = path.as_deref().filter(|path| !is_missing(path));
        self.journal = existing.map(Journal::open).transpose()?;
        if self.stored().is_none() {
            return Err(missing_drain(brokers, cluster));
        }

        self.default = Some(DefaultFile {
            brokers: brokers.clone(),
            is_urgent: false,
        });
        Ok(())
    }

    pub(super) fn path(&self) -> Option<&Path> {
        self.journal.as_ref().map(Journal::path)
    }

    pub(super) fn is_default(&self) -> bool {
        self.default.is_some()
    }

    /// Returns the operand with which `klamm restore` finds the plan.
    pub(super) fn restore_operand(&self) -> Option<String> {
        let ids = self.default.as_ref().map(|file| id_list(&file.brokers));
        match ids {
            // A file of that name would win over the ids.
            Some(ids) if !Path::new(&ids).is_file() => Some(ids),
            _ => self.path().map(command::operand),
        }
    }

    /// Returns the plan that this command continues, if there is one.
    pub(super) fn stored(&self) -> Option<&Plan> {
        let plan = self.journal.as_ref()?.stored()?;
        (!self.is_outdated).then_some(plan)
    }

    /// Prepares a new plan to replace the stored one. A dry run saves it in a named file.
    pub(super) fn admit(&mut self, plan: &mut Plan, cluster: &Cluster) -> Result<(), Problem> {
        let is_same_drain = |stored: &Plan| stored.operation() == plan.operation();
        self.is_outdated = self
            .stored()
            .is_some_and(|stored| is_same_drain(stored) && stored.has_ended_elsewhere(cluster));
        if let Some(outdated) = self.outdated() {
            let mut refusals = outdated.refusals().clone();
            refusals.add(plan.refusals());
            plan.set_refusals(refusals);
            return Ok(());
        }
        let Some(journal) = &mut self.journal else {
            return Ok(());
        };

        match journal.admit(plan, cluster) {
            Err(problem) if self.default.is_some() => self.give_up_default(problem),
            Ok(()) if self.default.is_none() && self.args.dry_run => {
                journal.save_draft(plan, self.args, self.out)
            }
            result => result,
        }
    }

    /// Updates only the refusals of the stored plan, if there is one.
    pub(super) fn save_refusals(&mut self, refusals: &Refusals) -> Result<(), Problem> {
        self.journal
            .as_mut()
            .map_or(Ok(()), |journal| journal.save_refusals(refusals))
    }

    /// Saves a new plan before its first change, and names a file that the user has not chosen.
    pub(super) fn save_new(&mut self, plan: &Plan) -> Result<(), Problem> {
        if self.is_default()
            && let Err(problem) = self.save_default(plan)
        {
            self.give_up_default(problem)?;
        }

        if self.needs_temporary_file {
            self.save_temporarily(plan);
        } else if !self.is_default() {
            self.set_aside_outdated()?;
            self.save(plan)?;
        }
        Ok(())
    }

    pub(super) fn save(&mut self, plan: &Plan) -> Result<(), Problem> {
        self.journal
            .as_mut()
            .map_or(Ok(()), |journal| journal.save(plan))
    }

    /// Returns the file, for a run that saves its own changes to the plan.
    pub(super) fn file(&mut self) -> Option<&mut PlanFile> {
        self.journal.as_mut().map(Journal::file)
    }

    /// Deletes a default file, whose plan must have been restored. One that records a compaction
    /// stays, because nothing else shows that.
    pub(super) fn discard(&self) {
        let has_refusals = self
            .stored()
            .is_some_and(|plan| !plan.refusals().is_empty());
        if self.is_default()
            && !has_refusals
            && !self.args.dry_run
            && let Some(path) = self.path()
            && let Err(error) = fs::remove_file(path)
        {
            let path = path.display();
            self.out.warn(&format!(
                "failed to delete the restored plan {path}: {error}"
            ));
        }
    }

    fn outdated(&self) -> Option<&Plan> {
        let plan = self.journal.as_ref()?.stored()?;
        self.is_outdated.then_some(plan)
    }

    fn set_aside_outdated(&mut self) -> Result<(), Problem> {
        if let Some((outdated, path)) = self.outdated().zip(self.path()) {
            let copy = unused_name(path);
            Journal::open(&copy)?.save(outdated)?;
            self.out.note(&format!(
                "the replicas were reordered outside an earlier drain, which is over; its plan is \
                 now {}",
                copy.display()
            ));
        }
        self.is_outdated = false;
        Ok(())
    }

    fn save_default(&mut self, plan: &Plan) -> Result<(), Problem> {
        let path = self.path().expect("the default file is open").to_owned();
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory).map_err(|error| save_problem(&path, &error.into()))?;
        }

        self.set_aside_outdated()?;
        self.save(plan)?;
        self.out
            .talk(&format!("plan: {}", printable(&path.to_string_lossy())));
        Ok(())
    }

    /// Fails with `problem`, unless this is a dry run or an urgent drain. A lost replica order loses
    /// no record, so the lack of a file must not prolong an outage.
    fn give_up_default(&mut self, problem: Problem) -> Result<(), Problem> {
        let is_urgent = self.default.take().is_some_and(|file| file.is_urgent);
        if !is_urgent && !self.args.dry_run {
            return Err(problem.next(
                "nothing was changed; remove that cause, or repeat this command with --plan FILE",
            ));
        }

        self.out.warn(&problem.summary());
        self.journal = None;
        self.needs_temporary_file = true;
        Ok(())
    }

    fn save_temporarily(&mut self, plan: &Plan) {
        let saved = temporary_file().and_then(|path| {
            let mut journal = Journal::open(&path)?;
            journal.save(plan)?;
            Ok(journal)
        });

        match saved {
            Ok(journal) => {
                self.out.warn(&format!(
                    "this drain is urgent, so its plan is {}. Keep that file for the restore, and \
                     pass it to --plan if you repeat the drain",
                    journal.path().display()
                ));
                self.journal = Some(journal);
            }
            Err(problem) => self.out.warn(&format!(
                "{}. This drain is urgent, so it continues without a plan file, and only a balance \
                 can end it",
                problem.summary()
            )),
        }
    }
}

fn no_directory() -> Problem {
    Problem::misuse("there is no directory for the plan").because(state::NO_DIRECTORY)
}

/// A file that cannot be looked up, as in a directory without permission, may still exist.
fn is_missing(path: &Path) -> bool {
    use std::io::ErrorKind::{NotADirectory, NotFound};
    fs::metadata(path).is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
}

/// Returns the name under which the file at `path` is set aside.
fn unused_name(path: &Path) -> PathBuf {
    (1..)
        .map(|number: u64| path.with_extension(format!("ended-{number}.json")))
        .find(|name| !name.exists())
        .expect("a directory has a limited number of files")
}

fn temporary_file() -> Result<PathBuf, Problem> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("klamm-drain-").suffix(".json");

    let kept = builder.tempfile().and_then(|file| Ok(file.keep()?.1));
    kept.map_err(|error| {
        Problem::failure("failed to create a temporary file").because(error.to_string())
    })
}
