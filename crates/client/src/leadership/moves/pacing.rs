//! The size of paced rounds.
//!
//! A broker applies leader changes one after another, with an fsync for each. A follower that
//! fetches a partition before its new leader has applied the change backs off for
//! `replica.fetch.backoff.ms`, and the waiting Produce request blocks its whole connection. Under
//! continuous traffic, that happens in most rounds, however small. Each round therefore stalls
//! applications for one backoff, plus the time that the brokers need to apply it.
//!
//! With a short backoff, rounds are cheap, and have one partition per new leader. With a long one,
//! they are as few as possible while the time to apply them stays below the backoff.

use std::time::Duration;

use klamm_plan::View;

/// Kafka's default `replica.fetch.backoff.ms`.
const DEFAULT_BACKOFF: Duration = Duration::from_secs(1);
/// The longest backoff that applications barely notice.
const SHORT_BACKOFF: Duration = Duration::from_millis(100);

/// The partitions per new leader in the first large round.
const FIRST_ROUND: usize = 50;
/// The most elections that take a single round. A second backoff would cost more than it saves.
const SMALL_MOVE: usize = 100;
/// The smallest large round. Without a floor, the latency to a distant cluster would shrink the
/// rounds to one partition.
const MIN_ROUND: usize = 25;
/// The time from the request of a large round until its leaders serve it. Followers that return
/// from the default backoff before that would back off again.
pub(super) const ROUND_TIME: Duration = Duration::from_millis(700);
const MAX_GROWTH: f64 = 4.0;

/// How a cluster's elections are paced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pacing {
    /// The largest `replica.fetch.backoff.ms` of the brokers that are not faulty.
    pub backoff: Duration,
    /// Whether `backoff` is Kafka's default, in place of a value that could not be read.
    pub is_assumed: bool,
}

impl Pacing {
    pub(super) const ASSUMED: Self = Self {
        backoff: DEFAULT_BACKOFF,
        is_assumed: true,
    };

    /// Returns the pacing for the brokers of `view`.
    pub fn of(view: &View) -> Self {
        let followers = view.brokers.values().filter(|it| it.status.is_usable());
        let mut values = followers.map(|it| it.fetch_backoff);
        let largest = values.clone().map(|it| it.unwrap_or(DEFAULT_BACKOFF)).max();
        let backoff = largest.unwrap_or(DEFAULT_BACKOFF);
        let is_assumed = !values.any(|it| it == Some(backoff));
        Self {
            backoff,
            is_assumed,
        }
    }

    /// Whether the backoff exceeds 100 ms. Leaders then move in a few large rounds, each of which
    /// can stall applications for longer than the backoff. Otherwise they move one at a time.
    pub fn has_large_rounds(self) -> bool {
        self.backoff > SHORT_BACKOFF
    }
}

/// The number of partitions that each new leader receives in a large round.
#[derive(Clone, Copy)]
pub(super) struct RoundSize(usize);

impl RoundSize {
    /// Returns the size of the first round of a move with this many `elections`.
    pub(super) fn first(elections: usize) -> Self {
        match elections {
            ..=SMALL_MOVE => Self(SMALL_MOVE),
            _ => Self(FIRST_ROUND),
        }
    }

    /// Returns how many of its `remaining` partitions a leader receives in the next `rounds`.
    pub(super) fn take(self, pacing: Pacing, rounds: usize, remaining: usize) -> usize {
        if !pacing.has_large_rounds() {
            return rounds.min(remaining);
        }
        // A small remainder is not worth another backoff.
        match rounds * self.0 {
            whole if whole + MIN_ROUND <= remaining => whole,
            _ => remaining,
        }
    }

    /// Adapts the size to a leader that needed `time` to serve a round of `partitions`.
    pub(super) fn adapt(&mut self, partitions: usize, time: Duration) {
        let factor = ROUND_TIME.div_duration_f64(time).min(MAX_GROWTH);
        let floor = if factor < 1.0 { MIN_ROUND } else { self.0 };
        self.0 = floor.max((partitions as f64 * factor) as usize);
    }
}
