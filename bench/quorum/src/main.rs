//! Measures failover with three controllers: klamm's, Apache Kafka's, and Apache Kafka's with
//! lowered timeouts. Run it with `bench/run quorum`.

mod options;
mod probes;
mod report;
mod scenario;
mod testbed;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use options::{Options, USAGE};
use report::Report;
use scenario::Scenario;
use testbed::{Side, Testbed};

/// The limit for one sample, including the cluster's startup or recovery.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(180);
/// After this many failed samples, a side's remaining samples of the scenario are skipped.
const MAX_FAILURES: usize = 2;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn main() -> ExitCode {
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(error) => {
            eprintln!("bench-quorum: {error}\n\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let report = runtime
        .expect("the runtime starts")
        .block_on(measure(&options));
    print!("\n{report}");
    if report.has_failures() || options.check && !report.meets_targets() {
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn measure(options: &Options) -> Report {
    let start = Instant::now();
    let mut report = Report::default();
    for &side in &options.sides {
        let mut testbed = None;
        for &scenario in &options.scenarios {
            let series = report.series(scenario, side);
            while series.samples.len() < options.samples && series.failures < MAX_FAILURES {
                let phase = series.samples.len() as f64 / options.samples as f64;
                let result = sample(&mut testbed, scenario, side, phase, options).await;
                print!(
                    "[{:4} s] {} {}: ",
                    start.elapsed().as_secs(),
                    side.name(),
                    scenario.name()
                );
                match result {
                    Ok(times) => {
                        println!("{times:.2?}");
                        series.samples.push(times);
                    }
                    Err(error) => {
                        println!("FAILED: {error}");
                        series.failures += 1;
                    }
                }
            }
        }
    }
    report
}

/// Takes one sample, reusing the cluster in `slot` if it suits the scenario. A failed sample
/// discards the cluster.
async fn sample(
    slot: &mut Option<Testbed>,
    scenario: Scenario,
    side: Side,
    phase: f64,
    options: &Options,
) -> Result<Vec<Duration>> {
    let brokers = scenario.brokers();
    let mut testbed = slot
        .take()
        .filter(|testbed| testbed.brokers == brokers)
        .unwrap_or_else(|| Testbed::start(side, brokers, &options.klamm));
    let result = tokio::time::timeout(SAMPLE_TIMEOUT, scenario.sample(&mut testbed, phase)).await;
    let times = result
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|error| format!("{error}\n{}", testbed.nodes.tails()))?;
    *slot = Some(testbed);
    Ok(times)
}
