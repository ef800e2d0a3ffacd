//! Measures what default clients see while leaders return to one of three Apache Kafka brokers,
//! under continuous traffic.
//!
//! Each size and backoff has its own cluster, on which the methods take turns. Only the return is
//! measured: on the way out, two brokers share the work, and neither has other traffic.
//!
//! With the default backoff, `--check` allows `klamm elect` 1.5 times the peer's slow sends. Under the
//! large load, it also allows half the longest send, a third of the delay, and 45 s. With 50 ms,
//! the longest send must be under 0.5 s, and under the large load a tenth of the peer's. No move
//! may skip a partition.
//!
//! With 50 ms and the large load, `klamm roll` may have a third of the longest send of
//! `--no-drain --no-pace`, apart from the starts. On evenly loaded brokers with 50 ms, it may have a
//! fifth of a script's, and take 200 s.
//!
//! The `drain` and `skewed` scenarios measure both directions, as a drain and its restore. In
//! `skewed` with 50 ms, their longest send may be a fifth of the unpaced commands'.
//!
//! In `stop` with 50 ms, the drain hook must halve the longest send of Kafka's own shutdown.
//!
//! In `restart`, the broker needs a trial. With 50 ms, `--no-pace` must be faster than Apache
//! Kafka's tool. The default backoff has no target, because only klamm waits for the followers.

mod clients;
mod cluster;
mod cpu;
mod drain;
mod figures;
mod kill;
mod ledger;
mod logs;
mod method;
mod namespace;
pub(crate) mod parallel;
pub(crate) mod reassign;
pub(crate) mod rebalance;
mod restart;
mod roll;
mod secured;
mod setup;
mod stop;
mod testbed;

use std::num::{NonZeroU16, NonZeroUsize};
use std::path::PathBuf;
use std::time::Instant;

use crate::{Report, Result, selected};
use method::Method;
use setup::{Backoff, Quiet, Setup, Size};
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
    /// The brokers' replica.fetch.wait.max.ms [default: Kafka's 500]
    #[arg(long, value_name = "MS")]
    fetch_wait: Option<u16>,
    /// The traffic of the quiet partitions in the `skewed` scenario [default: both]
    #[arg(long, value_delimiter = ',')]
    quiet: Vec<Quiet>,
    /// The number of leaders in the `skewed` scenario, a multiple of 100 [default: 1000]
    #[arg(long, value_parser = parse_leaders)]
    leaders: Option<u16>,
    /// The delays of an fsync in the `drain` scenario [default: 5,20]
    #[arg(
        long,
        value_name = "MS",
        value_delimiter = ',',
        conflicts_with = "real_disk"
    )]
    fsync: Vec<u16>,
    /// An earlier klamm, which the `drain` and `skewed` scenarios also measure
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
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
    /// `klamm elect`; the peer is `klamm elect --no-pace`
    Tools,
    /// `klamm elect` with the trial of a broker that leads nothing; the peer is Apache Kafka's tool
    Restart,
    /// A whole `klamm roll`, with and without `--no-drain`; the peer also has `--no-pace`
    Roll,
    /// `klamm roll` on evenly loaded brokers; the peer is a plain restart script
    EvenRoll,
    /// A paced drain and restore of 200 written leaders; the peer is --baseline
    Drain,
    /// A paced drain and restore of mostly quiet partitions; the peers are the unpaced commands
    /// for the sends, and --baseline for the time
    Skewed,
    /// The stop of a broker after its drain hook; the peer is a stop without it
    Stop,
    /// The CPU time of `klamm elect` on klamm's brokers, without clients
    Cpu,
    /// The time and memory of `klamm elect` and Apache Kafka's tool over SASL_SSL, without clients
    Secured,
}

impl Options {
    /// Returns the methods to measure, and their peer.
    fn methods(&self) -> Result<(Vec<Method>, Method)> {
        use Method::{
            Apache, BaselineDrain, DrainedRoll, HookedStop, Idle, Paced, PacedDrain, PacedRoll,
            Script, Stop, Unpaced, UnpacedDrain, UnpacedRoll,
        };

        let (peer, defaults, others): (_, &[Method], &[Method]) = match self.scenario {
            Scenario::Tools => (Unpaced, &[Unpaced, Paced], &[Apache, Idle]),
            Scenario::Restart => (Apache, &[Apache, Unpaced, Paced], &[]),
            Scenario::Roll => (UnpacedRoll, &[UnpacedRoll, PacedRoll, DrainedRoll], &[]),
            Scenario::EvenRoll => (Script, &[Script, DrainedRoll], &[PacedRoll, UnpacedRoll]),
            Scenario::Drain => (BaselineDrain, &[PacedDrain], &[Idle, UnpacedDrain]),
            // The control comes first, because it shows whether the load alone delays sends.
            Scenario::Skewed => (UnpacedDrain, &[Idle, UnpacedDrain, PacedDrain], &[]),
            Scenario::Stop => (Stop, &[Stop, HookedStop], &[]),
            Scenario::Cpu | Scenario::Secured => (Unpaced, &[], &[]),
        };
        let mut defaults = defaults.to_vec();
        if self.baseline.is_some() {
            defaults.push(BaselineDrain);
        }
        let is_known = |it: &Method| defaults.contains(it) || others.contains(it);
        match self.methods.iter().find(|it| !is_known(it)) {
            Some(BaselineDrain) => Err("--methods: baseline-drain needs --baseline".into()),
            Some(method) => Err(format!("--methods: {method} is not part of this scenario").into()),
            None if self.methods.is_empty() => Ok((defaults, peer)),
            None => Ok((self.methods.clone(), peer)),
        }
    }

    fn sizes(&self) -> Result<Vec<Size>> {
        let is_skewed = self.leaders.is_some() || !self.quiet.is_empty();
        if is_skewed && self.scenario != Scenario::Skewed {
            return Err("--leaders and --quiet need the `skewed` scenario".into());
        }
        if self.baseline.is_some() && !matches!(self.scenario, Scenario::Drain | Scenario::Skewed) {
            return Err("--baseline needs the `drain` or `skewed` scenario".into());
        }
        if !self.fsync.is_empty() && self.scenario != Scenario::Drain {
            return Err("--fsync needs the `drain` scenario".into());
        }
        let leaders = self.leaders.unwrap_or(1_000);
        match self.scenario {
            Scenario::Restart | Scenario::EvenRoll | Scenario::Drain | Scenario::Skewed
                if !self.size.is_empty() =>
            {
                Err("--size: this scenario has its own load".into())
            }
            Scenario::Restart => Ok(vec![Size::Restarted]),
            Scenario::EvenRoll => Ok(vec![Size::Even]),
            Scenario::Drain => {
                let delays: &[u16] = match &self.fsync[..] {
                    [] if self.real_disk => &[0],
                    [] => &[5, 20],
                    delays => delays,
                };
                Ok(Vec::from_iter(
                    delays.iter().map(|&fsync_ms| Size::Written { fsync_ms }),
                ))
            }
            Scenario::Skewed => Ok(selected(&self.quiet)
                .map(|quiet| Size::Skewed { leaders, quiet })
                .collect()),
            _ => Ok(selected(&self.size).collect()),
        }
    }
}

/// The producer sends a whole number of records every 100 ms, to a tenth of the partitions.
fn parse_leaders(text: &str) -> std::result::Result<u16, &'static str> {
    match text.parse() {
        Ok(leaders @ 100..) if leaders % 100 == 0 => Ok(leaders),
        _ => Err("must be a multiple of 100"),
    }
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    let (sizes, (methods, peer)) = (options.sizes()?, options.methods()?);
    if options.kill && options.scenario == Scenario::Restart {
        return Err("--kill is not part of the `restart` scenario".into());
    }
    if let Some(path) = options.baseline.as_ref().filter(|it| !it.is_file()) {
        return Err(format!("--baseline: {} is not a file", path.display()).into());
    }
    namespace::enter(options.real_disk)?;
    match options.scenario {
        Scenario::Cpu => return cpu::run(&options.moves, report),
        Scenario::Secured => return secured::run(options.samples.get(), report),
        _ => {}
    }
    for size in sizes {
        for backoff in selected(&options.backoff) {
            let setup = Setup {
                size,
                backoff,
                fetch_wait_ms: options.fetch_wait,
                real_disk: options.real_disk,
            };
            compare(options, setup, &methods, peer, report)?;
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
    // A transaction coordinator would be a partition that the restarted broker leads.
    let java_only = options.java_only || setup.size == Size::Restarted;
    let mut testbed = Testbed::start(setup, java_only, options.baseline.clone())?;
    if setup.size != Size::Even {
        log("warming up");
        testbed.warm_up()?;
    }
    let mut samples = Vec::new();
    for turn in 1..=options.samples.get() {
        for &method in methods {
            let load = match setup.size {
                Size::Skewed { quiet, .. } => format!("{quiet:?}"),
                Size::Written { fsync_ms } => format!("written-{fsync_ms}"),
                size => format!("{size:?}"),
            };
            let name = format!("{load}-{}-{method:?}-{turn}", setup.backoff.ms());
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

    if setup.size == Size::Restarted {
        drop(testbed.clients);
        restart::measure_idle(&testbed.cluster, setup, options.samples.get(), report)?;
    }
    Ok(())
}
