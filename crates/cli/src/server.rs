//! `klamm server`: a node of any roles until a signal ends it.

use clap::Args;
use klamm_server::settings::ServerSettings;
use klamm_server::{ServerFatal, ServerNode, StartError};

use crate::errors::Problem;
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::node::{self, NodeArgs};
use crate::output::Output;

/// Run a Kafka node: a broker, a controller, or both in one process.
///
/// process.roles says which. The directories have to be formatted, by klamm format or by Apache Kafka's
/// kafka-storage. Log lines go to standard error. Ctrl-C and SIGTERM stop it once others lead what it
/// led; a second one ends it at once.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  klamm format --config server.properties --standalone --random-cluster-id \\
      --feature group.version=0 --feature transaction.version=0 \\
      --feature share.version=0 --feature streams.version=0
  klamm server --config server.properties

Exit status: 1 it could not start or go on, 2 misuse, 0 stopped by a signal.")]
pub(crate) struct ServerArgs {
    #[command(flatten)]
    node: NodeArgs,
}

pub(crate) fn run(args: &ServerArgs, _: &Output) -> Result<Exit, Problem> {
    let settings = node::settings(&args.node, "a node", ServerSettings::read)?;
    node::run(serve(settings))
}

async fn serve(settings: ServerSettings) -> Result<Exit, Problem> {
    let id = settings.node().id;
    let mut interrupt = Interrupt::new();
    let Ok(node) = interrupt.race(ServerNode::start(settings)).await else {
        return Ok(Exit::Done);
    };
    let mut node = node.map_err(|error| start_problem(&error))?;
    for address in node.controller_addresses() {
        tracing::info!(node = id.0, %address, "listening for controllers and brokers");
    }
    for address in node.broker_addresses() {
        tracing::info!(node = id.0, %address, "bound broker listener");
    }
    if let Some(address) = node.http_address() {
        tracing::info!(node = id.0, %address, "health and metrics");
    }
    if let Ok(ready) = interrupt.race(node.ready()).await {
        ready.map_err(|error| fatal_problem(&error))?;
        tracing::info!(node = id.0, "serving");
        if let Ok(failed) = interrupt.race(node.failed()).await {
            failed.map_err(|error| fatal_problem(&error))?;
            return Ok(Exit::Done);
        }
    }
    tracing::info!(node = id.0, "stopping");
    match Interrupt::new().race(node.stop()).await {
        Ok(stopped) => stopped.map_err(|error| fatal_problem(&error))?,
        Err(_) => tracing::warn!(
            node = id.0,
            "ended at once: its logs are checked at the next start"
        ),
    }
    Ok(Exit::Done)
}

fn start_problem(error: &StartError) -> Problem {
    Problem::failure("the node could not start").because(error.to_string())
}

fn fatal_problem(error: &ServerFatal) -> Problem {
    Problem::failure("the node has stopped").because(error.to_string())
}
