//! State files in partition directories and log directories.

mod checkpoints;
mod clean_shutdown;
mod lock;
mod meta_properties;
mod partition_metadata;
mod quorum_state;

pub use checkpoints::{CleanerCheckpoint, OffsetCheckpoint, PartitionOffset};
pub use clean_shutdown::CleanShutdown;
pub use lock::{DirLock, LockError};
pub use meta_properties::MetaProperties;
pub use partition_metadata::PartitionMetadata;
pub use quorum_state::{QuorumState, Vote};

use crate::error::LogError;
use crate::storage::Dir;

/// The maximum size of a state file.
const MAX_LEN: usize = 1024 * 1024;

/// Reads a state file as text, or returns `None` if it does not exist.
fn read(dir: &dyn Dir, name: &str) -> Result<Option<String>, LogError> {
    let bytes = dir.read_small(name, MAX_LEN);
    let bytes = bytes.map_err(LogError::io("read", dir.file(name)))?;
    let Some(bytes) = bytes else {
        return Ok(None);
    };
    match String::from_utf8(bytes) {
        Ok(text) => Ok(Some(text)),
        Err(_) => Err(unreadable(dir, name, "the file is not valid UTF-8".into())),
    }
}

fn write(dir: &dyn Dir, name: &str, text: &str) -> Result<(), LogError> {
    let written = dir.replace(name, text.as_bytes());
    written.map_err(LogError::io("write", dir.file(name)))
}

fn unreadable(dir: &dyn Dir, name: &str, problem: String) -> LogError {
    let file = dir.file(name);
    LogError::Unreadable { file, problem }
}
