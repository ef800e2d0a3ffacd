//! Reads the records of Fetch and FetchSnapshot responses from the metadata log's files.
//!
//! After a large write, every broker can be megabytes behind, and some may not read their
//! responses at all. A large range is therefore read in chunks while it is sent. `sendfile` is not
//! used, because a stalled disk would block the threads that serve the other connections.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use klamm_log::{LogError, Slice, Snapshot};
use klamm_raft::Read;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;

use crate::quorum::{Records, Store, StoreError, snapshot_id};
use crate::rpc::{CHUNK_BYTES, ChunkFuture, FileRegion};

/// The records of a response that is ready to be sent.
#[derive(Debug)]
pub(super) enum Payload {
    Memory(Bytes),
    File(Box<dyn FileRegion>),
}

#[derive(Clone, Debug)]
enum FileRange {
    Log(Slice),
    Snapshot {
        snapshot: Snapshot,
        position: u64,
        len: usize,
    },
}

#[derive(Debug)]
struct Region {
    range: FileRange,
    /// Accounts for the file, which stays open until the response is sent.
    _permit: OwnedSemaphorePermit,
}

impl Payload {
    /// Prepares `records` for sending. Without one of the `permits` to keep a file open, they are
    /// limited to one chunk or batch.
    ///
    /// This can fail, for example if the records were deleted. The result is then empty, and the
    /// follower retries.
    pub(super) async fn open(records: Records, permits: &Arc<Semaphore>) -> Self {
        let (store, read) = match records {
            Records::Memory(records) => return Self::Memory(records),
            Records::Files(store, read) => (store, read),
        };
        let permit = Arc::clone(permits).try_acquire_owned().ok();
        let open = move || {
            open(&store, read, permit).unwrap_or_else(|error| {
                tracing::warn!(%error, "failed to read records for a follower");
                Self::Memory(Bytes::new())
            })
        };
        let opened = spawn_blocking(open).await;
        opened.unwrap_or(Self::Memory(Bytes::new()))
    }
}

fn open(
    store: &Store,
    read: Read,
    permit: Option<OwnedSemaphorePermit>,
) -> Result<Payload, StoreError> {
    let limit = |max_bytes: u32| match permit {
        Some(_) => max_bytes as usize,
        None => CHUNK_BYTES.min(max_bytes as usize),
    };
    let range = match read {
        Read::Log { from, max_bytes } => {
            let log = store.log();
            FileRange::Log(log.read(from, log.end(), limit(max_bytes))?)
        }
        Read::Snapshot {
            id,
            position,
            max_bytes,
        } => {
            let Some(snapshot) = store.snapshots().read(snapshot_id(id))? else {
                return Ok(Payload::Memory(Bytes::new()));
            };
            let left = usize::try_from(snapshot.len().saturating_sub(position));
            FileRange::Snapshot {
                snapshot,
                position,
                len: limit(max_bytes).min(left.unwrap_or(usize::MAX)),
            }
        }
    };
    Ok(match permit.filter(|_| range.len() > CHUNK_BYTES) {
        Some(_permit) => Payload::File(Box::new(Region { range, _permit })),
        None => Payload::Memory(range.read(0, range.len())?),
    })
}

impl FileRange {
    fn len(&self) -> usize {
        match self {
            Self::Log(slice) => slice.len(),
            Self::Snapshot { len, .. } => *len,
        }
    }

    fn read(&self, from: usize, max: usize) -> Result<Bytes, LogError> {
        match self {
            Self::Log(slice) => slice.read(from, max),
            Self::Snapshot {
                snapshot,
                position,
                len,
            } => snapshot.bytes(position + from as u64, max.min(len.saturating_sub(from))),
        }
    }
}

impl FileRegion for Region {
    fn len(&self) -> usize {
        self.range.len()
    }

    fn read(&self, from: usize, max: usize) -> ChunkFuture {
        let range = self.range.clone();
        let chunk = spawn_blocking(move || range.read(from, max));
        Box::pin(async { chunk.await?.map_err(io::Error::other) })
    }
}

#[cfg(test)]
mod tests;
