use std::path::PathBuf;

use clap::Args;

use crate::connect::ConnectionArgs;
use crate::engines::history::Filter;
use crate::ui::errors::Problem;
use crate::ui::output::Format;

/// Show past leader changes and their causes.
///
/// Replays the KRaft metadata log from a directory or from the active controller. Reading from a
/// controller requires its controller listener and CLUSTER_ACTION on the cluster.
#[derive(Clone, Debug, Args)]
#[command(
    override_usage = "klamm history [OPTIONS] <--bootstrap-controller <HOST:PORT,...>|--dir <DIR>>",
    mut_arg("bootstrap_server", |arg| arg.hide(true)),
    mut_arg("bootstrap_controller", |arg| {
        arg.help("Controllers to fetch the metadata log from").long_help(None)
    }),
    after_long_help = "\
More examples:
  Followers that fell behind since yesterday:
    klamm history --bootstrap-controller kafka-1:9093 --cause isr_shrink --since 1d

  One topic, from a node's disk, with a timeline:
    klamm history --dir /var/lib/kafka --topic orders --html orders.html

Causes and output formats: docs/reference/klamm-history.md"
)]
pub(crate) struct HistoryArgs {
    /// Read this metadata log directory, or its __cluster_metadata-0. The node may be running.
    #[arg(long, value_name = "DIR", conflicts_with = "ConnectionArgs")]
    pub(super) dir: Option<PathBuf>,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(super) output: Format,

    /// Also write a timeline to this file, as a self-contained HTML page.
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,

    #[command(flatten)]
    pub(super) filter: Filter,

    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

impl HistoryArgs {
    pub(super) fn require_source(&self) -> Result<(), Problem> {
        let flags = &self.connection;
        let has_address = flags.bootstrap_controller.is_some() || flags.bootstrap_server.is_some();
        let has_file = flags.command_config.is_some() || flags.admin_config.is_some();
        if self.dir.is_some() || has_address || has_file {
            return Ok(());
        }

        Err(Problem::misuse("no source for the metadata log").next(
            "add --bootstrap-controller HOST:PORT to fetch it, or --dir DIR to read it from a disk",
        ))
    }
}
