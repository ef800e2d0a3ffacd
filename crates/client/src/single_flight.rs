use std::time::Duration;

use tokio::time::Instant;

use crate::retry::Backoff;

/// Schedules a recurring request, with at most one in flight and backoff between attempts.
#[derive(Debug)]
pub(crate) struct SingleFlight {
    is_running: bool,
    attempts: u32,
    not_before: Instant,
    due: Instant,
}

impl SingleFlight {
    pub(crate) fn due_after(duration: Duration) -> Self {
        let now = Instant::now();
        Self {
            is_running: false,
            attempts: 0,
            not_before: now,
            due: now + duration,
        }
    }

    /// Returns true if the caller must send the request now, and marks the request as in flight.
    ///
    /// The request is normally due at its next periodic run. If `wanted` is true, it is due as soon
    /// as the backoff ends.
    ///
    /// `next` is the caller's next wake-up time. It is moved earlier if the request becomes due
    /// before then.
    pub(crate) fn starts(&mut self, wanted: bool, now: Instant, next: &mut Instant) -> bool {
        let at = if wanted { self.not_before } else { self.due };
        if self.is_running {
            return false;
        }
        self.is_running = at <= now;
        if !self.is_running {
            *next = at.min(*next);
        }
        self.is_running
    }

    /// Records that the request has finished. The next periodic request is scheduled `due` from
    /// now.
    ///
    /// `settled` means that no retry is needed. If it is true, the backoff is reset; otherwise the
    /// backoff grows.
    pub(crate) fn ended(&mut self, settled: bool, backoff: &Backoff, due: Duration) {
        let now = Instant::now();
        self.is_running = false;
        self.attempts = if settled {
            0
        } else {
            self.attempts.saturating_add(1)
        };
        self.not_before = match self.attempts {
            0 => now,
            attempts => now + backoff.after(attempts),
        };
        self.due = now + due;
    }
}
