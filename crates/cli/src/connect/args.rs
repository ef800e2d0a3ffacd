use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::ui::duration;

/// How to reach the cluster.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct ConnectionArgs {
    /// Brokers to connect to first.
    ///
    /// One reachable broker is enough. Overrides bootstrap.servers in --command-config. Defaults to
    /// $KLAMM_BOOTSTRAP_SERVER, except for drill.
    #[arg(long, short, value_name = "HOST:PORT,...")]
    #[arg(help = "Brokers to connect to first; the default is $KLAMM_BOOTSTRAP_SERVER")]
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

    /// Client properties file, in the format of Apache Kafka's tools or of kcat.
    ///
    /// Holds the TLS and SASL settings (docs/guides/client-security.md). Defaults to
    /// $KLAMM_COMMAND_CONFIG.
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
    /// Overrides default.api.timeout.ms in --command-config. The default is 30s, and 90s for a
    /// change of replica lists.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_positive)]
    pub(crate) timeout: Option<Duration>,

    /// Trace each step of connecting, including TLS and SASL, on standard error.
    #[arg(long)]
    pub(crate) verbose: bool,
}
