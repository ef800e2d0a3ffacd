//! Paces the polling for the effect of a change.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::raw::Deadline;

/// Paces a loop that polls metadata, until a deadline.
///
/// Most changes are visible within milliseconds, so the sleep between polls starts short and grows
/// with the time spent waiting. The sleep lasts at least as long as the previous request took, so
/// polling keeps a broker busy at most half of the time, even with large responses.
#[derive(Debug)]
pub struct Poller {
    deadline: Deadline,
    last_poll: Instant,
    not_before: Instant,
}

impl Poller {
    const MIN_INTERVAL: Duration = Duration::from_millis(1);
    const MAX_INTERVAL: Duration = Duration::from_secs(1);

    /// Creates a poller whose deadline is `timeout` from now.
    pub fn new(timeout: Duration) -> Self {
        Self {
            deadline: Deadline::after(timeout),
            last_poll: Instant::now(),
            not_before: Instant::now(),
        }
    }

    /// Delays the next poll by at least `pause`, but not beyond the deadline. A caller that
    /// thus limits its own load sleeps at most a second for a slow poll, which may only have
    /// waited.
    pub fn postpone(&mut self, pause: Duration) {
        self.not_before = self.deadline.within(pause);
        self.last_poll += self.last_poll.elapsed().saturating_sub(Self::MAX_INTERVAL);
    }

    /// Sleeps until the next poll is due. Returns `false` if the timeout has already expired.
    pub async fn tick(&mut self) -> bool {
        if self.deadline.is_over() {
            return false;
        }

        let interval = (self.deadline.elapsed() / 4).clamp(Self::MIN_INTERVAL, Self::MAX_INTERVAL);
        let due = self.deadline.within(interval.max(self.last_poll.elapsed()));
        sleep_until(due.max(self.not_before)).await;
        self.last_poll = Instant::now();
        true
    }
}
