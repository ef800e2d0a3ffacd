//! Log directory locking.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use thiserror::Error;

/// An exclusive lock on a log directory, released on drop. It excludes other processes, including
/// Apache Kafka, and other nodes in this process.
#[derive(Debug)]
pub struct DirLock {
    file: FileId,
}

/// Identifies a file regardless of the path that leads to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    fn of(metadata: &fs::Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
        }
    }
}

/// Returns the table of lock files that this process holds.
///
/// klamm uses `fcntl` locks, as Java does. These locks belong to the whole process: locking a file
/// twice succeeds, and closing any descriptor of the file releases the lock. The table therefore
/// ensures that a locked file is never opened again. An additional `flock` lock cannot replace the
/// table, because `flock` and `fcntl` locks conflict on BSD systems and NFS.
fn held_files() -> MutexGuard<'static, BTreeMap<FileId, fs::File>> {
    static HELD: Mutex<BTreeMap<FileId, fs::File>> = Mutex::new(BTreeMap::new());
    HELD.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Why a directory could not be locked.
#[derive(Debug, Error)]
pub enum LockError {
    /// Another process or node holds the lock.
    #[error(
        "{} is in use: another process, or another node in this one, holds {}; stop it first, or \
         give this node a directory of its own (log.dirs)",
        .0.display(), DirLock::FILE_NAME
    )]
    Held(PathBuf),
    /// The file cannot be created or locked.
    #[error("cannot lock {}: {source}", dir.display())]
    Io {
        /// The log directory that could not be locked.
        dir: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

impl DirLock {
    /// The file's name.
    pub const FILE_NAME: &'static str = ".lock";

    /// Locks the log directory `dir`. Fails without waiting if it is already locked.
    pub fn acquire(dir: &Path) -> Result<Self, LockError> {
        let error = |source| LockError::Io {
            dir: dir.to_owned(),
            source,
        };
        let path = dir.join(Self::FILE_NAME);
        let mut held = held_files();
        if fs::metadata(&path).is_ok_and(|file| held.contains_key(&FileId::of(&file))) {
            return Err(LockError::Held(dir.to_owned()));
        }
        let file = fs::File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .map_err(error)?;
        match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::AGAIN | Errno::ACCESS) => return Err(LockError::Held(dir.to_owned())),
            Err(e) => return Err(error(e.into())),
        }
        let id = FileId::of(&file.metadata().map_err(error)?);
        held.insert(id, file);
        Ok(Self { file: id })
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        let mut held = held_files();
        // Closing the file after releasing the mutex could unlock it for the next owner.
        drop(held.remove(&self.file));
    }
}
