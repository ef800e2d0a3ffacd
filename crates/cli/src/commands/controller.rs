//! `klamm controller`: runs a KRaft controller until a signal stops it, or checks a migration.

mod report;

use clap::Args;
use klamm_server::check_controller;

use self::report::Report;
use crate::engines::node::{self, Kind, NodeArgs};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Format, Output, show};

/// Run a KRaft controller for Apache Kafka brokers.
///
/// The directory in metadata.log.dir or log.dirs must be formatted with klamm format or
/// kafka-storage.sh. Logs go to standard error. SIGINT, SIGTERM and SIGHUP stop the controller.
/// Every acknowledged change is already on disk.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  klamm controller --config server.properties
  klamm controller --config server.properties --check

Exit status: 0 stopped by a signal, 1 fatal error, 2 invalid usage.
With --check: 0 the check passed, 1 it failed, 2 invalid usage, 128+N signal N.")]
pub(crate) struct ControllerArgs {
    #[command(flatten)]
    node: NodeArgs,

    /// Do not start; report what would block or change in a migration from Apache Kafka.
    ///
    /// Validates the file, replays the metadata log, and probes the voters and brokers. This is
    /// safe beside the running controller: nothing is written, locked, bound or registered. See
    /// docs/nodes/quorum-migration.md.
    #[arg(long, conflicts_with = "log_level")]
    check: bool,

    /// Fail the check if anything could not be verified, such as a broker that cannot be probed.
    #[arg(long, requires = "check")]
    strict: bool,

    /// Output format of the check.
    #[arg(
        long,
        value_name = "FORMAT",
        default_value = "table",
        requires = "check"
    )]
    output: Format,
}

pub(crate) fn run(args: &ControllerArgs, out: &Output) -> Result<Exit, Problem> {
    if !args.check {
        return node::serve(&args.node, Kind::Controller);
    }
    let properties = args.node.properties()?;
    let checked = node::run(async {
        let result = Interrupt::new().race(check_controller(properties)).await;
        result.map_err(|by| Problem::interrupted(by, "the check has not passed"))
    })?;
    let report = Report::new(&checked, args.strict);
    show(&report.render(args.output, out.look()), out)?;
    Ok(if report.ok { Exit::Done } else { Exit::Failed })
}
