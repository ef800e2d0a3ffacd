//! The clock by which the toolkit measures the age of a record.
//!
//! Brokers delete records by their own clocks, from which that of this host can differ by hours.
//! Every view reads the active controller's time with DescribeQuorum, so it costs no request.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use super::session::Session;
use super::simulation::wall_clock_ms;
use crate::Admin;

/// The cluster's time, as one [`Admin`] and its clones know it.
#[derive(Clone, Default)]
pub(crate) struct ClusterClock {
    latest: Arc<Mutex<Option<Reading>>>,
}

#[derive(Clone, Copy)]
struct Reading {
    time_ms: i64,
    read_at: Instant,
}

impl ClusterClock {
    pub(crate) fn of(admin: &Admin) -> &Self {
        &Session::of(admin).clock
    }

    /// Records the time that the active controller has just reported.
    pub(crate) fn set(&self, time_ms: i64) {
        let read_at = Instant::now();
        *self.latest() = Some(Reading { time_ms, read_at });
    }

    /// Returns the time in Unix milliseconds. This is the host's time only if no controller has
    /// reported one, as in ZooKeeper mode, before Kafka 3.3, or if DescribeQuorum is denied.
    pub(crate) fn now_ms(&self) -> i64 {
        let Some(Reading { time_ms, read_at }) = *self.latest() else {
            return wall_clock_ms();
        };

        // The monotonic clock does not jump when the host's time is corrected.
        let elapsed_ms = i64::try_from(read_at.elapsed().as_millis()).unwrap_or(i64::MAX);
        time_ms.saturating_add(elapsed_ms)
    }

    fn latest(&self) -> MutexGuard<'_, Option<Reading>> {
        // Nothing panics while it holds this lock.
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
