use std::path::PathBuf;

use clap::{ArgGroup, Args};
use klamm_metadata::MetadataVersion;
use klamm_server::format::{FeatureLevel, InitialController, InitialQuorum};

use crate::ui::output::Format;

/// Format a node's log directories.
///
/// Accepts the flags of kafka-storage.sh format. Writes meta.properties to every configured
/// directory, and the bootstrap metadata for a controller. All directories are checked before any
/// is written. The result is interchangeable with that of Apache Kafka's tool.
#[derive(Clone, Debug, Args)]
#[command(
    group = ArgGroup::new("cluster").required(true).args(["cluster_id", "random_cluster_id"]),
    group = ArgGroup::new("voters").args([
        "standalone", "initial_controllers", "no_initial_controllers",
    ]),
    after_long_help = "\
Examples:
  A standalone controller:
    klamm format --config controller.properties --standalone \\
        --random-cluster-id

  The brokers of that cluster:
    klamm format --config broker.properties \\
        --cluster-id MkU3OEVBNTcwNTJENDM2Qg

  One of several controllers, each formatted with the same list:
    klamm format --config controller.properties \\
        --cluster-id MkU3OEVBNTcwNTJENDM2Qg --initial-controllers \\
        1@k1:9093:JEXY6aqzQY-32P5TStzaFg,2@k2:9093:MvDxzVmcRsaTz33bUuRU6A

  The features of 4.0, without the new consumer group protocol:
    klamm format --config controller.properties --standalone \\
        --random-cluster-id --release-version 4.0 \\
        --feature group.version=0

Exit status:
  0    formatted, or formatted already and --ignore-formatted
  1    a directory cannot be used, or is another node's
  2    invalid usage

Formats of --output json and plain: docs/nodes/klamm-format.md"
)]
pub(crate) struct FormatArgs {
    /// The node's server.properties.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) config: PathBuf,

    /// The cluster's id, the same for all of its nodes.
    #[arg(long, short = 't', value_name = "ID")]
    pub(crate) cluster_id: Option<String>,

    /// Generate and print a cluster id.
    ///
    /// For the first node of a cluster; the others take that id with --cluster-id.
    #[arg(long)]
    pub(crate) random_cluster_id: bool,

    /// Make this controller the only initial voter of a dynamic quorum.
    #[arg(long, short)]
    pub(crate) standalone: bool,

    /// The initial voters; use the same list on all nodes.
    ///
    /// Each entry has a node id, a controller endpoint, and a metadata directory id from klamm
    /// random-uuid.
    #[arg(
        long,
        short = 'I',
        value_name = "ID@HOST:PORT:DIRECTORY-ID,...",
        value_delimiter = ',',
        value_parser = parse::<InitialController>
    )]
    pub(crate) initial_controllers: Vec<InitialController>,

    /// Format without initial voters, to join an existing quorum.
    #[arg(long, short = 'N')]
    pub(crate) no_initial_controllers: bool,

    /// The release that sets the initial feature levels, such as 4.0 or 4.4-IV2.
    ///
    /// The minimum is 3.3-IV3 and the default is 4.4-IV2.
    #[arg(long, short, value_name = "VERSION", value_parser = parse::<MetadataVersion>)]
    pub(crate) release_version: Option<MetadataVersion>,

    /// Initial level of a feature. May be repeated.
    #[arg(long, short, value_name = "FEATURE=LEVEL", value_parser = parse::<FeatureLevel>)]
    pub(crate) feature: Vec<FeatureLevel>,

    /// Add an initial SASL/SCRAM credential. May be repeated.
    ///
    /// Such as SCRAM-SHA-256=[name=alice,password=alice-secret]; iterations, salt and
    /// saltedpassword (base64, in quotes) can be in it, too. Other users of this machine may see the
    /// command line while it runs.
    // Parsed later: clap's own errors would repeat the password.
    #[arg(long, short = 'S', value_name = "USER")]
    pub(crate) add_scram: Vec<String>,

    /// Skip directories that are already formatted.
    #[arg(long, short = 'g')]
    pub(crate) ignore_formatted: bool,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(crate) output: Format,
}

/// Show the state and ids of a node's log directories.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  klamm info --config controller.properties

Exit status: 0 success, 1 a directory has a problem, 2 invalid usage.")]
pub(crate) struct InfoArgs {
    /// The node's server.properties.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) config: PathBuf,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub(crate) output: Format,
}

/// Print a random id, for a cluster or a directory.
#[derive(Clone, Debug, Args)]
pub(crate) struct RandomUuidArgs {}

impl FormatArgs {
    /// The initial quorum that the flags select.
    pub(crate) fn quorum(&self) -> InitialQuorum {
        if self.standalone {
            InitialQuorum::Standalone
        } else if self.no_initial_controllers {
            InitialQuorum::Elsewhere
        } else if self.initial_controllers.is_empty() {
            InitialQuorum::Unsaid
        } else {
            InitialQuorum::Controllers(self.initial_controllers.clone())
        }
    }
}

fn parse<T>(text: &str) -> Result<T, String>
where
    T: std::str::FromStr<Err: std::fmt::Display>,
{
    text.parse().map_err(|error: T::Err| error.to_string())
}
