//! Runs klamm and Apache Kafka processes for the interop suites and the benchmarks.
//!
//! ```no_run
//! use klamm_harness::Spec;
//!
//! let cluster = Spec::combined(3).property("broker.session.timeout.ms", "6000").start();
//! println!("{}", cluster.bootstrap());
//! cluster.kill(2);
//! cluster.wait_for_brokers(&[1, 3]);
//! cluster.restart(2);
//! cluster.wait_for_brokers(&[1, 2, 3]);
//! ```
//!
//! - [`Spec`] describes a cluster, and starts it on free loopback ports in a temporary directory.
//! - [`Nodes`] injects kills, freezes, network partitions and disk faults into its nodes.
//! - [`Cluster`] adds Apache Kafka's Admin client and tools, which run in a [`java::Peer`].
//! - [`Node`] runs one node from a custom properties file, and [`Up`] runs `klamm up`.
//! - [`create_topics`], [`reassign`] and [`elect_all`] use klamm's client, and return its errors.
//! - [`Wire`] sends raw requests.
//! - [`Shell`] runs command lines, such as those that klamm prints.
//! - [`run`] runs the tests of a suite.
//!
//! Processes are killed on drop, and exit if this process is killed. A failure is a panic whose
//! message names the awaited condition and ends with the last lines of the nodes' logs.

mod addresses;
mod admin;
mod cluster;
mod dirs;
mod drains;
pub mod java;
mod kinds;
mod klamm;
mod levels;
mod links;
mod logs;
mod metadata;
mod metrics;
mod node;
mod nodes;
mod phantom;
mod process;
mod proxy;
mod python;
mod runner;
mod shell;
mod spec;
mod stall;
mod tls;
mod topics;
mod up;
mod volume;
mod wire;
mod zookeeper;

use std::time::Duration;

use klamm_testkit::Poll;

pub use admin::{
    AdminError, create_topics, elect_all, ensure_topics, full_metadata_request, new_topic, reassign,
};
pub use cluster::Cluster;
pub use dirs::directory_id;
pub use java::Release;
pub use kinds::{Program, Role};
pub use klamm::binary;
pub use klamm_testkit::free_ports;
pub use levels::KLAMM_LEVELS;
pub use logs::first_difference;
pub use metadata::MetadataRecord;
pub use metrics::{Metrics, Series};
pub use node::{Launch, Node};
pub use nodes::Nodes;
pub use phantom::Phantom;
pub use process::Process;
pub use proxy::Proxy;
pub use python::{prepared, python};
pub use runner::{Test, is_full, run};
pub use shell::{Shell, printed};
pub use spec::Spec;
pub use tls::KeyStores;
pub use topics::Partition;
pub use up::Up;
pub use volume::Volume;
pub use wire::Wire;

/// Polls every 50 ms until the timeout. Many conditions cost a request to a JVM.
pub const fn poll(timeout: Duration) -> Poll {
    Poll::within(timeout).every(Duration::from_millis(50))
}
