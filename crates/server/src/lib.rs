//! Kafka nodes: the sockets, files and threads around klamm's pure Raft, controller and replica
//! cores.
//!
//! Applications use this crate in their tests:
//!
//! - [`EmbeddedCluster`] runs controllers and brokers in one process, and injects faults.
//! - [`ServerNode`] runs one node with the [settings](settings::ServerSettings::read_secured) of a
//!   `server.properties` file.
//!
//! The other items are internal to klamm, and change freely.
//!
//! # Layers
//!
//! A module may import only from lower lines, which `cargo xtask tidy` checks.
//!
//! ```text
//! embedded
//! node                         startup and shutdown
//! controller  broker           each with its own apis/; broker contains replicas/
//! quorum      rpc              the Raft driver; listeners and dispatch
//! format
//! settings    metrics   http
//! os
//! ```

mod broker;
mod controller;
mod embedded;
pub mod format;
pub mod http;
mod metrics;
mod node;
mod os;
mod quorum;
mod rpc;
pub mod settings;

pub use broker::replicas::OpenError;
pub use broker::{
    ClientFault, ClientFaultError, FaultHit, FaultSelector, FaultTarget, InjectedFault,
    LifecycleError, UnsupportedFeature,
};
pub use controller::Fatal;
pub use embedded::{
    CommittedRecord, CoordinatorLocation, CreateTopicError, ElectionError, EmbeddedCluster,
    EmbeddedClusterBuilder, EmbeddedError, MetadataView, ReadTopicError, TopicDefinition,
    TopicReader,
};
pub use metrics::count_dropped_log_line;
pub use node::{BrokerFatal, BrokerNode, ControllerNode, ServerFatal, ServerNode, StartError};
pub use node::{CheckFinding, CheckKind, CheckReport, check_controller};
pub use os::{raise_limit, random_uuid};
pub use quorum::{ReplayError, StoreError};

/// The Prometheus text format, for the klamm command.
pub mod prometheus {
    pub use crate::metrics::{Descriptor, Kind, Samples};
}
