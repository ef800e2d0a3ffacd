//! Implements the storage traits of Raft and of the controller runtime.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use klamm_controller::runtime::{MetadataStorage, Snapshot};
use klamm_log::{LogError, SnapshotId, SnapshotWriter};
use klamm_metadata::{Loader, Record};
use klamm_protocol::records::RecordBatch;
use klamm_protocol::{BrokerId, Offset};
use klamm_raft::{
    Append, ControlRecords, ElectionState, KRaftVersion, Now, OffsetAndEpoch, Read, SnapshotPart,
    Storage, VoterSet,
};
use tokio::sync::mpsc::UnboundedSender;

use super::disk::{Disk, DiskEvent, Durability};
use super::snapshots::SnapshotJob;
use super::store::{Defect, Store, StoreError, snapshot_id, validate};
use super::tail::Tail;
use super::{Records, replay};
use crate::settings::MetadataLogSettings;

/// How many bytes a replay reads at once from the in-memory cache of the metadata log.
const VISIT_BYTES: usize = 1 << 20;

/// The metadata log's files, its writer thread and its in-memory tail.
#[derive(Debug)]
pub(crate) struct LogStorage {
    pub(super) store: Arc<Store>,
    pub(super) disk: Disk,
    pub(super) tail: Tail,
    /// The snapshot that is being fetched from the leader.
    download: Option<SnapshotWriter>,
    /// The thread that validates a snapshot that another node is fetching.
    validation: Option<JoinHandle<()>>,
    events: UnboundedSender<DiskEvent>,
    /// The latest timestamp of the records that the controller has replayed, or 0.
    pub(crate) replayed_ms: i64,
}

impl LogStorage {
    pub(super) fn start(
        store: Arc<Store>,
        durability: Durability,
        events: UnboundedSender<DiskEvent>,
    ) -> io::Result<Self> {
        Ok(Self {
            disk: Disk::start(Arc::clone(&store), durability, events.clone())?,
            store,
            tail: Tail::default(),
            download: None,
            validation: None,
            events,
            replayed_ms: 0,
        })
    }

    /// Finds the records for a Fetch or FetchSnapshot response. Cached records are returned
    /// directly. Otherwise the result describes a file read that the caller must perform.
    pub(super) fn locate(&mut self, read: Read) -> Records {
        if let Read::Log { from, max_bytes } = read
            && let Some(records) = self.tail.read(from, max_bytes as usize)
        {
            return Records::Memory(records);
        }
        if let Read::Snapshot {
            id, position: 0, ..
        } = read
        {
            self.start_validation(snapshot_id(id));
        }
        Records::Files(Arc::clone(&self.store), read)
    }

    /// Validates a snapshot in the background, because FetchSnapshot serves unchecked bytes and a
    /// follower cannot report that they are invalid.
    fn start_validation(&mut self, id: SnapshotId) {
        if self
            .validation
            .as_ref()
            .is_some_and(|thread| !thread.is_finished())
        {
            return;
        }
        let (store, events) = (Arc::clone(&self.store), self.events.clone());
        let run = move || {
            let snapshot = store.snapshots().read(id).map_err(StoreError::from);
            let defect = match snapshot {
                Ok(Some(snapshot)) => validate(&snapshot).err(),
                // Retention may have deleted it.
                Ok(None) => (store.log().start() <= id.end).then_some(Defect::Missing),
                Err(error) => Some(error.into()),
            };
            if let Some(defect) = defect {
                // The node may have stopped.
                let _ = events.send(DiskEvent::SnapshotDamaged(id, defect));
            }
        };
        // If the thread cannot start, the follower's next attempt triggers another validation.
        let thread = thread::Builder::new().name("klamm-validate".into());
        self.validation = thread.spawn(run).ok();
    }

    /// Visits the batches between two offsets, including those that are not written yet.
    pub(crate) fn visit(
        &self,
        from: Offset,
        up_to: Offset,
        visit: &mut dyn FnMut(&RecordBatch) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut next = from;
        while next < up_to {
            let Some(records) = self.tail.read(next, VISIT_BYTES) else {
                // The end of the range may still be in the writer's queue.
                self.disk.barrier()?;
                return self.store.visit_log(next, up_to, visit);
            };
            for batch in replay::batches(records) {
                let batch = batch.map_err(self.store.replay_error())?;
                next = Offset(batch.header().last_offset().0 + 1);
                if next > up_to {
                    return Ok(());
                }
                visit(&batch)?;
            }
        }
        Ok(())
    }

    /// Writes a snapshot of committed metadata in the background. A [`DiskEvent`] reports the
    /// result.
    pub(crate) fn start_snapshot(
        &self,
        snapshot: Snapshot,
        settings: &MetadataLogSettings,
        timestamp_ms: i64,
    ) {
        let job = SnapshotJob {
            id: snapshot_id(snapshot.id),
            image: snapshot.image,
            control: snapshot.control,
            timestamp_ms,
            log_written: self.disk.start_barrier(),
            store: Arc::clone(&self.store),
            events: self.events.clone(),
            settings: settings.clone(),
        };
        job.start();
    }
}

impl Storage for LogStorage {
    type Error = StoreError;

    fn persist(
        &mut self,
        state: ElectionState,
        version: KRaftVersion,
        voters: &VoterSet,
    ) -> Result<(), StoreError> {
        self.disk.barrier()?;
        self.store.persist(state, version, voters)
    }

    fn append(&mut self, append: Append, now: Now) -> Result<(), StoreError> {
        self.tail.push(append.clone());
        self.disk.append(append, now.timestamp_ms);
        Ok(())
    }

    fn truncate(&mut self, end: Offset) -> Result<(), StoreError> {
        self.disk.barrier()?;
        self.tail.clear();
        self.store.truncate(end)
    }

    fn write_snapshot(&mut self, part: &SnapshotPart) -> Result<(), StoreError> {
        if part.position == 0 {
            // Drop the incomplete file first: the new one may have the same name.
            self.download = None;
            self.download = Some(self.store.snapshots().create(snapshot_id(part.id))?);
        }
        let writer = self
            .download
            .as_mut()
            .expect("a snapshot download starts with the chunk at position 0");
        assert_eq!(
            writer.len(),
            part.position,
            "snapshot chunks must arrive in order"
        );
        Ok(writer.append(&part.bytes)?)
    }

    fn validate_snapshot(&mut self, leader: Option<BrokerId>) -> Result<bool, StoreError> {
        let snapshot = self.download.as_ref().map(SnapshotWriter::written);
        let snapshot = snapshot.expect("a snapshot is downloaded before it is validated");
        match validate(&snapshot) {
            Ok(()) => Ok(true),
            Err(Defect::Unreadable(error @ StoreError::Log(LogError::Io { .. }))) => Err(error),
            Err(defect) => {
                tracing::warn!(
                    leader = leader.unwrap_or(BrokerId::NONE).0,
                    snapshot = snapshot.id().file_name(),
                    %defect,
                    "discarding an invalid snapshot from the metadata quorum leader; if this \
                     persists, check the leader's disk and stop the leader"
                );
                self.download = None;
                Ok(false)
            }
        }
    }

    fn install_snapshot(
        &mut self,
        id: OffsetAndEpoch,
    ) -> Result<(u64, ControlRecords), StoreError> {
        self.disk.barrier()?;
        let writer = self
            .download
            .take()
            .expect("a snapshot is downloaded before it is installed");
        self.tail.clear();
        let bytes = self.store.install(writer)?;
        let control = self.store.control(snapshot_id(id))?;
        let (end, epoch) = (id.offset.0, id.epoch.0);
        tracing::info!(end, epoch, bytes, "fetched metadata snapshot");
        self.disk.trim(snapshot_id(id));
        Ok((bytes, control))
    }
}

impl MetadataStorage for LogStorage {
    fn load_snapshot(&mut self, id: OffsetAndEpoch) -> Result<Loader, StoreError> {
        self.store.load_snapshot(snapshot_id(id))
    }

    fn replay(&mut self, range: Range<Offset>, loader: &mut Loader) -> Result<u64, StoreError> {
        let (mut bytes, mut replayed_ms) = (0, self.replayed_ms);
        self.visit(range.start, range.end, &mut |batch| {
            bytes += batch.bytes().len() as u64;
            replayed_ms = replayed_ms.max(batch.header().max_timestamp);
            self.store.apply(loader, batch)
        })?;
        self.replayed_ms = replayed_ms;
        Ok(bytes)
    }

    fn bootstrap_records(&mut self) -> Result<Vec<Record>, StoreError> {
        self.store.bootstrap()
    }
}
