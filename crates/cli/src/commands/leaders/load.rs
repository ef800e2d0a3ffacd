//! The figures of `--traffic`, and their text.

use std::time::Duration;

use klamm_client::TopicPartition;
use klamm_plan::{Cluster, LoadSample};
use serde::Serialize;

use crate::ui::duration::Shown;
use crate::ui::table::{Align, Cell, Style, plural};
use crate::ui::traffic::byte_rate;

/// The headings of [`Load::cells`].
pub(super) const COLUMNS: [(&str, Align); 2] = [("TRAFFIC", Align::Right), ("SHARE", Align::Right)];

/// The length of the busiest broker's bar.
const BAR_WIDTH: f64 = 20.0;

/// A sample of the selected topics.
#[derive(Clone, Debug)]
pub(crate) struct Traffic {
    sample: LoadSample,
    /// The sum of all rates, to which the shares refer.
    total: f64,
    pub(super) duration: Duration,
}

/// The traffic of some partitions.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Load {
    /// `None` unless every partition was measured.
    pub(super) bytes_per_second: Option<u64>,
    /// The fraction of the sample's total. It is also `None` if nothing was written at all.
    share: Option<f64>,
    /// The number of partitions without a rate.
    unmeasured: usize,
    /// The bytes per second of the other partitions.
    #[serde(skip)]
    pub(super) measured: u64,
}

impl Traffic {
    pub(super) fn new(sample: LoadSample, sampled: &Cluster, duration: Duration) -> Self {
        let total = sampled
            .partitions()
            .filter_map(|(name, _, partition)| sample.rate(name, partition.index))
            .map(|rate| rate.whole)
            .sum();
        Self {
            sample,
            total,
            duration,
        }
    }

    /// Adds up the rates of `partitions`.
    pub(super) fn load<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Load {
        let mut sum = 0.0;
        let mut unmeasured = 0;
        for id in partitions {
            match self.sample.rate(&id.topic, id.partition.0) {
                Some(rate) => sum += rate.whole,
                None => unmeasured += 1,
            }
        }

        let measured = sum.round() as u64;
        let has_share = unmeasured == 0 && self.total > 0.0;
        Load {
            bytes_per_second: (unmeasured == 0).then_some(measured),
            share: has_share.then(|| (sum / self.total * 1e4).round() / 1e4),
            unmeasured,
            measured,
        }
    }
}

impl Load {
    pub(super) fn cells(self) -> [Cell; 2] {
        let style = match self.bytes_per_second {
            None => Style::Warn,
            Some(0) => Style::Dim,
            Some(_) => Style::Plain,
        };
        let share = match self.share {
            Some(share) => format!("{:.0}%", 100.0 * share).into(),
            None => Cell::new("-", Style::Dim),
        };
        [Cell::new(self.rate(), style), share]
    }

    /// Draws the measured rate in proportion to the `highest` one.
    pub(super) fn bar(self, highest: u64) -> String {
        let fraction = self.measured as f64 / highest.max(1) as f64;
        "█".repeat((fraction * BAR_WIDTH).round() as usize)
    }

    pub(super) fn summary(self, duration: Duration) -> String {
        let line = format!("traffic over {}: {}", Shown(duration), self.rate());
        match self.unmeasured {
            0 => line,
            count => format!("{line}; {} not measured", plural(count, "partition")),
        }
    }

    pub(super) fn plain_fields(self) -> String {
        let rate = self.bytes_per_second.map(|rate| rate.to_string());
        let share = self.share.map(|share| share.to_string());
        format!(
            "bytes_per_second={} share={} unmeasured={}",
            rate.as_deref().unwrap_or("-"),
            share.as_deref().unwrap_or("-"),
            self.unmeasured
        )
    }

    fn rate(self) -> String {
        match (self.bytes_per_second, self.measured) {
            (Some(rate), _) => byte_rate(rate),
            (None, 0) => "unknown".to_owned(),
            (None, measured) => format!("at least {}", byte_rate(measured)),
        }
    }
}
