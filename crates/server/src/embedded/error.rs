use std::path::PathBuf;
use std::{fmt, io};

use klamm_config::{ConfigError, PropertiesError};
use klamm_log::{LockError, LogError};
use klamm_net::ServerAddress;
use klamm_protocol::BrokerId;
use thiserror::Error;

use super::CONTROLLER;
use super::builder::OWN;
use crate::controller::Fatal;
use crate::format::FormatError;
use crate::node::{BrokerFatal, StartError};

/// What is wrong with a cluster in this process. Keys of the nodes' configurations are named where
/// somebody gave them, and not where they are the cluster's own.
#[derive(Debug, Error)]
pub enum EmbeddedError {
    /// There has to be a broker, and no more than there are ids for.
    #[error("a cluster has 1 to 99 brokers, and not {0}")]
    Count(u16),
    /// There are not so many ports.
    #[error("{brokers} brokers from port {first} on need ports beyond 65535")]
    Ports {
        /// The first broker's.
        first: u16,
        /// How many brokers there are.
        brokers: u16,
    },
    /// A directory cannot be made.
    #[error("{}: {source}", path.display())]
    Dir {
        /// The directory.
        path: PathBuf,
        /// What the operating system says.
        source: io::Error,
    },
    /// A directory whose name no configuration can have.
    #[error("{}: a directory with a comma in its name, or not in UTF-8, cannot be used", .0.display())]
    DirName(PathBuf),
    /// The directory is in use for another number of brokers.
    #[error(
        "{} has the directories of {found} brokers, and the cluster is to have {wanted}; give \
         that number, or another directory",
        path.display()
    )]
    OtherCount {
        /// The directory.
        path: PathBuf,
        /// How many brokers there are.
        found: u16,
        /// How many there are to be.
        wanted: u16,
    },
    /// A property that the cluster sets itself.
    #[error("{0} cannot be set: it is the cluster's own")]
    OwnProperty(String),
    /// A property is none.
    #[error(transparent)]
    Properties(PropertiesError),
    /// The properties make no configuration.
    #[error("{}", Entries(source))]
    Config {
        /// The node that would have it.
        id: BrokerId,
        /// What is wrong.
        source: ConfigError,
    },
    /// A node's port cannot be had.
    #[error("{} cannot listen on {address}: {source}", node(*id))]
    Listen {
        /// The node.
        id: BrokerId,
        /// Its address.
        address: ServerAddress,
        /// What the operating system says.
        source: io::Error,
    },
    /// A node's directory is used by another process, or by another cluster.
    #[error(
        "{} is in use: a cluster that runs has it; stop that one first, or give this one a \
         directory of its own",
        .0.display()
    )]
    InUse(PathBuf),
    /// A node's directory is not one of this cluster's.
    #[error("{} {what}; give a directory that is empty, or that of a cluster", path.display())]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// What it is.
        what: String,
    },
    /// What is in a directory cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A directory cannot be formatted.
    #[error(transparent)]
    Format(FormatError),
    /// A node does not start.
    #[error("{} does not start: {source}", node(*id))]
    Start {
        /// The node.
        id: BrokerId,
        /// Why.
        source: StartError,
    },
    /// A broker cannot go on.
    #[error("broker {id} has stopped: {source}")]
    Broker {
        /// The broker.
        id: BrokerId,
        /// Why.
        source: BrokerFatal,
    },
    /// The controller cannot go on.
    #[error("the controller has stopped: {0}")]
    Controller(Fatal),
    /// A node has stopped without a fault.
    #[error("node {0} has stopped")]
    Ended(BrokerId),
    /// The cluster has no such broker.
    #[error("the cluster has no broker {0}")]
    Unknown(BrokerId),
    /// Nobody is parted from itself.
    #[error("node {0} cannot be parted from itself")]
    Itself(BrokerId),
    /// It runs already.
    #[error("node {0} runs already")]
    Runs(BrokerId),
    /// It does not run.
    #[error("node {0} does not run")]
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
                what: format!("is of another cluster, {found}"),
            },
            FormatError::OtherNode { path, found, .. } => Self::Foreign {
                path,
                what: format!("is of another node, {found}"),
            },
            error => Self::Format(error),
        }
    }
}

impl EmbeddedError {
    /// A node does not start.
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
                what: "is no directory of a node any more".to_owned(),
            },
            StartError::OtherNode { path, found, .. } => Self::Foreign {
                path,
                what: format!("is of another node, {found}"),
            },
            source => Self::Start { id, source },
        }
    }
}

fn node(id: BrokerId) -> String {
    match id {
        CONTROLLER => "the controller".to_owned(),
        id => format!("broker {id}"),
    }
}

/// What is wrong with entries that came from no file.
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
            if OWN.contains(&&*problem.key) {
                f.write_str(" (the cluster's own)")?;
            }
            write!(f, ": {}", problem.what)?;
        }
        Ok(())
    }
}
