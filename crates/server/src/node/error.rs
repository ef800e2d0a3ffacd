//! Why a node fails to start.

use std::io;
use std::path::PathBuf;

use klamm_log::{LockError, LogError};
use klamm_net::ServerAddress;
use klamm_protocol::BrokerId;
use thiserror::Error;

use crate::broker::replicas::OpenError;
use crate::quorum::StoreError;

/// A node cannot be started.
#[derive(Debug, Error)]
pub enum StartError {
    /// The directory cannot be used.
    #[error("{}: {source}; check metadata.log.dir and log.dirs", path.display())]
    Dir {
        /// The directory.
        path: PathBuf,
        /// What the operating system says.
        source: io::Error,
    },
    /// The directory is another process's.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// A small file cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The directory is not formatted.
    #[error("{} is not formatted: run klamm format first", .0.display())]
    NotFormatted(PathBuf),
    /// The directory is of another node.
    #[error(
        "{} was formatted for node {found}, and node.id is {node_id}; use the directory's own \
         node.id, or another directory",
        path.display()
    )]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// Whose it is.
        found: BrokerId,
        /// Who would use it.
        node_id: BrokerId,
    },
    /// The directory is of another cluster than the others.
    #[error(
        "{} was formatted for cluster {found}, and the other directories for {expected}; give the \
         node directories of one cluster",
        path.display()
    )]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// Whose it is.
        found: String,
        /// Whose the others are.
        expected: String,
    },
    /// The directory has no id, which a version before 3.7 did not give it.
    #[error(
        "{}: meta.properties has no directory.id; start Apache Kafka 3.7 or later on it once, \
         which adds one",
        .0.display()
    )]
    NoDirectoryId(PathBuf),
    /// The metadata log cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// No log directory of a broker can be used.
    #[error(transparent)]
    Replicas(#[from] OpenError),
    /// No listener is configured.
    #[error("the node has no listener; set listeners, and controller.listener.names with it")]
    NoListener,
    /// The listener's port cannot be had.
    #[error("listener {name} cannot listen on {address}: {source}; check listeners")]
    Bind {
        /// The listener.
        name: String,
        /// Its address.
        address: ServerAddress,
        /// What the operating system says.
        source: io::Error,
    },
    /// The quorum has other voters, and klamm cannot be one of several yet.
    #[error(
        "the metadata quorum has the voters {voters:?}, and node {node_id} is to be one of them; \
         this release of klamm runs as the only voter"
    )]
    NotAlone {
        /// The voters.
        voters: Vec<i32>,
        /// This node.
        node_id: BrokerId,
    },
    /// The port that is to tell of the node cannot be had.
    #[error("klamm.http.listener cannot listen on {address}: {source}; give another port")]
    BindHttp {
        /// Its address.
        address: ServerAddress,
        /// What the operating system says.
        source: io::Error,
    },
    /// A thread cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

impl StartError {
    /// Whether the disk refuses a directory, rather than what is in it being wrong.
    pub(crate) fn is_of_the_disk(&self) -> bool {
        matches!(
            self,
            Self::Dir { .. } | Self::Lock(LockError::Io { .. }) | Self::Log(LogError::Io { .. })
        )
    }
}
