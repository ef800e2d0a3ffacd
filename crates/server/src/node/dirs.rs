//! Locks a node's directories and checks that they belong to it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::{Dir, DirLock, Fsync, LogError, MetaProperties, OsDir};
use klamm_protocol::{BrokerId, Uuid};

use super::StartError;
use crate::format::{FormatError, check_no_log};
use crate::os::random_uuid;
use crate::settings::NodeSettings;

/// A directory that is formatted for this node and locked against other processes.
#[derive(Debug)]
pub(crate) struct LockedDir {
    pub(crate) path: PathBuf,
    /// The `directory.id` from the directory's `meta.properties`.
    pub(crate) directory: Uuid,
    pub(crate) meta: MetaProperties,
    /// Applies to the logs in the directory.
    pub(crate) fsync: Fsync,
    _lock: DirLock,
}

impl LockedDir {
    /// Locks a directory and checks its node ID.
    pub(crate) fn open(path: &Path, node_id: BrokerId, fsync: Fsync) -> Result<Self, StartError> {
        Self::open_in_cluster(path, node_id, None, fsync)
    }

    /// Locks a directory and checks its node ID, and its cluster ID if one is given. A directory
    /// formatted before Kafka 3.7 gets its `directory.id` here, once it is known to belong to this
    /// node.
    fn open_in_cluster(
        path: &Path,
        node_id: BrokerId,
        cluster_id: Option<&str>,
        fsync: Fsync,
    ) -> Result<Self, StartError> {
        let path = path.to_owned();
        let dir = open_dir(&path)?;
        let lock = DirLock::acquire(&path)?;
        let mut meta = read_meta(&*dir, node_id, cluster_id)?;
        let directory = match meta.directory_id {
            Some(id) => id,
            None => {
                let id = random_uuid().map_err(|source| StartError::Dir {
                    path: path.clone(),
                    source,
                })?;
                meta.directory_id = Some(id);
                meta.write(&*dir)?;
                tracing::info!(dir = %path.display(), directory = %id, "added directory.id to meta.properties");
                id
            }
        };
        Ok(Self {
            path,
            directory,
            meta,
            fsync,
            _lock: lock,
        })
    }
}

pub(super) fn open_dir(path: &Path) -> Result<Arc<OsDir>, StartError> {
    OsDir::open(path).map_err(|source| match (source.kind(), path.to_owned()) {
        (io::ErrorKind::NotFound, path) => StartError::NotFormatted(path),
        (_, path) => StartError::Dir { path, source },
    })
}

/// Reads `meta.properties`, and checks its node ID, and its cluster ID if one is given.
pub(super) fn read_meta(
    dir: &dyn Dir,
    node_id: BrokerId,
    cluster_id: Option<&str>,
) -> Result<MetaProperties, StartError> {
    let path = dir.path().to_owned();
    let Some(meta) = MetaProperties::read(dir)? else {
        if let Err(FormatError::StrayLog { .. }) = check_no_log(&path) {
            let file = path.join(MetaProperties::FILE_NAME);
            let problem = "the file is missing, but the directory has a metadata log; restore the \
                           file, or follow \"Replacing a disk\" in docs/nodes/quorum-recovery.md";
            let problem = problem.to_owned();
            return Err(LogError::Unreadable { file, problem }.into());
        }
        return Err(StartError::NotFormatted(path));
    };
    if meta.node_id != node_id {
        return Err(StartError::OtherNode {
            path,
            found: meta.node_id,
            node_id,
        });
    }
    if let Some(expected) = cluster_id.filter(|id| *id != meta.cluster_id) {
        return Err(StartError::OtherCluster {
            path,
            found: meta.cluster_id,
            expected: expected.to_owned(),
        });
    }
    Ok(meta)
}

/// The directories of a node.
#[derive(Debug)]
pub(crate) struct LockedDirs {
    /// The directory of the metadata log.
    pub(crate) metadata: Arc<LockedDir>,
    /// Directories that hold only partitions.
    pub(crate) others: Vec<LockedDir>,
    /// The log directories that failed to open with an I/O error. The metadata directory is never
    /// listed here, because its failure stops the node.
    pub(crate) unusable: Vec<PathBuf>,
}

impl LockedDirs {
    /// Locks all directories of a broker or combined node.
    pub(crate) fn open(node: &NodeSettings, fsync: Fsync) -> Result<Self, StartError> {
        let own = &node.metadata_log_dir;
        let metadata = LockedDir::open(own, node.id, fsync)?;
        let cluster_id = Some(metadata.meta.cluster_id.as_str());
        let (mut others, mut unusable) = (Vec::new(), Vec::new());
        for path in node.log_dirs.iter().filter(|dir| *dir != own) {
            let locked = match LockedDir::open_in_cluster(path, node.id, cluster_id, fsync) {
                Err(error) if error.is_io_error() => {
                    tracing::error!(dir = %path.display(), %error,
                        "log directory is offline; repair it and restart the broker");
                    unusable.push(path.clone());
                    continue;
                }
                locked => locked?,
            };
            others.push(locked);
        }
        Ok(Self {
            metadata: Arc::new(metadata),
            others,
            unusable,
        })
    }

    /// The usable directories, starting with the metadata directory.
    pub(crate) fn usable(&self) -> impl Iterator<Item = &LockedDir> {
        std::iter::once(&*self.metadata).chain(&self.others)
    }
}
