//! Creation, listing and deletion of partition directories.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_protocol::{PartitionIndex, Uuid};

use crate::error::LogError;
use crate::names::number;
use crate::storage::{Dir, Fsync, OsDir, with_descriptor};

/// The maximum file name length.
const MAX_NAME_LEN: usize = 255;

/// The directory of a partition's log: `<topic>-<partition>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionDir {
    /// The topic's name.
    pub topic: String,
    /// The partition index.
    pub partition: PartitionIndex,
}

impl PartitionDir {
    /// The directory name.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    /// Parses a partition directory name.
    pub fn parse(name: &str) -> Option<Self> {
        let (topic, partition) = name.rsplit_once('-')?;
        // A deleted or stray directory has a non-numeric suffix and is rejected here.
        (!topic.is_empty()).then_some(Self {
            topic: topic.to_owned(),
            partition: PartitionIndex(number(partition)?),
        })
    }
}

/// Why a partition's directory is renamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetAside {
    /// The directory is scheduled for deletion.
    Delete,
    /// The replica is not in the cluster metadata. It is kept so that an operator can restore it.
    Stray,
}

impl SetAside {
    const fn suffix(self) -> &'static str {
        match self {
            Self::Delete => "-delete",
            Self::Stray => "-stray",
        }
    }
}

/// The capacity of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Total bytes.
    pub total: u64,
    /// Bytes available to unprivileged users.
    pub usable: u64,
}

/// The partition directories in a log directory.
#[derive(Clone, Debug)]
pub struct PartitionDirs {
    root: PathBuf,
    fsync: Fsync,
}

impl PartitionDirs {
    /// Creates a handle for an existing log directory.
    pub fn of(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            fsync: Fsync::Enabled,
        }
    }

    /// Sets whether changes to the log directory and its partitions are fsynced.
    #[must_use]
    pub fn with_fsync(self, fsync: Fsync) -> Self {
        Self { fsync, ..self }
    }

    /// Lists the partition directories and completes deletions left over from the previous process.
    pub fn list(&self) -> Result<Vec<PartitionDir>, LogError> {
        let entries = with_descriptor(|| fs::read_dir(&self.root));
        let entries = entries.map_err(self.error("list", &self.root))?;
        let mut found = Vec::new();
        for entry in entries {
            let entry = entry.map_err(self.error("list", &self.root))?;
            let path = entry.path();
            let kind = entry.file_type().map_err(self.error("list", &path))?;
            // Kafka never creates names that are not UTF-8.
            let Ok(name) = entry.file_name().into_string() else {
                continue;
            };
            if !kind.is_dir() {
                continue;
            }
            if name.ends_with(SetAside::Delete.suffix()) {
                self.remove(&name)?;
            } else if let Some(partition) = PartitionDir::parse(&name) {
                found.push(partition);
            }
        }
        found.sort_unstable();
        Ok(found)
    }

    /// Opens a partition directory, creating it if necessary.
    pub fn create(&self, partition: &PartitionDir) -> Result<Arc<dyn Dir>, LogError> {
        let path = self.root.join(partition.name());
        let created = OsDir::create_with(&path, self.fsync);
        Ok(created.map_err(self.error("create", &path))?)
    }

    /// Durably renames a partition directory to mark it as deleted or stray, and returns the new
    /// name. `unique` becomes part of that name, so it must differ for each renamed directory.
    pub fn set_aside(
        &self,
        partition: &PartitionDir,
        why: SetAside,
        unique: Uuid,
    ) -> Result<String, LogError> {
        let name = self.rename(partition, why, unique)?;
        self.sync()?;
        Ok(name)
    }

    /// Like [`PartitionDirs::set_aside`] for several partitions, with a single fsync.
    pub fn set_aside_all<'a>(
        &self,
        partitions: impl IntoIterator<Item = (&'a PartitionDir, Uuid)>,
        why: SetAside,
    ) -> Result<Vec<String>, LogError> {
        let names = partitions
            .into_iter()
            .map(|(partition, unique)| self.rename(partition, why, unique))
            .collect::<Result<_, _>>()?;
        self.sync()?;
        Ok(names)
    }

    fn rename(
        &self,
        partition: &PartitionDir,
        why: SetAside,
        unique: Uuid,
    ) -> Result<String, LogError> {
        let hex: String = unique
            .as_bytes()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let suffix = format!("-{}.{hex}{}", partition.partition, why.suffix());
        // Topics' names are ASCII.
        let topic = partition.topic.get(..MAX_NAME_LEN - suffix.len());
        let name = format!("{}{suffix}", topic.unwrap_or(&partition.topic));
        let (from, to) = (self.root.join(partition.name()), self.root.join(&name));
        fs::rename(&from, &to).map_err(self.error("rename", &from))?;
        Ok(name)
    }

    /// Recursively deletes a directory renamed by [`PartitionDirs::set_aside`].
    pub fn remove(&self, name: &str) -> Result<(), LogError> {
        let path = self.root.join(name);
        match with_descriptor(|| fs::remove_dir_all(&path)) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(self.error("remove", &path)(e)),
            _ => self.sync(),
        }
    }

    /// Returns the total and usable space of the file system.
    pub fn space(&self) -> Result<Space, LogError> {
        let found = rustix::fs::statvfs(&self.root);
        let found = found.map_err(|e| self.error("measure", &self.root)(e.into()))?;
        Ok(Space {
            total: found.f_blocks.saturating_mul(found.f_frsize),
            usable: found.f_bavail.saturating_mul(found.f_frsize),
        })
    }

    fn sync(&self) -> Result<(), LogError> {
        let synced = OsDir::open_with(&self.root, self.fsync).and_then(|root| root.sync());
        synced.map_err(self.error("flush", &self.root))
    }

    fn error(&self, action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LogError {
        LogError::io(action, path.to_owned())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "it is a test")]

    use super::*;

    fn dir(topic: &str, partition: i32) -> PartitionDir {
        let partition = PartitionIndex(partition);
        PartitionDir {
            topic: topic.to_owned(),
            partition,
        }
    }

    #[test]
    fn partition_directory_names_match_apache_kafka() {
        for known in [dir("a", 0), dir("a-b.c_d-7", 12)] {
            assert_eq!(PartitionDir::parse(&known.name()), Some(known));
        }
        for other in [
            "a",
            "-1",
            "a-",
            "a-x",
            "a-1.00ff-delete",
            "a-1.00ff-stray",
            "a-+1",
        ] {
            assert_eq!(
                PartitionDir::parse(other),
                None,
                "{other} must not parse as a partition directory name"
            );
        }
    }

    #[test]
    fn partition_listing_removes_directories_marked_for_deletion_and_skips_stray_ones() {
        let root = tempfile::tempdir().unwrap();
        let dirs = PartitionDirs::of(root.path());
        let long = dir(&"t".repeat(249), 3);
        for partition in [dir("a", 0), dir("b", 1), long.clone()] {
            dirs.create(&partition).unwrap();
        }
        fs::write(root.path().join("c-1"), b"a file").unwrap();
        assert_eq!(
            dirs.list().unwrap(),
            [dir("a", 0), dir("b", 1), long.clone()]
        );
        let unique = Uuid::from_bytes([7; 16]);
        let stray = dirs
            .set_aside(&dir("a", 0), SetAside::Stray, unique)
            .unwrap();
        assert_eq!(stray, format!("a-0.{}-stray", "07".repeat(16)));
        let gone = dirs.set_aside(&long, SetAside::Delete, unique).unwrap();
        assert_eq!(gone.len(), MAX_NAME_LEN);
        assert_eq!(dirs.list().unwrap(), [dir("b", 1)]);
        assert!(root.path().join(stray).exists());
        assert!(!root.path().join(gone).exists());
        assert!(dirs.space().unwrap().total > 0);
    }
}
