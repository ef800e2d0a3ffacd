//! Samples the traffic with a progress display, and formats its rates.

use std::time::Duration;

use klamm_client::Admin;
use klamm_client::leadership::{LeadershipError, TrafficSample, sample_traffic};
use klamm_plan::{Cluster, LoadUnit, View};

use crate::ui::output::Output;
use crate::ui::progress::timed;

/// Runs [`sample_traffic`], and shows its progress.
pub(crate) async fn sample(
    admin: &Admin,
    view: &View,
    selected: &Cluster,
    unit: LoadUnit,
    duration: Duration,
    out: &Output,
) -> Result<TrafficSample, LeadershipError> {
    let sample = sample_traffic(admin, view, selected, unit, duration);
    sampling(unit, duration, out, sample).await
}

/// Runs `work`, which samples the traffic for about `duration`, and shows its progress.
pub(crate) async fn sampling<T>(
    unit: LoadUnit,
    duration: Duration,
    out: &Output,
    work: impl Future<Output = T>,
) -> T {
    let label = match unit {
        LoadUnit::Records => "sampling end offsets",
        _ => "sampling log sizes",
    };
    timed(label, duration, out, work).await
}

/// Formats a rate with three significant digits, such as `1.25 MB/s`.
pub(crate) fn byte_rate(bytes_per_second: u64) -> String {
    let mut value = bytes_per_second as f64;
    let mut unit = "B";
    for larger in ["kB", "MB", "GB", "TB"] {
        if value >= 999.5 {
            value /= 1_000.0;
            unit = larger;
        }
    }

    let decimals = match value {
        _ if unit == "B" => 0,
        ..9.995 => 2,
        ..99.95 => 1,
        _ => 0,
    };
    format!("{value:.decimals$} {unit}/s")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_rate_has_three_significant_digits() {
        for (rate, text) in [
            (0, "0 B/s"),
            (999, "999 B/s"),
            (1_000, "1.00 kB/s"),
            (9_999, "10.0 kB/s"),
            (220_400, "220 kB/s"),
            (999_600, "1.00 MB/s"),
            (1_250_000_000, "1.25 GB/s"),
        ] {
            assert_eq!(byte_rate(rate), text);
        }
    }
}
