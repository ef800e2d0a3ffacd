//! The whole of `klamm reassignments --cancel`: the order of its steps, and its test of success.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use klamm_plan::{
    DirMove, PartitionId, ReassignmentJournal, ReassignmentState, ReplicaId, TemporaryConfig, View,
};
use thiserror::Error;

use super::{CancelOptions, CancelResult, Cancellation, ReassignError, Reassigner};
use crate::Admin;
use crate::leadership::{LeadershipError, PlanFileError, ReassignmentJournalFile};

/// Cancels reassignments and moves between log directories, and then undoes what an interrupted
/// [`Reassigner`] has left in its journal.
///
/// The results are up to date even if [`Self::execute`] has failed, or its future was dropped.
#[derive(Debug)]
pub struct CancelRun<'a> {
    admin: &'a Admin,
    selection: CancelSelection,
    options: CancelOptions,
    cancellation: Cancellation,
    dir_results: BTreeMap<ReplicaId, CancelResult>,
    /// The state of each of the journal's partitions on its way back.
    reverted: BTreeMap<PartitionId, ReassignmentState>,
    reassigner: Option<Reassigner<'a>>,
    warnings: Vec<String>,
}

/// What a [`CancelRun`] cancels.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CancelSelection {
    /// The partitions that are being copied, or that have yet to take the steps after their copies.
    pub partitions: BTreeSet<PartitionId>,
    /// The running moves between log directories.
    pub dir_moves: Vec<DirMove>,
    /// The topics whose unstarted partitions the journal is to forget.
    pub unstarted_topics: BTreeSet<String>,
}

/// What a [`CancelRun`] has done with the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalUse {
    /// No journal has an unfinished run, so no config was restored.
    Absent,
    /// A running execution has locked the journal, and restores its configs itself.
    Locked,
    /// The run has [backed out](Reassigner::back_out) of the journal.
    BackedOut,
}

/// A reason why a [`CancelRun`] that has returned no error has not succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelShortfall {
    /// A needless min ISR or a cordon is not restored. In a strict run, every config counts.
    Unrestored,
    /// A selected partition or move is not cancelled.
    Unfinished,
}

/// Why a [`CancelRun`] has stopped.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CancelError {
    /// A move between log directories is selected, but the run has no path for a journal.
    #[error("cancelling a move between log directories requires a journal")]
    NoJournal,
    /// The journal could not be locked or read.
    #[error("failed to open the journal: {0}")]
    Journal(PlanFileError),
    /// The cluster could not be read, or the journal belongs to another one.
    #[error(transparent)]
    Read(LeadershipError),
    /// A cordon could not be lifted or restored.
    #[error("failed to change the cordon of a log directory: {0}")]
    Cordon(ReassignError),
    /// A cancellation has failed, or is unconfirmed.
    #[error(transparent)]
    Request(LeadershipError),
    /// A running execution can still start or finish selected partitions.
    #[error("the running execution was not stopped")]
    StillExecuting,
    /// The journal's partitions or configs could not be restored.
    #[error("failed to restore what the execution changed: {0}")]
    BackOut(ReassignError),
}

impl CancelSelection {
    /// Selects everything that is unfinished in the cluster or in the `journal`.
    pub fn all(view: &View, journal: &ReassignmentJournal) -> Self {
        let running = view.reassignments.keys().cloned();
        Self {
            partitions: running.chain(journal.copied(view).into_keys()).collect(),
            dir_moves: view.dir_moves().collect(),
            unstarted_topics: journal.pending_topics(view),
        }
    }
}

impl<'a> CancelRun<'a> {
    /// Decides what can be cancelled safely, and changes nothing. `view` records the evidence that
    /// matters and cannot be read as unverified.
    pub async fn prepare(
        admin: &'a Admin,
        view: &mut View,
        selection: CancelSelection,
        options: CancelOptions,
    ) -> Self {
        let cancellation = Cancellation::new(admin, view, &selection.partitions, &options).await;

        let mut dir_results = BTreeMap::new();
        for dir_move in &selection.dir_moves {
            let result = match dir_move.obstacle() {
                Some(cause) => CancelResult::Skipped(cause.to_owned()),
                None => CancelResult::Pending,
            };
            dir_results.insert(dir_move.replica(), result);
        }

        Self {
            admin,
            selection,
            options,
            cancellation,
            dir_results,
            reverted: BTreeMap::new(),
            reassigner: None,
            warnings: Vec::new(),
        }
    }

    /// Cancels the moves between log directories and then the copies, and backs out of the
    /// `journal`. That file need not exist.
    pub async fn execute(&mut self, journal: Option<&Path>) -> Result<JournalUse, CancelError> {
        Box::pin(self.cancel_dir_moves(journal)).await?;
        let cancelled = Box::pin(self.cancellation.run()).await;
        cancelled.map_err(CancelError::Request)?;

        let Some(path) = journal.filter(|path| ReassignmentJournalFile::is_unfinished(path)) else {
            return Ok(JournalUse::Absent);
        };
        if !ReassignmentJournalFile::is_in_use(path) {
            Box::pin(self.back_out(path)).await?;
            return Ok(JournalUse::BackedOut);
        }

        // The execution starts no further partition only once it has seen a cancelled copy.
        let has_pending = self.results().any(|result| result == CancelResult::Pending);
        if has_pending || self.selection.partitions.is_empty() {
            return Err(CancelError::StillExecuting);
        }
        Ok(JournalUse::Locked)
    }

    /// Returns the result for each selected partition. One that has finished its copy is pending
    /// until the run has backed out of the journal.
    pub fn partition_results(&self) -> BTreeMap<PartitionId, CancelResult> {
        let selected = self.selection.partitions.iter();
        selected
            .map(|id| (id.clone(), self.result_of(id)))
            .collect()
    }

    /// Returns the result for each selected move between log directories.
    pub fn dir_results(&self) -> &BTreeMap<ReplicaId, CancelResult> {
        &self.dir_results
    }

    /// Returns the warnings of the steps that have ended.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the reassigner that has backed out of the journal. Its report lists the configs.
    pub fn reassigner(&self) -> Option<&Reassigner<'a>> {
        self.reassigner.as_ref()
    }

    /// Returns the reasons why the run has not succeeded, in the order in which to resolve them.
    pub fn shortfalls(&self, is_strict: bool) -> Vec<CancelShortfall> {
        let mut shortfalls = Vec::new();
        if let Some(reassigner) = &self.reassigner {
            let must_be_restored = |config: &TemporaryConfig| {
                is_strict || matches!(config, TemporaryConfig::Cordon(_))
            };
            let unrestored = reassigner.report().unrestored;
            if reassigner.has_leftover_min_isr() || unrestored.keys().any(must_be_restored) {
                shortfalls.push(CancelShortfall::Unrestored);
            }
        }

        if self
            .results()
            .any(|result| result != CancelResult::Cancelled)
        {
            shortfalls.push(CancelShortfall::Unfinished);
        }
        shortfalls
    }

    /// Cancels the pending moves. That needs the journal, because it may lift a cordon.
    async fn cancel_dir_moves(&mut self, journal: Option<&Path>) -> Result<(), CancelError> {
        let mut moves = self.selection.dir_moves.clone();
        moves.retain(|dir_move| self.dir_results[&dir_move.replica()] == CancelResult::Pending);
        if moves.is_empty() || journal.is_some_and(ReassignmentJournalFile::is_in_use) {
            return Ok(());
        }

        let mut reassigner = self.open(journal.ok_or(CancelError::NoJournal)?).await?;

        // This result remains if the call fails, or the future is dropped.
        for dir_move in &moves {
            self.dir_results
                .insert(dir_move.replica(), CancelResult::Unknown);
        }

        let results = reassigner.cancel_dir_moves(&moves).await;
        self.warnings.extend_from_slice(reassigner.warnings());
        self.dir_results
            .extend(results.map_err(CancelError::Cordon)?);
        Ok(())
    }

    async fn back_out(&mut self, path: &Path) -> Result<(), CancelError> {
        let results = self.partition_results();
        let unstarted = &self.selection.unstarted_topics;
        let is_selected = |id: &PartitionId| match results.get(id) {
            Some(result) => !matches!(result, CancelResult::Skipped(_)),
            None => unstarted.contains(id.0.as_str()),
        };

        let mut reassigner = self.open(path).await?;
        let result = reassigner.back_out(is_selected, self.options.clone()).await;
        self.reverted = reassigner.report().partitions;
        self.warnings.extend_from_slice(reassigner.warnings());

        result.map_err(CancelError::BackOut)?;
        self.reassigner = Some(reassigner);
        Ok(())
    }

    async fn open(&self, path: &Path) -> Result<Reassigner<'a>, CancelError> {
        let file = ReassignmentJournalFile::open(path).map_err(CancelError::Journal)?;
        let reassigner = Reassigner::new(self.admin, file).await;
        reassigner.map_err(CancelError::Read)
    }

    fn results(&self) -> impl Iterator<Item = CancelResult> {
        let selected = self.selection.partitions.iter();
        let of_partitions = selected.map(|id| self.result_of(id));
        of_partitions.chain(self.dir_results.values().cloned())
    }

    fn result_of(&self, id: &PartitionId) -> CancelResult {
        let of_copy = self.cancellation.results().get(id);
        if of_copy == Some(&CancelResult::Cancelled) {
            return CancelResult::Cancelled;
        }

        match self.reverted.get(id) {
            None => of_copy.cloned().unwrap_or(CancelResult::Pending),
            Some(ReassignmentState::Completed) => CancelResult::Cancelled,
            Some(ReassignmentState::Stuck(cause)) => CancelResult::NotReverted(cause.to_string()),
            Some(ReassignmentState::Failed(cause)) => CancelResult::NotReverted(cause.clone()),
            Some(_) => CancelResult::Unknown,
        }
    }
}
