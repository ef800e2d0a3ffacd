//! Measures what default clients see while leaders return to one of three Apache Kafka brokers,
//! under continuous traffic.
//!
//! Each size and backoff has its own cluster, on which the methods take turns. Only the return is
//! measured: on the way out, two brokers share the work, and neither has other traffic.
//!
//! With the default backoff, `--check` allows `--pace` 1.5 times the peer's slow sends. Under the
//! large load, it also allows half the longest send, a third of the delay, and 45 s. With 50 ms,
//! the longest send must be under 0.5 s. No move may skip a partition. With 50 ms and the large
//! load, `roll --drain` may have a third of the longest send of `--no-pace`, apart from the starts.
//! On evenly loaded brokers with 50 ms, it may have a fifth of a script's, and take 250 s.

mod clients;
mod cluster;
mod cpu;
mod figures;
mod kill;
mod ledger;
mod logs;
mod method;
mod namespace;
mod roll;
mod secured;
mod setup;
mod testbed;

use std::num::{NonZeroU16, NonZeroUsize};
use std::path::PathBuf;
use std::time::Instant;

use crate::{Report, Result, selected};
use method::Method;
use setup::{Backoff, Setup, Size};
use testbed::Testbed;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// What to measure
    #[arg(default_value = "tools")]
    scenario: Scenario,
    /// The methods to compare [default: those that the scenario names]
    #[arg(long, value_delimiter = ',')]
    methods: Vec<Method>,
    /// The loads [default: both]
    #[arg(long, value_delimiter = ',')]
    size: Vec<Size>,
    /// The brokers' replica.fetch.backoff.ms [default: both]
    #[arg(long, value_delimiter = ',')]
    backoff: Vec<Backoff>,
    /// Samples of each method
    #[arg(long, default_value = "5")]
    samples: NonZeroUsize,
    /// Keep the logs in the temporary directory, without an emulated fsync delay
    #[arg(long)]
    real_disk: bool,
    /// Leave out the measured librdkafka, transactional and acks=1 producers
    #[arg(long)]
    java_only: bool,
    /// After the samples, kill a broker, and measure the CPU use and log volume of the others
    #[arg(long)]
    kill: bool,
    /// Save each sample's delayed sends and broker logs under this directory
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// The numbers of leaders that the `cpu` scenario moves, once each
    #[arg(long, value_delimiter = ',', default_value = "500,5000")]
    moves: Vec<NonZeroU16>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Scenario {
    /// `klamm elect --pace`; the peer is `klamm elect`
    Tools,
    /// A whole `klamm roll`, with and without `--drain`; the peer is `klamm roll --no-pace`
    Roll,
    /// `klamm roll --drain` on evenly loaded brokers; the peer is a plain restart script
    EvenRoll,
    /// The automatic rebalancer of klamm's controller; the peer is `klamm elect`
    Rebalancer,
    /// The CPU time of `klamm elect --pace` on klamm's brokers, without clients
    Cpu,
    /// The time and memory of `klamm elect` and Apache Kafka's tool over SASL_SSL, without clients
    Secured,
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    use Method::{
        Apache, DrainedRoll, Idle, Paced, PacedRoll, Rebalancer, Script, Unpaced, UnpacedRoll,
    };

    // The first default method is the peer.
    let (defaults, others): (&[Method], &[Method]) = match options.scenario {
        Scenario::Tools => (&[Unpaced, Paced], &[Apache, Idle]),
        Scenario::Roll => (&[UnpacedRoll, PacedRoll, DrainedRoll], &[]),
        Scenario::EvenRoll => (&[Script, DrainedRoll], &[PacedRoll, UnpacedRoll]),
        Scenario::Rebalancer => (&[Unpaced, Rebalancer], &[]),
        Scenario::Cpu | Scenario::Secured => (&[], &[]),
    };
    let methods = match &options.methods[..] {
        [] => defaults,
        chosen => chosen,
    };
    let all = [defaults, others].concat();
    if let Some(method) = methods.iter().find(|it| !all.contains(it)) {
        return Err(format!("--methods: {method} is not part of this scenario").into());
    }
    let sizes = match options.scenario {
        Scenario::EvenRoll if options.size.is_empty() => vec![Size::Even],
        Scenario::EvenRoll => return Err("--size: this scenario has its own load".into()),
        _ => Vec::from_iter(selected(&options.size)),
    };
    namespace::enter(options.real_disk)?;
    match options.scenario {
        Scenario::Cpu => return cpu::run(&options.moves, report),
        Scenario::Secured => return secured::run(options.samples.get(), report),
        Scenario::Tools | Scenario::Roll | Scenario::EvenRoll | Scenario::Rebalancer => {}
    }
    for size in sizes {
        for backoff in selected(&options.backoff) {
            let setup = Setup {
                size,
                backoff,
                real_disk: options.real_disk,
                klamm_controller: options.scenario == Scenario::Rebalancer,
            };
            compare(options, setup, methods, defaults[0], report)?;
        }
    }
    Ok(())
}

/// Measures the methods on one cluster.
fn compare(
    options: &Options,
    setup: Setup,
    methods: &[Method],
    peer: Method,
    report: &mut Report,
) -> Result<()> {
    let start = Instant::now();
    let log = |text: &str| eprintln!("[{:4} s] {text}", start.elapsed().as_secs());
    log(&format!("{setup}: starting"));
    let mut testbed = Testbed::start(setup, options.java_only)?;
    if setup.size != Size::Even {
        log("warming up");
        testbed.warm_up()?;
    }
    let mut samples = Vec::new();
    for turn in 1..=options.samples.get() {
        for &method in methods {
            let name = format!("{:?}-{}-{method:?}-{turn}", setup.size, setup.backoff.ms());
            let keep = options.keep.as_ref().map(|it| it.join(name.to_lowercase()));
            let sample = testbed.measure(method, keep.as_deref())?;
            log(&format!("{method} #{turn}: {sample}"));
            samples.push(sample);
        }
    }
    if options.kill {
        kill::measure(&mut testbed, report)?;
    }
    let records = testbed.audit(&mut samples)?;
    log(&format!(
        "read back {records} records; no acks=all record failed or was lost"
    ));
    figures::add_rows(setup, &samples, peer, report);
    Ok(())
}
