//! Runs a failover drill.
//!
//! `embedded` runs a scripted failover on an in-process cluster; `external` observes a cluster that
//! the operator disrupts. Both produce numbered records (`load`), poll metadata (`watch`), consume
//! the topic (`read_back`) and compare it with the acknowledgements (`audit`).
//!
//! Outages come from Metadata responses, in which a killed broker remains online and a leader until
//! it is fenced. An embedded drill knows better: it counts the failed broker's partitions as
//! leaderless from the fault, and measures the latency of the records that are in flight between
//! the fault and the repair.

pub(crate) mod audit;
pub(crate) mod embedded;
pub(crate) mod external;
pub(crate) mod fault;
pub(crate) mod history;
mod live;
pub(crate) mod load;
pub(crate) mod messages;
pub(crate) mod progress;
mod read_back;
pub(crate) mod report;
mod snapshot;
pub(crate) mod spread;
mod topic;
mod watch;

use std::time::Duration;

use fault::Fault;
use history::History;
use load::Sent;
use report::Report;

/// The load and the script of a drill.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) partitions: u16,
    /// Records per second.
    pub(crate) rate: u32,
    /// The size of an embedded cluster.
    pub(crate) brokers: u16,
    pub(crate) controllers: u16,
    pub(crate) fault: Fault,
    /// The pause between the steps of an embedded drill.
    pub(crate) calm: Duration,
    /// The topic to create in an existing cluster; a unique name if `None`.
    pub(crate) topic: Option<String>,
    /// How long to produce to an existing cluster; until a signal if `None`.
    pub(crate) duration: Option<Duration>,
    pub(crate) keep_topic: bool,
}

/// The results of a completed drill.
#[derive(Debug)]
pub(crate) struct DrillResult {
    pub(crate) report: Report,
    pub(crate) history: History,
    /// The produced records, indexed by partition.
    pub(crate) sent: Vec<Vec<Sent>>,
}
