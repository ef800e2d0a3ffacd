//! The parent of the embedded nodes' directories.

use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use klamm_log::Fsync;
use tempfile::TempDir;

use super::EmbeddedError;
use crate::format::create_all;

#[derive(Debug)]
pub(super) struct DataDir {
    path: PathBuf,
    /// Deletes the directory on drop.
    temporary: Option<TempDir>,
}

impl DataDir {
    /// Uses the given directory, or else creates a temporary one. Only the owner can enter a new
    /// directory, because ACLs do not protect the files. An existing one keeps its mode.
    pub(super) fn new(given: Option<&Path>, fsync: Fsync) -> Result<Self, EmbeddedError> {
        let error = |source| EmbeddedError::Dir {
            path: given.map_or_else(std::env::temp_dir, Path::to_owned),
            source,
        };

        let (path, temporary) = match given {
            Some(path) => {
                create_private(path, fsync).map_err(error)?;
                (path.to_owned(), None)
            }
            None => {
                let dir = create_temporary().map_err(error)?;
                (dir.path().to_owned(), Some(dir))
            }
        };
        Ok(Self { path, temporary })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }
}

impl Drop for DataDir {
    /// Deletes the nodes' directories in parallel, because a file system may wait for the disk at
    /// each directory. The `TempDir` then deletes whatever is left.
    fn drop(&mut self) {
        let Some(Ok(entries)) = self.temporary.as_ref().map(fs::read_dir) else {
            return;
        };
        thread::scope(|scope| {
            for entry in entries.flatten() {
                let delete = move || fs::remove_dir_all(entry.path());
                let _ = thread::Builder::new().spawn_scoped(scope, delete);
            }
        });
    }
}

fn create_private(path: &Path, fsync: Fsync) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }

    create_all(path, fsync)?;
    restrict_to_owner(path)
}

fn create_temporary() -> io::Result<TempDir> {
    let dir = tempfile::Builder::new().prefix("klamm-").tempdir()?;
    restrict_to_owner(dir.path())?;
    Ok(dir)
}

#[cfg(unix)]
fn restrict_to_owner(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;

    fs::set_permissions(path, fs::Permissions::from_mode(0o700))
}

#[cfg(not(unix))]
fn restrict_to_owner(_path: &Path) -> io::Result<()> {
    Ok(())
}
