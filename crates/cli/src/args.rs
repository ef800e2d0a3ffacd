//! The command table.

mod examples;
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
    let root = with_output_spellings(Cli::command());
    help::annotate(root.mut_subcommands(examples::with_example))
}

/// Gives every `--output` its short form, and mentions `--json`, which [`crate::argv`] rewrites.
fn with_output_spellings(command: clap::Command) -> clap::Command {
    command
        .mut_args(|arg| match (arg.get_long(), arg.get_help()) {
            (Some("output"), Some(help)) => {
                let help = format!("{help}; --json selects json");
                arg.short('o').help(help)
            }
            _ => arg,
        })
        .mut_subcommands(with_output_spellings)
}

/// Inspect and move partition leadership in Kafka clusters.
#[derive(Debug, Parser)]
#[command(
    name = "klamm",
    version,
    max_term_width = HELP_WIDTH,
    arg_required_else_help = true,
    after_help = "\
Everyday jobs ('klamm COMMAND -h' has the recommended flags):
  Look at a cluster          klamm check, klamm leaders
  Elect preferred leaders    klamm elect
  Maintain a broker          klamm drain, and later klamm restore
  Restart all brokers        klamm roll
  Add or remove a broker     klamm reassignments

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
    #[command(aliases = ["status", "health"])]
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

impl Command {
    /// Whether the JSON result takes its `ok` from the exit status. These commands can still fail
    /// after they have rendered it. The toolkit's other commands set `ok` themselves.
    pub(crate) fn takes_ok_from_exit(&self) -> bool {
        matches!(
            self,
            Self::Elect(_)
                | Self::Drain(_)
                | Self::Restore(_)
                | Self::Transfer(_)
                | Self::Balance(_)
                | Self::Apply(_)
                | Self::Reassignments(_)
                | Self::Roll(_)
                | Self::Recover(_)
                | Self::History(_)
        )
    }
}
