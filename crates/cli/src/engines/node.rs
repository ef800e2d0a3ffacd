//! Arguments, start-up and shutdown shared by the commands that run a node.

use std::future::Future;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use klamm_config::{ConfigError, Properties, Warning};
use klamm_server::settings::{BrokerSettings, ControllerSettings, NodeSettings, ServerSettings};
use klamm_server::{BrokerFatal, LifecycleError, ServerFatal, ServerNode};
use tracing_subscriber::filter::LevelFilter;

use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::Output;
use crate::ui::properties;

/// A node's configuration and log level.
#[derive(Clone, Debug, Args)]
pub(crate) struct NodeArgs {
    /// The node's properties file, in Apache Kafka's format.
    #[arg(value_name = "FILE", required_unless_present = "config")]
    file: Option<PathBuf>,

    /// The properties file, as an alternative to the positional argument.
    #[arg(long, short, value_name = "FILE", conflicts_with = "file")]
    config: Option<PathBuf>,

    /// Set a property, overriding the file. May be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = properties::parse_entry)]
    overrides: Vec<(String, String)>,

    /// Minimum log level.
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: LogLevel,
}

/// A log level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
}

impl From<LogLevel> for LevelFilter {
    fn from(level: LogLevel) -> Self {
        match level {
            LogLevel::Error => Self::ERROR,
            LogLevel::Warn => Self::WARN,
            LogLevel::Info => Self::INFO,
            LogLevel::Debug => Self::DEBUG,
        }
    }
}

impl NodeArgs {
    /// Loads the file and applies the overrides.
    pub(crate) fn properties(&self) -> Result<Properties, Problem> {
        let (path, source) = match (&self.config, &self.file) {
            (Some(path), _) => (path, "--config"),
            (None, Some(path)) => (path, "the command"),
            (None, None) => unreachable!("clap requires one of the two"),
        };
        properties::read_with_overrides(path, source, &self.overrides)
    }
}

/// The command that runs a node, which determines the roles that its file may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Broker,
    Controller,
    Server,
}

impl Kind {
    fn noun(self) -> &'static str {
        match self {
            Self::Broker => "broker",
            Self::Controller => "controller",
            Self::Server => "node",
        }
    }

    fn read(self, file: &Properties) -> Result<(ServerSettings, Vec<Warning>), ConfigError> {
        match self {
            Self::Broker => {
                let (broker, warnings) = BrokerSettings::read_secured(file)?;
                Ok((ServerSettings::Broker(broker.into()), warnings))
            }
            Self::Controller => {
                let (controller, warnings) = ControllerSettings::read_secured(file)?;
                Ok((ServerSettings::Controller(controller.into()), warnings))
            }
            Self::Server => ServerSettings::read_secured(file),
        }
    }
}

/// Runs a node until a signal stops it or it fails.
pub(crate) fn serve(args: &NodeArgs, kind: Kind) -> Result<Exit, Problem> {
    let properties = args.properties()?;
    let (settings, warnings) = kind.read(&properties).map_err(|error| {
        let (file, noun) = (properties.file(), kind.noun());
        Problem::misuse(format!("{file} is not a valid configuration for a {noun}"))
            .because(error.to_string())
    })?;
    crate::ui::logging::init(args.log_level.into())?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    run(supervise(settings, kind))?;
    Ok(Exit::Done)
}

async fn supervise(settings: ServerSettings, kind: Kind) -> Result<(), Problem> {
    let id = settings.node().id.0;
    let mut interrupt = Interrupt::new();
    let Ok(node) = interrupt.race(ServerNode::start_secured(settings)).await else {
        return Ok(());
    };
    let mut node = node.map_err(|error| {
        Problem::failure(format!("the {} could not start", kind.noun())).because(error.to_string())
    })?;
    for address in node.controller_addresses() {
        match kind {
            Kind::Server => {
                tracing::info!(node = id, %address, "listening for controllers and brokers")
            }
            _ => tracing::info!(node = id, %address, "listening"),
        }
    }
    for address in node.broker_addresses() {
        tracing::info!(node = id, %address, "bound broker listener");
    }
    if let Some(address) = node.http_address() {
        tracing::info!(node = id, %address, "health and metrics");
    }
    let fatal = |error| fatal_problem(&error, kind);
    let serving = async {
        node.ready().await?;
        if kind != Kind::Controller {
            tracing::info!(node = id, "serving");
        }
        if kind == Kind::Server && !node.broker_addresses().is_empty() {
            // Testcontainers waits for these words of Apache Kafka's log.
            tracing::info!(node = id, "Transitioning from RECOVERY to RUNNING");
        }
        node.failed().await
    };
    if let Ok(outcome) = interrupt.race(serving).await {
        return outcome.map_err(fatal);
    }
    tracing::info!(node = id, "stopping");
    let stopped = Interrupt::new().race(node.stop()).await;
    let stopped = stopped.unwrap_or_else(|_| {
        tracing::warn!(
            node = id,
            "forced shutdown: logs will be recovered at the next start"
        );
        Ok(())
    });
    stopped.map_err(fatal)
}

fn fatal_problem(error: &ServerFatal, kind: Kind) -> Problem {
    let problem =
        Problem::failure(format!("the {} has stopped", kind.noun())).because(error.to_string());
    match error {
        ServerFatal::Broker(BrokerFatal::Lifecycle(LifecycleError::NotRegistered {
            asked,
            ..
        })) if !asked.is_empty() => problem.next(
            "start the controllers, or correct where the broker looks for them \
                 (controller.quorum.bootstrap.servers or controller.quorum.voters), and start it \
                 again",
        ),
        _ => problem,
    }
}

/// Runs a node to completion on a multi-threaded runtime.
pub(crate) fn run<T>(serve: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
    klamm_server::raise_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| {
            Problem::failure("failed to start the async runtime")
                .because(error.to_string())
                .next("check the process and open file limits (ulimit -a)")
        })?;
    let outcome = runtime.block_on(serve);
    // Do not wait for the remaining connections.
    runtime.shutdown_background();
    outcome
}

/// Loads a node's settings and prints the warnings.
pub(crate) fn read_settings(config: &Path, out: &Output) -> Result<NodeSettings, Problem> {
    let properties = properties::read(config, "--config")?;
    let (node, warnings) = NodeSettings::read(&properties).map_err(|error| {
        Problem::misuse(format!("{} cannot be used", config.display())).because(error.to_string())
    })?;
    for warning in warnings {
        out.warn(&warning.to_string());
    }
    Ok(node)
}
