use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::broker::BrokerArgs;
use crate::check::CheckArgs;
use crate::controller::ControllerArgs;
use crate::drill::DrillArgs;
use crate::duration;
use crate::elect::ElectArgs;
use crate::explain::ExplainArgs;
use crate::history::HistoryArgs;
use crate::leaders::LeadersArgs;
use crate::leadership::{ApplyArgs, BalanceArgs, DrainArgs, RestoreArgs, TransferArgs};
use crate::quorum::QuorumArgs;
use crate::server::ServerArgs;
use crate::storage::{FormatArgs, InfoArgs, RandomUuidArgs};
use crate::up::UpArgs;

/// Maximum width of help text.
const HELP_WIDTH: usize = 100;

/// Inspect and move partition leadership in Kafka clusters.
#[derive(Debug, Parser)]
#[command(
    name = "klamm",
    version,
    max_term_width = HELP_WIDTH,
    arg_required_else_help = true,
    after_help = "\
Examples:
  klamm leaders --bootstrap-server kafka-1:9092
  klamm elect --bootstrap-server kafka-1:9092 --election-type preferred \\
      --all-topic-partitions

Exit status: 0 success, 1 failure, 2 invalid usage, 130 interrupted."
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

// Defining the arguments of every subcommand would take a tenth of a node's startup time.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    Elect(ElectArgs),
    Leaders(LeadersArgs),
    Drain(DrainArgs),
    Restore(RestoreArgs),
    Transfer(TransferArgs),
    Balance(BalanceArgs),
    Apply(ApplyArgs),
    Check(CheckArgs),
    Explain(ExplainArgs),
    Format(FormatArgs),
    Info(InfoArgs),
    RandomUuid(RandomUuidArgs),
    Controller(ControllerArgs),
    Broker(BrokerArgs),
    Server(ServerArgs),
    Up(UpArgs),
    Drill(DrillArgs),
    History(HistoryArgs),
    Quorum(QuorumArgs),
    Completions(CompletionsArgs),
    Man(ManArgs),
}

/// Print a shell's completions.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm completions bash > /etc/bash_completion.d/klamm
  klamm completions zsh > \"${fpath[1]}/_klamm\"
  klamm completions fish > ~/.config/fish/completions/klamm.fish")]
pub(crate) struct CompletionsArgs {
    /// The shell.
    pub(crate) shell: clap_complete::Shell,
}

/// Print a man page, or write all of them to a directory.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm man elect | man -l -
  klamm man --dir /usr/local/share/man/man1")]
pub(crate) struct ManArgs {
    /// The command whose page to print; without it, the page of klamm itself.
    #[arg(value_name = "COMMAND", conflicts_with = "dir")]
    pub(crate) page: Option<String>,

    /// Write the pages of all commands to this directory instead.
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

/// How to reach the cluster.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct ConnectionArgs {
    /// Brokers to connect to first.
    ///
    /// One reachable broker is enough. Overrides bootstrap.servers in --command-config. Defaults to
    /// $KLAMM_BOOTSTRAP_SERVER, except for drill.
    #[arg(long, value_name = "HOST:PORT,...")]
    pub(crate) bootstrap_server: Option<String>,

    /// Controllers to connect to, instead of brokers.
    ///
    /// For a cluster without reachable brokers. Controllers elect leaders, but do not serve
    /// metadata.
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        conflicts_with = "bootstrap_server"
    )]
    pub(crate) bootstrap_controller: Option<String>,

    /// Client properties file, in the format of Apache Kafka's tools.
    ///
    /// Holds the TLS and SASL settings (docs/security.md). Defaults to $KLAMM_COMMAND_CONFIG.
    #[arg(long, value_name = "FILE")]
    pub(crate) command_config: Option<PathBuf>,

    /// Deprecated: the former name of --command-config.
    #[arg(
        long = "admin.config",
        value_name = "FILE",
        conflicts_with = "command_config"
    )]
    pub(crate) admin_config: Option<PathBuf>,

    /// Timeout of each call to the cluster: 500ms, 30s, 2m.
    ///
    /// Overrides default.api.timeout.ms in --command-config. The default is 30s.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_positive)]
    pub(crate) timeout: Option<Duration>,

    /// Trace each step of connecting, including TLS and SASL, on standard error.
    #[arg(long)]
    pub(crate) verbose: bool,
}

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns.
    #[default]
    Table,
    /// One JSON object.
    Json,
    /// Lines of key=value fields, for grep and awk.
    Plain,
}
