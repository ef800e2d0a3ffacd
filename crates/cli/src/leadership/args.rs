use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use klamm_client::BrokerId;

use crate::args::ConnectionArgs;
use crate::execution::ExecutionArgs;
use crate::patterns::TopicArg;
use crate::{duration, number};

fn epilogue(example: &str) -> String {
    format!(
        "\
Example:
  klamm {example} --bootstrap-server kafka-1:9092

Exit status:
  0         every partition reached the planned state, or this was a dry run
  1         a partition was skipped or failed, or the command stopped early
  2         invalid arguments or an unreadable plan file
  128+N     interrupted by signal N; run the command again to finish

Reference: docs/leadership.md"
    )
}

/// Move leadership off brokers, for example before a restart.
///
/// Moves the brokers to the end of every replica list and spreads their leadership evenly over the
/// other in-sync replicas. No data is copied. 'klamm restore' undoes the drain.
#[derive(Debug, Args)]
#[command(after_long_help = epilogue("drain 1 --plan drain-1.json"))]
pub(crate) struct DrainArgs {
    /// Ids of the brokers to drain.
    #[arg(value_name = "BROKER", value_delimiter = ',', value_parser = node_id)]
    #[arg(required_unless_present = "rack")]
    pub(super) brokers: Vec<BrokerId>,

    /// Drain all brokers in this rack; may be repeated.
    #[arg(long)]
    pub(super) rack: Vec<String>,

    /// Drain only topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, value_name = "PATTERN")]
    pub(super) topic: Vec<TopicArg>,

    /// Move leadership to this broker only as a last resort; may be repeated.
    #[arg(long, value_name = "BROKER", value_delimiter = ',', value_parser = node_id)]
    pub(super) exclude_broker: Vec<BrokerId>,

    /// Save the plan here, for 'klamm restore'; required unless this is a dry run.
    #[arg(long, value_name = "FILE", required_unless_present = "dry_run")]
    pub(super) plan: Option<PathBuf>,

    #[command(flatten)]
    pub(super) common: CommonArgs,
}

/// Undo a drain, transfer or balance.
///
/// Waits for the brokers to be in sync (up to 5m, unless --wait is given), then restores the replica
/// order and elects the preferred leaders. Partitions whose assignment has changed since are
/// reported and left alone.
#[derive(Debug, Args)]
#[command(after_long_help = epilogue("restore drain-1.json"))]
pub(crate) struct RestoreArgs {
    /// The file that was saved with --plan.
    pub(super) file: PathBuf,

    #[command(flatten)]
    pub(super) common: CommonArgs,
}

/// Make an in-sync replica the leader of a partition.
///
/// Moves the replica to the front of the replica list and elects it. No data is copied.
#[derive(Debug, Args)]
#[command(after_long_help = epilogue("transfer --topic orders --partition 0 --to 2 \\\n     "))]
pub(crate) struct TransferArgs {
    /// The topic name.
    #[arg(long)]
    pub(super) topic: String,

    /// The partition index.
    #[arg(long, value_parser = number::between(0, i32::MAX))]
    pub(super) partition: i32,

    /// Id of the new leader.
    #[arg(long, value_name = "BROKER", value_parser = node_id)]
    pub(super) to: BrokerId,

    /// Save the plan here, for 'klamm apply' or 'klamm restore'.
    #[arg(long, value_name = "FILE")]
    pub(super) plan: Option<PathBuf>,

    #[command(flatten)]
    pub(super) common: CommonArgs,
}

/// Even out leadership with the fewest leader changes.
///
/// Evens out the leaders per broker, and then per topic, by reordering replica lists. No data is
/// copied. A drained broker receives leadership again unless it is excluded.
#[derive(Debug, Args)]
#[command(after_long_help = epilogue("balance --plan balance.json"))]
pub(crate) struct BalanceArgs {
    /// Consider only topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, value_name = "PATTERN")]
    pub(super) topic: Vec<TopicArg>,

    /// Even out only the brokers' totals, which takes fewer leader changes.
    #[arg(long)]
    pub(super) brokers_only: bool,

    /// Change at most this many leaders.
    #[arg(long, value_name = "COUNT")]
    pub(super) max_moves: Option<usize>,

    /// Keep leadership off this broker; may be repeated.
    #[arg(long, value_name = "BROKER", value_delimiter = ',', value_parser = node_id)]
    pub(super) exclude_broker: Vec<BrokerId>,

    /// Place leaders in this rack wherever it has an in-sync replica; may be repeated.
    #[arg(long, value_name = "RACK")]
    pub(super) prefer_rack: Vec<String>,

    /// The quantity to even out.
    #[arg(long, default_value = "count")]
    pub(super) weight: Weight,

    /// How long to sample end offsets for --weight rate; 10s by default.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_positive)]
    pub(super) sample: Option<Duration>,

    /// Save the plan here, for 'klamm apply' or 'klamm restore'.
    #[arg(long, value_name = "FILE")]
    pub(super) plan: Option<PathBuf>,

    #[command(flatten)]
    pub(super) common: CommonArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Weight {
    /// Number of partitions.
    Count,
    /// Log size in bytes; implies --brokers-only.
    Size,
    /// Records produced per second; implies --brokers-only.
    Rate,
}

/// Execute a saved plan.
///
/// Makes the changes that a command saved with --plan, typically during a dry run. Partitions whose
/// assignment has changed since are reported and left alone.
#[derive(Debug, Args)]
#[command(after_long_help = epilogue("apply balance.json"))]
pub(crate) struct ApplyArgs {
    /// The file that was saved with --plan.
    pub(super) file: PathBuf,

    #[command(flatten)]
    pub(super) common: CommonArgs,
}

#[derive(Debug, Args)]
pub(super) struct CommonArgs {
    #[command(flatten)]
    pub(super) execution: ExecutionArgs,

    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

/// Parses the id of a broker or controller.
pub(crate) fn node_id(text: &str) -> Result<BrokerId, &'static str> {
    let id = text.trim().parse().ok().filter(|&id| id >= 0);
    id.map(BrokerId)
        .ok_or("expected a node id such as 1; 'klamm leaders' lists the brokers")
}
