//! klamm's benchmarks. `bench/run` starts them, and docs/development/benchmarks.md explains
//! the results.

mod broker;
mod client;
mod controller;
mod elect;
mod events;
mod fixture;
mod outage;
mod process;
mod report;
mod scale;
mod toolkit;
mod topics;
mod traffic;
mod usage;

use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use klamm_harness::Program;
use klamm_testkit::Client;
use tokio::runtime::{Builder, Runtime};

use client::{call_until, check, connect};
use report::{Report, Samples, Target, Unit};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Measures the klamm binary that KLAMM names, or else a new release build
#[derive(Parser)]
#[command(bin_name = "bench/run")]
struct Cli {
    #[command(subcommand)]
    benchmark: Benchmark,
    /// Print the results as JSON
    #[arg(long, global = true)]
    json: bool,
    /// Exit with status 1 if a target is missed
    #[arg(long, global = true)]
    check: bool,
}

#[derive(Subcommand)]
enum Benchmark {
    /// The memory of `klamm up`
    Broker,
    /// The memory of an idle controller
    Controller,
    /// What clients see during planned elections under continuous traffic
    Elect(elect::Options),
    /// The Python fixture, from its start to its teardown, against Apache Kafka and kfake
    Fixture(fixture::Options),
    /// The outage that producers and consumers see when a broker fails
    Outage(outage::Options),
    /// The time and the client impact of retiring a broker with `klamm reassignments --execute`
    Reassign(elect::reassign::Options),
    /// `klamm reassignments --generate --rebalance` on an untidy cluster, against Kafka's tool
    Rebalance(elect::rebalance::Options),
    /// A roll of twelve brokers with slow restarts: a script, `klamm roll` and `--parallel 4`
    Roll(elect::parallel::Options),
    /// The toolkit's downloads, CPU time and memory on a mock of a large cluster
    Scale(scale::Options),
    /// `klamm check` on a healthy cluster, and `klamm recover` on offline partitions
    Toolkit(toolkit::Options),
    /// The accuracy of `klamm leaders --traffic` and `klamm balance --weight bytes`
    Traffic,
}

fn main() -> ExitCode {
    if let Some(status) = process::run_as_measuring_parent() {
        return status;
    }
    let matches = Cli::command().get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let mut report = Report::new(cli.json);
    let result = match cli.benchmark {
        Benchmark::Broker => broker::run(&mut report),
        Benchmark::Controller => controller::run(&mut report),
        Benchmark::Elect(options) => elect::run(&options, &mut report),
        Benchmark::Fixture(options) => fixture::run(&options, &mut report),
        Benchmark::Outage(options) => outage::run(&options, &mut report),
        Benchmark::Reassign(options) => elect::reassign::run(&options, &mut report),
        Benchmark::Rebalance(options) => elect::rebalance::run(&options, &mut report),
        Benchmark::Roll(options) => elect::parallel::run(&options, &mut report),
        Benchmark::Scale(options) => scale::run(&options, &mut report),
        Benchmark::Toolkit(options) => toolkit::run(&options, &mut report),
        Benchmark::Traffic => traffic::run(&mut report),
    };
    let name = matches.subcommand_name().expect("clap requires one");
    let saved = report.save(&Path::new("target/bench").join(name).with_extension("json"));
    let meets_targets = report.finish();
    if let Err(error) = result.and(saved) {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::from(u8::from(cli.check && !meets_targets))
}

fn klamm() -> Program {
    Program::Klamm(klamm_harness::binary().to_owned())
}

/// Returns the chosen values, or all of them, in the order of their declaration.
fn selected<T: ValueEnum + Copy + PartialEq>(chosen: &[T]) -> impl Iterator<Item = T> {
    let all = T::value_variants().iter().copied();
    all.filter(move |value| chosen.is_empty() || chosen.contains(value))
}

fn runtime() -> Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}
