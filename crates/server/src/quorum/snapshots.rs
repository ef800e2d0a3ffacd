//! Writes metadata snapshots (KIP-630) and applies metadata retention.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread;

use bytes::Bytes;
use klamm_controller::runtime::SnapshotPolicy;
use klamm_log::{LogError, Snapshot, SnapshotId};
use klamm_metadata::{Frozen, MetadataVersion};
use klamm_protocol::records::BuildError;
use klamm_protocol::{EncodeError, Offset};
use klamm_raft::ControlRecord;
use thiserror::Error;
use tokio::sync::mpsc::UnboundedSender;

use super::disk::DiskEvent;
use super::store::{Store, StoreError};
use crate::format::SnapshotBatches;
use crate::settings::MetadataLogSettings;

/// The approximate size of a snapshot batch.
const BATCH_BYTES: usize = 1 << 20;

pub(crate) fn snapshot_policy(settings: &MetadataLogSettings) -> SnapshotPolicy {
    SnapshotPolicy::new(
        settings.max_bytes_between_snapshots,
        settings.max_snapshot_interval,
    )
}

/// Writing a snapshot failed. This is not fatal.
#[derive(Debug, Error)]
pub(crate) enum SnapshotError {
    /// An operation on the snapshot file failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The metadata log could not be flushed, or the retention check could not read the log or its
    /// snapshots.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A record cannot be encoded.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// A batch cannot be built.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// A write to the metadata log failed, which stops the node.
    #[error("the metadata log writer has stopped")]
    WriterStopped,
    /// The thread could not be started.
    #[error("failed to start the snapshot thread: {0}")]
    Thread(std::io::Error),
}

/// A snapshot to write in the background.
#[derive(Debug)]
pub(crate) struct SnapshotJob {
    pub(super) id: SnapshotId,
    pub(super) image: Frozen,
    pub(super) control: Vec<ControlRecord>,
    /// The snapshot's creation time. It is never earlier than the timestamp of the last record.
    pub(super) timestamp_ms: i64,
    /// Signals once the local log contains every record that the snapshot covers. The job must wait
    /// for this signal, because other voters can commit records before this node writes them.
    pub(super) log_written: Receiver<()>,
    pub(super) store: Arc<Store>,
    pub(super) events: UnboundedSender<DiskEvent>,
    pub(super) settings: MetadataLogSettings,
}

impl SnapshotJob {
    /// Starts the job on a new thread. A [`DiskEvent`] reports the result.
    pub(crate) fn start(self) {
        let events = self.events.clone();
        let thread = thread::Builder::new().name("klamm-snapshot".into());
        let spawned = thread.spawn(move || {
            let event = match self.run() {
                Ok(event) => event,
                Err(error) => DiskEvent::SnapshotFailed(error),
            };
            // The node may have stopped.
            let _ = self.events.send(event);
        });
        if let Err(error) = spawned {
            let _ = events.send(DiskEvent::SnapshotFailed(SnapshotError::Thread(error)));
        }
    }

    fn run(&self) -> Result<DiskEvent, SnapshotError> {
        self.log_written
            .recv()
            .map_err(|_| SnapshotError::WriterStopped)?;
        // Recovery assumes that the log before a snapshot was flushed.
        if self.store.log().flushed() < self.id.end {
            self.store.flush()?;
        }
        let snapshot = self.write()?;
        let trim_to = self.store.trim_to(&self.settings, self.timestamp_ms)?;
        Ok(DiskEvent::SnapshotWritten {
            id: self.id,
            len: snapshot.len(),
            trim_to,
        })
    }

    fn write(&self) -> Result<Snapshot, SnapshotError> {
        let mut file = self.store.snapshots().create(self.id)?;
        let time = self.timestamp_ms;
        let (mut batches, begin) = SnapshotBatches::begin(self.id.epoch, &self.control, time, time);
        file.append(&begin)?;
        let version = self.image.features().metadata_version();
        let version = version.unwrap_or(MetadataVersion::MINIMUM);
        let (mut values, mut len) = (Vec::new(), 0);
        for record in self.image.records() {
            let value: Bytes = record.encode(record.version(version))?;
            len += value.len();
            values.push(value);
            if len >= BATCH_BYTES {
                file.append(&batches.records(&values)?)?;
                values.clear();
                len = 0;
            }
        }
        if !values.is_empty() {
            file.append(&batches.records(&values)?)?;
        }
        file.append(&batches.end())?;
        Ok(file.finish()?)
    }
}

impl Store {
    /// Decides how much metadata to delete under the retention size and time limits. Returns the
    /// oldest snapshot to keep, or `None` if nothing should be deleted. Older snapshots and log
    /// records can then be deleted. The latest snapshot and the log after it are always kept.
    fn trim_to(
        &self,
        settings: &MetadataLogSettings,
        now_ms: i64,
    ) -> Result<Option<SnapshotId>, StoreError> {
        let ids = self.snapshots().list()?;
        let mut snapshots = Vec::new();
        for id in ids.into_iter().filter(|id| *id != SnapshotId::BOOTSTRAP) {
            if let Some(snapshot) = self.snapshots().read(id)? {
                let created_ms = self.created_ms(&snapshot)?;
                snapshots.push((id, snapshot.len(), created_ms));
            }
        }
        let snapshot_bytes: u64 = snapshots.iter().map(|(_, len, _)| len).sum();
        let mut kept = self.log().len() + snapshot_bytes;
        let mut trim_to = None;
        let mut log_before = self.log().start();
        let mut previous_len = 0;
        for (id, len, created_ms) in snapshots {
            let is_too_much = settings.max_retention_bytes.is_some_and(|max| kept > max);
            let is_too_old = settings.max_retention.is_some_and(|max| {
                let age = now_ms.saturating_sub(created_ms);
                u128::try_from(age).is_ok_and(|age| age > max.as_millis())
            });
            if !is_too_much && !is_too_old {
                break;
            }
            trim_to = Some(id);
            // Trimming to a snapshot keeps that snapshot and deletes the previous one.
            kept = kept.saturating_sub(self.log_len(log_before, id.end)? + previous_len);
            previous_len = len;
            log_before = id.end;
        }
        Ok(trim_to)
    }

    /// The size in bytes of the log between two offsets, which must be batch boundaries.
    fn log_len(&self, from: Offset, to: Offset) -> Result<u64, StoreError> {
        let log = self.log();
        let mut len = 0;
        let mut begin = from;
        let inner = log.segments().filter(|base| from < *base && *base < to);
        for end in inner.chain([to]) {
            // A read stays within a segment.
            len += log.read(begin, end, usize::MAX)?.len() as u64;
            begin = end;
        }
        Ok(len)
    }
}
