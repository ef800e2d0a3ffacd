//! Durable storage of a plan.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use klamm_plan::Plan;
use thiserror::Error;

/// The maximum size of a plan file: enough for a million partitions with long topic names.
const MAX_BYTES: u64 = 512 << 20;

/// A plan file, locked against other processes for as long as this value exists. Its methods block.
#[derive(Debug)]
pub struct PlanFile {
    path: PathBuf,
    /// The locked file and its content, once the file exists.
    stored: Option<(File, Plan)>,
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
}

impl PlanFile {
    /// Locks and reads the file. If it does not exist, [`PlanFile::save`] will create it.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, PlanFileError> {
        // Saving must replace the target of a symbolic link, not the link.
        let path = match fs::canonicalize(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Self {
                    path: std::path::absolute(path)?,
                    stored: None,
                });
            }
            resolved => resolved?,
        };
        let metadata = fs::metadata(&path)?;
        if !metadata.is_file() || metadata.len() > MAX_BYTES {
            return Err(invalid(format!(
                "expected a regular file of at most {} MiB",
                MAX_BYTES >> 20
            )));
        }
        // NFS grants exclusive locks only on files that are open for writing.
        let writable = File::options().read(true).write(true).open(&path);
        let mut file = writable.or_else(|_| File::open(&path))?;
        lock(&file)?;
        // Another process may have replaced the file between the open and the lock.
        #[cfg(unix)]
        {
            use std::os::unix::fs::MetadataExt;
            if file.metadata()?.ino() != fs::metadata(&path)?.ino() {
                return Err(PlanFileError::Locked);
            }
        }
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let text = klamm_config::decode_text(&bytes).map_err(invalid)?;
        let plan = Plan::from_json(&text).map_err(invalid)?;
        Ok(Self {
            path,
            stored: Some((file, plan)),
        })
    }

    /// Returns the stored plan, or `None` if the file does not exist.
    pub fn plan(&self) -> Option<&Plan> {
        self.stored.as_ref().map(|(_, plan)| plan)
    }

    /// Writes `plan` to the file atomically and fsyncs it.
    ///
    /// If `plan` is new and replaces a stored plan, the caller must call [`Plan::supersede`] first.
    /// Otherwise the original replica orders that the stored plan recorded are lost.
    pub fn save(&mut self, plan: &Plan) -> Result<(), PlanFileError> {
        let directory = self.path.parent().unwrap_or(&self.path);
        let mut temporary = tempfile::Builder::new()
            .prefix(".klamm-plan-")
            .make_in(directory, |path| File::create_new(path))?;
        lock(temporary.as_file())?;
        if let Some((old, _)) = &self.stored {
            temporary
                .as_file()
                .set_permissions(old.metadata()?.permissions())?;
        }
        temporary.write_all(plan.to_json().as_bytes())?;
        temporary.as_file().sync_all()?;
        let persisted = match self.stored {
            Some(_) => temporary.persist(&self.path),
            None => temporary.persist_noclobber(&self.path),
        };
        self.stored = Some((persisted.map_err(io::Error::from)?, plan.clone()));
        #[cfg(unix)]
        File::open(directory)?.sync_all()?;
        Ok(())
    }
}

fn lock(file: &File) -> Result<(), PlanFileError> {
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => PlanFileError::Locked,
        TryLockError::Error(error) => error.into(),
    })
}

fn invalid(cause: impl ToString) -> PlanFileError {
    PlanFileError::Invalid(cause.to_string())
}
