//! Arguments and start-up shared by the commands that run a node.

use std::future::Future;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use klamm_config::{ConfigError, Properties, Warning};
use klamm_server::settings::NodeSettings;
use tracing_subscriber::filter::LevelFilter;

use crate::ui::errors::Problem;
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

/// Loads a node's settings, starts logging, and logs the configuration warnings.
pub(crate) fn settings<T>(
    args: &NodeArgs,
    role: &str,
    read: impl FnOnce(&Properties) -> Result<(T, Vec<Warning>), ConfigError>,
) -> Result<T, Problem> {
    let (path, source) = match (&args.config, &args.file) {
        (Some(path), _) => (path, "--config"),
        (None, Some(path)) => (path, "the command"),
        (None, None) => unreachable!("clap requires one of the two"),
    };
    let properties = properties::read_with_overrides(path, source, &args.overrides)?;
    let (settings, warnings) = read(&properties).map_err(|error| {
        let file = path.display();
        Problem::misuse(format!("{file} is not a valid configuration for {role}"))
            .because(error.to_string())
    })?;
    crate::ui::logging::init(args.log_level.into())?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    Ok(settings)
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
