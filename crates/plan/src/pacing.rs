//! The size and the duration of paced rounds.
//!
//! A broker applies leader changes one after another, with an fsync for each. A follower that
//! fetches a partition before its new leader has applied the change backs off for
//! `replica.fetch.backoff.ms`, and the waiting Produce request blocks its whole connection. Under
//! continuous traffic, that happens in most rounds, however small. Each round therefore stalls
//! applications for one backoff, plus the time that the brokers need to apply it.
//!
//! With a short backoff, rounds are cheap, so they are *small*: two partitions per broker, and
//! only one on a slow broker. With a long backoff, they are *large*: as few as possible while the
//! time to apply them stays below the backoff.
//!
//! That applies to written partitions. No request waits for a quiet one, so those move in rounds of
//! their own, whatever the backoff. These rounds are short, because a record can arrive at any
//! time.
//!
//! Every kind of round is sized by the measured duration of the previous one, less the round-trip
//! time of its probe. That time slows the command, but no application waits for it.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::View;

/// Kafka's default `replica.fetch.backoff.ms`.
const DEFAULT_BACKOFF: Duration = Duration::from_secs(1);
/// The longest backoff that applications barely notice.
const SHORT_BACKOFF: Duration = Duration::from_millis(100);

/// The most elections that take a single large round. A second backoff would cost more than it
/// saves, and so would a search for quiet partitions.
pub const SMALL_MOVE: usize = 100;
/// The time from the request of a large round until its leaders serve it. Followers that return
/// from the default backoff before that would back off again.
pub const ROUND_TIME: Duration = Duration::from_millis(700);
/// Like [`ROUND_TIME`], for quiet partitions.
pub const QUIET_ROUND_TIME: Duration = Duration::from_millis(200);
/// The largest factor by which a round exceeds the previous one.
const MAX_GROWTH: f64 = 4.0;

/// The minimum pause after a request, in which the leader and the followers fsync the new epoch.
pub const MIN_GAP: Duration = Duration::from_millis(30);
/// The pause before the first probe of a small round, after which one probe is usually enough.
pub const PROBE_DELAY: Duration = Duration::from_millis(15);
/// The maximum pause after a small or quiet round, in addition to the minimum.
pub const MAX_EXTRA_GAP: Duration = Duration::from_secs(1);

/// The time that a broker is expected to need for one partition of a small round, and for one quiet
/// partition, until a round has been measured. Both include the pause.
const WRITTEN_TIME: Duration = Duration::from_millis(50);
const QUIET_TIME: Duration = Duration::from_millis(20);

/// How a cluster's elections are paced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pacing {
    /// The largest `replica.fetch.backoff.ms` of the brokers that are not faulty.
    pub backoff: Duration,
    /// Whether `backoff` is Kafka's default, in place of a value that could not be read.
    pub is_assumed: bool,
    /// The round-trip time between this client and the brokers.
    pub round_trip: Duration,
}

impl Pacing {
    /// The pacing before any broker's setting has been read.
    pub const ASSUMED: Self = Self {
        backoff: DEFAULT_BACKOFF,
        is_assumed: true,
        round_trip: Duration::ZERO,
    };

    /// Returns the pacing for the brokers of `view`.
    pub fn of(view: &View) -> Self {
        let backoffs: Vec<_> = view
            .brokers
            .values()
            .filter(|broker| broker.status.is_usable())
            .map(|broker| broker.fetch_backoff)
            .collect();
        let backoff = backoffs
            .iter()
            .map(|backoff| backoff.unwrap_or(DEFAULT_BACKOFF))
            .max()
            .unwrap_or(DEFAULT_BACKOFF);
        Self {
            backoff,
            is_assumed: !backoffs.contains(&Some(backoff)),
            round_trip: view.round_trip,
        }
    }

    /// Whether the backoff exceeds 100 ms. Leaders then move in a few large rounds, each of which
    /// can stall applications for longer than the backoff. Otherwise they move a few at a time.
    /// Neither applies to the partitions that nothing writes to.
    pub fn has_large_rounds(self) -> bool {
        self.backoff > SHORT_BACKOFF
    }

    /// Returns the cluster's share of a `measured` time that ends with a response.
    pub fn without_round_trip(self, measured: Duration) -> Duration {
        measured.saturating_sub(self.round_trip)
    }
}

/// Whether applications are waiting for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// Its log has grown, or has not been sampled.
    Written,
    /// Its log did not grow during a sample.
    Quiet,
}

/// An election that replaces a working leader, or a new epoch of the leader `to`. The brokers are
/// unknown if the user may not describe the partition.
#[derive(Clone, Debug)]
pub struct LeaderChange<N> {
    /// The caller's name for the partition.
    pub name: N,
    /// The present leader.
    pub from: Option<BrokerId>,
    /// The new leader.
    pub to: Option<BrokerId>,
}

/// The number of partitions per broker in one kind of round.
#[derive(Clone, Copy, Debug)]
struct RoundSize {
    current: usize,
    min: usize,
    max: usize,
    /// The intended time until the leaders serve a round. It counts from the request or, for a
    /// small round, from the response, because the controller's delay would hide a slow broker.
    target: Duration,
}

impl RoundSize {
    /// On Apache Kafka, rounds of three or more save little time, and double the longest send.
    const SMALL: Self = Self {
        current: 1,
        min: 1,
        max: 2,
        target: Duration::from_millis(60),
    };
    /// Without a floor, the latency to a distant cluster would shrink these to one partition.
    const LARGE: Self = Self {
        current: 50,
        min: 25,
        max: usize::MAX,
        target: ROUND_TIME,
    };
    const QUIET: Self = Self {
        current: 25,
        min: 10,
        max: usize::MAX,
        target: QUIET_ROUND_TIME,
    };

    /// Adapts to a broker that needed `time` for a round of `partitions`.
    fn adapt(&mut self, partitions: usize, time: Duration) {
        let factor = self.target.div_duration_f64(time).min(MAX_GROWTH);
        let floor = if factor < 1.0 { self.min } else { self.current };
        self.current = ((partitions as f64 * factor) as usize).clamp(floor, self.max);
    }
}

/// The rounds of the partitions with one [`Activity`].
#[derive(Debug)]
pub struct Rounds {
    activity: Activity,
    /// The size of large or quiet rounds.
    bulk: RoundSize,
    /// The size of small rounds. A run needs both, because its [`Pacing`] can change.
    small: RoundSize,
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
    pub fn new(activity: Activity, elections: usize) -> Self {
        let bulk = match (activity, elections) {
            (Activity::Quiet, _) => RoundSize::QUIET,
            (Activity::Written, ..=SMALL_MOVE) => RoundSize {
                current: SMALL_MOVE,
                ..RoundSize::LARGE
            },
            (Activity::Written, _) => RoundSize::LARGE,
        };
        Self {
            activity,
            bulk,
            small: RoundSize::SMALL,
            open: 0,
            most_gained: 0,
            most_lost: 0,
            elected: 0,
            elapsed: Duration::ZERO,
        }
    }

    /// Returns the rounds in which each leader starts at most `limit` new epochs.
    pub fn of_removals(limit: usize) -> Self {
        let limited = |size: RoundSize| RoundSize {
            current: size.current.min(limit),
            min: 1,
            max: size.max.min(limit),
            ..size
        };
        Self {
            bulk: limited(RoundSize::LARGE),
            small: limited(RoundSize::SMALL),
            ..Self::new(Activity::Written, 0)
        }
    }

    /// Returns how many of its `remaining` partitions a leader receives in the next `rounds`.
    pub fn take(&self, pacing: Pacing, rounds: usize, remaining: usize) -> usize {
        let size = if self.are_small(pacing) {
            self.small
        } else {
            self.bulk
        };
        let whole = rounds * size.current;

        // A small remainder is not worth another round.
        if whole + size.min <= remaining {
            whole
        } else {
            remaining
        }
    }

    /// Removes the next round from `open`.
    ///
    /// A broker that loses several partitions, as in a drain, must follow them all. The size of a
    /// small round therefore limits the old leaders too, once each new leader has one partition.
    pub fn split_off<N>(
        &self,
        pacing: Pacing,
        open: &mut Vec<LeaderChange<N>>,
    ) -> Vec<LeaderChange<N>> {
        // The leaders take turns, so that they share an old leader's limit.
        let mut turns = BTreeMap::new();
        open.sort_by_cached_key(|change| {
            let turn = turns.entry(change.to).or_insert(0);
            *turn += 1;
            *turn
        });

        let remaining = count(open.iter().map(|change| change.to));
        let mut gained = BTreeMap::new();
        let mut lost = BTreeMap::new();
        let fits = |change: &mut LeaderChange<N>| {
            let gained = gained.entry(change.to).or_insert(0);
            let lost = lost.entry(change.from).or_insert(0);
            let is_new_leader_full = *gained == self.take(pacing, 1, remaining[&change.to]);
            let limits_old_leader = self.are_small(pacing) && change.from.is_some() && *gained > 0;
            let is_old_leader_full = limits_old_leader && *lost >= self.small.current;
            if is_new_leader_full || is_old_leader_full {
                return false;
            }

            *gained += 1;
            *lost += 1;
            true
        };
        open.extract_if(.., fits).collect()
    }

    /// Returns the pause after a small `round`. Its request took `request_time`, and the brokers
    /// have applied it `time` later. This must precede [`Self::adapt`].
    pub fn pause_after_small<N>(
        &self,
        round: &[LeaderChange<N>],
        request_time: Duration,
        time: Duration,
    ) -> Duration {
        // Fast brokers get the rest of the gap. Beyond it, followers need as long as the leaders.
        let pause = time.abs_diff(MIN_GAP);

        // An old leader with many successors gets the time of several rounds.
        let excess = most_changes(round).saturating_sub(self.small.current);
        let further =
            (request_time + time + pause).mul_f64(excess as f64 / self.small.current as f64);
        (pause + further).min(MAX_EXTRA_GAP)
    }

    /// Adapts the size to a `round` that its leaders have served after `time`.
    pub fn adapt<N>(&mut self, pacing: Pacing, round: &[LeaderChange<N>], time: Duration) {
        if self.are_small(pacing) {
            let partitions = most_changes(round).min(self.small.current);
            self.small.adapt(partitions, time);
        } else {
            self.bulk
                .adapt(most(round.iter().map(|change| change.to)), time);
        }
    }

    /// Counts the elections that are still to be requested.
    pub fn count_open<N>(&mut self, changes: &[&LeaderChange<N>]) {
        self.open = changes.len();
        self.most_gained = most(changes.iter().map(|change| change.to));
        self.most_lost = most(changes.iter().map(|change| change.from));
    }

    /// Records a round that took `time` with its pause.
    pub fn record(&mut self, requested: usize, elected: usize, time: Duration) {
        self.open = self.open.saturating_sub(requested);
        if elected > 0 {
            self.elected += elected;
            self.elapsed += time;
        }
    }

    /// Returns how many elections fit into `time`, or 0 before the first round.
    pub fn elections_in(&self, time: Duration) -> usize {
        match self.elected {
            0 => 0,
            elected => (time.div_duration_f64(self.elapsed) * elected as f64) as usize,
        }
    }

    /// Estimates how long the open elections take.
    pub fn time_left(&self, pacing: Pacing) -> Duration {
        let times = |count: usize, time: Duration| time.mul_f64(count as f64);
        if self.open == 0 {
            return Duration::ZERO;
        }
        if self.elected > 0 {
            return self.elapsed.mul_f64(self.open as f64 / self.elected as f64);
        }

        let (rounds, nearby_time) = match self.activity {
            Activity::Quiet => {
                let rounds = self.most_gained.div_ceil(self.bulk.current);
                (rounds, times(self.most_gained, QUIET_TIME))
            }
            Activity::Written if pacing.has_large_rounds() => {
                let rounds = 1 + self.most_gained.saturating_sub(self.bulk.min) / self.bulk.current;
                // The last round is not followed by the pause for the clients.
                let time = times(rounds, ROUND_TIME + 3 * pacing.backoff) - 2 * pacing.backoff;
                (rounds, time)
            }
            Activity::Written => {
                // A broker that loses several partitions in a round lengthens the pause.
                let most_changes = self.most_gained.max(self.most_lost);
                let rounds = most_changes.div_ceil(self.small.max).min(self.most_gained);
                let longest = times(self.most_gained, WRITTEN_TIME + MAX_EXTRA_GAP);
                (rounds, times(most_changes, WRITTEN_TIME).min(longest))
            }
        };

        // Each round has an election and a probe.
        nearby_time + times(2 * rounds, pacing.round_trip)
    }

    /// Whether these rounds are small ones under `pacing`.
    pub fn are_small(&self, pacing: Pacing) -> bool {
        self.activity == Activity::Written && !pacing.has_large_rounds()
    }
}

/// Returns the most partitions of `round` that one broker gains, or loses.
fn most_changes<N>(round: &[LeaderChange<N>]) -> usize {
    most(round.iter().map(|change| change.to))
        .max(most(round.iter().filter_map(|change| change.from)))
}

/// Returns how often the most frequent item occurs.
fn most<T: Ord>(items: impl Iterator<Item = T>) -> usize {
    count(items).into_values().max().unwrap_or_default()
}

/// Returns how often each item occurs.
pub fn count<T: Ord>(items: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    for item in items {
        *counts.entry(item).or_default() += 1;
    }
    counts
}
