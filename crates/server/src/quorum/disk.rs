//! The thread that appends to, flushes and trims the metadata log.

use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender, TryRecvError, channel, sync_channel};
use std::thread::{self, JoinHandle};

use klamm_log::SnapshotId;
use klamm_raft::{Append, AppendId};
use tokio::sync::mpsc::UnboundedSender;

use super::snapshots::SnapshotError;
use super::store::{Defect, Store, StoreError};
use crate::format::METADATA_DIR;

/// The completion of background disk work.
#[derive(Debug)]
pub(crate) enum DiskEvent {
    /// This append and all earlier ones have reached the configured [`Durability`].
    Flushed(AppendId),
    /// Snapshot `id`, of `len` bytes, is now durable. If `trim_to` names a snapshot, the log
    /// records and snapshots older than that snapshot can be deleted.
    SnapshotWritten {
        id: SnapshotId,
        len: u64,
        trim_to: Option<SnapshotId>,
    },
    /// Writing a snapshot failed.
    SnapshotFailed(SnapshotError),
    /// A snapshot on this node's disk is invalid.
    SnapshotDamaged(SnapshotId, Defect),
    /// No snapshot was written, but the log records and snapshots older than this one can be
    /// deleted.
    Expired(SnapshotId),
    /// The retention check could not read a file.
    RetentionFailed(StoreError),
    /// A write failed, so the contents of the log are unknown. [`Disk::failure`] returns the cause.
    Failed,
}

impl DiskEvent {
    pub(crate) fn finishes_snapshot(&self) -> bool {
        matches!(self, Self::SnapshotWritten { .. } | Self::SnapshotFailed(_))
    }

    /// Whether the event is an error that the node survives.
    pub(crate) fn is_metadata_error(&self) -> bool {
        matches!(
            self,
            Self::SnapshotFailed(_) | Self::SnapshotDamaged(..) | Self::RetentionFailed(_)
        )
    }
}

/// When an append is reported as durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// An append is reported as durable only after fsync. Voters need this, because their logs
    /// count towards the high watermark.
    Flushed,
    /// An append is reported as durable after the write, without fsync. This is safe for an
    /// observer, whose log does not count towards the high watermark. After a power failure the
    /// observer fetches the lost records again, as in Apache Kafka.
    Written,
}

enum Job {
    Append(Append, i64),
    /// Delete the log prefix that this snapshot covers, and all older snapshots.
    Trim(SnapshotId),
    /// Reply on the channel once all earlier appends have reached the configured durability.
    Barrier(SyncSender<()>),
}

/// A handle to the thread that writes the metadata log. Appends that arrive during an fsync are
/// flushed together by the next fsync.
#[derive(Debug)]
pub(crate) struct Disk {
    jobs: Option<Sender<Job>>,
    thread: RefCell<Option<JoinHandle<Result<(), StoreError>>>>,
    path: PathBuf,
}

impl Disk {
    pub(crate) fn start(
        store: Arc<Store>,
        durability: Durability,
        events: UnboundedSender<DiskEvent>,
    ) -> io::Result<Self> {
        let (jobs, queue) = channel();
        let path = store.path().to_owned();
        let run = move || {
            write(&store, durability, &queue, &events).inspect_err(|_| {
                // The node may have stopped already.
                let _ = events.send(DiskEvent::Failed);
            })
        };
        let thread = thread::Builder::new().name("klamm-disk".into());
        Ok(Self {
            jobs: Some(jobs),
            thread: RefCell::new(Some(thread.spawn(run)?)),
            path,
        })
    }

    pub(crate) fn append(&self, append: Append, now_ms: i64) {
        self.send(Job::Append(append, now_ms));
    }

    pub(crate) fn trim(&self, id: SnapshotId) {
        self.send(Job::Trim(id));
    }

    /// Blocks until all earlier appends are written and, with `Durability::Flushed`, fsynced.
    pub(crate) fn barrier(&self) -> Result<(), StoreError> {
        self.start_barrier().recv().map_err(|_| self.failure())
    }

    /// Returns a channel that signals once all earlier appends have reached the configured
    /// durability. Unlike [`Disk::barrier`], this does not block, so another thread can do the
    /// waiting.
    pub(super) fn start_barrier(&self) -> Receiver<()> {
        let (done, is_done) = sync_channel(1);
        self.send(Job::Barrier(done));
        is_done
    }

    /// The error that stopped the writer thread. Must be called only after a failure.
    pub(crate) fn failure(&self) -> StoreError {
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(Err(error))) => error,
            _ => StoreError::Io {
                path: self.path.clone(),
                source: io::Error::other("the metadata log writer has stopped"),
            },
        }
    }

    /// Queues a job for the writer thread. After a write failure the job is dropped, since
    /// [`DiskEvent::Failed`] stops the node.
    fn send(&self, job: Job) {
        if let Some(jobs) = &self.jobs {
            let _ = jobs.send(job);
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn write(
    store: &Store,
    durability: Durability,
    queue: &Receiver<Job>,
    events: &UnboundedSender<DiskEvent>,
) -> Result<(), StoreError> {
    let mut unflushed = None;
    loop {
        let next = match unflushed {
            None => queue.recv().map_err(|_| TryRecvError::Disconnected),
            Some(_) => queue.try_recv(),
        };
        match next {
            Ok(Job::Append(append, now_ms)) => {
                store.log_mut().append(append.batches, now_ms)?;
                match durability {
                    Durability::Flushed => unflushed = Some(append.id),
                    Durability::Written => {
                        let _ = events.send(DiskEvent::Flushed(append.id));
                    }
                }
            }
            Ok(Job::Trim(id)) => trim(store, id)?,
            Ok(Job::Barrier(done)) => {
                flush(store, &mut unflushed, events)?;
                let _ = done.send(());
            }
            Err(TryRecvError::Empty) => flush(store, &mut unflushed, events)?,
            Err(TryRecvError::Disconnected) => {
                flush(store, &mut unflushed, events)?;
                return Ok(());
            }
        }
    }
}

/// Flushes the log and reports the last durable append.
fn flush(
    store: &Store,
    unflushed: &mut Option<AppendId>,
    events: &UnboundedSender<DiskEvent>,
) -> Result<(), StoreError> {
    let Some(id) = unflushed.take() else {
        return Ok(());
    };
    store.flush()?;
    let _ = events.send(DiskEvent::Flushed(id));
    Ok(())
}

fn trim(store: &Store, id: SnapshotId) -> Result<(), StoreError> {
    let from = store.log().start().0;
    store.delete_before(id.end)?;
    let to = store.log().start().0;
    if from < to {
        let (partition, reason) = (METADATA_DIR, "metadata retention");
        tracing::info!(%partition, from, to, reason, "trimmed the metadata log");
    }
    for older in store.snapshots().list()? {
        // The bootstrap snapshot stays: it is what the directory was formatted with.
        if older < id && older != SnapshotId::BOOTSTRAP {
            store.snapshots().remove(older)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
