//! Formats a node's storage directories, like `kafka-storage.sh format`.
//!
//! [`Plan::new`] validates the request, the node's settings and every directory without writing.
//! [`Plan::carry_out`] then writes the files. `meta.properties` is written last and marks a
//! directory as formatted.

mod checkpoint;
mod directories;
mod error;
mod features;
mod problems;
mod scram;
mod snapshot;
#[cfg(test)]
mod tests;
mod voters;
mod write;

use klamm_metadata::{MetadataVersion, Record};
use klamm_protocol::{BrokerId, Uuid};
use klamm_raft::VoterSet;

use crate::os::random_uuid;
use crate::settings::NodeSettings;

pub(crate) use directories::check_no_log;
pub use klamm_raft::Voter;
pub(crate) use snapshot::SnapshotBatches;
pub(crate) use write::{METADATA_DIR, create_all};

pub use directories::{DirectoryState, Inspected, inspect};
pub use error::FormatError;
pub use features::{FeatureLevel, ParseFeatureLevelError};
pub use problems::problems;
pub use scram::{NewScramCredential, ParseScramError};
pub use voters::{InitialController, ParseInitialControllerError};

/// The options for formatting a node.
#[derive(Clone, Debug)]
pub struct Request {
    /// The cluster id; must not be empty.
    pub cluster_id: String,
    /// The initial `metadata.version`. If neither this field nor `features` sets it, the latest
    /// production version is used. A node that enables unstable feature versions defaults to the
    /// latest version, even an unstable one.
    pub release: Option<MetadataVersion>,
    /// Initial feature levels. Other features use the release's defaults.
    pub features: Vec<FeatureLevel>,
    /// The initial voters.
    pub quorum: InitialQuorum,
    /// Initial SCRAM credentials.
    pub scram: Vec<NewScramCredential>,
    /// Whether to skip formatted directories instead of failing.
    pub ignore_formatted: bool,
}

/// How the quorum's initial voters are chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum InitialQuorum {
    /// Unspecified: `controller.quorum.voters` applies, or the node is a broker.
    #[default]
    Unsaid,
    /// This controller is the only voter.
    Standalone,
    /// The listed controllers are the voters.
    Controllers(Vec<InitialController>),
    /// The node joins a quorum that other nodes bootstrap.
    Elsewhere,
}

/// A validated plan for formatting a node.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The cluster's id.
    pub cluster_id: String,
    /// The node's id.
    pub node_id: BrokerId,
    /// The directories in the order of the configuration.
    pub directories: Vec<PlannedDirectory>,
    /// The bootstrap metadata; `None` if the node is not a controller or its metadata directory is
    /// already formatted.
    pub beginning: Option<Beginning>,
}

/// A cluster's bootstrap metadata.
#[derive(Clone, Debug)]
pub struct Beginning {
    /// The `metadata.version`.
    pub metadata_version: MetadataVersion,
    /// The non-zero levels of features other than `metadata.version`, sorted by name.
    pub features: Vec<(&'static str, i16)>,
    /// Whether the quorum is dynamic (`kraft.version` 1), so that voters can be added and removed.
    pub dynamic: bool,
    /// The initial voters; `None` for a static quorum or when joining an existing one.
    pub voters: Option<VoterSet>,
    /// The metadata records that set the initial feature levels and SCRAM credentials.
    records: Vec<Record>,
}

/// A directory of a [`Plan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedDirectory {
    /// The directory's path.
    pub path: std::path::PathBuf,
    /// The directory's purpose.
    pub kind: DirectoryKind,
    /// The new `directory.id`, or the existing one if already formatted.
    pub id: Option<Uuid>,
    /// Whether the directory is already formatted and will be skipped.
    pub is_formatted: bool,
}

/// A directory's purpose, as `kafka-storage.sh` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryKind {
    /// A directory for partition logs.
    Data,
    /// The metadata log of a broker-only node, or of a controller formatted without initial voters.
    Metadata,
    /// The metadata log directory of a controller that is not an initial voter of its dynamic
    /// quorum.
    DynamicMetadata,
    /// The metadata log directory of an initial voter of a dynamic quorum.
    DynamicMetadataVoter,
}

impl std::fmt::Display for DirectoryKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Data => "data directory",
            Self::Metadata => "metadata directory",
            Self::DynamicMetadata => "dynamic metadata directory",
            Self::DynamicMetadataVoter => "dynamic metadata voter directory",
        })
    }
}

impl Plan {
    /// Validates the request and inspects the directories. Writes nothing.
    pub fn new(node: &NodeSettings, request: &Request) -> Result<Self, FormatError> {
        if request.cluster_id.trim().is_empty() {
            return Err(FormatError::NoClusterId);
        }
        let dynamic = voters::is_dynamic(node, &request.quorum)?;
        let levels = features::resolve(node, request, dynamic)?;
        let mut records = levels.records();
        records.extend(scram::records(&request.scram, levels.version)?);
        let own_id = random_uuid().map_err(FormatError::Chance)?;
        let first = voters::first_voters(node, &request.quorum, own_id)?;
        let own_voter = first.as_ref().and_then(|voters| voters.voter(node.id));
        let own_voter = own_voter.filter(|_| node.is_controller());
        let kind = match (&first, own_voter) {
            (_, Some(_)) => DirectoryKind::DynamicMetadataVoter,
            (Some(_), None) if node.is_controller() => DirectoryKind::DynamicMetadata,
            _ => DirectoryKind::Metadata,
        };
        let metadata_id = own_voter.and_then(|voter| voter.key.directory);
        let directories = directories::plan(node, request, kind, metadata_id.unwrap_or(own_id))?;
        let is_written =
            |dir: &PlannedDirectory| dir.kind != DirectoryKind::Data && !dir.is_formatted;
        let begins = node.is_controller() && directories.iter().any(is_written);
        let beginning = begins.then_some(Beginning {
            metadata_version: levels.version,
            features: levels.others,
            dynamic,
            voters: first,
            records,
        });
        Ok(Self {
            cluster_id: request.cluster_id.clone(),
            node_id: node.id,
            directories,
            beginning,
        })
    }

    /// Whether every directory is already formatted.
    pub fn is_done(&self) -> bool {
        self.directories.iter().all(|dir| dir.is_formatted)
    }
}
