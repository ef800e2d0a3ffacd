//! Writes metadata snapshots (KIP-630).

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread;

use bytes::Bytes;
use klamm_controller::runtime::SnapshotPolicy;
use klamm_log::{LogError, Snapshot, SnapshotId};
use klamm_metadata::{Frozen, MetadataVersion};
use klamm_protocol::EncodeError;
use klamm_protocol::records::BuildError;
use klamm_raft::ControlRecord;
use thiserror::Error;
use tokio::sync::mpsc::UnboundedSender;

use super::disk::DiskEvent;
use super::retention;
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
    /// The metadata log could not be flushed.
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
            let written = self.run();
            // Retention also runs after a failure, which may be for lack of disk space.
            let (trim_to, mut events) =
                retention::check(&self.store, &self.settings, self.timestamp_ms);
            match written {
                Ok(snapshot) => events.push(DiskEvent::SnapshotWritten {
                    id: self.id,
                    len: snapshot.len(),
                    trim_to,
                }),
                Err(error) => {
                    events.extend(trim_to.map(DiskEvent::Expired));
                    events.push(DiskEvent::SnapshotFailed(error));
                }
            }
            for event in events {
                // The node may have stopped.
                let _ = self.events.send(event);
            }
        });
        if let Err(error) = spawned {
            let _ = events.send(DiskEvent::SnapshotFailed(SnapshotError::Thread(error)));
        }
    }

    fn run(&self) -> Result<Snapshot, SnapshotError> {
        self.log_written
            .recv()
            .map_err(|_| SnapshotError::WriterStopped)?;
        // Recovery assumes that the log before a snapshot was flushed.
        if self.store.log().flushed() < self.id.end {
            self.store.flush()?;
        }
        self.write()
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
