//! The files of the metadata log.

mod recovery;
mod snapshot_file;
#[cfg(test)]
mod tests;
mod voter_checkpoint;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Instant;

use klamm_log::{Dir, Log, LogError, QuorumState, SnapshotId, SnapshotWriter, Snapshots, Vote};
use klamm_metadata::{ApplyError, Features, Loader, Record, SnapshotLoader};
use klamm_protocol::Offset;
use klamm_protocol::records::RecordBatch;
use klamm_raft::{
    ControlError, ControlRecord, ElectionState, KRaftVersion, OffsetAndEpoch, VoterSet,
};
use thiserror::Error;

use super::replay::{self, ReplayError};
use crate::format::METADATA_DIR;
use crate::metrics::DiskMetrics;
use voter_checkpoint::VoterCheckpoint;

pub(crate) use recovery::Opened;
pub(crate) use snapshot_file::Defect;
pub(super) use snapshot_file::validate;

/// The name of the file in which Apache Kafka up to 4.0 stored the bootstrap records.
const OLD_BOOTSTRAP: &str = "bootstrap.checkpoint";
/// How many bytes a replay reads at once.
const REPLAY_BYTES: usize = 4 << 20;
/// The next step for a node whose files have lost state.
const ADVICE: &str = "Follow \"Replacing a disk\" in docs/nodes/quorum-recovery.md, or \
    \"Backups\" if this node is the only voter";

/// The files of the metadata log cannot be used.
#[derive(Debug, Error)]
pub enum StoreError {
    /// A file cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// An I/O operation failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A record cannot be replayed.
    #[error("{}: {source}", path.display())]
    Replay {
        /// The file or log directory that contains the record.
        path: PathBuf,
        /// Why the record could not be replayed.
        source: ReplayError,
    },
    /// A control record cannot be read.
    #[error("{}: {source}", path.display())]
    Control {
        /// The file or log directory that contains the control record.
        path: PathBuf,
        /// Why the control record could not be read.
        source: ControlError,
    },
    /// The start of the log was deleted, and no snapshot covers it.
    #[error(
        "{}: the log starts at offset {start}, but no snapshot covers earlier records: a \
         *.checkpoint file or an earlier *.log file is missing. {ADVICE}",
        path.display()
    )]
    NoSnapshot {
        /// The directory of the log.
        path: PathBuf,
        /// The log start offset.
        start: Offset,
    },
}

impl StoreError {
    /// The recovery advice to append to an I/O error's message; empty for other errors.
    pub(crate) fn next_step(&self) -> &'static str {
        match self {
            Self::Io { .. } | Self::Log(LogError::Io { .. }) => {
                "; free disk space or repair the disk, then restart the node"
            }
            _ => "",
        }
    }
}

/// The metadata log, its snapshots and `quorum-state`.
#[derive(Debug)]
pub(crate) struct Store {
    dir: Arc<dyn Dir>,
    log: RwLock<Log>,
    snapshots: Snapshots,
    /// Whether the files are a controller's, and not a broker's copy of the log.
    is_controller: bool,
    /// Its flushed offset changes only while the log's write lock is held.
    checkpoint: VoterCheckpoint,
    pub(crate) metrics: DiskMetrics,
}

/// The result of [`Store::load`].
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) loader: Loader,
    /// How many bytes of the log were read after the snapshot.
    pub(crate) log_bytes: u64,
}

impl Store {
    /// The log's directory.
    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    pub(crate) fn log(&self) -> RwLockReadGuard<'_, Log> {
        self.log.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn log_mut(&self) -> RwLockWriteGuard<'_, Log> {
        self.log.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Flushes the log. The lock is not held during the fsync, so reads continue.
    pub(super) fn flush(&self) -> Result<(), StoreError> {
        let started = Instant::now();
        let to_flush = self.log().unflushed()?;
        let flushed = to_flush.flush();
        let mut log = self.log_mut();
        let flushed = log.note_flushed(flushed)?;
        self.checkpoint.set_flushed(flushed)?;
        self.metrics.record_flush(started, log.len());
        Ok(())
    }

    /// Removes the records at or after `end`.
    pub(super) fn truncate(&self, end: Offset) -> Result<(), StoreError> {
        let mut log = self.log_mut();
        log_truncation(log.end(), end, "diverged from the leader");
        self.checkpoint.lower_flushed(end)?;
        log.truncate_to(end)?;
        Ok(())
    }

    /// Replaces the log with a fetched snapshot, and returns the snapshot's size.
    pub(super) fn install(&self, download: SnapshotWriter) -> Result<u64, StoreError> {
        let end = download.written().id().end;
        let mut log = self.log_mut();
        // Recovery assumes that the log before a snapshot was flushed.
        log.flush()?;
        self.checkpoint.lower_flushed(end)?;
        let len = download.finish()?.len();
        log_truncation(log.end(), end, "replaced by a snapshot");
        log.reset_to(end)?;
        Ok(len)
    }

    /// Deletes the records before `offset`, which a snapshot must cover.
    pub(super) fn delete_before(&self, offset: Offset) -> Result<(), StoreError> {
        let mut log = self.log_mut();
        if log.start() < offset && offset == log.end() {
            // This also clears the leader epochs, which recovery could take for lost records.
            log.reset_to(offset)?;
        } else {
            log.delete_before(offset)?;
        }
        Ok(())
    }

    /// Writes `quorum-state`. It is durable when this returns.
    pub(crate) fn persist(
        &self,
        state: ElectionState,
        version: KRaftVersion,
        voters: &VoterSet,
    ) -> Result<(), StoreError> {
        let ids = || voters.iter().map(|voter| voter.key.id).collect();
        let stored = QuorumState {
            leader_id: state.leader,
            leader_epoch: state.epoch,
            voted: state.voted.map(|key| Vote {
                id: key.id,
                directory_id: key.directory,
            }),
            static_voters: (!version.has_dynamic_voters()).then(ids),
        };
        stored.write(&*self.dir)?;
        Ok(self.checkpoint.set_election(state)?)
    }

    /// Reads the Raft control records in snapshot `from` and in the log after that snapshot.
    /// Returns each record with its log offset. Records from the snapshot all get the last offset
    /// that the snapshot covers.
    pub(super) fn control(
        &self,
        from: SnapshotId,
    ) -> Result<Vec<(Offset, ControlRecord)>, StoreError> {
        let mut found = Vec::new();
        let of_snapshot = Offset(from.end.0 - 1);
        self.visit_snapshot(from, |batch, path| {
            let control = control_of(batch, path)?;
            found.extend(control.into_iter().map(|(_, record)| (of_snapshot, record)));
            Ok(())
        })?;
        // Release the read lock first: taking it twice deadlocks behind a waiting writer.
        let end = self.log().end();
        self.visit_log(from.end, end, &mut |batch| {
            found.extend(control_of(batch, self.path())?);
            Ok(())
        })?;
        Ok(found)
    }

    /// Rebuilds the metadata as of offset `up_to`: loads the latest snapshot that ends at or before
    /// that offset, then replays the log from there.
    pub(crate) fn load(&self, up_to: Offset) -> Result<Loaded, StoreError> {
        let ids = self.snapshots.list()?;
        let latest = ids.into_iter().rev().find(|id| id.end <= up_to);
        let (mut loader, from) = match latest {
            // The first active controller copies the bootstrap snapshot's records into the log.
            None | Some(SnapshotId::BOOTSTRAP) => (Loader::default(), Offset(0)),
            Some(id) => (self.load_snapshot(id)?, id.end),
        };
        let mut log_bytes = 0;
        self.visit_log(from, up_to, &mut |batch| {
            log_bytes += batch.bytes().len() as u64;
            self.apply(&mut loader, batch)
        })?;
        Ok(Loaded { loader, log_bytes })
    }

    /// Builds the metadata image from a snapshot.
    pub(super) fn load_snapshot(&self, id: SnapshotId) -> Result<Loader, StoreError> {
        let mut loader = SnapshotLoader::default();
        self.visit_snapshot(id, |batch, path| {
            self.visit_records(batch, path, |record| loader.apply(record))
        })?;
        let image = loader.finish().map_err(|source| StoreError::Replay {
            path: self.dir.file(&id.file_name()),
            source: ReplayError::Apply {
                offset: id.end,
                source,
            },
        })?;
        Ok(Loader::new(image))
    }

    /// Reads a new cluster's initial metadata records, which were written when the storage was
    /// formatted. They come from the bootstrap snapshot or else the legacy `bootstrap.checkpoint`.
    pub(crate) fn bootstrap(&self) -> Result<Vec<Record>, StoreError> {
        let mut found = Vec::new();
        let take = |found: &mut Vec<Record>, batch: &RecordBatch, path: &Path| {
            self.visit_records(batch, path, |record| {
                found.push(record);
                Ok(())
            })
        };
        self.visit_snapshot(SnapshotId::BOOTSTRAP, |batch, path| {
            take(&mut found, batch, path)
        })?;
        if found.is_empty() {
            let root = self.path().parent().unwrap_or(self.path());
            for batch in snapshot_file::read_old_bootstrap(root)? {
                take(&mut found, &batch, &root.join(OLD_BOOTSTRAP))?;
            }
        }
        Ok(found)
    }

    /// Applies the records of a log batch.
    pub(super) fn apply(&self, loader: &mut Loader, batch: &RecordBatch) -> Result<(), StoreError> {
        self.visit_records(batch, self.path(), |record| loader.apply(record))
    }

    /// Visits the metadata records of a batch that was read from `path`.
    ///
    /// As in Apache Kafka, an unsupported feature level stops only a controller. A broker that
    /// lacks a finalized level cannot register.
    fn visit_records(
        &self,
        batch: &RecordBatch,
        path: &Path,
        mut apply: impl FnMut(Record) -> Result<(), ApplyError>,
    ) -> Result<(), StoreError> {
        for (offset, record) in replay::records(batch).map_err(replay_error(path))? {
            let supported = match &record {
                Record::FeatureLevel(level) if self.is_controller => {
                    Features::check_supported(level)
                }
                _ => Ok(()),
            };
            let applied = supported.and_then(|()| apply(record));
            applied.map_err(|source| replay_error(path)(ReplayError::Apply { offset, source }))?;
        }
        Ok(())
    }

    /// Visits the batches of a snapshot, which must be valid. Only the bootstrap snapshot is
    /// optional.
    fn visit_snapshot(
        &self,
        id: SnapshotId,
        mut visit: impl FnMut(&RecordBatch, &Path) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let path = self.dir.file(&id.file_name());
        let visited = match self.snapshots.read(id)? {
            Some(snapshot) => snapshot_file::visit(&snapshot, |batch| visit(batch, &path)),
            None if id == SnapshotId::BOOTSTRAP => Ok(()),
            None => Err(Defect::Missing),
        };
        visited.map_err(|defect| defect.into_error(path))
    }

    pub(crate) fn replay_error(&self) -> impl FnOnce(ReplayError) -> StoreError {
        replay_error(self.path())
    }

    /// Visits the batches between two offsets.
    pub(crate) fn visit_log(
        &self,
        from: Offset,
        up_to: Offset,
        visit: &mut dyn FnMut(&RecordBatch) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut next = from;
        while next < up_to {
            let slice = self.log().read(next, up_to, REPLAY_BYTES)?;
            let before = next;
            for batch in replay::batches(slice.bytes()?) {
                let batch = batch.map_err(self.replay_error())?;
                next = Offset(batch.header().last_offset().0 + 1);
                visit(&batch)?;
            }
            if next == before {
                break;
            }
        }
        Ok(())
    }
}

fn control_of(
    batch: &RecordBatch,
    path: &Path,
) -> Result<Vec<(Offset, ControlRecord)>, StoreError> {
    if !batch.header().attributes.is_control() {
        return Ok(Vec::new());
    }
    let path = path.to_owned();
    ControlRecord::read(batch).map_err(|source| StoreError::Control { path, source })
}

fn replay_error(path: &Path) -> impl FnOnce(ReplayError) -> StoreError {
    move |source| StoreError::Replay {
        path: path.to_owned(),
        source,
    }
}

/// The error for a file that has lost state.
fn damaged(file: PathBuf, problem: impl std::fmt::Display) -> StoreError {
    let problem = format!("{problem}. {ADVICE}");
    LogError::Unreadable { file, problem }.into()
}

pub(crate) fn snapshot_id(OffsetAndEpoch { epoch, offset }: OffsetAndEpoch) -> SnapshotId {
    SnapshotId { end: offset, epoch }
}

pub(super) fn offset_and_epoch(SnapshotId { end, epoch }: SnapshotId) -> OffsetAndEpoch {
    OffsetAndEpoch { epoch, offset: end }
}

/// Logs a warning that the metadata log is being truncated or reset. `from` and `to` are the old
/// and new log end offsets.
fn log_truncation(from: Offset, to: Offset, reason: &str) {
    let partition = METADATA_DIR;
    tracing::warn!(%partition, %from, %to, reason, "truncating the metadata log");
}
