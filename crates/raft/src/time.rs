//! Caller-supplied time and timeout jitter.

use core::time::Duration;

/// The time at which an input arrives, measured by the caller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time since an arbitrary origin, used for all timeouts.
    pub elapsed: Duration,
    /// Wall-clock time in Unix milliseconds, for record timestamps and reports. It may jump.
    pub timestamp_ms: i64,
}

impl Now {
    /// The deadline that is `wait` from now, on the monotonic clock of `elapsed`.
    pub(crate) fn after(self, wait: Duration) -> Duration {
        self.elapsed.saturating_add(wait)
    }

    /// Whether `moment` has been reached.
    pub(crate) fn is_past(self, moment: Duration) -> bool {
        self.elapsed >= moment
    }
}

/// A splitmix64 generator for timeout jitter. The seed is configured, so runs are reproducible.
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`; 0 for a bound of 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        match bound {
            0 => 0,
            bound => self.next() % bound,
        }
    }

    /// A random duration between `base` and twice `base`, so that elections rarely collide.
    pub(crate) fn spread(&mut self, base: Duration) -> Duration {
        let micros = u64::try_from(base.as_micros()).unwrap_or(u64::MAX);
        base.saturating_add(Duration::from_micros(self.below(micros)))
    }
}
