//! SVG paths of throughput and latency over time.

use std::fmt::Write;
use std::time::Duration;

use crate::engines::drill::load::Sent;
use crate::ui::html::{WIDTH, short};

/// Plot height in SVG units.
pub(super) const HEIGHT: f64 = 100.0;
/// The number of equal time intervals into which the drill is divided for plotting.
const BUCKETS: usize = 120;

/// Throughput and latency per time bucket.
pub(super) struct Buckets {
    bucket: Duration,
    /// Records acknowledged in each bucket.
    acked: Vec<u64>,
    /// The median and maximum produce latency in each time bucket. Records are bucketed by send
    /// time, and only acknowledged records count.
    waits_ms: Vec<Option<(f64, f64)>>,
}

impl Buckets {
    pub(super) fn of(sent: &[Vec<Sent>], end: Duration) -> Self {
        let bucket = (end / BUCKETS as u32).max(Duration::from_millis(1));
        let at = |time: Duration| {
            let index = time.as_nanos() / bucket.as_nanos();
            usize::try_from(index)
                .unwrap_or(usize::MAX)
                .min(BUCKETS - 1)
        };
        let mut acked = vec![0; BUCKETS];
        let mut waits: Vec<Vec<f64>> = vec![Vec::new(); BUCKETS];
        for sent in sent.iter().flatten().filter(|sent| sent.failure.is_none()) {
            acked[at(sent.ended)] += 1;
            let wait = sent.ended.saturating_sub(sent.at);
            waits[at(sent.at)].push(wait.as_secs_f64() * 1e3);
        }
        let waits_ms = waits.into_iter().map(|mut waits| {
            waits.sort_unstable_by(f64::total_cmp);
            Some((*waits.get(waits.len() / 2)?, *waits.last()?))
        });
        Self {
            bucket,
            acked,
            waits_ms: waits_ms.collect(),
        }
    }

    /// Peak throughput in records per second.
    pub(super) fn most(&self) -> f64 {
        let most = self.acked.iter().max().copied().unwrap_or(0);
        most as f64 / self.bucket.as_secs_f64()
    }

    /// Returns the SVG path of the throughput area chart. Peak throughput fills the plot's height.
    pub(super) fn throughput(&self) -> String {
        let most = self.acked.iter().max().copied().unwrap_or(0).max(1) as f64;
        let mut path = format!("M0 {HEIGHT}");
        for (index, count) in self.acked.iter().enumerate() {
            let y = HEIGHT - *count as f64 / most * HEIGHT;
            let _ = write!(path, "V{}H{}", short(y), short(x(index + 1)));
        }
        let _ = write!(path, "V{HEIGHT}Z");
        path
    }

    /// Returns the exponents `(low, high)` of the logarithmic latency axis, which runs from 10^low
    /// to 10^high ms. Returns `None` if no record was acknowledged.
    pub(super) fn decades(&self) -> Option<(i32, i32)> {
        let waits = || self.waits_ms.iter().flatten();
        let least = waits().map(|(middle, _)| *middle).min_by(f64::total_cmp)?;
        let most = waits()
            .map(|(_, longest)| *longest)
            .max_by(f64::total_cmp)?;
        let low = least.max(0.1).log10().floor() as i32;
        let high = most.max(0.1).log10().ceil() as i32;
        Some((low, high.max(low + 1)))
    }

    /// Returns the SVG paths of the median and the maximum latency curves. The y axis is
    /// logarithmic, from 10^`low` to 10^`high` ms.
    pub(super) fn latency(&self, (low, high): (i32, i32)) -> (String, String) {
        let y = |ms: f64| {
            let part = (ms.max(0.1).log10() - f64::from(low)) / f64::from(high - low);
            HEIGHT - part.clamp(0.0, 1.0) * HEIGHT
        };
        let line = |of: &dyn Fn(&(f64, f64)) -> f64| {
            let mut path = String::new();
            let mut is_drawn = false;
            for (index, waits) in self.waits_ms.iter().enumerate() {
                if let Some(waits) = waits {
                    let command = if is_drawn { 'L' } else { 'M' };
                    let x = (x(index) + x(index + 1)) / 2.0;
                    let _ = write!(path, "{command}{} {}", short(x), short(y(of(waits))));
                }
                is_drawn = waits.is_some();
            }
            path
        };
        (line(&|(middle, _)| *middle), line(&|(_, longest)| *longest))
    }
}

fn x(index: usize) -> f64 {
    index as f64 * WIDTH / BUCKETS as f64
}

/// Evenly spaced ticks for the time axis.
pub(super) fn ticks(end: Duration) -> Vec<Duration> {
    const STEPS: [u64; 15] = [
        1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200, 18_000, 36_000,
    ];
    const MOST: u64 = 6;
    let end = end.as_secs();
    let step = STEPS.into_iter().find(|step| end / step <= MOST);
    let step = step.unwrap_or(86_400);
    (0..=end / step)
        .map(|n| Duration::from_secs(n * step))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drill_plot_time_axis_has_at_most_seven_ticks_at_round_durations() {
        let at = |seconds| ticks(Duration::from_secs_f64(seconds));
        assert_eq!(at(0.4), [Duration::ZERO]);
        let ten = [0, 2, 4, 6, 8, 10].map(Duration::from_secs);
        assert_eq!(at(10.4), ten);
        for seconds in 1..200_000 {
            assert!(
                at(f64::from(seconds)).len() <= 7,
                "more than 7 ticks for {seconds} s"
            );
        }
    }

    #[test]
    fn plot_labels_have_at_most_one_decimal_place() {
        assert_eq!([short(1.04), short(99.95), short(0.0)], ["1", "100", "0"]);
        assert_eq!(short(12.34), "12.3");
    }

    #[test]
    fn drill_plot_groups_throughput_and_latency_into_time_buckets() {
        let sent = |at, ended| Sent {
            at: Duration::from_millis(at),
            ended: Duration::from_millis(ended),
            failure: None,
        };
        let none = Buckets::of(&[], Duration::ZERO);
        assert_eq!((none.most(), none.decades()), (0.0, None));
        let all = [
            vec![sent(0, 2), sent(1, 4), sent(1, 501)],
            vec![sent(990, 1_000)],
        ];
        let buckets = Buckets::of(&all, Duration::from_secs(1));
        assert_eq!(buckets.decades(), Some((0, 3)));
        let (middle, longest) = buckets.latency((0, 3));
        assert_eq!(middle, "M4.2 84.1M987.5 66.7");
        assert_eq!(longest, "M4.2 10M987.5 66.7");
        // Two records within eight milliseconds, and then none.
        assert_eq!(buckets.most().round(), 240.0);
        assert!(buckets.throughput().starts_with("M0 100V0H8.3V100H16.7"));
    }
}
