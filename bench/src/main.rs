//! klamm's benchmarks. `bench/run` starts them, and docs/development/benchmarks.md explains
//! the results.

mod broker;
mod capture;
mod client;
mod cluster;
mod codec;
mod controller;
mod elect;
mod events;
mod fixture;
mod latency;
mod outage;
mod partitions;
mod plan;
mod process;
mod quorum;
mod report;
mod toolkit;
mod topics;
mod usage;

use std::path::Path;
use std::process::ExitCode;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use klamm_harness::Program;
use klamm_testkit::Client;
use tokio::runtime::{Builder, Runtime};

use client::{call_until, check, connect};
use partitions::{TOPIC_PARTITIONS, Topics};
use report::{Report, Row, Samples, Target, Unit};

#[global_allocator]
static ALLOCATOR: klamm_bench_alloc::Counting = klamm_bench_alloc::Counting;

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
    /// Throughput, CPU time and memory of three brokers
    Broker(Comparison),
    /// `klamm explain` on a large packet capture, against reading the file and tshark
    Capture(capture::Options),
    /// klamm's codec against the kafka-protocol crate
    Codec(codec::Options),
    /// Startup, elections and memory of one controller
    ///
    /// With KLAMM_SCALE_ONLY set, only the rows with 100 scripted brokers are measured.
    Controller(Comparison),
    /// What clients see during planned elections, with klamm and with Apache Kafka's tool
    Elect(elect::Options),
    /// The Python fixture, from its start to its teardown, against Apache Kafka and kfake
    Fixture(fixture::Options),
    /// How soon clients see a cluster start, an election or a new topic
    Latency(Comparison),
    /// The outage that producers and consumers see when a broker fails
    Outage(outage::Options),
    /// The planners, and `klamm drain` against Apache Kafka's tools
    Plan(plan::Options),
    /// Failover with three controllers
    Quorum(quorum::Options),
    /// `klamm check` on a healthy cluster, and `klamm recover` on offline partitions
    Toolkit(toolkit::Options),
}

/// The options of a benchmark that compares klamm's nodes with Apache Kafka's.
#[derive(Args, Clone, Copy)]
struct Comparison {
    /// Measure klamm alone. `broker` and `controller` also use less load, and check only memory
    #[arg(long)]
    quick: bool,
}

impl Comparison {
    /// Returns the programs to measure, klamm first.
    fn programs(self) -> Vec<Program> {
        let apache = (!self.quick).then_some(Program::Apache);
        std::iter::once(klamm()).chain(apache).collect()
    }
}

fn main() -> ExitCode {
    if let Some(status) = process::run_as_measuring_parent() {
        return status;
    }
    let matches = Cli::command().get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let mut report = Report::new(cli.json);
    let result = match cli.benchmark {
        Benchmark::Broker(comparison) => broker::run(comparison, &mut report),
        Benchmark::Capture(options) => capture::run(&options, &mut report),
        Benchmark::Codec(options) => codec::run(&options, &mut report),
        Benchmark::Controller(comparison) => controller::run(comparison, &mut report),
        Benchmark::Elect(options) => elect::run(&options, &mut report),
        Benchmark::Fixture(options) => fixture::run(&options, &mut report),
        Benchmark::Latency(comparison) => latency::run(comparison, &mut report),
        Benchmark::Outage(options) => outage::run(&options, &mut report),
        Benchmark::Plan(options) => plan::run(&options, &mut report),
        Benchmark::Quorum(options) => quorum::run(&options, &mut report),
        Benchmark::Toolkit(options) => toolkit::run(&options, &mut report),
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
