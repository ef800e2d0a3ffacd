//! Measures the outage that applications see when one of three Apache Kafka brokers fails, with
//! klamm's controller and with Apache Kafka's.
//!
//! After a kill, `--check` requires new leaders 40 times sooner and a send 8 times shorter. With a
//! hung disk, it requires new leaders in 13 s, and with twelve producers a send of at most 18 s. The
//! pause must cause no failover, and neither it nor the power failure may lose a record.

mod audit;
mod clients;
mod costs;
mod faults;
mod ledger;
mod scenario;
mod testbed;

use std::fs::File;
use std::io::Write;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Instant;

use klamm_harness::Program;

use crate::{Report, Result, Samples, Target, Unit, selected};
use clients::Load;
use scenario::Scenario;
use testbed::{Settings, Testbed};

const SIDES: [&str; 2] = ["klamm", "Apache"];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The scenarios to measure [default: all]
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Scenario>,
    /// The server settings to measure [default: all]
    #[arg(long, value_delimiter = ',')]
    settings: Vec<Settings>,
    /// Samples of the planned leader changes, and of the scenarios that have a target
    #[arg(long, default_value = "5")]
    samples: NonZeroUsize,
    /// Add librdkafka and franz-go producers, and consumers. This needs two idle cores
    #[arg(long)]
    all_clients: bool,
    /// The file that receives every figure of every sample, as tab-separated values
    #[arg(long, value_name = "FILE", default_value = "target/outage.tsv")]
    raw: PathBuf,
    /// Measure klamm alone
    #[arg(long)]
    quick: bool,
}

/// One quantity of one sample. An outage that did not end is infinite.
struct Figure {
    name: String,
    unit: Unit,
    value: f64,
    target: Target,
    /// Whether the row shows the sum of the samples, because a median would hide a single loss.
    is_summed: bool,
}

impl Figure {
    fn new(name: impl Into<String>, unit: Unit, value: f64) -> Self {
        Self {
            name: name.into(),
            unit,
            value,
            target: Target::NONE,
            is_summed: false,
        }
    }

    fn total(name: &str, count: usize) -> Self {
        Self {
            is_summed: true,
            ..Self::new(name, Unit::Count, count as f64)
        }
    }

    fn with_target(self, target: Target) -> Self {
        Self { target, ..self }
    }
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    let (start, mut programs) = (Instant::now(), vec![crate::klamm()]);
    programs.extend((!options.quick).then_some(Program::Apache));
    let mut raw = create_raw_file(&options.raw)
        .map_err(|error| format!("failed to write {}: {error}", options.raw.display()))?;
    for settings in selected(&options.settings) {
        // The clusters run side by side, and serve all scenarios with these settings.
        let mut testbeds = Vec::new();
        for scenario in selected(&options.rows).filter(|it| it.applies_to(settings)) {
            if testbeds.is_empty() {
                testbeds.extend(programs.iter().map(|it| Testbed::start(it, settings)));
                on_each(&mut testbeds, async |testbed| testbed.populate().await)?;
            }
            let title = format!("{settings}, {scenario}");
            let count = match scenario.is_repeated(settings) {
                true => options.samples.get(),
                false => 1,
            };
            let load = scenario.own_load().unwrap_or(match options.all_clients {
                true => Load::All,
                false => Load::Java,
            });
            let mut samples = Vec::new();
            for number in 1..=count {
                on_each(&mut testbeds, async |it| it.run_load(load).await)?;
                let sides = sample(&mut testbeds, scenario, number, count)?;
                for (side, figures) in SIDES.iter().zip(&sides) {
                    for Figure {
                        name, unit, value, ..
                    } in figures
                    {
                        writeln!(raw, "{title}\t{number}\t{side}\t{name}\t{value}\t{unit:?}")?;
                    }
                }
                let seconds = start.elapsed().as_secs();
                eprintln!("[{seconds:4} s] {title}: sample {number} of {count}");
                samples.push(sides);
            }
            add_rows(&title, scenario, &samples, report);
        }
    }
    Ok(())
}

fn create_raw_file(path: &Path) -> std::io::Result<File> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let mut file = File::create(path)?;
    writeln!(file, "scenario\tsample\tcontroller\tfigure\tvalue\tunit")?;
    Ok(file)
}

/// Returns the figures of each testbed. No node starts on one while another is measured.
fn sample(
    testbeds: &mut [Testbed],
    scenario: Scenario,
    number: usize,
    count: usize,
) -> Result<Vec<Vec<Figure>>> {
    let phase = number as f64 / count as f64;
    let at_once = match scenario.is_cpu_bound() {
        true => 1,
        false => testbeds.len(),
    };
    // The sides take turns at going first, when restarted brokers are coldest and most are running.
    let rotation = number % testbeds.len();
    testbeds.rotate_left(rotation);
    let mut sides = Vec::new();
    for testbeds in testbeds.chunks_mut(at_once) {
        let measure = async |it: &mut Testbed| scenario.measure(it, phase).await;
        sides.extend(on_each(testbeds, measure)?);
    }
    testbeds.rotate_right(rotation);
    sides.rotate_right(rotation);
    let audits = on_each(testbeds, async |it| scenario.conclude(it).await)?;
    for (figures, audit) in sides.iter_mut().zip(audits) {
        figures.extend(audit);
    }
    Ok(sides)
}

/// Runs a step on all testbeds concurrently.
fn on_each<T: Send>(
    testbeds: &mut [Testbed],
    step: impl AsyncFn(&mut Testbed) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let run = |testbed: &mut Testbed| -> Result<T> {
        let result = crate::runtime()?.block_on(step(testbed));
        result.map_err(|error| format!("{error}\n{}", testbed.nodes.tails()).into())
    };
    std::thread::scope(|scope| {
        let threads = testbeds.iter_mut().map(|it| scope.spawn(|| run(it)));
        let threads: Vec<_> = threads.collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results.map(|it| it.or(Err("a step panicked"))?).collect()
    })
}

/// Adds a row for each figure. `samples` is indexed by sample, side and figure.
fn add_rows(title: &str, scenario: Scenario, samples: &[Vec<Vec<Figure>>], report: &mut Report) {
    for (index, figure) in samples[0][0].iter().enumerate() {
        let (mut all, mut notes) = (Samples::default(), Vec::new());
        for (side, name) in SIDES[..samples[0].len()].iter().enumerate() {
            let mut values: Vec<f64> = samples.iter().map(|it| it[side][index].value).collect();
            let endless = values.iter().filter(|it| it.is_infinite()).count();
            if endless > 0 {
                let (count, window) = (values.len(), scenario.window());
                notes.push(format!(
                    "{name}: {endless} of {count} not within {window:?}"
                ));
            }
            if figure.is_summed {
                values = vec![values.iter().sum()];
            }
            values.into_iter().for_each(|it| all.add(side == 0, it));
        }
        let name = format!("{title}: {}", figure.name);
        let mut row = all.row(name, figure.unit, figure.target);
        row.notes = notes.join("; ");
        report.add(row.with_ratio_of_medians());
    }
}
