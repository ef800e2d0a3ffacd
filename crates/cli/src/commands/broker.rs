//! `klamm broker`: runs a broker until a signal stops it.

use clap::Args;
use klamm_server::settings::{BrokerSettings, Secured};
use klamm_server::{BrokerFatal, BrokerNode, LifecycleError, StartError};

use crate::engines::node::{self, NodeArgs};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::Output;

/// Run a Kafka broker.
///
/// The directories in log.dirs must be formatted with klamm format or kafka-storage.sh. Logs go to
/// standard error. SIGINT, SIGTERM and SIGHUP start a controlled shutdown; a second SIGINT or
/// SIGTERM exits immediately.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  klamm broker --config server.properties

Exit status: 0 stopped by a signal, 1 fatal error, 2 invalid usage.")]
pub(crate) struct BrokerArgs {
    #[command(flatten)]
    node: NodeArgs,
}

pub(crate) fn run(args: &BrokerArgs, _: &Output) -> Result<Exit, Problem> {
    let settings = node::settings(&args.node, "a broker", BrokerSettings::read_secured)?;
    node::run(serve(settings))
}

async fn serve(secured: Secured<BrokerSettings>) -> Result<Exit, Problem> {
    let id = secured.settings().node.id;
    let mut interrupt = Interrupt::new();
    let node = interrupt.race(BrokerNode::start_secured(secured)).await;
    let Ok(node) = node else {
        return Ok(Exit::Done);
    };
    let mut node = node.map_err(|error| start_problem(&error))?;
    for address in node.addresses() {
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
            "forced shutdown: logs will be recovered at the next start"
        ),
    }
    Ok(Exit::Done)
}

fn start_problem(error: &StartError) -> Problem {
    Problem::failure("the broker could not start").because(error.to_string())
}

fn fatal_problem(error: &BrokerFatal) -> Problem {
    let problem = Problem::failure("the broker has stopped").because(error.to_string());
    match error {
        BrokerFatal::Lifecycle(LifecycleError::NotRegistered { asked, .. })
            if !asked.is_empty() =>
        {
            problem.next(
                "start the controllers, or correct where the broker looks for them \
                 (controller.quorum.bootstrap.servers or controller.quorum.voters), and start it \
                 again",
            )
        }
        _ => problem,
    }
}
