//! Measures what default clients see while leadership moves between three Apache Kafka brokers.
//!
//! A third of the leaders, and both coordinators, leave one broker in one sample and return in the
//! next. The methods take turns on one cluster, after a warm-up in each direction.

mod clients;
mod cluster;
mod cpu;
mod figures;
mod ledger;
mod method;
mod namespace;
mod secured;
mod testbed;

use std::collections::BTreeMap;
use std::num::{NonZeroU16, NonZeroUsize};
use std::time::Instant;

use klamm_harness::Program;

use crate::{Report, Result};
use cluster::Direction;
use figures::Figures;
use method::Method;
use testbed::Testbed;

/// The default setup, which is the only one with targets.
const PARTITIONS: u16 = 600;
const FSYNC_MS: u64 = 2;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// What to measure
    #[arg(default_value = "tools")]
    scenario: Scenario,
    /// The methods to compare [default: all of the scenario]
    #[arg(long, value_delimiter = ',')]
    methods: Vec<Method>,
    /// Samples of each method. Elections come in pairs: away from a broker, and back
    #[arg(long, default_value = "6")]
    samples: NonZeroUsize,
    /// Partitions of the topic; a third of their leaders move
    #[arg(long, default_value_t = PARTITIONS)]
    #[arg(value_parser = clap::value_parser!(u16).range(30..=9_000))]
    partitions: u16,
    /// Seconds between two records of the Java producer on each partition
    #[arg(long, value_name = "SECONDS", default_value = "1")]
    record_interval: NonZeroU16,
    /// The emulated time of an fsync, with the logs in memory
    #[arg(long, default_value_t = FSYNC_MS)]
    fsync_ms: u64,
    /// Keep the logs in the temporary directory, without an emulated delay
    #[arg(long, conflicts_with = "fsync_ms")]
    real_disk: bool,
    /// The numbers of leaders that the `cpu` scenario moves, once each
    #[arg(long, value_delimiter = ',', default_value = "500,5000")]
    moves: Vec<NonZeroU16>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Scenario {
    /// `klamm elect` with and without pacing, and no election; the peer is Apache Kafka's tool
    Tools,
    /// A whole `klamm roll`; the peer is `klamm roll --no-pace`
    Roll,
    /// The automatic rebalancer of klamm's controller; the peer is no election
    Rebalancer,
    /// The CPU time of `klamm elect --pace` on klamm's brokers, without clients
    Cpu,
    /// The time and memory of both tools over SASL_SSL, without clients
    Secured,
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    use Method::{Apache, Idle, Paced, PacedRoll, Rebalancer, Unpaced, UnpacedRoll};

    // The slowest method is first, because it sets the window. The peer is second.
    let all: &[Method] = match options.scenario {
        Scenario::Tools => &[Paced, Apache, Unpaced, Idle],
        Scenario::Roll => &[PacedRoll, UnpacedRoll],
        Scenario::Rebalancer => &[Rebalancer, Idle],
        Scenario::Cpu | Scenario::Secured => &[],
    };
    if let Some(method) = options.methods.iter().find(|it| !all.contains(it)) {
        return Err(format!("--methods: {method} is not part of this scenario").into());
    }
    namespace::enter(options.real_disk)?;
    let (controller, directions): (_, &[Direction]) = match options.scenario {
        Scenario::Tools => (Program::Apache, &Direction::BOTH),
        Scenario::Roll => (Program::Apache, &[Direction::Back]),
        Scenario::Rebalancer => (crate::klamm(), &Direction::BOTH),
        Scenario::Cpu => return cpu::run(&options.moves, report),
        Scenario::Secured => return secured::run(options.samples.get(), report),
    };
    if !options.samples.get().is_multiple_of(directions.len()) {
        return Err("--samples must be even, to cover both directions".into());
    }
    let mut methods = all.to_vec();
    methods.retain(|it| options.methods.is_empty() || options.methods.contains(it));
    let samples = measure(options, controller, &methods, directions)?;
    let setup = (
        options.partitions,
        options.fsync_ms,
        options.record_interval.get(),
    );
    let has_targets = setup == (PARTITIONS, FSYNC_MS, 1) && !options.real_disk;
    figures::add_rows(&samples, all[1], has_targets, report);
    Ok(())
}

fn measure(
    options: &Options,
    controller: Program,
    methods: &[Method],
    directions: &[Direction],
) -> Result<BTreeMap<Method, Vec<Figures>>> {
    let start = Instant::now();
    let log = |text: &str| eprintln!("[{:4} s] {text}", start.elapsed().as_secs());
    let mut testbed = Testbed::start(options, controller)?;
    log("the clients are running; warming up");
    testbed.warm_up()?;
    let mut samples = BTreeMap::<_, Vec<_>>::new();
    for _ in 0..options.samples.get() / directions.len() {
        let mut windows = vec![None; directions.len()];
        for &method in methods {
            for (&direction, window) in directions.iter().zip(&mut windows) {
                let figures = testbed.measure(method, direction, window)?;
                log(&format!("{method} ({direction:?}): {figures}"));
                samples.entry(method).or_default().push(figures);
            }
        }
    }
    Ok(samples)
}
