//! Runs a guard beside every broker of a simulated cluster, in virtual time.
//!
//! `world` checks the rules that hold in every run, against the true state of the cluster.
//! `properties` draws clusters, faults and delays from a seed, and `scenarios` shows one rule each.

mod controller;
mod host;
mod properties;
mod scenarios;
mod world;

use std::time::Duration;

/// The guards' timeout.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The end of a fault that does not end.
const NEVER: Duration = Duration::MAX;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
