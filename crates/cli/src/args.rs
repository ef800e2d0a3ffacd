//! The command table.

mod help;

use clap::{CommandFactory, Parser, Subcommand};

use crate::commands::apply::ApplyArgs;
use crate::commands::balance::BalanceArgs;
use crate::commands::broker::BrokerArgs;
use crate::commands::check::CheckArgs;
use crate::commands::controller::ControllerArgs;
use crate::commands::drain::DrainArgs;
use crate::commands::drill::DrillArgs;
use crate::commands::elect::ElectArgs;
use crate::commands::explain::ExplainArgs;
use crate::commands::guard::GuardArgs;
use crate::commands::history::HistoryArgs;
use crate::commands::leaders::LeadersArgs;
use crate::commands::pages::{CompletionsArgs, ManArgs};
use crate::commands::quorum::QuorumArgs;
use crate::commands::reassignments::ReassignmentsArgs;
use crate::commands::recover::RecoverArgs;
use crate::commands::restore::RestoreArgs;
use crate::commands::roll::RollArgs;
use crate::commands::server::ServerArgs;
use crate::commands::storage::{FormatArgs, InfoArgs, RandomUuidArgs};
use crate::commands::transfer::TransferArgs;
use crate::commands::up::UpArgs;

/// Maximum width of help text.
const HELP_WIDTH: usize = 100;

/// Returns the definition of the command line, with its complete help.
pub(crate) fn command() -> clap::Command {
    help::annotate(Cli::command())
}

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

'klamm help COMMAND' describes a command. Paths that begin with docs/ refer to
the manual, which the archive installs in share/doc/klamm.

Exit status: 0 success, 1 failure, 2 invalid usage, 130 interrupted."
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Elect(ElectArgs),
    Leaders(LeadersArgs),
    Drain(DrainArgs),
    Restore(RestoreArgs),
    Transfer(TransferArgs),
    Balance(BalanceArgs),
    Apply(ApplyArgs),
    Reassignments(ReassignmentsArgs),
    Check(CheckArgs),
    Roll(RollArgs),
    Recover(RecoverArgs),
    Guard(GuardArgs),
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
