//! Benchmarks of the leadership planners and of `klamm drain`. Start them with `bench/run plan`.

mod drain;
mod planning;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: bench_alloc::Counting = bench_alloc::Counting;

const USAGE: &str = "\
Usage: bench-plan [--quick] [--leaders N] [--samples N] [--export DIR] [--check] --klamm FILE

  --klamm FILE   the klamm binary
  --quick        only the planners, without Apache Kafka
  --drain-only   only the comparison with Apache Kafka's tools
  --leaders N    leaders to drain (1000)
  --samples N    runs per measurement, of which the median is reported (5)
  --export DIR   save the clusters of the leader changes table as reassignment JSON
  --check        exit with 1 if a target is missed";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[derive(Default)]
struct Options {
    klamm: PathBuf,
    quick: bool,
    drain_only: bool,
    leaders: usize,
    samples: usize,
    export: Option<PathBuf>,
    check: bool,
}

fn main() -> Result<ExitCode> {
    let options = match parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(error) => {
            eprintln!("bench-plan: {error}\n\n{USAGE}");
            return Ok(ExitCode::from(2));
        }
    };
    let mut is_met = true;
    if !options.drain_only {
        is_met &= planning::time_and_memory(&options)?;
        is_met &= planning::leader_changes(&options)?;
    }
    if !options.quick {
        is_met &= drain::compare(&options)?;
    }
    Ok(ExitCode::from(u8::from(options.check && !is_met)))
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options> {
    let mut options = Options {
        leaders: 1_000,
        samples: 5,
        ..Options::default()
    };
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or(format!("{argument} needs a value"));
        match argument.as_str() {
            "--klamm" => options.klamm = value()?.into(),
            "--quick" => options.quick = true,
            "--drain-only" => options.drain_only = true,
            "--leaders" => options.leaders = value()?.parse()?,
            "--samples" => options.samples = value()?.parse()?,
            "--export" => options.export = Some(value()?.into()),
            "--check" => options.check = true,
            _ => return Err(format!("unknown argument {argument}").into()),
        }
    }
    if options.leaders == 0 || options.samples == 0 {
        return Err("--leaders and --samples must be at least 1".into());
    }
    if options.quick && options.drain_only {
        return Err("--quick conflicts with --drain-only".into());
    }
    if !options.quick && !options.klamm.is_file() {
        return Err("--klamm must name a file".into());
    }
    Ok(options)
}

fn median_ms(mut times: Vec<std::time::Duration>) -> f64 {
    times.sort();
    times[times.len() / 2].as_secs_f64() * 1e3
}

fn report_target(target: &str, is_met: bool) -> bool {
    println!(
        "\ntarget: {target}: {}\n",
        if is_met { "met" } else { "missed" }
    );
    is_met
}

/// Builds an entry of the JSON file that `kafka-reassign-partitions.sh` reads.
fn assignment(topic: &str, partition: i32, replicas: &[klamm_plan::BrokerId]) -> serde_json::Value {
    let replicas: Vec<_> = replicas.iter().map(|id| id.0).collect();
    serde_json::json!({ "topic": topic, "partition": partition, "replicas": replicas })
}
