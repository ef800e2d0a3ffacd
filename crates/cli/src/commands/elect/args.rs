use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::connect::ConnectionArgs;
use crate::engines::leadership::{ExecutionArgs, PaceArgs};
use crate::ui::overrides::OverrideArgs;
use crate::ui::partitions::PartitionSet;
use crate::ui::patterns::TopicArg;

/// Elect partition leaders.
///
/// Accepts the flags and files of Apache Kafka's kafka-leader-election.sh. Select partitions with
/// exactly one of --topic, --all-topic-partitions and --path-to-json-file.
///
/// A preferred election refuses a broker that would delete or reject records, tests a restarted one
/// with one partition, and moves leaders gradually. An unclean election skips a partition unless
/// its logs prove that the best replica wins.
#[derive(Clone, Debug, Args)]
#[command(after_long_help = "\
More examples:
  All partitions of some topics (quote patterns, or the shell expands them):
    klamm elect --bootstrap-server kafka-1:9092 --topic 'orders.*' --topic payments

  One leaderless partition, accepting that records may be lost:
    klamm elect --bootstrap-server kafka-1:9092 --election-type unclean \\
        --topic orders.eu --partition 3

Exit status:
  0    everything was elected, needed no election, or was skipped
  1    a partition, a request or a new leader failed, or the prompt was declined
  2    invalid arguments or input files
  130  interrupted with Ctrl-C; partial results are reported
  143  the same with SIGTERM (129 with SIGHUP)

Formats of --output json and plain: docs/reference/klamm-elect.md")]
pub(crate) struct ElectArgs {
    /// Election type (case-insensitive).
    #[arg(long, value_name = "TYPE", ignore_case = true)]
    #[arg(default_value = "preferred")]
    pub(crate) election_type: ElectionType,

    /// Topic name or glob pattern. May be repeated.
    ///
    /// In a pattern, * matches any characters and ? matches one; dots are literal.
    #[arg(long, short, value_name = "TOPIC", help_heading = "Partitions")]
    pub(crate) topic: Vec<TopicArg>,

    /// Partitions of each --topic: 3, 0,2,5-7 or all.
    ///
    /// The default is all, but an unclean election of a single topic requires this flag.
    #[arg(long, value_name = "PARTITION", help_heading = "Partitions")]
    pub(crate) partition: Option<PartitionSet>,

    /// Every partition of the cluster that the election type applies to.
    #[arg(long, visible_alias = "all", help_heading = "Partitions")]
    pub(crate) all_topic_partitions: bool,

    /// A JSON file that lists partitions, - for standard input.
    ///
    /// Format: {"partitions": [{"topic": "orders", "partition": 0}]}. Duplicates are rejected.
    #[arg(long, value_name = "FILE", help_heading = "Partitions")]
    pub(crate) path_to_json_file: Option<PathBuf>,

    /// Leave out topics that match this name or pattern. May be repeated.
    #[arg(long, value_name = "PATTERN", help_heading = "Partitions")]
    pub(crate) exclude_topic: Vec<TopicArg>,

    /// Skip partitions whose preferred replica is down, out of sync or lacks records, instead of failing.
    ///
    /// Use this for a scheduled election, which would otherwise fail throughout a repair or a
    /// reassignment. 'klamm check' and 'klamm check --gaps' report those replicas.
    #[arg(long, help_heading = "Partitions")]
    pub(crate) skip_unavailable: bool,

    /// Record here any broker that fails as a leader; the election still runs at once.
    ///
    /// With --dry-run, this saves the election for 'klamm apply' instead.
    ///
    /// A broker that fails its trial is then drained, and the file has that drain. The command exits
    /// with 1 until 'klamm restore' has undone it. The file also records a broker that is refused
    /// because it compacts topics, which no offset would show later.
    #[arg(long, value_name = "FILE")]
    pub(crate) plan: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) execution: ExecutionArgs,

    #[command(flatten)]
    pub(crate) pace: PaceArgs,

    /// Verify the cluster around each wave, and stop if it gets worse.
    ///
    /// Stops if a broker fails, a partition goes offline or an ISR shrinks, and before a wave that
    /// would elect a dead, stale or hung broker.
    #[arg(long, help_heading = "Execution")]
    pub(crate) stop_if_degraded: bool,

    /// Fail at any "not verified" warning, and stop if the cluster gets worse.
    ///
    /// By default, evidence that a permission, a firewall or a broker's version rules out only
    /// causes that warning. A strict election leaves out the topics that the user may not describe.
    #[arg(long, help_heading = "Execution")]
    pub(crate) strict: bool,

    #[command(flatten)]
    pub(crate) overrides: OverrideArgs,

    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
}

/// Kafka's election types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ElectionType {
    /// The first replica of the assignment, if it is in sync.
    Preferred,
    /// Any live replica, for leaderless partitions. May lose records.
    Unclean,
}

impl ElectionType {
    /// The name used in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Preferred => "preferred",
            Self::Unclean => "unclean",
        }
    }
}

impl From<ElectionType> for klamm_client::ElectionType {
    fn from(election: ElectionType) -> Self {
        match election {
            ElectionType::Preferred => Self::Preferred,
            ElectionType::Unclean => Self::Unclean,
        }
    }
}
