//! The scenarios that test the toolkit's commands on degraded clusters.
//!
//! Their oracles read the controller's log, raw responses and segment files, and so share no code
//! with the view of the cluster on which the commands rely.

mod cluster;
mod metadata;
pub(crate) mod recover;
mod requests;
pub(crate) mod stop;
mod tool;

use std::path::PathBuf;

const BROKERS: [u32; 4] = [1, 2, 3, 4];

/// The options that only these scenarios have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    pub(crate) nodes: Implementation,
    /// The number of states or histories per seed, which share a cluster.
    pub(crate) cases: u64,
    /// The binary whose commands are tested, if it is not that of the nodes.
    pub(crate) tool: Option<PathBuf>,
}

/// The software that the nodes run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Implementation {
    Klamm,
    Apache,
    /// Apache Kafka 3.6 in ZooKeeper mode.
    ZooKeeper,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            nodes: Implementation::Klamm,
            cases: 10,
            tool: None,
        }
    }
}
