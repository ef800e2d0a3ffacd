//! `klamm controller`: runs a KRaft controller until a signal stops it.

use clap::Args;
use klamm_server::settings::{ControllerSettings, Secured};
use klamm_server::{ControllerNode, Fatal, StartError};

use crate::engines::node::{self, NodeArgs};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::Output;

/// Run a KRaft controller for Apache Kafka brokers.
///
/// The directory in metadata.log.dir or log.dirs must be formatted with klamm format or
/// kafka-storage.sh. Logs go to standard error. SIGINT, SIGTERM and SIGHUP stop the controller.
/// Every acknowledged change is already on disk.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  klamm controller --config server.properties

Exit status: 0 stopped by a signal, 1 fatal error, 2 invalid usage.")]
pub(crate) struct ControllerArgs {
    #[command(flatten)]
    node: NodeArgs,
}

pub(crate) fn run(args: &ControllerArgs, _: &Output) -> Result<Exit, Problem> {
    let settings = node::settings(&args.node, "a controller", ControllerSettings::read_secured)?;
    node::run(serve(settings))
}

async fn serve(secured: Secured<ControllerSettings>) -> Result<Exit, Problem> {
    let id = secured.settings().node.id;
    let mut interrupt = Interrupt::new();
    let node = interrupt.race(ControllerNode::start_secured(secured)).await;
    let Ok(node) = node else {
        return Ok(Exit::Done);
    };
    let mut node = node.map_err(|error| start_problem(&error))?;
    for address in node.addresses() {
        tracing::info!(node = id.0, %address, "listening");
    }
    if let Some(address) = node.http_address() {
        tracing::info!(node = id.0, %address, "health and metrics");
    }
    match interrupt.race(node.failed()).await {
        Ok(outcome) => outcome.map_err(|error| fatal_problem(&error))?,
        Err(_) => {
            tracing::info!(node = id.0, "stopping");
            node.stop().map_err(|error| fatal_problem(&error))?;
        }
    }
    Ok(Exit::Done)
}

fn start_problem(error: &StartError) -> Problem {
    Problem::failure("the controller could not start").because(error.to_string())
}

fn fatal_problem(error: &Fatal) -> Problem {
    Problem::failure("the controller has stopped").because(error.to_string())
}
