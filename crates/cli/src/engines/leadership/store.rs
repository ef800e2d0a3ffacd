//! Decides where a command keeps its plan: in the file that the user has named, or, for a drain of
//! whole brokers, in a [default file](saved_drains) that lasts until the restore.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use klamm_client::leadership::{DrainFile, DrainFiles, PlanFile, PlanFileError};
use klamm_plan::{BrokerId, Cluster, Plan, Refusals, View};

use super::journal::{Journal, open_problem, save_problem};
use super::{BrokerSelection, ExecutionArgs};
use crate::ui::errors::Problem;
use crate::ui::escape::printable;
use crate::ui::output::Output;
use crate::ui::table::id_list;
use crate::ui::{command, saved_drains, state, unverified};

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

    /// Opens the default file of the drain of `brokers`, which need not exist.
    pub(super) fn open_for_restore(
        &mut self,
        brokers: &BTreeSet<BrokerId>,
        cluster: &Cluster,
    ) -> Result<(), Problem> {
        let path = saved_drains::files().path(cluster, brokers);
        self.journal = match &path {
            Some(path) if is_missing(path) => Journal::open(path).ok(),
            Some(path) => Some(Journal::open(path)?),
            None => None,
        };

        self.default = Some(DefaultFile {
            brokers: brokers.clone(),
            is_urgent: false,
        });
        Ok(())
    }

    /// Closes what someone else has restored, in this plan and in the default files.
    pub(super) fn close_stale(&mut self, cluster: &Cluster) {
        let mut doubts = self.default_files().close_stale(cluster);
        if let Some(file) = self.file() {
            doubts.extend(file.close_stale(cluster));
        }
        unverified::warn(&doubts, self.out);
    }

    /// Returns this user's default files, apart from the command's own.
    pub(super) fn default_files(&self) -> DrainFiles {
        match self.path() {
            Some(own) => saved_drains::files().except(own),
            None => saved_drains::files(),
        }
    }

    /// Returns the brokers whose default file this is.
    pub(super) fn brokers(&self) -> Option<&BTreeSet<BrokerId>> {
        self.default.as_ref().map(|file| &file.brokers)
    }

    /// Returns what `klamm restore` takes for this plan.
    pub(super) fn name(&self) -> Option<DrainFile> {
        match self.brokers() {
            Some(brokers) => Some(DrainFile::Default(brokers.clone())),
            None => self.path().map(|path| DrainFile::Named(path.to_owned())),
        }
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
        self.journal.as_ref()?.stored()
    }

    /// Prepares a new plan to replace the stored one. A dry run saves it in a named file.
    pub(super) fn admit(&mut self, plan: &mut Plan, cluster: &Cluster) -> Result<(), Problem> {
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

    /// Updates only the refusals in the file. A default file is created for a compaction.
    pub(super) fn save_refusals(
        &mut self,
        refusals: &Refusals,
        cluster: &Cluster,
    ) -> Result<(), Problem> {
        // A comparison writes the default files of all other brokers.
        let brokers = self.brokers().filter(|brokers| brokers.len() == 1);
        if let Some(&broker) = brokers.and_then(BTreeSet::first)
            && refusals.may_be_compacted(broker)
            && self
                .journal
                .as_ref()
                .is_some_and(|journal| journal.stored().is_none())
        {
            let mut plan = Plan::without_changes(cluster, broker);
            plan.refusals_mut().clone_from(refusals);
            if let Err(problem) = self.save_default(&plan) {
                self.out.warn(&problem.summary());
            }
            return Ok(());
        }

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
            self.save(plan)?;
        }
        Ok(())
    }

    /// Saves the plan of a restore without a file, so that a repetition can continue it.
    pub(super) fn save_inferred(&mut self, plan: &Plan) {
        let saved = match self.journal {
            Some(_) => self.save_default(plan),
            None => Err(no_directory()),
        };

        if let Err(problem) = saved {
            self.journal = None;
            self.out.warn(&format!(
                "{}. If this restore is interrupted, finish it with 'klamm balance'",
                problem.summary()
            ));
        }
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
        let is_needless = self.stored().is_some_and(|plan| plan.refusals().is_empty());
        if self.is_default()
            && is_needless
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

    fn save_default(&mut self, plan: &Plan) -> Result<(), Problem> {
        let path = self.path().expect("the default file is open").to_owned();
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory).map_err(|error| save_problem(&path, &error.into()))?;
        }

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
                "{}. This drain is urgent, so it continues without a plan file. Its restore will \
                 give the brokers their share, instead of their original partitions",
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

fn temporary_file() -> Result<PathBuf, Problem> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("klamm-drain-").suffix(".json");

    let kept = builder.tempfile().and_then(|file| Ok(file.keep()?.1));
    kept.map_err(|error| {
        Problem::failure("failed to create a temporary file").because(error.to_string())
    })
}
