//! `klamm server`: runs a node with any roles until a signal stops it.

use clap::Args;

use crate::engines::node::{self, Kind, NodeArgs};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::Output;

/// Run a Kafka node: a broker, a controller, or both in one process.
///
/// process.roles selects the roles. The directories must be formatted with klamm format or
/// kafka-storage.sh. Logs go to standard error. SIGINT, SIGTERM and SIGHUP start a controlled
/// shutdown; a second SIGINT or SIGTERM exits immediately.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  klamm format --config server.properties --standalone --random-cluster-id
  klamm server --config server.properties

Exit status: 0 stopped by a signal, 1 fatal error, 2 invalid usage.")]
pub(crate) struct ServerArgs {
    #[command(flatten)]
    node: NodeArgs,
}

pub(crate) fn run(args: &ServerArgs, _: &Output) -> Result<Exit, Problem> {
    node::serve(&args.node, Kind::Server)
}
