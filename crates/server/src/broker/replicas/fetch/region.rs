//! Zero-copy transfer of records from segment files to sockets.
//!
//! Records are copied instead if the range is small, no permit is free, or the platform or file
//! system lacks `sendfile`. Neither path verifies checksums.
//!
//! The broker checks for log truncation before and after each `sendfile`. If part of the range
//! being sent was truncated, the broker closes the connection. This keeps a response from mixing
//! bytes from before and after the truncation. Pages already queued in the kernel can still change.
//! The reader detects such a torn batch by its checksum.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use klamm_log::{LogError, Slice};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::super::Shared;
use super::super::hosted::HostedReplica;
use crate::os::Descriptors;
use crate::rpc::{ChunkFuture, FileRegion};

/// The smallest file range that is sent by zero-copy. For a smaller range, copying is cheaper than
/// the extra system calls.
pub(in crate::broker::replicas) const MIN_REGION_BYTES: usize = 32 * 1024;

/// The divisor that limits a single Fetch response's share of the zero-copy budget. The budget is a
/// number of open file ranges, and the limit keeps one stalled client from holding them all. A
/// connection sends only one response with records at a time, so the limit also applies per
/// connection.
const RESPONSE_SHARE: usize = 8;

/// The budget for zero-copy transfers. It limits the total number of segment file ranges
/// ("regions") in unsent Fetch responses.
#[derive(Debug)]
pub(in crate::broker::replicas) struct RegionBudget {
    /// One permit per file range in a pending response. Each range keeps its file open until it is
    /// sent, even after the segment is deleted.
    permits: Arc<Semaphore>,
    max: usize,
    /// Bytes sent by zero-copy.
    sent: AtomicU64,
}

impl RegionBudget {
    pub(in crate::broker::replicas) fn new(descriptors: &Descriptors) -> Self {
        Self {
            permits: Arc::clone(&descriptors.file_regions),
            max: descriptors.max_file_regions,
            sent: AtomicU64::new(0),
        }
    }

    /// The maximum number of file ranges that one Fetch response may send by zero-copy.
    pub(in crate::broker::replicas) fn max_per_response(&self) -> usize {
        self.max.div_ceil(RESPONSE_SHARE)
    }

    /// Bytes sent by zero-copy.
    #[cfg(all(test, target_os = "linux"))]
    pub(in crate::broker::replicas) fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// The number of zero-copy file ranges that pending responses hold.
    #[cfg(all(test, target_os = "linux"))]
    pub(in crate::broker::replicas) fn permits_in_use(&self) -> usize {
        self.max - self.permits.available_permits()
    }

    /// Acquires all but the given number of permits.
    #[cfg(all(test, target_os = "linux"))]
    pub(in crate::broker::replicas) fn leave_permits(
        &self,
        permits: usize,
    ) -> OwnedSemaphorePermit {
        let taken = (self.max - permits) as u32;
        let taken = Arc::clone(&self.permits).try_acquire_many_owned(taken);
        taken.expect("no zero-copy fetch response should be in flight")
    }
}

/// A range of a segment file to send as part of a response.
#[derive(Debug)]
pub(in crate::broker::replicas) struct SegmentRegion {
    slice: Slice,
    shared: Arc<Shared>,
    hosted: Arc<HostedReplica>,
    _permit: OwnedSemaphorePermit,
}

impl SegmentRegion {
    /// Prepares a log slice for zero-copy transfer. Returns `Err(slice)` if the caller must copy
    /// the records instead. That happens if the slice is too small, its file does not support
    /// zero-copy, or too many zero-copy transfers are pending.
    pub(in crate::broker::replicas) fn new(
        slice: Slice,
        shared: &Arc<Shared>,
        hosted: &Arc<HostedReplica>,
    ) -> Result<Self, Slice> {
        if slice.len() < MIN_REGION_BYTES || !slice.can_send() {
            return Err(slice);
        }
        match Arc::clone(&shared.regions.permits).try_acquire_owned() {
            Ok(permit) => Ok(Self {
                slice,
                shared: Arc::clone(shared),
                hosted: Arc::clone(hosted),
                _permit: permit,
            }),
            Err(_) => Err(slice),
        }
    }

    #[cfg(test)]
    pub(super) fn slice(&self) -> &Slice {
        &self.slice
    }
}

impl FileRegion for SegmentRegion {
    fn len(&self) -> usize {
        self.slice.len()
    }

    fn send(&self, socket: BorrowedFd<'_>, from: usize) -> io::Result<usize> {
        let sent = self.slice.send(socket, from)?;
        self.shared
            .regions
            .sent
            .fetch_add(sent as u64, Ordering::Relaxed);
        Ok(sent)
    }

    fn read(&self, from: usize, max: usize) -> ChunkFuture {
        let chunk = self.slice.read(from, max).map_err(|error| {
            if !is_truncated(&error) {
                self.shared.fail_dir(&self.hosted.dir, &error);
            }
            io::Error::other(error)
        });
        Box::pin(std::future::ready(chunk))
    }
}

/// Whether a read failed because the log was truncated.
pub(super) fn is_truncated(error: &LogError) -> bool {
    matches!(error, LogError::Io { source, .. } if source.kind() == io::ErrorKind::UnexpectedEof)
}
