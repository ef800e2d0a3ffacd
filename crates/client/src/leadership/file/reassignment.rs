//! Durable storage of the journal of reassignments.

use std::path::Path;
use std::{fs, io};

use klamm_plan::ReassignmentJournal;

use super::{Kind, LockedFile, PlanFileError, read, require_regular};

/// The journal of a [`Reassigner`](crate::leadership::Reassigner), locked like a
/// [`PlanFile`](super::PlanFile). The file exists only while a config has to be restored, a
/// partition is underway, or a refusal is recorded.
#[derive(Debug)]
pub struct ReassignmentJournalFile {
    file: LockedFile,
    journal: ReassignmentJournal,
}

impl ReassignmentJournalFile {
    /// Whether the file may belong to an unfinished run. One that has only refusals does not.
    pub fn is_unfinished(path: &Path) -> bool {
        path.exists() && !Self::read(path).is_ok_and(|journal| journal.is_empty())
    }

    /// Whether an unfinished run has locked the file.
    pub fn is_in_use(path: &Path) -> bool {
        Self::is_unfinished(path) && matches!(Self::open(path), Err(PlanFileError::Locked))
    }

    /// Locks and reads the file, if it exists. A run creates it and its directory as needed.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, PlanFileError> {
        let (file, journal) = LockedFile::open(
            path.as_ref(),
            &[Kind::Reassignment],
            ReassignmentJournal::from_json,
        )?;
        let journal = journal.unwrap_or_default();
        Ok(Self { file, journal })
    }

    /// Reads an existing file without locking it, even while a run is using it.
    pub fn read(path: impl AsRef<Path>) -> Result<ReassignmentJournal, PlanFileError> {
        require_regular(path.as_ref())?;
        read(
            &fs::File::open(path)?,
            &[Kind::Reassignment],
            ReassignmentJournal::from_json,
        )
    }

    pub(crate) fn journal(&self) -> &ReassignmentJournal {
        &self.journal
    }

    pub(crate) fn save(&mut self, mut journal: ReassignmentJournal) -> Result<(), PlanFileError> {
        if journal.is_empty() {
            // The next run must not inherit the rate of a finished one.
            journal.throttle = None;
        }

        let needs_file = !journal.is_empty() || !journal.refusals.is_empty();
        if needs_file {
            fs::create_dir_all(self.file.directory())?;
            match self.file.replace(&journal.to_json()) {
                // Another first run has created the file since this one began.
                Err(PlanFileError::Io(error)) if error.kind() == io::ErrorKind::AlreadyExists => {
                    return Err(PlanFileError::Locked);
                }
                result => result?,
            }
        } else if self.file.file.is_some() {
            self.file.remove()?;
        } else {
            return Ok(());
        }

        self.journal = journal;
        Ok(self.file.sync_directory()?)
    }
}
