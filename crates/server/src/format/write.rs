//! Writes the files of a format plan.

use std::io;
use std::path::Path;
use std::sync::Arc;

use klamm_log::{DirLock, Fsync, MetaProperties, OsDir, SnapshotId, Snapshots};

use super::{Beginning, DirectoryKind, FormatError, Plan, PlannedDirectory, checkpoint};

/// The directory of the metadata partition, inside `metadata.log.dir`.
pub(crate) const METADATA_DIR: &str = "__cluster_metadata-0";

impl Plan {
    /// Formats the directories. `timestamp_ms` is the Unix timestamp of the bootstrap records.
    ///
    /// All directories are locked before the first write. On failure, completed directories stay
    /// formatted, and a partly written one still counts as unformatted.
    pub fn carry_out(&self, timestamp_ms: i64) -> Result<(), FormatError> {
        self.write(timestamp_ms, Fsync::Enabled)
    }

    /// Like [`Plan::carry_out`], for an embedded cluster that may skip fsync.
    pub(crate) fn write(&self, timestamp_ms: i64, fsync: Fsync) -> Result<(), FormatError> {
        let new: Vec<&PlannedDirectory> = self
            .directories
            .iter()
            .filter(|dir| !dir.is_formatted)
            .collect();
        let mut open = Vec::new();
        for planned in new {
            let dir = create_all(&planned.path, fsync).map_err(|source| FormatError::Dir {
                path: planned.path.clone(),
                source,
            })?;
            let lock = DirLock::acquire(&planned.path)?;
            if MetaProperties::read(&*dir)?.is_some() {
                return Err(FormatError::Meanwhile(planned.path.clone()));
            }
            open.push((planned, dir, lock));
        }
        for (planned, dir, _lock) in open {
            if let Some(beginning) = &self.beginning
                && planned.kind != DirectoryKind::Data
            {
                beginning.write(&planned.path, timestamp_ms, fsync)?;
            }
            let properties = MetaProperties {
                cluster_id: self.cluster_id.clone(),
                node_id: self.node_id,
                directory_id: planned.id,
            };
            properties.write(&*dir)?;
        }
        Ok(())
    }
}

impl Beginning {
    fn write(&self, path: &Path, timestamp_ms: i64, fsync: Fsync) -> Result<(), FormatError> {
        let path = path.join(METADATA_DIR);
        let dir = OsDir::create_with(&path, fsync);
        let dir = dir.map_err(|source| FormatError::Dir { path, source })?;
        let mut snapshot = Snapshots::open(dir)?.create(SnapshotId::BOOTSTRAP)?;
        let batches = checkpoint::bootstrap(self, timestamp_ms);
        for batch in batches {
            snapshot.append(&batch)?;
        }
        snapshot.finish()?;
        Ok(())
    }
}

/// Creates a directory and its missing ancestors durably.
pub(crate) fn create_all(path: &Path, fsync: Fsync) -> io::Result<Arc<OsDir>> {
    if let Some(above) = path.parent().filter(|above| !above.as_os_str().is_empty())
        && !above.is_dir()
    {
        create_all(above, fsync)?;
    }
    OsDir::create_with(path, fsync)
}
