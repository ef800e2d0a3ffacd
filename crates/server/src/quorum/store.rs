//! The files of the metadata log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use klamm_log::{
    Cut, Dir, Log, LogError, LogOptions, OpenFiles, OsDir, QuorumState, Recover, Snapshot,
    SnapshotId, Snapshots, Vote,
};
use klamm_metadata::Loader;
use klamm_protocol::records::RecordBatch;
use klamm_protocol::{LeaderEpoch, Offset};
use klamm_raft::{
    ControlError, ControlRecord, ElectionState, KRaftVersion, LogShape, OffsetAndEpoch, Read,
    ReplicaKey, Start, VoterSet,
};
use thiserror::Error;

use super::replay::{self, ReplayError};
use crate::format::METADATA_DIR;

/// The name of the file in which Apache Kafka up to 4.0 stored the bootstrap records.
const OLD_BOOTSTRAP: &str = "bootstrap.checkpoint";
/// The maximum number of metadata log files that are kept open.
const OPEN_FILES: usize = 16;
/// How many bytes a replay reads at once.
const REPLAY_BYTES: usize = 4 << 20;
/// The maximum size of a legacy bootstrap file.
const MAX_BOOTSTRAP_BYTES: usize = 64 << 20;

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
        "{}: the log starts at offset {start}, but no snapshot covers earlier records. Follow \
         \"Replacing a disk\" in docs/quorum.md. Restore a backup only if this node is the only voter",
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
            Self::Io { source, .. } if source.kind() == io::ErrorKind::InvalidInput => "",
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
}

/// The result of [`Store::open`].
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) store: Store,
    pub(crate) start: Start,
    /// The incomplete write that recovery truncated from the end of the log, if any.
    pub(crate) cut: Option<Cut>,
}

/// The result of [`Store::load`].
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) loader: Loader,
    /// How many bytes of the log were read after the snapshot.
    pub(crate) log_bytes: u64,
}

impl Store {
    /// Opens and recovers the files in an existing directory.
    pub(crate) fn open(dir: Arc<dyn Dir>, options: LogOptions) -> Result<Opened, StoreError> {
        let snapshots = Snapshots::open(Arc::clone(&dir))?;
        let ids = snapshots.list()?;
        let latest = ids.last().copied().unwrap_or(SnapshotId::BOOTSTRAP);
        // The log is flushed before a snapshot is written.
        let recover = match latest {
            SnapshotId::BOOTSTRAP => Recover::All,
            SnapshotId { end, .. } => Recover::From(end),
        };
        let files = OpenFiles::new(OPEN_FILES);
        let (mut log, recovery) = Log::open(Arc::clone(&dir), files, options, recover, Offset(0))?;
        let last = Offset(latest.end.0 - 1);
        let is_in_log = log.start() >= latest.end || log.epochs().of(last) == Some(latest.epoch);
        if log.end() < latest.end || !is_in_log {
            // The node crashed while it was installing a fetched snapshot.
            log_truncation(log.end(), latest.end, "replaced by a snapshot");
            log.reset_to(latest.end)?;
        }
        if log.start() > Offset(0) && latest.end < log.start() {
            let path = dir.path().to_owned();
            let start = log.start();
            return Err(StoreError::NoSnapshot { path, start });
        }
        let mut shape = LogShape::new(log.start());
        let entries = log.epochs().entries();
        let ends = entries.iter().skip(1).map(|entry| entry.start);
        for (entry, end) in entries.iter().zip(ends.chain([log.end()])) {
            shape.append(entry.epoch, end);
        }
        let store = Self {
            dir,
            log: RwLock::new(log),
            snapshots,
        };
        // A snapshot before the log start is useless, because the records after it are deleted.
        let start = shape.start();
        for id in ids.into_iter().filter(|id| id.end >= start) {
            if let Some(snapshot) = store.snapshots.read(id)? {
                shape.add_snapshot(offset_and_epoch(id), snapshot.len());
            }
        }
        let election = QuorumState::read(&*store.dir)?.map(election_state);
        let control = store.control(latest)?;
        let start = Start {
            election,
            log: shape,
            control,
            static_voters: VoterSet::default(),
        };
        Ok(Opened {
            store,
            start,
            cut: recovery.cut,
        })
    }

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
        let to_flush = self.log().unflushed()?;
        let flushed = to_flush.flush();
        self.log_mut().note_flushed(flushed)?;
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
        let state = QuorumState {
            leader_id: state.leader,
            leader_epoch: state.epoch,
            voted: state.voted.map(|key| Vote {
                id: key.id,
                directory_id: key.directory,
            }),
            static_voters: (!version.has_dynamic_voters()).then(ids),
        };
        Ok(state.write(&*self.dir)?)
    }

    /// Reads the records of a Fetch or FetchSnapshot response.
    pub(crate) fn read(&self, read: Read) -> Result<Bytes, StoreError> {
        match read {
            Read::Log { from, max_bytes } => {
                let slice = {
                    let log = self.log();
                    log.read(from, log.end(), max_bytes as usize)?
                };
                Ok(slice.bytes()?)
            }
            Read::Snapshot {
                id,
                position,
                max_bytes,
            } => match self.snapshots.read(snapshot_id(id))? {
                Some(snapshot) => Ok(snapshot.bytes(position, max_bytes as usize)?),
                None => Ok(Bytes::new()),
            },
        }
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
        self.visit_snapshot(from, &mut |batch| {
            let control = self.control_of(batch)?;
            found.extend(control.into_iter().map(|(_, record)| (of_snapshot, record)));
            Ok(())
        })?;
        // Release the read lock first: taking it twice deadlocks behind a waiting writer.
        let end = self.log().end();
        self.visit_log(from.end, end, &mut |batch| {
            found.extend(self.control_of(batch)?);
            Ok(())
        })?;
        Ok(found)
    }

    fn control_of(&self, batch: &RecordBatch) -> Result<Vec<(Offset, ControlRecord)>, StoreError> {
        if !batch.header().attributes.is_control() {
            return Ok(Vec::new());
        }
        let path = self.path().to_owned();
        ControlRecord::read(batch).map_err(|source| StoreError::Control { path, source })
    }

    /// Rebuilds the metadata as of offset `up_to`: loads the latest snapshot that ends at or before
    /// that offset, then replays the log from there.
    pub(crate) fn load(&self, up_to: Offset) -> Result<Loaded, StoreError> {
        let ids = self.snapshots.list()?;
        let latest = ids.into_iter().rev().find(|id| id.end <= up_to);
        let mut loader = Loader::default();
        let from = match latest {
            // The first active controller copies the bootstrap snapshot's records into the log.
            None | Some(SnapshotId::BOOTSTRAP) => Offset(0),
            Some(id) => {
                self.visit_snapshot(id, &mut |batch| self.apply(&mut loader, batch))?;
                id.end
            }
        };
        let mut log_bytes = 0;
        self.visit_log(from, up_to, &mut |batch| {
            log_bytes += batch.bytes().len() as u64;
            self.apply(&mut loader, batch)
        })?;
        Ok(Loaded { loader, log_bytes })
    }

    /// Reads a new cluster's initial metadata records, which were written when the storage was
    /// formatted. They come from the bootstrap snapshot or else the legacy `bootstrap.checkpoint`.
    pub(crate) fn bootstrap(&self) -> Result<Vec<klamm_metadata::Record>, StoreError> {
        let mut found = Vec::new();
        let mut take = |batch: &RecordBatch| {
            let records = replay::records(batch).map_err(self.replay_error())?;
            found.extend(records.into_iter().map(|(_, record)| record));
            Ok(())
        };
        self.visit_snapshot(SnapshotId::BOOTSTRAP, &mut take)?;
        if found.is_empty() {
            return self.old_bootstrap();
        }
        Ok(found)
    }

    /// Reads `bootstrap.checkpoint` in the parent directory. A missing file has no records.
    fn old_bootstrap(&self) -> Result<Vec<klamm_metadata::Record>, StoreError> {
        let root = self.path().parent().unwrap_or(self.path());
        let path = root.join(OLD_BOOTSTRAP);
        let io_error = |source| StoreError::Io {
            path: path.clone(),
            source,
        };
        let root = OsDir::open(root).map_err(io_error)?;
        let root: &dyn Dir = &*root;
        let bytes = root.read_small(OLD_BOOTSTRAP, MAX_BOOTSTRAP_BYTES);
        let bytes = Bytes::from(bytes.map_err(io_error)?.unwrap_or_default());
        let replay_error = |source| StoreError::Replay {
            path: path.clone(),
            source,
        };
        let mut found = Vec::new();
        let mut read = 0;
        for batch in replay::batches(bytes.clone()) {
            let batch = batch.map_err(replay_error)?;
            let verified = batch.verify_crc().map_err(|source| ReplayError::Batch {
                offset: batch.header().base_offset,
                source,
            });
            verified.map_err(replay_error)?;
            read += batch.bytes().len();
            let records = replay::records(&batch).map_err(replay_error)?;
            found.extend(records.into_iter().map(|(_, record)| record));
        }
        if read < bytes.len() {
            let text = "the last batch is truncated; format the directory again";
            return Err(io_error(io::Error::new(io::ErrorKind::UnexpectedEof, text)));
        }
        Ok(found)
    }

    pub(super) fn apply(&self, loader: &mut Loader, batch: &RecordBatch) -> Result<(), StoreError> {
        replay::apply(loader, batch).map_err(self.replay_error())
    }

    pub(crate) fn replay_error(&self) -> impl FnOnce(ReplayError) -> StoreError + use<> {
        let path = self.path().to_owned();
        move |source| StoreError::Replay { path, source }
    }

    /// A snapshot's creation time, in milliseconds since the Unix epoch.
    pub(super) fn created_ms(&self, snapshot: &Snapshot) -> Result<i64, StoreError> {
        let first = snapshot.batches(0, 1)?;
        match replay::batches(first).next() {
            Some(batch) => Ok(batch.map_err(self.replay_error())?.header().max_timestamp),
            None => Ok(0),
        }
    }

    fn visit_snapshot(
        &self,
        id: SnapshotId,
        visit: &mut dyn FnMut(&RecordBatch) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let Some(snapshot) = self.snapshots.read(id)? else {
            return Ok(());
        };
        let mut position = 0;
        loop {
            let bytes = snapshot.batches(position, REPLAY_BYTES)?;
            if bytes.is_empty() {
                return Ok(());
            }
            position += bytes.len() as u64;
            for batch in replay::batches(bytes) {
                visit(&batch.map_err(self.replay_error())?)?;
            }
        }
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

fn election_state(state: QuorumState) -> ElectionState {
    ElectionState {
        epoch: LeaderEpoch(state.leader_epoch.0),
        leader: state.leader_id,
        voted: state.voted.map(|vote| ReplicaKey {
            id: vote.id,
            directory: vote.directory_id,
        }),
    }
}

pub(super) fn snapshot_id(OffsetAndEpoch { epoch, offset }: OffsetAndEpoch) -> SnapshotId {
    SnapshotId { end: offset, epoch }
}

pub(super) fn offset_and_epoch(SnapshotId { end, epoch }: SnapshotId) -> OffsetAndEpoch {
    OffsetAndEpoch { epoch, offset: end }
}

/// Logs a warning that the metadata log is being truncated or reset. `from` and `to` are the old
/// and new log end offsets.
pub(super) fn log_truncation(from: Offset, to: Offset, reason: &str) {
    let partition = METADATA_DIR;
    tracing::warn!(%partition, %from, %to, reason, "truncating the metadata log");
}
