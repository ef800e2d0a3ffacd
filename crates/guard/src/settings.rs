//! The guard's configuration.

use std::time::Duration;

use klamm_protocol::BrokerId;

/// The guard's configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The broker's `node.id`.
    pub broker: BrokerId,
    /// Whether the node is also a controller.
    pub is_controller: bool,
    /// The `min.insync.replicas` in the broker's file.
    pub min_isr: usize,
    /// The `broker.heartbeat.interval.ms` in the broker's file.
    pub heartbeat_interval: Duration,
    /// How long a freeze or a hung disk must last.
    pub timeout: Duration,
    /// Whether to report actions without taking them.
    pub dry_run: bool,
}
