//! The errors of an embedded cluster.

use std::path::PathBuf;
use std::{fmt, io};

use klamm_config::{ConfigError, Problem, PropertiesError};
use klamm_log::{LockError, LogError};
use klamm_net::ServerAddress;
use klamm_protocol::BrokerId;
use thiserror::Error;

use super::CONTROLLER;
use super::builder::RESERVED_KEYS;
use crate::controller::Fatal;
use crate::format::FormatError;
use crate::node::{BrokerFatal, StartError};

/// An error from an embedded cluster. Any advice in the message refers to the builder's options. It
/// does not refer to config keys that the cluster manages itself.
#[derive(Debug, Error)]
pub enum EmbeddedError {
    /// The number of brokers is out of range.
    #[error("the number of brokers must be 1 to 99, not {0}")]
    Count(u16),
    /// The brokers' ports would exceed 65535.
    #[error("{brokers} brokers from port {first} need ports beyond 65535")]
    Ports {
        /// The first broker's port.
        first: u16,
        /// The number of brokers.
        brokers: u16,
    },
    /// A directory cannot be created or opened.
    #[error("{}: {source}", path.display())]
    Dir {
        /// The directory that could not be created or opened.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The path cannot be expressed in `log.dirs`.
    #[error("{}: the path must be valid UTF-8 and must not contain a comma", .0.display())]
    DirName(PathBuf),
    /// The directory holds a cluster with more brokers than requested.
    #[error(
        "{} holds a cluster of {found} brokers, but {wanted} were requested; use the same number \
         or another directory",
        path.display()
    )]
    OtherCount {
        /// The data directory of the existing cluster.
        path: PathBuf,
        /// The number of brokers in the existing cluster.
        found: u16,
        /// The requested number of brokers.
        wanted: u16,
    },
    /// The caller set a property that the embedded cluster manages itself.
    #[error("{0} cannot be set: the embedded cluster manages it")]
    OwnProperty(String),
    /// A property cannot be parsed.
    #[error(transparent)]
    Properties(PropertiesError),
    /// The configuration is invalid.
    #[error("{}", Entries(source))]
    Config {
        /// The affected node.
        id: BrokerId,
        /// The problems found in the configuration.
        source: ConfigError,
    },
    /// A node's listener cannot be bound.
    #[error("{} cannot listen on {address}: {source}", node(*id))]
    Listen {
        /// The node whose listener could not be bound.
        id: BrokerId,
        /// The address that could not be bound.
        address: ServerAddress,
        /// The underlying error.
        source: io::Error,
    },
    /// A node's directory is used by another process, or by another cluster.
    #[error(
        "{} is in use by a running cluster; stop that cluster or use another directory",
        .0.display()
    )]
    InUse(PathBuf),
    /// A node's directory does not belong to this cluster.
    #[error("{} {what}; use an empty directory or that of an embedded cluster", path.display())]
    Foreign {
        /// The directory that does not belong to this cluster.
        path: PathBuf,
        /// Why the directory was rejected, such as "is no longer formatted".
        what: String,
    },
    /// A file in a node's directory cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A directory cannot be formatted.
    #[error(transparent)]
    Format(FormatError),
    /// A node failed to start.
    #[error("{} failed to start: {source}", node(*id))]
    Start {
        /// The node that failed to start.
        id: BrokerId,
        /// The node's startup error.
        source: StartError,
    },
    /// A broker failed.
    #[error("broker {id} has stopped: {source}")]
    Broker {
        /// The broker that failed.
        id: BrokerId,
        /// The fatal error that stopped the broker.
        source: BrokerFatal,
    },
    /// The controller failed.
    #[error("the controller has stopped: {0}")]
    Controller(Fatal),
    /// A node exited without an error.
    #[error("node {0} has stopped")]
    Ended(BrokerId),
    /// The cluster has no node with this ID, or a broker's ID was given for a controller or vice
    /// versa.
    #[error("the cluster has no node {0} in the required role")]
    Unknown(BrokerId),
    /// Both sides of a network partition are the same node.
    #[error("node {0} cannot be partitioned from itself")]
    Itself(BrokerId),
    /// The node is already running.
    #[error("node {0} is already running")]
    Runs(BrokerId),
    /// The node is not running.
    #[error("node {0} is not running")]
    RunsNot(BrokerId),
}

impl From<FormatError> for EmbeddedError {
    fn from(error: FormatError) -> Self {
        match error {
            FormatError::Dir { path, source } => Self::Dir { path, source },
            FormatError::Lock(LockError::Held(path)) | FormatError::Meanwhile(path) => {
                Self::InUse(path)
            }
            FormatError::OtherCluster { path, found, .. } => Self::Foreign {
                path,
                what: format!("belongs to another cluster, {found}"),
            },
            FormatError::OtherNode { path, found, .. } => Self::Foreign {
                path,
                what: format!("belongs to another node, {found}"),
            },
            error => Self::Format(error),
        }
    }
}

impl EmbeddedError {
    /// The error for an invalid value of one of the builder's options.
    pub(super) fn invalid_option(id: BrokerId, option: &str, value: String, what: String) -> Self {
        let problem = Problem {
            file: "embedded cluster".to_owned(),
            line: None,
            key: option.to_owned(),
            value: Some(value),
            what,
        };
        let source = ConfigError::Problems(vec![problem]);
        Self::Config { id, source }
    }

    /// Converts a node's startup error. Some startup messages tell the user to change a config key
    /// that the embedded cluster manages itself. Those messages are replaced.
    pub(super) fn start(id: BrokerId, error: StartError) -> Self {
        match error {
            StartError::Bind {
                address, source, ..
            } => Self::Listen {
                id,
                address,
                source,
            },
            StartError::Dir { path, source } => Self::Dir { path, source },
            StartError::Lock(LockError::Held(path)) => Self::InUse(path),
            StartError::NotFormatted(path) => Self::Foreign {
                path,
                what: "is no longer formatted".to_owned(),
            },
            StartError::OtherNode { path, found, .. } => Self::Foreign {
                path,
                what: format!("belongs to another node, {found}"),
            },
            source => Self::Start { id, source },
        }
    }
}

fn node(id: BrokerId) -> String {
    match id {
        CONTROLLER => "the controller".to_owned(),
        id if id > CONTROLLER => format!("controller {id}"),
        id => format!("broker {id}"),
    }
}

/// Displays configuration problems without file names and line numbers.
struct Entries<'a>(&'a ConfigError);

impl fmt::Display for Entries<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ConfigError::Problems(problems) = self.0 else {
            return self.0.fmt(f);
        };
        for (index, problem) in problems.iter().enumerate() {
            let newline = if index == 0 { "" } else { "\n" };
            write!(f, "{newline}{}", problem.key)?;
            if let Some(value) = &problem.value {
                write!(f, "={value}")?;
            }
            if RESERVED_KEYS.contains(&&*problem.key) {
                f.write_str(" (set by the embedded cluster)")?;
            }
            write!(f, ": {}", problem.what)?;
        }
        Ok(())
    }
}
