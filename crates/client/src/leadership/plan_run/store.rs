//! Decides where a run keeps its plan: in the file that its request names, or, for a drain of whole
//! brokers, in a default file that lasts until the restore.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use klamm_plan::{BrokerId, Cluster, Plan, Refusals, State, View};

use super::{Notice, PlanRequest, StoreError};
use crate::leadership::{DrainFile, DrainFiles, ExecuteOptions, PlanFile, PlanFileError};

/// The plan files of one host. It keeps the file of its latest [`PlanRun`](super::PlanRun) locked
/// until it is dropped, or used for another run. File operations block.
///
/// The default value has no directory, so a lasting drain must name its file.
#[derive(Debug, Default)]
pub struct PlanStore {
    default_files: DrainFiles,
    own: Option<OwnFile>,
    role: Role,
    is_dry_run: bool,
}

#[derive(Debug)]
struct OwnFile {
    /// The path as the caller has spelled it, for messages.
    path: PathBuf,
    file: PlanFile,
}

/// The kind of file in which the plan belongs.
#[derive(Debug, Default)]
enum Role {
    /// The file that the request names, if it names one.
    #[default]
    Named,
    /// The default file of `brokers`. A drain is urgent if it replaces a leader that does not work.
    Default {
        brokers: BTreeSet<BrokerId>,
        is_urgent: bool,
    },
    /// A temporary file, because an urgent drain has had to give up its default file.
    Temporary,
}

impl PlanStore {
    /// Creates a store whose drains and demotions are saved in `default_files`, unless their request
    /// names a file.
    pub fn new(default_files: DrainFiles) -> Self {
        Self {
            default_files,
            ..Self::default()
        }
    }

    /// Locks and reads the file that `request` names. [`PlanRun::prepare`](super::PlanRun::prepare)
    /// does this too. A caller can do it earlier, to find an unusable file before it connects.
    pub fn open(&mut self, request: &PlanRequest) -> Result<(), StoreError> {
        // No file stops a drain with a deadline, which therefore opens its file later.
        let path = request.file().filter(|_| request.deadline().is_none());

        // A file that was missing has no lock, so another process may have created it since.
        self.own
            .take_if(|own| Some(&*own.path) != path || own.file.plan().is_none());
        self.role = Role::Named;

        let Some(path) = path else {
            return Ok(());
        };
        if self.own.is_none() {
            self.own = Some(OwnFile::open(path)?);
        }

        let needs_plan = matches!(request, PlanRequest::Restore(_) | PlanRequest::Apply(_));
        if needs_plan && self.stored().is_none() {
            return Err(StoreError::Missing(path.to_owned()));
        }
        Ok(())
    }

    /// Creates a store of a file that the caller has named and opened.
    pub(crate) fn of_named(file: PlanFile) -> Self {
        Self {
            own: Some(file.into()),
            ..Self::default()
        }
    }

    /// Creates a store of the open default file of `brokers`.
    pub(crate) fn of_default(file: PlanFile, brokers: BTreeSet<BrokerId>) -> Self {
        Self {
            role: Role::of_brokers(brokers),
            ..Self::of_named(file)
        }
    }

    pub(super) fn set_default_files(&mut self, files: DrainFiles) {
        self.default_files = files;
    }

    pub(super) fn set_dry_run(&mut self, is_dry_run: bool) {
        self.is_dry_run = is_dry_run;
    }

    pub(super) fn is_dry_run(&self) -> bool {
        self.is_dry_run
    }

    /// Opens the default file for a new or repeated drain of `brokers`.
    pub(super) fn open_for_drain(
        &mut self,
        brokers: &BTreeSet<BrokerId>,
        view: &View,
        notify: &mut impl FnMut(Notice<'_>),
    ) -> Result<(), StoreError> {
        let cluster = &view.cluster;
        let is_urgent = cluster.partitions().any(|(.., partition)| {
            let mut leaders = cluster.possible_leaders(partition);
            leaders.any(|id| brokers.contains(&id)) && view.needs_new_leader(partition)
        });
        self.role = Role::Default {
            brokers: brokers.clone(),
            is_urgent,
        };

        let Some(path) = self.default_files.path(cluster, brokers) else {
            return self.give_up_default(StoreError::NoDirectory, notify);
        };
        match PlanFile::open(&path) {
            Ok(file) => {
                self.own = Some(OwnFile { path, file });
                Ok(())
            }
            // Two commands that change the same partitions would spoil each other's plans.
            Err(source @ PlanFileError::Locked) => Err(StoreError::Open { path, source }),
            Err(source) => self.give_up_default(StoreError::Open { path, source }, notify),
        }
    }

    /// Opens the default file of the drain of `brokers`, which need not exist.
    pub(super) fn open_for_restore(
        &mut self,
        brokers: &BTreeSet<BrokerId>,
        cluster: &Cluster,
    ) -> Result<(), StoreError> {
        self.own = match self.default_files.path(cluster, brokers) {
            Some(path) if is_missing(&path) => OwnFile::open(&path).ok(),
            Some(path) => Some(OwnFile::open(&path)?),
            None => None,
        };
        self.role = Role::of_brokers(brokers.clone());
        Ok(())
    }

    /// Opens the `named` file of a drain with a deadline, or else the default file of its `brokers`.
    pub(super) fn open_for_handover(
        &mut self,
        named: Option<&Path>,
        brokers: &BTreeSet<BrokerId>,
        cluster: &Cluster,
    ) -> Result<(), StoreError> {
        if let Some(path) = named {
            self.own = Some(OwnFile::open(path)?.file.into());
            return Ok(());
        }

        let path = self.default_files.path(cluster, brokers);
        let path = path.ok_or(StoreError::NoDirectory)?;

        // Any failure shows when the file is opened or saved.
        if let Some(directory) = path.parent().filter(|_| !self.is_dry_run) {
            let _ = fs::create_dir_all(directory);
        }
        self.own = Some(OwnFile::open(&path)?);
        self.role = Role::of_brokers(brokers.clone());
        Ok(())
    }

    /// Closes what someone else has restored, in the run's own file and in the default files.
    pub(super) fn close_stale(&mut self, cluster: &Cluster, notify: &mut impl FnMut(Notice<'_>)) {
        let mut doubts = self.other_files().close_stale(cluster);
        if let Some(file) = self.file_mut() {
            doubts.extend(file.close_stale(cluster));
        }
        if !doubts.is_empty() {
            notify(Notice::ClosedStale(&doubts));
        }
    }

    /// Returns the plans in all default files of `cluster`.
    pub(super) fn default_plans(&self, cluster: &Cluster) -> Vec<Plan> {
        let files = self.default_files.list(cluster);
        files.into_iter().map(|(_, plan)| plan).collect()
    }

    /// Returns `options` with the default files, apart from the run's own file.
    pub(super) fn add_files(&self, options: &ExecuteOptions) -> ExecuteOptions {
        ExecuteOptions {
            drain_files: self.other_files(),
            ..options.clone()
        }
    }

    /// Returns what a restore of this plan takes.
    pub(super) fn name(&self) -> Option<DrainFile> {
        match self.brokers() {
            Some(brokers) => Some(DrainFile::Default(brokers.clone())),
            None => self.path().map(|path| DrainFile::Named(path.to_owned())),
        }
    }

    pub(super) fn path(&self) -> Option<&Path> {
        self.own.as_ref().map(|own| &*own.path)
    }

    pub(super) fn is_default(&self) -> bool {
        self.brokers().is_some()
    }

    pub(crate) fn file(&self) -> Option<&PlanFile> {
        self.own.as_ref().map(|own| &own.file)
    }

    pub(crate) fn file_mut(&mut self) -> Option<&mut PlanFile> {
        self.own.as_mut().map(|own| &mut own.file)
    }

    /// Returns the plan that this run continues, if there is one.
    pub(crate) fn stored(&self) -> Option<&Plan> {
        self.file()?.plan()
    }

    /// Prepares a new plan to replace the stored one. Fails if a restore could then no longer undo
    /// the stored plan. A dry run saves the new plan in a named file.
    pub(super) fn admit(
        &mut self,
        plan: &mut Plan,
        cluster: &Cluster,
        notify: &mut impl FnMut(Notice<'_>),
    ) -> Result<(), StoreError> {
        let is_default = self.is_default();
        let Some(own) = &mut self.own else {
            return Ok(());
        };

        if let Some(stored) = own.file.plan()
            && let Err(source) = plan.supersede(stored, cluster)
        {
            let path = own.path.clone();
            let error = StoreError::Overwrite { path, source };
            return if is_default {
                self.give_up_default(error, notify)
            } else {
                Err(error)
            };
        }

        if is_default || !self.is_dry_run {
            return Ok(());
        }
        if plan.state() == State::Planned {
            own.save(plan)?;
            notify(Notice::SavedDraft(&own.path));
        } else {
            notify(Notice::DraftNotSaved(&own.path));
        }
        Ok(())
    }

    /// Ends the compactions of the `recopied` brokers in the default files, apart from the run's own.
    pub(super) fn confirm_copies(
        &self,
        recopied: &BTreeSet<BrokerId>,
        cluster: &Cluster,
    ) -> Result<(), StoreError> {
        let files = self.other_files().with_recopied(recopied);
        files
            .confirm_copies(cluster)
            .map_err(StoreError::Compaction)
    }

    /// Updates only the refusals in the file. A default file is created for a compaction.
    pub(super) fn save_refusals(
        &mut self,
        refusals: &Refusals,
        cluster: &Cluster,
        notify: &mut impl FnMut(Notice<'_>),
    ) -> Result<(), StoreError> {
        if let Some(stored) = self.stored() {
            if stored.refusals() == refusals {
                return Ok(());
            }

            let mut plan = stored.clone();
            plan.refusals_mut().clone_from(refusals);
            return self.save(&plan);
        }

        // A comparison writes the default files of all other brokers.
        let brokers = self.brokers().filter(|brokers| brokers.len() == 1);
        if let Some(&broker) = brokers.and_then(BTreeSet::first)
            && refusals.may_be_compacted(broker)
            && self.own.is_some()
        {
            let mut plan = Plan::without_changes(cluster, broker);
            plan.refusals_mut().clone_from(refusals);
            if let Err(error) = self.create_default(&plan, notify) {
                notify(Notice::DefaultFileFailed(&error));
            }
        }
        Ok(())
    }

    /// Saves a new plan before its first change.
    pub(super) fn save_new(
        &mut self,
        plan: &Plan,
        notify: &mut impl FnMut(Notice<'_>),
    ) -> Result<(), StoreError> {
        if self.is_default()
            && let Err(error) = self.create_default(plan, notify)
        {
            self.give_up_default(error, notify)?;
        }

        match self.role {
            Role::Named => self.save(plan)?,
            Role::Default { .. } => {}
            Role::Temporary => match OwnFile::create_temporary(plan) {
                Ok(own) => notify(Notice::SavedTemporarily(&self.own.insert(own).path)),
                Err(error) => notify(Notice::UrgentDrainNotSaved(&error)),
            },
        }
        Ok(())
    }

    /// Saves the plan of a restore without a file, so that a repetition can continue it.
    pub(super) fn save_inferred(&mut self, plan: &Plan, notify: &mut impl FnMut(Notice<'_>)) {
        if let Err(error) = self.create_default(plan, notify) {
            self.own = None;
            notify(Notice::InferredRestoreNotSaved(&error));
        }
    }

    pub(super) fn save(&mut self, plan: &Plan) -> Result<(), StoreError> {
        self.own.as_mut().map_or(Ok(()), |own| own.save(plan))
    }

    /// Like [`Self::save`], but deletes a default file at once if `plan` no longer needs it. That
    /// also works on a full disk.
    pub(super) fn save_or_delete(&mut self, plan: &Plan) -> Result<(), StoreError> {
        match (&self.role, &mut self.own) {
            (Role::Default { .. }, Some(own)) => {
                let saved = own.file.save_default(plan);
                saved.map_err(|source| own.save_error(source))
            }
            _ => self.save(plan),
        }
    }

    /// Deletes a default file, whose plan must have been restored. One that records a compaction
    /// stays, because nothing else shows that.
    pub(super) fn delete_restored(&self) -> Result<(), StoreError> {
        let is_needless = self.stored().is_some_and(|plan| plan.refusals().is_empty());
        let Some(path) = self.path().filter(|_| self.is_default() && is_needless) else {
            return Ok(());
        };

        fs::remove_file(path).map_err(|source| StoreError::Delete {
            path: path.to_owned(),
            source,
        })
    }

    /// Returns the brokers in whose default file the plan belongs.
    fn brokers(&self) -> Option<&BTreeSet<BrokerId>> {
        match &self.role {
            Role::Default { brokers, .. } => Some(brokers),
            Role::Named | Role::Temporary => None,
        }
    }

    fn other_files(&self) -> DrainFiles {
        let files = self.default_files.clone();
        match self.path() {
            Some(own) => files.except(own),
            None => files,
        }
    }

    fn create_default(
        &mut self,
        plan: &Plan,
        notify: &mut impl FnMut(Notice<'_>),
    ) -> Result<(), StoreError> {
        let own = self.own.as_mut().ok_or(StoreError::NoDirectory)?;
        if let Some(directory) = own.path.parent() {
            fs::create_dir_all(directory).map_err(|error| own.save_error(error.into()))?;
        }

        own.save(plan)?;
        notify(Notice::SavedDefault(&own.path));
        Ok(())
    }

    /// Fails with `error`, unless this is a dry run or an urgent drain. A lost replica order loses
    /// no record, so the lack of a file must not prolong an outage.
    fn give_up_default(
        &mut self,
        error: StoreError,
        notify: &mut impl FnMut(Notice<'_>),
    ) -> Result<(), StoreError> {
        let is_urgent = matches!(self.role, Role::Default { is_urgent, .. } if is_urgent);
        if !is_urgent && !self.is_dry_run {
            return Err(StoreError::DefaultFile(Box::new(error)));
        }

        notify(Notice::DefaultFileFailed(&error));
        self.own = None;
        self.role = Role::Temporary;
        Ok(())
    }
}

impl Role {
    fn of_brokers(brokers: BTreeSet<BrokerId>) -> Self {
        Self::Default {
            brokers,
            is_urgent: false,
        }
    }
}

impl OwnFile {
    fn open(path: &Path) -> Result<Self, StoreError> {
        let path = path.to_owned();
        match PlanFile::open(&path) {
            Ok(file) => Ok(Self { path, file }),
            Err(source) => Err(StoreError::Open { path, source }),
        }
    }

    fn create_temporary(plan: &Plan) -> Result<Self, StoreError> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("klamm-drain-").suffix(".json");
        let path = builder.tempfile().and_then(|file| Ok(file.keep()?.1));

        let mut own = Self::open(&path.map_err(StoreError::Temporary)?)?;
        own.save(plan)?;
        Ok(own)
    }

    fn save(&mut self, plan: &Plan) -> Result<(), StoreError> {
        let saved = self.file.save(plan);
        saved.map_err(|source| self.save_error(source))
    }

    fn save_error(&self, source: PlanFileError) -> StoreError {
        let path = self.path.clone();
        StoreError::Save { path, source }
    }
}

impl From<PlanFile> for OwnFile {
    /// Names the file by its absolute path.
    fn from(file: PlanFile) -> Self {
        let path = file.path().to_owned();
        Self { path, file }
    }
}

/// A file that cannot be looked up, as in a directory without permission, may still exist.
fn is_missing(path: &Path) -> bool {
    use std::io::ErrorKind::{NotADirectory, NotFound};
    fs::metadata(path).is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
}
