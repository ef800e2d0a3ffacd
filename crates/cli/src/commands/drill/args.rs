//! Command-line arguments of `klamm drill`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};

use crate::connect::ConnectionArgs;
use crate::engines::drill::Options;
use crate::engines::drill::fault::Fault;
use crate::engines::drill::load::MAX_RECORDS;
use crate::engines::node::LogLevel;
use crate::ui::errors::Problem;
use crate::ui::{duration, number};

/// Rehearse a failover on an embedded or an existing cluster.
///
/// Without --bootstrap-server, starts an embedded cluster, creates a topic and produces at a steady
/// rate with acks=all. It injects a fault into the broker that leads the most partitions, waits for
/// the failover, repairs the fault and runs a preferred leader election.
///
/// With --bootstrap-server, produces to an existing cluster while you kill or restart brokers or
/// elect leaders. Ctrl-C or --duration stops the producer.
///
/// Finally, reads the topic back and checks for lost, duplicated or reordered records. Progress
/// goes to standard error and the report to standard output.
#[derive(Clone, Debug, Args)]
#[command(
    group = ArgGroup::new("external").args(["bootstrap_server", "command_config"]).multiple(true),
    mut_arg("bootstrap_server", |arg| arg.help("Brokers of an existing cluster")),
    after_help = "\
Examples:
  klamm drill
  klamm drill --html drill.html
  klamm drill --fault freeze
  klamm drill --brokers 5 --partitions 60 --rate 5000
  klamm drill --bootstrap-server kafka-1:9092 --duration 5m --output json

Exit status: 1 the drill or its verification failed; 2 usage error; 130 interrupted."
)]
pub(crate) struct DrillArgs {
    /// Number of partitions in the topic.
    #[arg(long, value_name = "N", default_value_t = 12,
        value_parser = number::between::<u16>(1, 10_000))]
    pub(super) partitions: u16,

    /// Records to produce per second.
    #[arg(long, value_name = "N", default_value_t = 1_000,
        value_parser = number::between::<u32>(1, 100_000))]
    pub(super) rate: u32,

    /// Report format.
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    pub(super) output: ReportFormat,

    /// Also write an HTML timeline to this file.
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,

    /// Minimum log level.
    #[arg(long, value_name = "LEVEL", default_value = "error")]
    pub(super) log_level: LogLevel,

    /// Number of brokers, at least three.
    #[arg(long, value_name = "N", default_value_t = 3, help_heading = "Embedded cluster",
        conflicts_with_all = ["bootstrap_server", "command_config"],
        value_parser = number::between::<u16>(3, 99))]
    pub(super) brokers: u16,

    /// Number of controllers; 1 by default, or 3 with --fault controller.
    #[arg(long, value_name = "N", help_heading = "Embedded cluster",
        conflicts_with_all = ["bootstrap_server", "command_config"],
        value_parser = number::between::<u16>(1, 9))]
    controllers: Option<u16>,

    /// What happens to the broker that leads the most partitions.
    #[arg(long, value_name = "FAULT", default_value = "kill", help_heading = "Embedded cluster",
        conflicts_with_all = ["bootstrap_server", "command_config"])]
    pub(super) fault: Fault,

    /// Pause between the steps of the drill: 500ms, 2s.
    #[arg(long, value_name = "DURATION", default_value = "2s",
        help_heading = "Embedded cluster",
        conflicts_with_all = ["bootstrap_server", "command_config"],
        value_parser = duration::parse_positive)]
    pub(super) calm: Duration,

    /// Topic to create; a unique name by default.
    #[arg(
        long,
        value_name = "NAME",
        requires = "external",
        help_heading = "Existing cluster"
    )]
    pub(super) topic: Option<String>,

    /// How long to produce; until Ctrl-C by default.
    #[arg(long, value_name = "DURATION", requires = "external",
        help_heading = "Existing cluster", value_parser = duration::parse_positive)]
    pub(super) duration: Option<Duration>,

    /// Do not delete the topic afterwards.
    #[arg(long, requires = "external", help_heading = "Existing cluster")]
    pub(super) keep_topic: bool,

    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

impl DrillArgs {
    /// Whether the drill targets an existing cluster.
    pub(super) fn is_external(&self) -> bool {
        let ConnectionArgs {
            bootstrap_server,
            bootstrap_controller,
            command_config,
            admin_config,
            timeout,
            verbose: _,
        } = &self.connection;
        bootstrap_server.is_some()
            || bootstrap_controller.is_some()
            || command_config.is_some()
            || admin_config.is_some()
            || timeout.is_some()
    }

    pub(super) fn options(&self) -> Options {
        Options {
            partitions: self.partitions,
            rate: self.rate,
            brokers: self.brokers,
            controllers: self.controllers(),
            fault: self.fault,
            calm: self.calm,
            topic: self.topic.clone(),
            duration: self.duration,
            keep_topic: self.keep_topic,
        }
    }

    /// The number of controllers of an embedded cluster.
    fn controllers(&self) -> u16 {
        self.controllers.unwrap_or(match self.fault {
            Fault::Controller => 3,
            _ => 1,
        })
    }

    /// Validates the drill's flags. The controller quorum must be large enough to survive
    /// `--fault`. `--duration` and `--rate` must not produce more than `MAX_RECORDS` records.
    pub(super) fn check(&self) -> Result<(), Problem> {
        if self.fault == Fault::Controller && self.controllers() < 3 {
            return Err(
                Problem::misuse("--fault controller needs at least three controllers")
                    .because("a majority must remain to elect a new active controller")
                    .next("use --controllers 3"),
            );
        }
        let seconds = self.duration.map_or(0.0, |duration| duration.as_secs_f64());
        let records = seconds * f64::from(self.rate);
        if records > MAX_RECORDS as f64 {
            return Err(
                Problem::misuse("--duration and --rate exceed the record limit")
                    .because(format!(
                        "they would produce {records:.0} records; the limit is {MAX_RECORDS}"
                    ))
                    .next("lower --rate or --duration; --rate 100 allows a duration of 13 hours"),
            );
        }
        Ok(())
    }
}

/// The report format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum ReportFormat {
    /// Human-readable text.
    Text,
    /// One JSON object.
    Json,
}
