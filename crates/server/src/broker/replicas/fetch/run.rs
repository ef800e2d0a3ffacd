//! Records of an answer that go from their file to the socket.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use klamm_log::{LogError, Slice};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::super::Shared;
use super::super::hosted::Hosted;
use crate::os::Descriptors;
use crate::rpc::FileRegion;

/// The fewest bytes that go from file to socket. Below it, to read them and to write them together with
/// what is around them costs no more than the system calls that they take of their own.
pub(in crate::broker::replicas) const MIN_RUN_BYTES: usize = 32 * 1024;

/// Of how many runs an answer may have one, so that a reader that takes nothing leaves some to others.
/// A connection has one answer with records at a time.
const SHARE_OF_ANSWER: usize = 8;

/// The runs of a broker.
#[derive(Debug)]
pub(in crate::broker::replicas) struct Runs {
    /// Each keeps its file open until its reader has got it, also when the log has long deleted it.
    places: Arc<Semaphore>,
    max: usize,
    /// Bytes that the system has sent from files.
    sent: AtomicU64,
}

impl Runs {
    pub(in crate::broker::replicas) fn new(descriptors: &Descriptors) -> Self {
        Self {
            places: Arc::clone(&descriptors.file_regions),
            max: descriptors.max_file_regions,
            sent: AtomicU64::new(0),
        }
    }

    /// How many an answer may have.
    pub(in crate::broker::replicas) fn max_of_answer(&self) -> usize {
        self.max.div_ceil(SHARE_OF_ANSWER)
    }

    /// How many bytes the system has sent from files.
    #[cfg(all(test, target_os = "linux"))]
    pub(in crate::broker::replicas) fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// How many there are at the moment.
    #[cfg(all(test, target_os = "linux"))]
    pub(in crate::broker::replicas) fn places_taken(&self) -> usize {
        self.max - self.places.available_permits()
    }

    /// Takes all places but so many.
    #[cfg(all(test, target_os = "linux"))]
    pub(in crate::broker::replicas) fn leave_places(&self, places: usize) -> OwnedSemaphorePermit {
        let taken = (self.max - places) as u32;
        let taken = Arc::clone(&self.places).try_acquire_many_owned(taken);
        taken.expect("no answer is on its way")
    }
}

/// Records of an answer that are in their file still.
#[derive(Debug)]
pub(in crate::broker::replicas) struct FileRun {
    slice: Slice,
    shared: Arc<Shared>,
    hosted: Arc<Hosted>,
    _place: OwnedSemaphorePermit,
}

impl FileRun {
    /// A run, where it is worth it and there is a place for one; or else the slice again, to be read.
    pub(in crate::broker::replicas) fn new(
        slice: Slice,
        shared: &Arc<Shared>,
        hosted: &Arc<Hosted>,
    ) -> Result<Self, Slice> {
        if slice.len() < MIN_RUN_BYTES || !slice.can_send() {
            return Err(slice);
        }
        match Arc::clone(&shared.runs.places).try_acquire_owned() {
            Ok(place) => Ok(Self {
                slice,
                shared: Arc::clone(shared),
                hosted: Arc::clone(hosted),
                _place: place,
            }),
            Err(_) => Err(slice),
        }
    }
}

impl FileRegion for FileRun {
    fn len(&self) -> usize {
        self.slice.len()
    }

    fn send(&self, socket: BorrowedFd<'_>, from: usize) -> io::Result<usize> {
        let sent = self.slice.send(socket, from)?;
        self.shared
            .runs
            .sent
            .fetch_add(sent as u64, Ordering::Relaxed);
        Ok(sent)
    }

    fn read(&self, from: usize, max: usize) -> io::Result<Bytes> {
        self.slice.read(from, max).map_err(|error| {
            if !is_cut(&error) {
                self.shared.fail_dir(&self.hosted.dir, &error);
            }
            io::Error::other(error)
        })
    }
}

/// Whether a slice is not there any more, since its log was truncated.
pub(super) fn is_cut(error: &LogError) -> bool {
    matches!(error, LogError::Io { source, .. } if source.kind() == io::ErrorKind::UnexpectedEof)
}
