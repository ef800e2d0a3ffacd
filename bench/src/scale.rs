//! The cost of the toolkit's commands on a mock of a large cluster.
//!
//! Each command runs as a child process against a new mock, which counts the bytes of its
//! responses. The *state* of a cluster, for comparison, is one full Metadata response plus one full
//! DescribeLogDirs response from every broker.

mod apis;
mod cluster;
mod command;
mod disks;
mod figures;
mod load;
mod mock;
mod placement;
#[cfg(test)]
mod tests;
mod traffic;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ValueEnum, value_parser};

use crate::{Report, Result, Target, selected};
use cluster::{DEFAULT_BACKOFF_MS, Spec};
use command::{Command, Cost, Wait};
use figures::{Comparison, Limits};

/// How many times more partitions the second cluster of a scenario has.
const GROWTH: u32 = 10;
/// The disks of each broker for `--generate`.
const DISKS: usize = 12;
const SHORT_BACKOFF_MS: u32 = 50;
/// The start of a wait, whose one-time reads are reported apart from its rate.
const LEAD_IN: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The scenarios to run [default: all]
    scenarios: Vec<Scenario>,
    /// Also measure this binary as the peer, except in `rebalance`, `ready`, `million`, `traffic`
    /// and `balance`
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// Replace the scenario's number of brokers
    #[arg(long, value_parser = value_parser!(i32).range(3..=500))]
    brokers: Option<i32>,
    /// Replace the scenario's number of partitions, or the larger of its two
    #[arg(long, value_parser = value_parser!(u32).range(200..=2_000_000))]
    partitions: Option<u32>,
    /// How long `waiting` measures each rate
    #[arg(long, value_name = "SECONDS", default_value_t = 15)]
    #[arg(value_parser = value_parser!(u64).range(1..=600))]
    window: u64,
    /// Further arguments for every klamm command
    #[arg(last = true)]
    arguments: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// `check` at 30 brokers, with 9,000 and 90,000 partitions
    Check,
    /// `drain` of one broker, at the same sizes
    Drain,
    /// `drain` of over 4,000 leaders, with 30 ms for each lookup, and half of the followers late
    Aged,
    /// `elect` of one broker's partitions, at the same sizes
    Elect,
    /// Like `elect`, with a fetch backoff of 50 ms, and 3,000 and 30,000 partitions
    ElectShort,
    /// `roll` of one broker, at the sizes of `check`
    Roll,
    /// `reassignments --generate --add-broker` for a 31st broker, at 10,000 and 100,000 partitions
    Generate,
    /// `reassignments --generate --rebalance` at the same sizes, for 33 untidy brokers
    Rebalance,
    /// Like `generate`, for 200 brokers of which 100 are new
    GenerateWide,
    /// Like `rebalance`, for 200 brokers of which 100 are new
    RebalanceWide,
    /// `reassignments --generate --remove-broker` at the same sizes, for 30 brokers
    Remove,
    /// `reassignments --generate --replication-factor 4` on the same clusters
    Factor,
    /// `reassignments --execute` for the followers of one broker, on the clusters of `generate`
    Execute,
    /// `check --ready` with `check` as its peer, at 30 brokers, with 10,000 and 100,000 partitions
    Ready,
    /// `leaders --traffic` at 30 brokers, with 10,000 and 100,000 growing logs
    Traffic,
    /// `balance --weight bytes` on the same clusters, in which one broker has twice the load
    Balance,
    /// The download rate of a waiting `roll`, at 100 brokers and 100,000 partitions
    Waiting,
    /// `check` at 100 brokers and 100,000 partitions
    Large,
    /// `check` at 200 brokers and a million partitions
    Million,
}

/// Runs every selected scenario, even after a command has failed.
pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    let mut runner = Runner {
        options,
        failures: 0,
    };
    for scenario in selected(&options.scenarios) {
        runner.run(scenario, report);
    }
    match runner.failures {
        0 => Ok(()),
        count => Err(format!("{count} of the measurements failed").into()),
    }
}

struct Runner<'a> {
    options: &'a Options,
    failures: usize,
}

impl Runner<'_> {
    fn run(&mut self, scenario: Scenario, report: &mut Report) {
        let spec = scenario.spec(self.options);
        let limits = scenario.limits();
        match scenario {
            Scenario::Waiting => report.extend(self.compare(scenario, spec).rates(&limits)),
            Scenario::Ready => {
                for partitions in [spec.partitions / GROWTH, spec.partitions] {
                    let comparison = self.compare_probe(Spec { partitions, ..spec });
                    report.extend(comparison.costs(&limits));
                }
            }
            Scenario::Aged | Scenario::Large | Scenario::Million => {
                report.extend(self.compare(scenario, spec).costs(&limits));
            }
            _ => {
                let [small, large] =
                    [spec.partitions / GROWTH, spec.partitions].map(|partitions| {
                        let comparison = self.compare(scenario, Spec { partitions, ..spec });
                        report.extend(comparison.costs(&limits));
                        comparison
                    });
                report.extend(large.growth_from(&small, &limits));
            }
        }
    }

    fn compare(&mut self, scenario: Scenario, spec: Spec) -> Comparison {
        let command = scenario.command(self.options);
        // Release 0.4.0 holds the full metadata of every broker in memory, and can neither sample
        // nor rebalance.
        let baseline =
            self.options.baseline.as_ref().filter(|_| {
                scenario != Scenario::Million && !spec.has_growing_logs && !spec.is_untidy
            });
        Comparison {
            name: format!("`{}`, {spec}", command.name()),
            klamm: self.measure(klamm_harness::binary(), command, spec),
            baseline: baseline.and_then(|binary| self.measure(binary, command, spec)),
        }
    }

    /// Measures a probe that passes, which is its most expensive outcome.
    fn compare_probe(&mut self, spec: Spec) -> Comparison {
        let binary = klamm_harness::binary();

        Comparison {
            name: format!("`check --ready` against `check`, {spec}"),
            klamm: self.measure(binary, Command::Ready, spec),
            baseline: self.measure(binary, Command::Check, spec),
        }
    }

    fn measure(&mut self, binary: &Path, command: Command, spec: Spec) -> Option<Cost> {
        let arguments = &self.options.arguments;
        let result = command.measure(binary, spec, arguments).and_then(|cost| {
            // A baseline may be a release that compares no logs.
            if binary == klamm_harness::binary() {
                command.verify_lookups(cost.lookups)?;
            }
            Ok(cost)
        });
        if let Err(error) = &result {
            eprintln!(
                "error: {} {}, {spec}: {error}",
                binary.display(),
                command.name()
            );
            self.failures += 1;
        }
        result.ok()
    }
}

impl Scenario {
    fn spec(self, options: &Options) -> Spec {
        let (brokers, partitions) = match self {
            Self::Waiting | Self::Large => (100, 100_000),
            Self::Aged => (6, 25_000),
            Self::Million => (200, 1_000_000),
            // These elections run one at a time, with a pause after each.
            Self::ElectShort => (30, 30_000),
            Self::Generate | Self::Execute => (31, 100_000),
            Self::Rebalance => (33, 100_000),
            Self::GenerateWide | Self::RebalanceWide => (200, 100_000),
            Self::Remove | Self::Factor => (30, 100_000),
            Self::Ready | Self::Traffic | Self::Balance => (30, 100_000),
            _ => (30, 90_000),
        };
        let brokers = options.brokers.unwrap_or(brokers);
        Spec {
            brokers,
            empty_brokers: match self {
                Self::Generate | Self::Execute => 1,
                Self::Rebalance => 3,
                Self::GenerateWide | Self::RebalanceWide => brokers / 2,
                _ => 0,
            },
            is_aged: self == Self::Aged,
            is_untidy: matches!(self, Self::Rebalance | Self::RebalanceWide),
            disks: match self {
                Self::Generate | Self::GenerateWide | Self::Remove | Self::Factor => DISKS,
                Self::Rebalance | Self::RebalanceWide => DISKS,
                _ => 1,
            },
            partitions: options.partitions.unwrap_or(partitions),
            has_growing_logs: matches!(self, Self::Traffic | Self::Balance),
            backoff_ms: match self {
                Self::ElectShort => SHORT_BACKOFF_MS,
                _ => DEFAULT_BACKOFF_MS,
            },
        }
    }

    fn command(self, options: &Options) -> Command {
        match self {
            Self::Check | Self::Large | Self::Million => Command::Check,
            Self::Ready => Command::Ready,
            Self::Drain | Self::Aged => Command::Drain,
            Self::Traffic => Command::Traffic,
            Self::Balance => Command::Balance,
            Self::Generate | Self::GenerateWide => Command::Generate,
            Self::Rebalance | Self::RebalanceWide => Command::Rebalance,
            Self::Remove => Command::Remove,
            Self::Factor => Command::Factor,
            Self::Execute => Command::Execute,
            Self::Elect | Self::ElectShort => Command::Elect,
            Self::Roll => Command::Roll(Wait {
                lead_in: Duration::ZERO,
                window: Duration::from_secs(1),
            }),
            Self::Waiting => Command::Roll(Wait {
                lead_in: LEAD_IN,
                window: Duration::from_secs(options.window),
            }),
        }
    }

    /// The limits that `--check` enforces.
    fn limits(self) -> Limits {
        match self {
            Self::Waiting => Limits {
                rate: Target::most(1.0),
                ..Limits::default()
            },
            Self::Ready => Limits {
                cpu: Target::ratio(1.0),
                memory: Target::ratio(1.0),
                ..Limits::default()
            },
            Self::Large => Limits {
                states: Target::most(5.0),
                memory: Target::most(250.0),
                ..Limits::default()
            },
            Self::Traffic | Self::Balance => Limits {
                memory: Target::most(300.0),
                growth: Target::most(15.0),
                ..Limits::default()
            },
            Self::Rebalance
            | Self::GenerateWide
            | Self::RebalanceWide
            | Self::Remove
            | Self::Factor => Limits {
                cpu: Target::most(30_000.0),
                memory: Target::most(300.0),
                growth: Target::most(20.0),
                ..Limits::default()
            },
            Self::Execute => Limits {
                growth: Target::most(20.0),
                ..Limits::default()
            },
            Self::Million => Limits {
                memory: Target::most(2.5 * 1024.0),
                ..Limits::default()
            },
            _ => Limits {
                growth: Target::most(15.0),
                ..Limits::default()
            },
        }
    }
}
