//! Why a node fails to start.

use std::io;
use std::path::PathBuf;

use klamm_log::{LockError, LogError};
use klamm_net::ServerAddress;
use klamm_protocol::BrokerId;
use thiserror::Error;

use crate::broker::replicas::OpenError;
use crate::quorum::StoreError;
use crate::settings::DynamicConfigError;

/// A node cannot be started.
#[derive(Debug, Error)]
pub enum StartError {
    /// An I/O operation on a log directory or the metadata log directory failed.
    #[error("{}: {source}; check metadata.log.dir and log.dirs", path.display())]
    Dir {
        /// The directory on which the I/O operation failed.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A directory cannot be locked: another process holds the lock, or an I/O error occurred.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// A file such as `meta.properties` cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The directory is not formatted.
    #[error("{} is not formatted: run klamm format first", .0.display())]
    NotFormatted(PathBuf),
    /// The directory belongs to another node.
    #[error(
        "{} was formatted for node {found}, and node.id is {node_id}; use the directory's own \
         node.id, or another directory",
        path.display()
    )]
    OtherNode {
        /// The directory that belongs to another node.
        path: PathBuf,
        /// The node ID in the directory's `meta.properties`.
        found: BrokerId,
        /// The configured `node.id`.
        node_id: BrokerId,
    },
    /// The node's directories belong to different clusters.
    #[error(
        "{} was formatted for cluster {found}, and the other directories for {expected}; all of a \
         node's directories must belong to the same cluster",
        path.display()
    )]
    OtherCluster {
        /// The directory whose cluster ID differs from that of the others.
        path: PathBuf,
        /// The cluster ID in the directory's `meta.properties`.
        found: String,
        /// The cluster ID of the other directories.
        expected: String,
    },
    /// The node's stored dynamic configs cannot be applied.
    #[error(transparent)]
    DynamicConfigs(#[from] DynamicConfigError),
    /// The metadata log cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// No log directory of a broker can be used.
    #[error(transparent)]
    Replicas(#[from] OpenError),
    /// No listener is configured.
    #[error("the node has no listener; set both listeners and controller.listener.names")]
    NoListener,
    /// A listener cannot be bound.
    #[error("listener {name} cannot listen on {address}: {source}; check listeners")]
    Bind {
        /// The listener's name.
        name: String,
        /// The address that could not be bound.
        address: ServerAddress,
        /// The underlying error.
        source: io::Error,
    },
    /// The HTTP endpoint cannot be bound.
    #[error("klamm.http.listener cannot listen on {address}: {source}; give another address")]
    BindHttp {
        /// The address that could not be bound.
        address: ServerAddress,
        /// The underlying error.
        source: io::Error,
    },
    /// A thread cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

impl StartError {
    /// Whether this is an I/O error, as opposed to invalid contents.
    pub(crate) fn is_io_error(&self) -> bool {
        matches!(
            self,
            Self::Dir { .. } | Self::Lock(LockError::Io { .. }) | Self::Log(LogError::Io { .. })
        )
    }
}
