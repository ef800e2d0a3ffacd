//! Durations and idle time over a sliding window.

use std::time::Duration;

use hdrhistogram::Histogram;

/// Half the length of the sliding window. At this interval the older half of the samples is
/// discarded, so statistics cover the last 2.5 to 5 minutes.
const HALF: Duration = Duration::from_secs(150);
/// The longest duration that a histogram tracks, in microseconds. Longer ones are clamped.
const MAX_MICROS: u64 = 600_000_000;
/// The histograms' precision in significant decimal digits. With two, a histogram takes 11 kB.
const DIGITS: u8 = 2;

/// A histogram of the durations recorded in about the last 2.5 to 5 minutes. For comparison, Apache
/// Kafka's histograms cover about five minutes.
#[derive(Debug)]
pub(crate) struct Window {
    /// Histograms of the current and the previous interval, in microseconds.
    halves: [Histogram<u32>; 2],
    rotates_at: Duration,
    count: u64,
    sum: Duration,
}

/// The statistics of a [`Window`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Summary {
    /// The number of samples since startup.
    pub(crate) count: u64,
    /// The sum of the samples since startup.
    pub(crate) sum_ms: f64,
    /// The [`QUANTILES`] of the recent samples, or NaN if there are none.
    pub(crate) quantiles_ms: [f64; QUANTILES.len()],
    /// The mean of the recent samples.
    pub(crate) mean_ms: f64,
    /// The maximum of the recent samples.
    pub(crate) max_ms: f64,
}

/// The quantiles that Apache Kafka reports.
pub(crate) const QUANTILES: [(&str, f64); 6] = [
    ("0.50", 0.5),
    ("0.75", 0.75),
    ("0.95", 0.95),
    ("0.98", 0.98),
    ("0.99", 0.99),
    ("0.999", 0.999),
];

impl Window {
    pub(crate) fn new(now: Duration) -> Self {
        let empty = || {
            Histogram::new_with_max(MAX_MICROS, DIGITS)
                .expect("the histogram's constant bounds are valid")
        };
        Self {
            halves: [empty(), empty()],
            rotates_at: now.saturating_add(HALF),
            count: 0,
            sum: Duration::ZERO,
        }
    }

    pub(crate) fn record(&mut self, duration: Duration, now: Duration) {
        self.rotate(now);
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.halves[0].saturating_record(micros);
        self.count += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    pub(crate) fn summary(&mut self, now: Duration) -> Summary {
        self.rotate(now);
        let mut both = self.halves[0].clone();
        both.add(&self.halves[1])
            .expect("both histograms have the same bounds");
        let ms = |micros: f64| match both.is_empty() {
            true => f64::NAN,
            false => micros / 1e3,
        };
        Summary {
            count: self.count,
            sum_ms: self.sum.as_secs_f64() * 1e3,
            quantiles_ms: QUANTILES.map(|(_, at)| ms(both.value_at_quantile(at) as f64)),
            mean_ms: ms(both.mean()),
            max_ms: ms(both.max() as f64),
        }
    }

    fn rotate(&mut self, now: Duration) {
        if now < self.rotates_at {
            return;
        }
        self.halves.swap(0, 1);
        self.halves[0].reset();
        if now >= self.rotates_at.saturating_add(HALF) {
            self.halves[1].reset();
        }
        self.rotates_at = now.saturating_add(HALF);
    }
}

/// Tracks the fraction of recent time spent idle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Idle {
    waited: Duration,
    /// Readings taken at the start of the current interval and of the previous one. Each reading
    /// holds the time and the cumulative idle time. The two intervals form the sliding window.
    marks: [(Duration, Duration); 2],
}

impl Idle {
    pub(crate) fn new(now: Duration) -> Self {
        let waited = Duration::ZERO;
        Self {
            waited,
            marks: [(now, waited); 2],
        }
    }

    /// Records an idle period that ended `now`.
    pub(crate) fn waited(&mut self, time: Duration, now: Duration) {
        self.waited += time;
        if now.saturating_sub(self.marks[0].0) >= HALF {
            self.marks = [(now, self.waited), self.marks[0]];
        }
    }

    /// The fraction of the sliding window that was spent idle, from 0 to 1.
    pub(crate) fn ratio(&self, now: Duration) -> f64 {
        let (since, before) = self.marks[1];
        let passed = now.saturating_sub(since).as_secs_f64();
        match passed > 0.0 {
            true => ((self.waited - before).as_secs_f64() / passed).min(1.0),
            false => 1.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn near(value: f64, expected: f64) -> bool {
        (value - expected).abs() <= expected * 0.01
    }

    #[test]
    fn latency_quantiles_expire_while_count_and_sum_persist() {
        let mut window = Window::new(ms(0));
        assert!(window.summary(ms(1)).quantiles_ms[0].is_nan());
        for duration in 1..=100 {
            window.record(ms(duration), ms(1));
        }
        let summary = window.summary(ms(2));
        assert!(
            near(summary.quantiles_ms[0], 50.0),
            "the median must be about 50 ms: {summary:?}"
        );
        assert!(
            near(summary.quantiles_ms[4], 99.0),
            "the 99th percentile must be about 99 ms: {summary:?}"
        );
        assert!(near(summary.max_ms, 100.0) && near(summary.mean_ms, 50.5));
        assert_eq!((summary.count, summary.sum_ms), (100, 5_050.0));
        // Samples expire at the second rotation.
        assert!(near(window.summary(HALF).max_ms, 100.0));
        assert!(near(window.summary(HALF * 2 - ms(1)).max_ms, 100.0));
        window.record(ms(7), HALF * 2);
        let summary = window.summary(HALF * 2);
        assert!(
            near(summary.max_ms, 7.0),
            "the maximum must exclude expired samples: {summary:?}"
        );
        assert_eq!(summary.count, 101);
        assert!(window.summary(HALF * 9).max_ms.is_nan());
    }

    #[test]
    fn latency_histogram_records_zero_and_maximum_durations() {
        let mut window = Window::new(ms(0));
        for duration in [Duration::ZERO, Duration::from_nanos(1), Duration::MAX] {
            window.record(duration, ms(1));
        }
        assert_eq!(window.summary(ms(1)).count, 3);
    }

    #[test]
    fn idle_ratio_metric_excludes_time_before_the_current_sampling_window() {
        let mut idle = Idle::new(ms(0));
        idle.waited(ms(750), ms(1_000));
        assert_eq!(idle.ratio(ms(1_000)), 0.75);
        idle.waited(ms(0), HALF);
        idle.waited(HALF, HALF * 2);
        idle.waited(HALF, HALF * 3);
        assert_eq!(
            idle.ratio(HALF * 3),
            1.0,
            "the idle ratio must exclude expired periods"
        );
        assert_eq!(Idle::new(ms(5)).ratio(ms(5)), 1.0);
    }
}
