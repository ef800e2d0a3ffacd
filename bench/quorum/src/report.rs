//! The table of medians.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::scenario::Scenario;
use crate::testbed::Side;

#[derive(Default)]
pub(crate) struct Report(BTreeMap<Scenario, BTreeMap<Side, Series>>);

/// The results of one scenario on one side.
#[derive(Default)]
pub(crate) struct Series {
    /// Each sample has one time per row of the scenario.
    pub(crate) samples: Vec<Vec<Duration>>,
    pub(crate) failures: usize,
}

impl Report {
    pub(crate) fn series(&mut self, scenario: Scenario, side: Side) -> &mut Series {
        self.0.entry(scenario).or_default().entry(side).or_default()
    }

    pub(crate) fn has_failures(&self) -> bool {
        self.0
            .values()
            .flat_map(BTreeMap::values)
            .any(|series| series.failures > 0)
    }

    pub(crate) fn meets_targets(&self) -> bool {
        self.0.keys().all(|&scenario| {
            self.ratio(scenario, 0)
                .is_none_or(|ratio| ratio >= scenario.target())
        })
    }

    fn median(&self, scenario: Scenario, side: Side, row: usize) -> Option<Duration> {
        let mut times: Vec<_> = self.0[&scenario]
            .get(&side)?
            .samples
            .iter()
            .map(|times| times[row])
            .collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied()
    }

    /// The median of Apache Kafka with default timeouts, divided by klamm's.
    fn ratio(&self, scenario: Scenario, row: usize) -> Option<f64> {
        let median = |side| self.median(scenario, side, row);
        Some(median(Side::Apache)?.div_duration_f64(median(Side::Klamm)?))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| | klamm | Apache | Apache, tuned | ratio | target |")?;
        writeln!(f, "| --- | ---: | ---: | ---: | ---: | --- |")?;
        for (&scenario, sides) in &self.0 {
            for (row, title) in scenario.titles().iter().enumerate() {
                write!(f, "| {title}")?;
                for side in Side::ALL {
                    match self
                        .median(scenario, side, row)
                        .map(|time| time.as_secs_f64())
                    {
                        Some(seconds @ 1.0..) => write!(f, " | {seconds:.2} s")?,
                        Some(seconds) => write!(f, " | {:.1} ms", seconds * 1e3)?,
                        None => write!(f, " | -")?,
                    }
                    if let Some(series) = sides.get(&side).filter(|series| series.failures > 0) {
                        write!(
                            f,
                            " ({} samples, {} failed)",
                            series.samples.len(),
                            series.failures
                        )?;
                    }
                }
                let target = scenario.target();
                match self.ratio(scenario, row) {
                    None => writeln!(f, " | - | |")?,
                    Some(ratio) if row > 0 => writeln!(f, " | {ratio:.1}x | |")?,
                    Some(ratio) if ratio >= target => {
                        writeln!(f, " | {ratio:.1}x | {target}x: met |")?
                    }
                    Some(ratio) => writeln!(f, " | {ratio:.1}x | {target}x: missed |")?,
                }
            }
        }
        Ok(())
    }
}
