//! Nodes of a Kafka cluster, put together from the cores: raft, metadata, controller and the log.
//!
//! - [`settings`] is what `server.properties` says, checked and typed.
//! - [`mod@format`] makes the directories that a node starts on.
//! - [`ControllerNode`] runs a controller, [`BrokerNode`] a broker, [`ServerNode`] either or both.
//! - [`EmbeddedCluster`] runs a controller and brokers in one process, for development and tests.
//! - [`http`] is what tells of it, and of anything else, to browsers and Prometheus.

mod apis;
mod broker;
mod client;
mod clock;
mod controller;
mod descriptors;
mod embedded;
mod endpoint;
mod features;
pub mod format;
pub mod http;
mod listener;
mod machine;
mod metrics;
mod node;
mod paced;
mod parts;
mod quorum;
mod replicas;
mod server;
pub mod settings;
mod shared;
mod snapshot;

pub use broker::{BrokerFatal, BrokerNode, LifecycleError, UnsupportedFeature};
pub use controller::Fatal;
pub use descriptors::raise_limit;
pub use embedded::{EmbeddedCluster, EmbeddedClusterBuilder, EmbeddedError};
pub use machine::random_uuid;
pub use metrics::count_dropped_log_line;
pub use node::{ControllerNode, StartError};
pub use quorum::{ReplayError, StoreError};
pub use replicas::OpenError;
pub use server::{ServerFatal, ServerNode};
