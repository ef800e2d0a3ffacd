//! The released, process-wide way to disable fsync. klamm itself passes [`Fsync`](super::Fsync).

#![allow(deprecated, reason = "this module defines the deprecated item")]

use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

/// The root of each [`NoFsync`] that exists.
static NO_FSYNC_ROOTS: RwLock<Vec<PathBuf>> = RwLock::new(Vec::new());

/// Disables fsync for the files and directories that are opened below a root while this value
/// exists. Their data survives a crash of the process, but not of the machine.
#[deprecated(since = "0.3.0", note = "pass `Fsync::Disabled` to `OsDir::open_with`")]
#[derive(Debug)]
pub struct NoFsync(PathBuf);

impl NoFsync {
    /// Disables fsync below `root`. Paths are compared as given, without resolving links.
    pub fn below(root: &Path) -> Self {
        let roots = NO_FSYNC_ROOTS.write();
        let mut roots = roots.unwrap_or_else(PoisonError::into_inner);
        roots.push(root.to_owned());
        Self(root.to_owned())
    }
}

impl Drop for NoFsync {
    fn drop(&mut self) {
        let roots = NO_FSYNC_ROOTS.write();
        let mut roots = roots.unwrap_or_else(PoisonError::into_inner);
        roots.retain(|root| *root != self.0);
    }
}

pub(super) fn is_fsync_disabled(path: &Path) -> bool {
    let roots = NO_FSYNC_ROOTS.read();
    let roots = roots.unwrap_or_else(PoisonError::into_inner);
    roots.iter().any(|root| path.starts_with(root))
}
