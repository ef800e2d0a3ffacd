use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use klamm_client::BrokerId;

use crate::connect::ConnectionArgs;
use crate::ui::duration;
use crate::ui::output::Format;

/// Show the controller quorum, or add or remove a voter.
///
/// Works with klamm and Apache Kafka controllers, through brokers or controllers.
#[derive(Debug, Args)]
#[command(after_long_help = "\
More examples:
  klamm quorum status --bootstrap-controller ctl-1:9093
  klamm quorum add --config controller.properties --wait 5m \\
      --bootstrap-server kafka-1:9092
  klamm quorum remove 103 --bootstrap-server kafka-1:9092

Exit status:
  0         the quorum is healthy (status), or the change is in effect
  1         it is degraded (status), the change was refused, or a request failed
  2         invalid arguments or an unusable --config file
  128+N     interrupted by signal N

Reference: docs/nodes/klamm-quorum.md")]
pub(crate) struct QuorumArgs {
    #[command(subcommand)]
    pub(super) command: QuorumCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum QuorumCommand {
    /// Show the leader, and the lag of every voter and observer.
    ///
    /// Exits with status 1 unless every voter is caught up and can vote.
    Status(CommonArgs),

    /// Make a running controller a voter.
    ///
    /// Run this on the new controller's host. The controller must be a caught-up observer.
    Add {
        /// The new controller's properties file, for its id, listeners and metadata directory.
        #[arg(long, short, value_name = "FILE")]
        config: PathBuf,

        #[command(flatten)]
        change: ChangeArgs,
    },

    /// Remove a voter, which may be down or the leader.
    ///
    /// Refused unless a majority of the remaining voters is caught up and can vote.
    Remove {
        /// The voter's node id.
        #[arg(value_name = "CONTROLLER", value_parser = controller_id)]
        id: BrokerId,

        /// Also delete the controller's registration, which can block feature upgrades.
        #[arg(long)]
        unregister: bool,

        #[command(flatten)]
        change: ChangeArgs,
    },
}

#[derive(Debug, Args)]
pub(super) struct ChangeArgs {
    /// Check and show the change, without making it.
    #[arg(long)]
    pub(super) dry_run: bool,

    /// Do not prompt for confirmation. There is no prompt without a terminal.
    #[arg(long, short)]
    pub(super) yes: bool,

    #[command(flatten)]
    pub(super) common: CommonArgs,
}

#[derive(Debug, Args)]
pub(super) struct CommonArgs {
    /// Wait up to this long for a leader and for controllers to catch up: 30s, 10m.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub(super) wait: Option<Duration>,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(super) output: Format,

    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

fn controller_id(text: &str) -> Result<BrokerId, &'static str> {
    crate::ui::number::node_id(text)
        .map_err(|_| "expected a node id such as 1; 'klamm quorum status' lists the voters")
}
