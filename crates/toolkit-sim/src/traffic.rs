//! When the producers of a topic write.

use std::time::Duration;

use fastrand::Rng;

use crate::cluster::TICK;

/// The schedule of a topic's producers. While they write, each partition gets a record in each tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    Idle,
    Steady,
    /// Like `Steady`, but with `acks=all`: each record waits for the commit of the previous one, and
    /// none is accepted below the min ISR.
    Acknowledged,
    /// Like `Steady`, until the producers leave the first partition whose leader changes.
    Sticky,
    /// Like `Steady`, until a partition gets a leader that rejects writes. The application then
    /// exits, and no producer writes until that broker is repaired.
    Fragile,
    /// A periodic job writes for `burst`, and then waits for `pause`.
    Bursty {
        burst: Duration,
        pause: Duration,
        /// How far the first period has advanced when the run begins.
        phase: Duration,
    },
    /// A job writes until this time.
    Ending(Duration),
    /// The records arrive independently of each other, with this mean `interval`.
    Random {
        interval: Duration,
        seed: u64,
    },
}

impl Traffic {
    pub(crate) fn writes_at(self, now: Duration) -> bool {
        match self {
            Self::Idle => false,
            Self::Steady | Self::Acknowledged | Self::Sticky | Self::Fragile => true,
            Self::Bursty {
                burst,
                pause,
                phase,
            } => (now + phase).as_millis() % (burst + pause).as_millis() < burst.as_millis(),
            Self::Ending(end) => now < end,
            Self::Random { interval, seed } => {
                let tick = Rng::with_seed(now.as_millis() as u64).u64(..);
                Rng::with_seed(seed ^ tick).f64() < TICK.div_duration_f64(interval)
            }
        }
    }

    /// Whether the producers write to every leader, at all times.
    pub(crate) fn is_continuous(self) -> bool {
        matches!(self, Self::Steady | Self::Acknowledged)
    }

    /// Whether the producers can stop writing just when a new leader is elected.
    pub(crate) fn is_intermittent(self) -> bool {
        matches!(
            self,
            Self::Bursty { .. } | Self::Ending(_) | Self::Random { .. }
        )
    }
}
