//! Splits partition changes into waves (groups that are changed together), and paces the polling
//! for their effect.

use std::num::NonZeroUsize;
use std::slice::Chunks;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use crate::retry::Deadline;

/// A progress notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// Execution is waiting for replicas to catch up and join the ISR. Holds the number of affected
    /// partitions.
    Waiting(usize),
    /// The partitions were divided into waves: groups that are changed together.
    Scheduled {
        /// The number of waves. A wave is a group of partitions that are changed together.
        waves: usize,
        /// The total number of partitions to change.
        partitions: usize,
    },
    /// Execution pauses for this long before it changes the next group of partitions.
    Pausing(Duration),
    /// Execution has started to change the next group of partitions.
    WaveStarted,
    /// Execution has finished with the current group of partitions.
    WaveFinished {
        /// The number of partitions in the group that just finished.
        partitions: usize,
        /// The number of partitions in the finished group that did not reach the requested state.
        failed: usize,
    },
    /// The progress of paced elections, which report no waves.
    #[non_exhaustive]
    Paced {
        /// The number of elections that have finished, successfully or not.
        done: usize,
        /// The total number of elections. It falls if partitions no longer need to wait.
        total: usize,
    },
}

/// Yields partitions in waves, which are groups that are changed together. Pauses between waves and
/// reports progress.
#[derive(Debug)]
pub struct Waves<'a, T, F> {
    remaining: Chunks<'a, T>,
    current: &'a [T],
    pause: Duration,
    notify: F,
}

impl<'a, T, F: FnMut(Event)> Waves<'a, T, F> {
    /// Divides `partitions` into groups of at most `size`. `pause` is the delay between groups, and
    /// `notify` receives progress events.
    pub fn new(partitions: &'a [T], size: NonZeroUsize, pause: Duration, mut notify: F) -> Self {
        let remaining = partitions.chunks(size.get());
        notify(Event::Scheduled {
            waves: remaining.len(),
            partitions: partitions.len(),
        });
        Self {
            remaining,
            current: &[],
            pause,
            notify,
        }
    }

    /// Returns the next wave (group of partitions), or `None` after the last. Sleeps for the
    /// configured pause before every wave except the first.
    pub async fn next(&mut self) -> Option<&'a [T]> {
        if !self.current.is_empty() && self.remaining.len() > 0 && !self.pause.is_zero() {
            (self.notify)(Event::Pausing(self.pause));
            sleep(self.pause).await;
        }
        self.current = self.remaining.next()?;
        (self.notify)(Event::WaveStarted);
        Some(self.current)
    }

    /// Reports that the current group of partitions is finished. `failed` counts those that did not
    /// reach the requested state.
    pub fn finish(&mut self, failed: usize) {
        (self.notify)(Event::WaveFinished {
            partitions: self.current.len(),
            failed,
        });
    }
}

/// Paces a loop that polls metadata, until a deadline.
///
/// Most changes are visible within milliseconds, so the sleep between polls starts short and grows
/// with the time spent waiting. The sleep lasts at least as long as the previous request took, so
/// polling keeps a broker busy at most half of the time, even with large responses.
#[derive(Debug)]
pub struct Poller {
    deadline: Deadline,
    last_poll: Instant,
}

impl Poller {
    const MIN_INTERVAL: Duration = Duration::from_millis(1);
    const MAX_INTERVAL: Duration = Duration::from_secs(1);

    /// Creates a poller whose deadline is `timeout` from now.
    pub fn new(timeout: Duration) -> Self {
        Self {
            deadline: Deadline::after(timeout),
            last_poll: Instant::now(),
        }
    }

    /// Sleeps until the next poll is due. Returns `false` if the timeout has already expired.
    pub async fn tick(&mut self) -> bool {
        if self.deadline.is_over() {
            return false;
        }
        let interval = (self.deadline.elapsed() / 4).clamp(Self::MIN_INTERVAL, Self::MAX_INTERVAL);
        sleep_until(self.deadline.within(interval.max(self.last_poll.elapsed()))).await;
        self.last_poll = Instant::now();
        true
    }
}
