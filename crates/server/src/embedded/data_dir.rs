//! The parent of the embedded nodes' directories.

use std::path::{Path, PathBuf};
use std::{fs, thread};

use tempfile::TempDir;

use super::EmbeddedError;

#[derive(Debug)]
pub(super) struct DataDir {
    path: PathBuf,
    /// Deletes the directory on drop.
    temporary: Option<TempDir>,
}

impl DataDir {
    /// Uses the given directory, or else creates a temporary one.
    pub(super) fn new(given: Option<&Path>) -> Result<Self, EmbeddedError> {
        let (path, temporary) = match given {
            Some(path) => (path.to_owned(), None),
            None => {
                let created = tempfile::Builder::new().prefix("klamm-").tempdir();
                let dir = created.map_err(|source| EmbeddedError::Dir {
                    path: std::env::temp_dir(),
                    source,
                })?;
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
