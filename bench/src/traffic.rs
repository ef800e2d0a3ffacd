//! `klamm leaders --traffic` and `klamm balance --weight bytes` on Apache Kafka, judged by the
//! growth of the brokers' segment files.

mod segments;
mod workload;

use std::thread;
use std::time::{Duration, Instant};

use klamm_harness::{Nodes, Spec};
use klamm_protocol::messages::metadata::MetadataResponse;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::{Report, Result, Samples, Target, Unit, client, connect, process, runtime};
use segments::Segments;

/// How far the traffic of a broker may be from its stored bytes.
pub(crate) const MAX_ERROR_PERCENT: f64 = 10.0;
/// How far the busiest broker may be above the mean after a balance.
pub(crate) const MAX_EXCESS_PERCENT: f64 = 15.0;

const BROKERS: u32 = 3;
const SAMPLES: usize = 5;
/// The time until the first segments have expired.
const WARM_UP: Duration = Duration::from_secs(12);
const BALANCE: [&str; 4] = ["--weight", "bytes", "--sample=10s", "--strict"];

pub(crate) fn run(report: &mut Report) -> Result<()> {
    let testbed = Testbed::start()?;
    workload::run_beside(&testbed.nodes, || {
        thread::sleep(WARM_UP);
        measure_accuracy(&testbed, report)?;
        measure_balance(&testbed, report)
    })
}

fn measure_accuracy(testbed: &Testbed, report: &mut Report) -> Result<()> {
    let mut errors = vec![Samples::default(); BROKERS as usize];
    let mut excess = Samples::default();
    for _ in 0..SAMPLES {
        let (shown, stored) = testbed.sample()?;
        for (samples, error) in errors.iter_mut().zip(error_percents(&shown, &stored)?) {
            samples.add(true, error);
        }
        excess.add(true, excess_percent(&stored));
    }

    for (id, samples) in (1..).zip(errors) {
        let name = format!("`leaders --traffic`: error for broker {id}");
        report.add(samples.row(name, Unit::Percent, Target::most(MAX_ERROR_PERCENT)));
    }
    let name = "busiest broker above the mean, before";
    report.add(excess.row(name, Unit::Percent, Target::NONE));
    Ok(())
}

fn measure_balance(testbed: &Testbed, report: &mut Report) -> Result<()> {
    let first = testbed.balance()?;
    let (_, stored) = testbed.sample()?;
    let second = testbed.balance()?;

    let row = |name: &str, value, unit, target| Samples::of_klamm(value).row(name, unit, target);
    report.extend([
        row(
            "first balance: partitions changed",
            first as f64,
            Unit::Count,
            Target::NONE,
        ),
        row(
            "busiest broker above the mean, after",
            excess_percent(&stored),
            Unit::Percent,
            Target::most(MAX_EXCESS_PERCENT),
        ),
        row(
            "second balance: partitions changed",
            second as f64,
            Unit::Count,
            Target::most(0.0),
        ),
    ]);
    Ok(())
}

/// Compares a report of `leaders --traffic` with the true `rates` of the brokers, by position.
pub(crate) fn error_percents(report: &Value, rates: &[f64]) -> Result<Vec<f64>> {
    let error = |(position, rate): (usize, &f64)| -> Result<f64> {
        let shown = report["brokers"][position]["bytes_per_second"].as_f64();
        let shown = shown.ok_or("the traffic of a broker is unknown")?;
        Ok(100.0 * (shown - rate).abs() / rate)
    };
    rates.iter().enumerate().map(error).collect()
}

/// Returns how far the highest of the `rates` is above their mean.
pub(crate) fn excess_percent(rates: &[f64]) -> f64 {
    let mean = rates.iter().sum::<f64>() / rates.len() as f64;
    let highest = rates.iter().copied().fold(0.0, f64::max);
    100.0 * (highest / mean - 1.0)
}

struct Testbed {
    nodes: Nodes,
    runtime: Runtime,
}

/// A partition, with its leader and its replica order.
#[derive(PartialEq)]
struct Leadership {
    /// The name of the partition's directory.
    name: String,
    leader: u32,
    replicas: Vec<i32>,
}

impl Testbed {
    fn start() -> Result<Self> {
        let runtime = runtime()?;
        let spec = Spec::combined_with(BROKERS - 1)
            .property("log.initial.task.delay.ms", "0")
            .property("log.retention.check.interval.ms", "5000")
            .property("log.roll.ms", "2000")
            .property("log.retention.ms", "4000")
            // A deleted segment leaves its log at once. Its file must stay, to be counted.
            .property("log.segment.delete.delay.ms", "3600000");
        let nodes = spec.start_nodes(|nodes| {
            let metadata = runtime.block_on(read_metadata(nodes));
            metadata.is_ok_and(|metadata| metadata.brokers.len() == BROKERS as usize)
        });
        Ok(Self { nodes, runtime })
    }

    /// Returns the report of `leaders --traffic`, and the bytes per second that each broker has
    /// stored as a leader meanwhile.
    fn sample(&self) -> Result<(Value, Vec<f64>)> {
        let partitions = self.leaderships()?;
        let scan = |partition: &Leadership| {
            Segments::scan(&self.nodes.data_dir(partition.leader).join(&partition.name))
        };
        let scan_all = || partitions.iter().map(scan).collect::<Result<Vec<_>>>();

        let started = Instant::now();
        let before = scan_all()?;
        let report = self.klamm("leaders", &["--traffic"])?;
        let seconds = started.elapsed().as_secs_f64();
        let after = scan_all()?;

        let mut rates = vec![0.0; BROKERS as usize];
        for (partition, (before, after)) in partitions.iter().zip(before.iter().zip(after)) {
            if after.deleted == before.deleted {
                return Err(format!("retention has deleted nothing in {}", partition.name).into());
            }
            rates[partition.leader as usize - 1] += (after.bytes - before.bytes) as f64 / seconds;
        }
        Ok((report, rates))
    }

    /// Returns the number of partitions whose leader or replica order has changed.
    fn balance(&self) -> Result<usize> {
        let before = self.leaderships()?;
        self.klamm("balance", &BALANCE)?;
        let after = self.leaderships()?;
        Ok(after.iter().filter(|new| !before.contains(new)).count())
    }

    fn klamm(&self, subcommand: &str, arguments: &[&str]) -> Result<Value> {
        let mut words = process::klamm_tool(subcommand);
        words.extend(arguments.iter().map(|&word| word.to_owned()));
        words.extend(["--bootstrap-server".to_owned(), self.nodes.bootstrap()]);
        process::json_report(&words)
    }

    fn leaderships(&self) -> Result<Vec<Leadership>> {
        let metadata = self.runtime.block_on(read_metadata(&self.nodes))?;
        let mut leaderships = Vec::new();
        for topic in metadata.topics {
            let name = topic.name.unwrap_or_default();
            for partition in topic.partitions {
                leaderships.push(Leadership {
                    name: format!("{name}-{}", partition.partition_index),
                    leader: partition.leader_id.try_into()?,
                    replicas: partition.replica_nodes.to_vec(),
                });
            }
        }
        Ok(leaderships)
    }
}

async fn read_metadata(nodes: &Nodes) -> Result<MetadataResponse> {
    client::metadata(&connect(&nodes.broker(1)).await?).await
}
