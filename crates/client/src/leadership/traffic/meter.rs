//! Estimates a partition's write rate from readings of its log size or its end offset.
//!
//! Retention, compaction and truncation make a log shrink. The growth during such an interval is
//! unknown, so the estimate omits both its growth and its time. A deletion that is smaller than the
//! growth of its interval goes unnoticed, and lowers the estimate.

use std::time::Duration;

use klamm_plan::Rate;

/// A half of a sample.
#[derive(Clone, Copy, Debug)]
pub(super) enum Half {
    First,
    Second,
}

/// The growth of one log. Its size does not depend on the number of readings.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Meter {
    /// The time and the value of the previous reading.
    previous: Option<(Duration, u64)>,
    halves: [Growth; 2],
}

/// The sum of the intervals in which a log did not shrink.
#[derive(Clone, Copy, Debug, Default)]
struct Growth {
    amount: f64,
    seconds: f64,
}

impl Meter {
    /// Adds a reading, whose `value` is `None` if the response lacked the log. The interval since
    /// the previous reading belongs to `half`.
    pub(super) fn record(&mut self, time: Duration, value: Option<u64>, half: Half) {
        if let Some((earlier_time, earlier)) = self.previous
            && let Some(amount) = value.and_then(|value| value.checked_sub(earlier))
        {
            let growth = &mut self.halves[half as usize];
            growth.amount += amount as f64;
            growth.seconds += (time - earlier_time).as_secs_f64();
        }

        self.previous = value.map(|value| (time, value));
    }

    /// Returns `None` if no interval was usable. A half without one gets the rate of the other.
    pub(super) fn rate(&self) -> Option<Rate> {
        let [first, second] = self.halves;
        let sum = Growth {
            amount: first.amount + second.amount,
            seconds: first.seconds + second.seconds,
        };

        let whole = sum.per_second()?;
        let halves = self.halves.map(|half| half.per_second().unwrap_or(whole));
        Some(Rate::new(whole, halves))
    }
}

impl Growth {
    fn per_second(self) -> Option<f64> {
        (self.seconds > 0.0).then(|| self.amount / self.seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records one value per second. A negative one stands for a response without the log.
    fn rate(values: [i64; 5]) -> Option<Rate> {
        let mut meter = Meter::default();
        for (second, value) in (0..).zip(values) {
            let half = if second <= 2 {
                Half::First
            } else {
                Half::Second
            };
            meter.record(Duration::from_secs(second), value.try_into().ok(), half);
        }
        meter.rate()
    }

    #[test]
    fn each_half_has_its_own_rate() {
        let expected = Rate::new(20.0, [10.0, 30.0]);
        assert_eq!(rate([500, 510, 520, 550, 580]), Some(expected));
    }

    #[test]
    fn interval_in_which_the_log_shrank_is_omitted() {
        let steady = Some(Rate::new(10.0, [10.0; 2]));
        assert_eq!(rate([500, 510, 20, 30, 40]), steady);
        assert_eq!(rate([500, 300, 100, 110, 120]), steady);
    }

    #[test]
    fn intervals_around_a_missing_reading_are_omitted() {
        let steady = Some(Rate::new(10.0, [10.0; 2]));
        assert_eq!(rate([500, 510, -1, 9_000, 9_010]), steady);
    }

    #[test]
    fn idle_log_has_a_rate_of_zero_but_an_unmeasured_one_has_none() {
        assert_eq!(rate([500; 5]), Some(Rate::default()));
        assert_eq!(rate([500, 400, 300, 200, 100]), None);
        assert_eq!(rate([500, -1, 520, -1, 540]), None);
    }
}
