//! Divides the time of a handover.

use std::time::Duration;

use tokio::time::Instant;

/// The most time that a run leaves its caller for the report.
const MAX_MARGIN: Duration = Duration::from_secs(1);

/// The most time that a run keeps for its last wave, and for putting that wave's lists back.
const MAX_RESERVE: Duration = Duration::from_secs(15);

/// The time limit of a [`Handover`](super::Handover).
#[derive(Clone, Copy, Debug)]
pub struct DrainDeadline {
    /// After half of the time, no partition waits for the comparison of its successor.
    pub(super) end_of_lookups: Instant,
    /// After two thirds, the remaining leaders move at once, as they would in Kafka's shutdown.
    pub(super) end_of_pacing: Instant,
    /// No wave starts later.
    pub(super) last_wave: Instant,
    /// An unfinished wave is abandoned, so that its lists can be put back.
    pub(super) end_of_waves: Instant,
    end: Instant,
}

impl DrainDeadline {
    /// Returns the deadline that is `total` from now.
    pub fn after(total: Duration) -> Self {
        let now = Instant::now();
        let end = now + total - MAX_MARGIN.min(total / 20);
        let reserve = MAX_RESERVE.min(total / 8);
        Self {
            end_of_lookups: now + total / 2,
            end_of_pacing: now + total / 3 * 2,
            last_wave: end - reserve,
            end_of_waves: end - reserve / 2,
            end,
        }
    }

    /// Returns when the run ends at the latest, which is shortly before the deadline.
    pub fn end(self) -> Instant {
        self.end
    }
}
