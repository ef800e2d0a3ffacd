//! Rate-limits repeated log lines.

use std::collections::BTreeMap;
use std::time::Duration;

/// The minimum time between two lines about the same event.
const INTERVAL: Duration = Duration::from_secs(10);

/// Suppresses repeated log lines by tracking the last logged event for each key. Keys can come from
/// remote requests, so the history is cleared at `max` entries to bound its memory.
#[derive(Debug)]
pub(crate) struct LogLimiter<K, E> {
    max: usize,
    logged: BTreeMap<K, LastLogged<E>>,
}

#[derive(Debug)]
struct LastLogged<E> {
    event: E,
    at: Duration,
    /// How many repetitions of the event were suppressed since it was last logged.
    suppressed: u64,
}

impl<K: Ord, E: PartialEq> LogLimiter<K, E> {
    pub(crate) fn new(max: usize) -> Self {
        let logged = BTreeMap::new();
        Self { max, logged }
    }

    /// Decides whether to log an event. `None` means that the caller must not log it. `Some(n)`
    /// means that the caller should log it, and that `n` repeats were suppressed since the last log
    /// line.
    pub(crate) fn admit(&mut self, key: K, event: E, now: Duration) -> Option<u64> {
        if self.logged.len() >= self.max && !self.logged.contains_key(&key) {
            self.logged.clear();
        }
        let known = self.logged.get_mut(&key);
        let suppressed = match known.filter(|logged| logged.event == event) {
            Some(logged) if now.saturating_sub(logged.at) < INTERVAL => {
                logged.suppressed += 1;
                return None;
            }
            Some(logged) => logged.suppressed,
            None => 0,
        };
        let logged = LastLogged {
            event,
            at: now,
            suppressed: 0,
        };
        self.logged.insert(key, logged);
        Some(suppressed)
    }

    /// Ensures that the next event for `key` is logged.
    pub(crate) fn reset(&mut self, key: &K) {
        self.logged.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 100;

    fn tenths(tenths: u64) -> Duration {
        Duration::from_millis(100 * tenths)
    }

    #[test]
    fn log_rate_limiter_logs_a_repeated_event_once_per_interval() {
        let mut limiter = LogLimiter::new(MAX);
        let admit = (0..=200).map(|at| limiter.admit("timeout", (), tenths(at)));
        let logged: Vec<(usize, u64)> = admit
            .enumerate()
            .filter_map(|(at, logged)| logged.map(|suppressed| (at, suppressed)))
            .collect();
        assert_eq!(logged, [(0, 0), (100, 99), (200, 99)]);
    }

    #[test]
    fn log_rate_limiter_does_not_suppress_a_different_event() {
        let mut limiter = LogLimiter::new(MAX);
        assert_eq!(limiter.admit("one", (), tenths(0)), Some(0));
        assert_eq!(limiter.admit("two", (), tenths(1)), Some(0));
        assert_eq!(limiter.admit("one", (), tenths(2)), None);
    }

    #[test]
    fn log_rate_limiter_tracks_a_bounded_number_of_events() {
        let mut limiter = LogLimiter::new(MAX);
        for number in 0..10_000 {
            assert_eq!(limiter.admit(number, (), tenths(0)), Some(0));
            assert!(limiter.logged.len() <= MAX);
        }
    }
}
