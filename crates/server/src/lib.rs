//! Nodes of a Kafka cluster, put together from the cores: raft, metadata, controller and the log.
//!
//! - [`settings`] is what `server.properties` says, checked and typed.
//! - [`mod@format`] makes the directories that a node starts on.
//! - [`ControllerNode`] runs a controller, [`BrokerNode`] a broker, [`ServerNode`] either or both.
//! - [`EmbeddedCluster`] runs a controller and brokers in one process, for development and tests.
//! - [`http`] is what tells of it, and of anything else, to browsers and Prometheus.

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
pub use broker::{LifecycleError, UnsupportedFeature};
pub use controller::Fatal;
pub use embedded::{EmbeddedCluster, EmbeddedClusterBuilder, EmbeddedError};
pub use metrics::count_dropped_log_line;
pub use node::{BrokerFatal, BrokerNode, ControllerNode, ServerFatal, ServerNode, StartError};
pub use os::{raise_limit, random_uuid};
pub use quorum::{ReplayError, StoreError};
