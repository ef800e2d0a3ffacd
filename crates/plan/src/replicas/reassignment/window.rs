//! Limits the copies that each broker sends, and those that it receives.
//!
//! Kafka counts the fetches of in-sync followers against a leader's throttle. With too many busy
//! partitions at once, they use up the rate, and no copy finishes. A window therefore grows only
//! while its copies gain on the writes.
//!
//! A window also starts no more bytes per second than the throttle. That is the only limit on what
//! a broker receives, because Kafka's follower throttle also stalls in-sync replicas. While a
//! sender's rate is lowered, its window follows that rate.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::LogSize;

/// The time over which Kafka averages a replication quota by default.
const BURST: Duration = Duration::from_secs(10);
/// The first copies start before the write rates are known, so they must be brief.
const FIRST_BURST: Duration = Duration::from_secs(1);
/// The number of copies that may exceed a burst together. A single copy may not reach the throttle.
const MAX_LARGE_COPIES: usize = 4;
const MAX_COPIES: usize = 500;
/// The end of a copy can start a new leader epoch, which delays the partition's producers.
const MAX_WRITTEN_COPIES: usize = 25;

/// The demands of one partition's copy.
pub(super) struct Demand {
    pub(super) leader: Option<BrokerId>,
    /// What each new replica has yet to copy.
    pub(super) remaining: Vec<(BrokerId, LogSize)>,
    /// The number of followers, old and new.
    pub(super) followers: u64,
    pub(super) is_written: bool,
    /// The bytes per second that producers append.
    pub(super) write_rate: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Windows {
    throttle: u64,
    /// The rates of the senders that are below the throttle.
    pub(super) lowered_rates: BTreeMap<BrokerId, u64>,
    windows: BTreeMap<Endpoint, Window>,
    /// The duration of a burst, or the time between two views if that is more.
    burst_time: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Endpoint {
    Sender(BrokerId),
    Receiver(BrokerId),
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    /// The bytes that may still start. The last copy can overdraw it.
    credit: i128,
    load: Load,
    has_stalled_copy: bool,
    has_gaining_copy: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    copies: usize,
    written_copies: usize,
    remaining: u64,
    /// The bytes per second that the followers need to keep up with the producers.
    traffic: u64,
}

impl Windows {
    pub(super) fn new(throttle: u64) -> Self {
        Self {
            throttle,
            ..Self::default()
        }
    }

    pub(super) fn set_lowered_rates(&mut self, rates: BTreeMap<BrokerId, u64>) {
        self.lowered_rates = rates;
        self.limit_credits();
    }

    /// Whether a copy's sender is below the throttle.
    pub(super) fn is_lowered(&self, demand: &Demand) -> bool {
        self.sender_rate(demand) < self.throttle
    }

    /// Replaces the `running` copies, each with whether it has gained in the `elapsed` time.
    pub(super) fn update(
        &mut self,
        elapsed: Duration,
        running: impl Iterator<Item = (Demand, bool)>,
    ) {
        self.burst_time = BURST.max(elapsed);
        self.windows = self.map_windows(|endpoint, window| Window {
            credit: window.credit + i128::from(bytes_in(elapsed, self.rate(endpoint))),
            ..Window::default()
        });

        for (demand, has_gained) in running {
            for (endpoint, load) in demand.loads() {
                let window = self.window(endpoint);
                window.load = window.load.plus(load);
                window.has_gaining_copy |= has_gained;
                window.has_stalled_copy |= !has_gained;
            }
        }
        self.limit_credits();
    }

    /// Returns windows that admit the most that these could once all running copies have ended.
    pub(super) fn emptied(&self) -> Self {
        let windows = self.map_windows(|endpoint, _| Window {
            credit: self.burst(endpoint).into(),
            ..Window::default()
        });
        Self {
            windows,
            lowered_rates: self.lowered_rates.clone(),
            ..*self
        }
    }

    /// Adds a copy, unless one of its windows is full.
    pub(super) fn try_add(&mut self, demand: &Demand) -> bool {
        if !demand
            .loads()
            .all(|(endpoint, load)| self.has_room(endpoint, load))
        {
            return false;
        }
        for (endpoint, load) in demand.loads() {
            let window = self.window(endpoint);
            window.load = window.load.plus(load);
            window.credit -= i128::from(load.remaining);
        }
        true
    }

    /// Whether a running copy lacks no more than Kafka's quota would allow in one burst. Copies
    /// that another tool has started can be too many for that, and one of unknown size too large.
    pub(super) fn fits_into_burst(&self, demand: &Demand) -> bool {
        let mut windows = demand
            .loads()
            .filter_map(|(endpoint, _)| self.windows.get(&endpoint));
        let burst = bytes_in(BURST, self.sender_rate(demand));
        let remaining = demand.remaining_size().known();

        remaining.is_some_and(|bytes| bytes <= burst)
            && windows.all(|window| window.load.written_copies <= MAX_WRITTEN_COPIES)
    }

    /// Returns the bytes that the finishing copies of each lowered sender may lack together.
    pub(super) fn lowered_bursts(&self) -> BTreeMap<BrokerId, u64> {
        let rates = self.lowered_rates.iter();
        rates
            .map(|(&id, &rate)| (id, bytes_in(BURST, rate)))
            .collect()
    }

    fn has_room(&mut self, endpoint: Endpoint, new: Load) -> bool {
        let window = *self.window(endpoint);
        let is_stalled = window.has_stalled_copy && !window.has_gaining_copy;
        if window.credit <= 0 || is_stalled {
            return false;
        }

        // A partition that exceeds a limit by itself must still be copied.
        let total = window.load.plus(new);
        if total.copies == 1 {
            return true;
        }

        total.traffic <= self.rate(endpoint) / 2
            && total.copies <= MAX_COPIES
            && total.written_copies <= MAX_WRITTEN_COPIES
            && (total.copies <= MAX_LARGE_COPIES || total.remaining <= self.burst(endpoint))
    }

    fn limit_credits(&mut self) {
        self.windows = self.map_windows(|endpoint, window| {
            let burst = i128::from(self.burst(endpoint));
            // A copy can exceed the throttle if another tool has set a higher rate.
            let max_overdraft = i128::from(window.load.remaining) + burst;
            Window {
                credit: window.credit.clamp(-max_overdraft, burst),
                ..window
            }
        });
    }

    fn map_windows(&self, map: impl Fn(Endpoint, Window) -> Window) -> BTreeMap<Endpoint, Window> {
        self.windows
            .iter()
            .map(|(&endpoint, &window)| (endpoint, map(endpoint, window)))
            .collect()
    }

    fn window(&mut self, endpoint: Endpoint) -> &mut Window {
        let credit = bytes_in(FIRST_BURST, self.rate(endpoint)).into();
        self.windows.entry(endpoint).or_insert(Window {
            credit,
            ..Window::default()
        })
    }

    fn burst(&self, endpoint: Endpoint) -> u64 {
        bytes_in(self.burst_time, self.rate(endpoint))
    }

    fn sender_rate(&self, demand: &Demand) -> u64 {
        let sender = demand.leader.map(Endpoint::Sender);
        sender.map_or(self.throttle, |sender| self.rate(sender))
    }

    fn rate(&self, endpoint: Endpoint) -> u64 {
        match endpoint {
            Endpoint::Sender(id) => *self.lowered_rates.get(&id).unwrap_or(&self.throttle),
            Endpoint::Receiver(_) => self.throttle,
        }
    }
}

fn bytes_in(time: Duration, rate: u64) -> u64 {
    (rate as f64 * time.as_secs_f64()).ceil() as u64
}

impl Demand {
    pub(super) fn remaining_size(&self) -> LogSize {
        self.remaining.iter().map(|&(_, size)| size).sum()
    }

    /// Returns a lower bound of the remaining size, which suffices for pacing and for reports.
    pub(super) fn remaining_bytes(&self) -> u64 {
        self.remaining_size().lower_bound()
    }

    fn loads(&self) -> impl Iterator<Item = (Endpoint, Load)> {
        let load = |remaining, followers: u64| Load {
            copies: 1,
            written_copies: self.is_written.into(),
            remaining,
            traffic: self.write_rate.saturating_mul(followers),
        };
        let sent = load(self.remaining_bytes(), self.followers);
        let sender = self.leader.map(|id| (Endpoint::Sender(id), sent));
        let receivers = self.remaining.iter();
        let receivers =
            receivers.map(move |&(id, size)| (Endpoint::Receiver(id), load(size.lower_bound(), 1)));
        receivers.chain(sender)
    }
}

impl Load {
    fn plus(self, other: Self) -> Self {
        Self {
            copies: self.copies + other.copies,
            written_copies: self.written_copies + other.written_copies,
            remaining: self.remaining.saturating_add(other.remaining),
            traffic: self.traffic.saturating_add(other.traffic),
        }
    }
}
