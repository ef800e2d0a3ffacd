//! Follower lag tracking.

use core::time::Duration;

use klamm_metadata::BrokerEpoch;
use klamm_protocol::Offset;

/// A follower's replication progress, as seen by the leader.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// The follower's log start and end offsets; `None` before its first fetch.
    pub(crate) log: Option<FollowerLog>,
    /// The leader's log end offset at the last fetch, and the time of that fetch.
    last_fetch: Option<(Offset, Duration)>,
    /// The last time the follower was caught up with the leader.
    pub(crate) caught_up_at: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct FollowerLog {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// The broker epoch; `None` if the request has none, as before Fetch version 15.
    pub(crate) broker_epoch: Option<BrokerEpoch>,
}

impl Progress {
    /// Resets the progress for a new leader epoch. An ISR member counts as caught up until the lag
    /// timeout expires; other followers must fetch first.
    pub(crate) fn reset(&mut self, now: Duration, log_end: Offset, is_new: bool, in_sync: bool) {
        let since = in_sync.then_some(now);
        if is_new {
            *self = Self::default();
        } else {
            self.last_fetch = since.map(|since| (log_end, since));
        }
        self.caught_up_at = since;
    }

    /// Records a follower's fetch and updates its last caught-up time.
    ///
    /// Under continuous writes, a follower may never reach the current log end offset. The leader
    /// therefore remembers its log end offset at each fetch. If the next fetch reaches that offset,
    /// the follower counts as caught up as of the earlier fetch.
    pub(crate) fn fetched(&mut self, follower: FollowerLog, log_end: Offset, now: Duration) {
        let caught_up = if follower.end >= log_end {
            Some(now)
        } else {
            self.last_fetch
                .filter(|(end, _)| follower.end >= *end)
                .map(|(_, at)| at)
        };
        self.caught_up_at = self.caught_up_at.max(caught_up);
        let end = self.last_fetch.map_or(log_end, |(end, _)| end.max(log_end));
        self.last_fetch = Some((end, now));
        self.log = Some(follower);
    }

    /// Records that the follower repeated its last fetch at time `at`.
    pub(crate) fn asked_again(&mut self, log_end: Offset, at: Duration) {
        if let Some(log) = self.log
            && self.last_fetch.is_some_and(|(_, last)| last < at)
        {
            self.fetched(log, log_end, at);
        }
    }

    /// Records that the follower left the ISR. It is not caught up until it fetches again.
    pub(crate) fn left(&mut self) {
        self.last_fetch = None;
        self.caught_up_at = None;
    }

    /// Whether the follower is at the log end offset or was caught up within `lag_max`.
    pub(crate) fn is_caught_up(&self, log_end: Offset, now: Duration, lag_max: Duration) -> bool {
        self.log.is_some_and(|log| log.end == log_end)
            || self
                .caught_up_at
                .is_some_and(|at| now.saturating_sub(at) <= lag_max)
    }
}
