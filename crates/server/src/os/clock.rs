//! Monotonic and wall-clock time.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A point in time, as both monotonic and wall-clock time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    /// Monotonic time since the node started, used for all timeouts.
    pub(crate) elapsed: Duration,
    /// Milliseconds since the Unix epoch, used for stored timestamps.
    pub(crate) timestamp_ms: i64,
}

/// The clock of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    /// Starts a clock at zero.
    pub(crate) fn start() -> Self {
        let start = Instant::now();
        Self { start }
    }

    pub(crate) fn now(&self) -> Now {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
        let millis = since_1970.unwrap_or_default().as_millis();
        Now {
            elapsed: self.start.elapsed(),
            timestamp_ms: i64::try_from(millis).unwrap_or(i64::MAX),
        }
    }

    /// Time since the node started.
    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Converts time since the start to an [`Instant`].
    pub(crate) fn instant(&self, elapsed: Duration) -> Instant {
        self.start + elapsed
    }
}

impl From<Now> for klamm_raft::Now {
    fn from(now: Now) -> Self {
        Self {
            elapsed: now.elapsed,
            timestamp_ms: now.timestamp_ms,
        }
    }
}

impl From<Now> for klamm_controller::Now {
    fn from(now: Now) -> Self {
        Self(now.elapsed)
    }
}
