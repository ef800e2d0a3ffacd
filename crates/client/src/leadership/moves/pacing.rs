//! The size and the duration of paced rounds.
//!
//! A broker applies leader changes one after another, with an fsync for each. A follower that
//! fetches a partition before its new leader has applied the change backs off for
//! `replica.fetch.backoff.ms`, and the waiting Produce request blocks its whole connection. Under
//! continuous traffic, that happens in most rounds, however small. Each round therefore stalls
//! applications for one backoff, plus the time that the brokers need to apply it.
//!
//! With a short backoff, rounds are cheap, and have one partition per new leader. With a long one,
//! they are as few as possible while the time to apply them stays below the backoff.
//!
//! That applies to written partitions. No request waits for a quiet one, so those move in rounds of
//! their own, whatever the backoff. These rounds are short, because a record can arrive at any time.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::View;

use crate::{BrokerId, TopicPartition};

/// Kafka's default `replica.fetch.backoff.ms`.
const DEFAULT_BACKOFF: Duration = Duration::from_secs(1);
/// The longest backoff that applications barely notice.
const SHORT_BACKOFF: Duration = Duration::from_millis(100);

/// The partitions per new leader in the first large round.
const FIRST_ROUND: usize = 50;
/// The most elections that take a single large round. A second backoff would cost more than it
/// saves, and so would a search for quiet partitions.
pub(super) const SMALL_MOVE: usize = 100;
/// The smallest large round. Without a floor, the latency to a distant cluster would shrink the
/// rounds to one partition.
const MIN_ROUND: usize = 25;
/// The time from the request of a large round until its leaders serve it. Followers that return
/// from the default backoff before that would back off again.
pub(super) const ROUND_TIME: Duration = Duration::from_millis(700);
const MAX_GROWTH: f64 = 4.0;

/// Like [`FIRST_ROUND`], [`MIN_ROUND`] and [`ROUND_TIME`], for quiet partitions.
const FIRST_QUIET_ROUND: usize = 25;
const MIN_QUIET_ROUND: usize = 10;
pub(super) const QUIET_ROUND_TIME: Duration = Duration::from_millis(200);

/// The maximum pause after a small round, in addition to the minimum.
pub(super) const MAX_EXTRA_GAP: Duration = Duration::from_secs(1);

/// The time that a broker is expected to need for one single election, and for one quiet partition,
/// until a round has been measured. Both include the pause.
const SINGLE_TIME: Duration = Duration::from_millis(100);
const QUIET_TIME: Duration = Duration::from_millis(20);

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
    /// Neither applies to the partitions that nothing writes to.
    pub fn has_large_rounds(self) -> bool {
        self.backoff > SHORT_BACKOFF
    }
}

/// Whether applications are waiting for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    Written,
    /// Its log did not grow during a sample.
    Quiet,
}

/// An election that replaces a working leader. The brokers are unknown if the user may not describe
/// the partition.
pub(super) struct LeaderChange {
    pub(super) name: TopicPartition,
    pub(super) from: Option<BrokerId>,
    pub(super) to: Option<BrokerId>,
}

/// The rounds of the partitions with one [`Activity`].
#[derive(Clone, Copy)]
pub(super) struct Rounds {
    activity: Activity,
    /// The number of partitions that each new leader receives, unless they move one at a time.
    size: usize,
    /// The number of elections that are still to be requested.
    open: usize,
    /// The most of those that elect one broker, and that replace one, as of the last count.
    most_gained: usize,
    most_lost: usize,
    /// The number of leaders that were elected, and the time that their rounds took.
    elected: usize,
    elapsed: Duration,
}

impl Rounds {
    /// Returns the rounds of a move with this many `elections`.
    pub(super) fn new(activity: Activity, elections: usize) -> Self {
        let size = match (activity, elections) {
            (Activity::Quiet, _) => FIRST_QUIET_ROUND,
            (Activity::Written, ..=SMALL_MOVE) => SMALL_MOVE,
            (Activity::Written, _) => FIRST_ROUND,
        };
        Self {
            activity,
            size,
            open: 0,
            most_gained: 0,
            most_lost: 0,
            elected: 0,
            elapsed: Duration::ZERO,
        }
    }

    /// Returns how many of its `remaining` partitions a leader receives in the next `rounds`.
    pub(super) fn take(&self, pacing: Pacing, rounds: usize, remaining: usize) -> usize {
        if self.activity == Activity::Written && !pacing.has_large_rounds() {
            return rounds.min(remaining);
        }
        // A small remainder is not worth another round.
        match rounds * self.size {
            whole if whole + self.min_size() <= remaining => whole,
            _ => remaining,
        }
    }

    /// Adapts the size to a leader that needed `time` to serve a round of `partitions`.
    pub(super) fn adapt(&mut self, partitions: usize, time: Duration) {
        let target = match self.activity {
            Activity::Written => ROUND_TIME,
            Activity::Quiet => QUIET_ROUND_TIME,
        };
        let factor = target.div_duration_f64(time).min(MAX_GROWTH);
        let floor = if factor < 1.0 {
            self.min_size()
        } else {
            self.size
        };
        self.size = floor.max((partitions as f64 * factor) as usize);
    }

    /// Counts the elections that are still to be requested.
    pub(super) fn count_open(&mut self, changes: &[&LeaderChange]) {
        let most = |broker: fn(&LeaderChange) -> Option<BrokerId>| {
            let counts = count(changes.iter().map(|it| broker(it)));
            counts.into_values().max().unwrap_or_default()
        };
        self.open = changes.len();
        (self.most_gained, self.most_lost) = (most(|it| it.to), most(|it| it.from));
    }

    /// Records a round that took `time` with its pause.
    pub(super) fn record(&mut self, requested: usize, elected: usize, time: Duration) {
        self.open = self.open.saturating_sub(requested);
        if elected > 0 {
            self.elected += elected;
            self.elapsed += time;
        }
    }

    /// Returns how many elections fit into `time`, or 0 before the first round.
    pub(super) fn elections_in(&self, time: Duration) -> usize {
        match self.elected {
            0 => 0,
            elected => (time.div_duration_f64(self.elapsed) * elected as f64) as usize,
        }
    }

    /// Estimates how long the open elections take.
    pub(super) fn time_left(&self, pacing: Pacing) -> Duration {
        let times = |count: usize, time: Duration| time.mul_f64(count as f64);
        if self.open == 0 {
            return Duration::ZERO;
        }
        if self.elected > 0 {
            return self.elapsed.mul_f64(self.open as f64 / self.elected as f64);
        }
        match self.activity {
            Activity::Quiet => times(self.most_gained, QUIET_TIME),
            Activity::Written if pacing.has_large_rounds() => {
                let rounds = 1 + self.most_gained.saturating_sub(MIN_ROUND) / self.size;
                // The last round is not followed by the pause for the clients.
                times(rounds, ROUND_TIME + 3 * pacing.backoff) - 2 * pacing.backoff
            }
            // A broker that loses several partitions in a round lengthens the pause.
            Activity::Written => times(self.most_gained.max(self.most_lost), SINGLE_TIME)
                .min(times(self.most_gained, SINGLE_TIME + MAX_EXTRA_GAP)),
        }
    }

    fn min_size(&self) -> usize {
        match self.activity {
            Activity::Written => MIN_ROUND,
            Activity::Quiet => MIN_QUIET_ROUND,
        }
    }
}

pub(super) fn count<T: Ord>(items: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    items.for_each(|item| *counts.entry(item).or_default() += 1);
    counts
}
