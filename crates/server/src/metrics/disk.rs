//! The size and flush time of the metadata log.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use super::window::{Summary, Window};

/// Written by the log's disk thread. A scrape must not take the log's own lock, which a stalled
/// disk can hold indefinitely.
#[derive(Debug)]
pub(crate) struct DiskMetrics {
    origin: Instant,
    /// The log's size in bytes, and its flush times.
    state: Mutex<(u64, Window)>,
}

impl DiskMetrics {
    pub(crate) fn new(log_bytes: u64) -> Self {
        let origin = Instant::now();
        let state = Mutex::new((log_bytes, Window::new(origin.elapsed())));
        Self { origin, state }
    }

    /// Records a flush that has just completed.
    pub(crate) fn record_flush(&self, started: Instant, log_bytes: u64) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.0 = log_bytes;
        state.1.record(started.elapsed(), self.origin.elapsed());
    }

    /// The log's size at its last flush, and the flush times.
    pub(crate) fn snapshot(&self) -> (u64, Summary) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        (state.0, state.1.summary(self.origin.elapsed()))
    }
}
