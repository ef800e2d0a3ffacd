//! Formatting errors.

use std::io;
use std::path::PathBuf;

use klamm_log::{LockError, LogError};
use klamm_metadata::MetadataVersion;
use klamm_protocol::{BrokerId, Uuid};
use thiserror::Error;

/// An error from formatting storage. If `Plan::new` fails, nothing has been written. If
/// `Plan::carry_out` fails, some directories may already be formatted.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the error messages describe the fields")]
pub enum FormatError {
    /// The cluster's id is empty.
    #[error("the cluster id is empty; klamm random-uuid prints one to use for all nodes")]
    NoClusterId,
    /// A controller has neither static voters nor an initial quorum option.
    #[error(
        "controller.quorum.voters is not set, so the initial voters must be specified: \
         --standalone for this controller alone, --initial-controllers for several, or \
         --no-initial-controllers to join an existing quorum"
    )]
    VotersUnsaid,
    /// Initial voters were given for a static quorum.
    #[error(
        "controller.quorum.voters configures a static quorum; for a dynamic quorum, replace \
         it with controller.quorum.bootstrap.servers, otherwise omit --standalone and \
         --initial-controllers"
    )]
    VotersAreStatic,
    /// Only a controller can be an initial voter.
    #[error("node {0} cannot be an initial voter: process.roles lacks controller")]
    NoController(BrokerId),
    /// An initial controller is given twice.
    #[error("duplicate node {0} in the initial controllers")]
    InitialControllerTwice(BrokerId),
    /// Two initial controllers have the same directory id.
    #[error("duplicate directory id {0} in the initial controllers")]
    InitialDirectoryTwice(Uuid),
    /// The standalone voter has no fixed port to advertise.
    #[error(
        "listener {0} has port 0, but a voter must advertise a fixed port; set one in \
         listeners or advertised.listeners"
    )]
    NoPort(String),
    /// The feature is unknown.
    #[error("unknown feature {name}; known features: {known}")]
    UnknownFeature { name: String, known: String },
    /// The feature level is out of range.
    #[error("{name} has no level {level}; it has levels {min} to {max}")]
    UnknownLevel {
        name: String,
        level: i16,
        min: i16,
        max: i16,
    },
    /// A feature is given twice.
    #[error("the level of {0} is given twice")]
    FeatureTwice(String),
    /// The metadata version is unstable.
    #[error(
        "metadata.version {0} is not for production; the latest production version is {latest}",
        latest = MetadataVersion::LATEST_PRODUCTION
    )]
    Unstable(MetadataVersion),
    /// A feature level requires a later `metadata.version`.
    #[error("{name} {level} requires metadata.version {needs} or later, not {is}")]
    FeatureNeeds {
        name: &'static str,
        level: i16,
        needs: MetadataVersion,
        is: MetadataVersion,
    },
    /// The requested `kraft.version` conflicts with the kind of quorum.
    #[error("kraft.version must be {needs} for {kind}; omit it, or change the quorum options")]
    KRaftVersion { needs: i16, kind: &'static str },
    /// SCRAM credentials require a later `metadata.version`.
    #[error("SCRAM credentials require metadata.version 3.5-IV2 or later, not {0}")]
    ScramNeeds(MetadataVersion),
    /// A user has two SCRAM credentials for the same mechanism.
    #[error("user {user} has more than one {mechanism} credential")]
    ScramTwice {
        user: String,
        mechanism: &'static str,
    },
    /// A directory is inaccessible.
    #[error("{} cannot be used: {source}; make it a directory that this user may write to, or \
             change log.dirs and metadata.log.dir", path.display())]
    Dir { path: PathBuf, source: io::Error },
    /// Reading or writing a file in a directory failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A directory cannot be locked, for example because a running node uses it.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// A directory is formatted already.
    #[error(
        "{} is already formatted for node {node_id} of cluster {cluster_id}; use \
         --ignore-formatted to skip it and format the other directories", path.display()
    )]
    Formatted {
        path: PathBuf,
        node_id: BrokerId,
        cluster_id: String,
    },
    /// A directory belongs to another cluster.
    #[error(
        "{} belongs to cluster {found}, not {wanted}; format with that cluster id, or use \
         other directories", path.display()
    )]
    OtherCluster {
        path: PathBuf,
        found: String,
        wanted: String,
    },
    /// A directory belongs to another node.
    #[error(
        "{} belongs to node {found}, not {wanted}; correct node.id, or use other directories", path.display()
    )]
    OtherNode {
        path: PathBuf,
        found: BrokerId,
        wanted: BrokerId,
    },
    /// Two directories have the same id.
    #[error(
        "{} and {} have the same directory.id {id}: one is a copy of the other; remove one of \
         them from log.dirs", first.display(), second.display()
    )]
    SameId {
        first: PathBuf,
        second: PathBuf,
        id: Uuid,
    },
    /// An unformatted directory contains a metadata log.
    #[error(
        "{} contains a metadata log ({file}), but meta.properties is missing; restore that \
         file, or move the log away", path.display()
    )]
    StrayLog { path: PathBuf, file: String },
    /// A directory became formatted between planning and writing. This run may already have
    /// formatted other directories.
    #[error(
        "{} was formatted in the meantime: another process is formatting it, or log.dirs \
         lists it twice", .0.display()
    )]
    Meanwhile(PathBuf),
    /// The system's random source failed.
    #[error("failed to generate random bytes: {0}")]
    Chance(#[source] io::Error),
}

impl FormatError {
    /// Whether the error is in the request or configuration rather than in a directory.
    pub fn is_misuse(&self) -> bool {
        !matches!(
            self,
            Self::Dir { .. }
                | Self::Log(_)
                | Self::Lock(_)
                | Self::Formatted { .. }
                | Self::OtherCluster { .. }
                | Self::OtherNode { .. }
                | Self::SameId { .. }
                | Self::StrayLog { .. }
                | Self::Meanwhile(_)
                | Self::Chance(_)
        )
    }
}
