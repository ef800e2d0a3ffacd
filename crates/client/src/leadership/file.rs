//! Durable storage of a plan, of the journal of a recovery, and of the plan of a roll.

pub(super) mod drains;
pub(super) mod reassignment;

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_plan::{BrokerId, FormatError, Plan, RecoveryJournal, RestoreCondition, RollPlan};
use thiserror::Error;

/// The maximum size of a plan file: enough for a million partitions with long topic names.
const MAX_BYTES: u64 = 512 << 20;

/// A lock is tried several times, because [`RollFile::is_in_use`] holds it for a moment.
const LOCK_ATTEMPTS: usize = 10;
const LOCK_BACKOFF: Duration = Duration::from_millis(20);

/// A plan file, locked against other processes for as long as this value exists. Its methods block.
#[derive(Debug)]
pub struct PlanFile {
    file: LockedFile,
    plan: Option<Plan>,
    /// The roll whose file this is. `plan` is then its drain.
    roll: Option<RollPlan>,
}

/// The journal of a [`Recovery`](super::Recovery), locked like a [`PlanFile`]. The file exists only
/// while a replica order has to be restored.
#[derive(Debug)]
pub struct JournalFile {
    file: LockedFile,
    journal: RecoveryJournal,
}

/// The plan of a [`Roll`](super::Roll), locked like a [`PlanFile`].
#[derive(Debug)]
pub struct RollFile {
    file: LockedFile,
    plan: Option<RollPlan>,
}

/// Why a plan file cannot be used. The messages omit the path, which the caller should add.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PlanFileError {
    /// Reading or writing failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Another process holds the lock.
    #[error("the file is in use by another process")]
    Locked,
    /// The content is not a valid plan.
    #[error("the file is damaged or is not a plan: {0}")]
    Invalid(String),
    /// The file of a roll cannot be restored, because this unfinished broker has had a shorter
    /// retention.
    #[error(
        "broker {0} has had a shorter retention or another cleanup \
         policy, so electing it may delete records"
    )]
    EndangersRecords(BrokerId),
    /// A default file is needed, but [`DrainFiles`](super::DrainFiles) has no directory.
    #[error("there is no state directory")]
    NoDirectory,
    /// The file belongs to another command. Holds what it is, such as "the plan of a roll".
    #[error("the file belongs to another command: it is {0}")]
    OtherKind(&'static str),
}

/// The kinds of file that klamm writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Roll,
    Plan,
    Reassignment,
    Recovery,
}

/// Each kind's version key and description. A roll comes first, because it can contain a plan.
#[rustfmt::skip]
const KINDS: [(Kind, &str, &str); 4] = [
    (Kind::Roll,         "klamm_roll_version",         "the plan of a roll"),
    (Kind::Plan,         "klamm_plan_version",         "the plan of an election or another move"),
    (Kind::Reassignment, "klamm_reassignment_version", "the journal of a reassignment"),
    (Kind::Recovery,     "klamm_recovery_version",     "the journal of a recovery"),
];

impl PlanFile {
    /// Locks and reads the file. If it does not exist, [`PlanFile::save`] will create it.
    /// The file of a roll that has left a broker drained yields that drain.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, PlanFileError> {
        let parse = |text: &str| match RollPlan::from_json(text) {
            Ok(roll) => Ok((roll.export_drain(), Some(roll))),
            Err(_) => Ok((Some(Plan::from_json(text)?), None)),
        };
        let (file, content) = LockedFile::open(path.as_ref(), &[Kind::Plan, Kind::Roll], parse)?;
        let (plan, roll) = content.unwrap_or_default();

        if let Some(roll) = &roll {
            if plan.is_none() {
                return Err(PlanFileError::OtherKind(
                    "the plan of a roll with no drained broker",
                ));
            }
            for node in &roll.nodes {
                if roll.reason_to_drain(node).restore_condition() == RestoreCondition::CompleteLog {
                    return Err(PlanFileError::EndangersRecords(node.id));
                }
            }
        }
        Ok(Self { file, plan, roll })
    }

    /// Returns the stored plan, or `None` if the file is missing or empty.
    pub fn plan(&self) -> Option<&Plan> {
        self.plan.as_ref()
    }

    /// Returns the absolute path.
    pub fn path(&self) -> &Path {
        &self.file.path
    }

    /// Writes `plan` to the file atomically and fsyncs it.
    ///
    /// If `plan` is new and replaces a stored plan, the caller must call [`Plan::supersede`] first.
    /// Otherwise the original replica orders that the stored plan recorded are lost.
    pub fn save(&mut self, plan: &Plan) -> Result<(), PlanFileError> {
        let text = match &mut self.roll {
            Some(roll) => {
                roll.set_drain(plan.clone());
                roll.refusals = plan.refusals().of_deletions();
                roll.to_json()
            }
            None => plan.to_json(),
        };

        self.file.replace(&text)?;
        self.plan = Some(plan.clone());
        Ok(self.file.sync_directory()?)
    }
}

impl JournalFile {
    /// Locks and reads the file, if it exists. A recovery creates it and its directory as needed.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, PlanFileError> {
        let (file, journal) =
            LockedFile::open(path.as_ref(), &[Kind::Recovery], RecoveryJournal::from_json)?;
        let journal = journal.unwrap_or_default();
        Ok(Self { file, journal })
    }

    /// Returns the stored journal, which is empty if the file does not exist.
    pub fn journal(&self) -> &RecoveryJournal {
        &self.journal
    }

    pub(super) fn save(&mut self, journal: RecoveryJournal) -> Result<(), PlanFileError> {
        if journal.entries == self.journal.entries {
            return Ok(());
        }

        if journal.entries.is_empty() {
            self.file.remove()?;
        } else {
            fs::create_dir_all(self.file.directory())?;
            self.file.replace(&journal.to_json())?;
        }
        self.journal = journal;
        Ok(self.file.sync_directory()?)
    }
}

impl RollFile {
    /// Locks and reads the file. If it does not exist, a roll will create it.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, PlanFileError> {
        let (file, plan) = LockedFile::open(path.as_ref(), &[Kind::Roll], RollPlan::from_json)?;
        Ok(Self { file, plan })
    }

    /// Returns the stored plan, or `None` if the file is missing or empty.
    pub fn plan(&self) -> Option<&RollPlan> {
        self.plan.as_ref()
    }

    /// Reads an existing file without locking it, even while a roll is running.
    pub fn read(path: impl AsRef<Path>) -> Result<RollPlan, PlanFileError> {
        require_regular(path.as_ref())?;
        read(&File::open(path)?, &[Kind::Roll], RollPlan::from_json)
    }

    /// Whether a process has locked an existing file.
    pub fn is_in_use(path: impl AsRef<Path>) -> Result<bool, PlanFileError> {
        let path = path.as_ref();
        require_regular(path)?;
        let file = File::open(path)?;
        match file.try_lock_shared() {
            Ok(()) => Ok(is_replaced(&file, path)?),
            Err(TryLockError::WouldBlock) => Ok(true),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }

    pub(super) fn save(&mut self, plan: &RollPlan) -> Result<(), PlanFileError> {
        self.file.replace(&plan.to_json())?;
        self.plan = Some(plan.clone());
        Ok(self.file.sync_directory()?)
    }
}

/// A text file that is replaced atomically, and locked once it exists.
#[derive(Debug)]
struct LockedFile {
    path: PathBuf,
    file: Option<File>,
}

impl LockedFile {
    fn open<T>(
        path: &Path,
        expected: &[Kind],
        parse: impl Fn(&str) -> Result<T, FormatError>,
    ) -> Result<(Self, Option<T>), PlanFileError> {
        // Saving must replace the target of a symbolic link, not the link.
        let path = match fs::canonicalize(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let path = std::path::absolute(path)?;
                return Ok((Self { path, file: None }, None));
            }
            resolved => resolved?,
        };
        require_regular(&path)?;
        // NFS grants exclusive locks only on files that are open for writing.
        let writable = File::options().read(true).write(true).open(&path);
        let file = writable.or_else(|_| File::open(&path))?;
        lock(&file)?;
        if is_replaced(&file, &path)? {
            return Err(PlanFileError::Locked);
        }

        // A script may reserve the name of a plan with `mktemp`. An empty journal is damaged.
        let is_plan = matches!(expected, [Kind::Plan | Kind::Roll, ..]);
        let content = if is_plan && file.metadata()?.len() == 0 {
            None
        } else {
            Some(read(&file, expected, parse)?)
        };

        let file = Some(file);
        Ok((Self { path, file }, content))
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    /// The new content is durable only after [`Self::sync_directory`].
    fn replace(&mut self, text: &str) -> Result<(), PlanFileError> {
        let mut temporary = tempfile::Builder::new()
            .prefix(".klamm-plan-")
            .make_in(self.directory(), |path| File::create_new(path))?;
        // The lock is taken before the rename, so that the path never names an unlocked file.
        lock(temporary.as_file())?;
        if let Some(old) = &self.file {
            temporary
                .as_file()
                .set_permissions(old.metadata()?.permissions())?;
        }
        temporary.write_all(text.as_bytes())?;
        temporary.as_file().sync_all()?;

        let persisted = match self.file {
            Some(_) => temporary.persist(&self.path),
            // No lock has kept another process from creating the file in the meantime.
            None => temporary.persist_noclobber(&self.path),
        };
        self.file = Some(persisted.map_err(io::Error::from)?);
        Ok(())
    }

    /// The removal is durable only after [`Self::sync_directory`].
    fn remove(&mut self) -> io::Result<()> {
        fs::remove_file(&self.path)?;
        self.file = None;
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        #[cfg(unix)]
        File::open(self.directory())?.sync_all()?;
        Ok(())
    }
}

fn require_regular(path: &Path) -> Result<(), PlanFileError> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > MAX_BYTES {
        return Err(invalid(format!(
            "expected a regular file of at most {} MiB",
            MAX_BYTES >> 20
        )));
    }
    Ok(())
}

fn read<T>(
    mut file: &File,
    expected: &[Kind],
    parse: impl Fn(&str) -> Result<T, FormatError>,
) -> Result<T, PlanFileError> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let text = klamm_config::decode_text(&bytes).map_err(invalid)?;

    parse(&text).map_err(|error| {
        let found = KINDS
            .iter()
            .find(|(_, key, _)| text.contains(&format!("\"{key}\"")));
        match found {
            Some((kind, _, name)) if !expected.contains(kind) => PlanFileError::OtherKind(name),
            _ => invalid(error),
        }
    })
}

fn lock(file: &File) -> Result<(), PlanFileError> {
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_BACKOFF),
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
    }
    Err(PlanFileError::Locked)
}

/// Whether another process has replaced `file` since it was opened, so that its lock means nothing.
#[cfg(unix)]
fn is_replaced(file: &File, path: &Path) -> io::Result<bool> {
    use std::os::unix::fs::MetadataExt;
    Ok(file.metadata()?.ino() != fs::metadata(path)?.ino())
}

#[cfg(not(unix))]
fn is_replaced(_: &File, _: &Path) -> io::Result<bool> {
    Ok(false)
}

fn invalid(cause: impl ToString) -> PlanFileError {
    PlanFileError::Invalid(cause.to_string())
}
