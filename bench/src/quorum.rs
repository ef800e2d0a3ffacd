//! Measures failover with three controllers: klamm's, Apache Kafka's, and Apache Kafka's with
//! lowered timeouts. Every surviving controller is polled on an open connection, so the result
//! excludes a client's backoff.

mod probes;
mod scenario;
mod testbed;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use crate::{Report, Result, Samples, Target, Unit, selected};
use scenario::Scenario;
use testbed::{Side, Testbed};

/// The limit for one sample, including the cluster's startup or recovery.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(180);
/// After this many failed samples, a side's remaining samples of the scenario are skipped.
const MAX_FAILURES: usize = 2;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The scenarios to measure [default: all]
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Scenario>,
    /// The controllers to measure [default: all]
    #[arg(long, value_delimiter = ',')]
    sides: Vec<Side>,
    /// Samples per scenario and side
    #[arg(long, default_value = "5")]
    samples: NonZeroUsize,
}

/// The results of one scenario on one side.
#[derive(Default)]
struct Series {
    /// Each sample has one time per title of the scenario.
    samples: Vec<Vec<Duration>>,
    failures: usize,
}

type Results = BTreeMap<(Scenario, Side), Series>;

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    let results = crate::runtime()?.block_on(measure(options));
    for scenario in selected(&options.rows) {
        add_rows(scenario, &results, report);
    }
    match results
        .values()
        .map(|series| series.failures)
        .sum::<usize>()
    {
        0 => Ok(()),
        failures => Err(format!("{failures} samples failed").into()),
    }
}

async fn measure(options: &Options) -> Results {
    let (start, count) = (Instant::now(), options.samples.get());
    let mut results = Results::new();
    for side in selected(&options.sides) {
        let mut testbed = None;
        for scenario in selected(&options.rows) {
            let series = results.entry((scenario, side)).or_default();
            while series.samples.len() < count && series.failures < MAX_FAILURES {
                let phase = series.samples.len() as f64 / count as f64;
                let result = sample(&mut testbed, scenario, side, phase).await;
                eprint!(
                    "[{:4} s] {side:?} {scenario:?}: ",
                    start.elapsed().as_secs()
                );
                match result {
                    Ok(times) => {
                        eprintln!("{times:.2?}");
                        series.samples.push(times);
                    }
                    Err(error) => {
                        eprintln!("FAILED: {error}");
                        series.failures += 1;
                    }
                }
            }
        }
    }
    results
}

/// Compares klamm with Apache Kafka's default timeouts, and then with its lowered ones.
fn add_rows(scenario: Scenario, results: &Results, report: &mut Report) {
    for (index, title) in scenario.titles().iter().enumerate() {
        for (peer, suffix) in [(Side::Apache, ""), (Side::ApacheTuned, " (peer: tuned)")] {
            if peer == Side::ApacheTuned && !results.contains_key(&(scenario, peer)) {
                continue;
            }
            let (mut samples, mut failures) = (Samples::default(), Vec::new());
            for side in [Side::Klamm, peer] {
                let Some(series) = results.get(&(scenario, side)) else {
                    continue;
                };
                for times in &series.samples {
                    samples.add_time(side == Side::Klamm, times[index]);
                }
                if series.failures > 0 {
                    let (taken, failed) = (series.samples.len(), series.failures);
                    failures.push(format!("{side:?}: {taken} samples, {failed} failed"));
                }
            }
            let target = match (index, peer) {
                (0, Side::Apache) => scenario.target().map_or(Target::NONE, Target::ratio),
                _ => Target::NONE,
            };
            let mut row = samples.row(format!("{title}{suffix}"), Unit::Milliseconds, target);
            row.notes = failures.join("; ");
            report.add(row.with_ratio_of_medians());
        }
    }
}

/// Takes one sample, reusing the cluster in `slot` if it suits the scenario. A failed sample
/// discards the cluster.
async fn sample(
    slot: &mut Option<Testbed>,
    scenario: Scenario,
    side: Side,
    phase: f64,
) -> Result<Vec<Duration>> {
    let brokers = scenario.brokers();
    let mut testbed = slot
        .take()
        .filter(|testbed| testbed.brokers == brokers)
        .unwrap_or_else(|| Testbed::start(side, brokers));
    let result = tokio::time::timeout(SAMPLE_TIMEOUT, scenario.sample(&mut testbed, phase)).await;
    let times = result
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|error| format!("{error}\n{}", testbed.nodes.tails()))?;
    *slot = Some(testbed);
    Ok(times)
}
