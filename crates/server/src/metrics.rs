//! Prometheus metrics. A metric that also exists in Apache Kafka uses its usual JMX exporter name.
//! klamm's own metrics start with `klamm_`. The metrics are defined in constant tables, and a test
//! checks the documentation against those tables.

mod broker;
mod controller;
mod disk;
mod log_limiter;
mod node;
mod requests;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod window;

pub(crate) use broker::BrokerScrape;
pub(crate) use controller::MetricsRecorder;
pub(crate) use disk::DiskMetrics;
pub(crate) use log_limiter::LogLimiter;
pub(crate) use requests::{ApiMetrics, ErrorCounts, RequestMetrics};
pub use text::{Descriptor, Kind, Samples};
pub(crate) use window::Summary;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use klamm_controller::runtime::BrokerHealth;
use klamm_protocol::BrokerId;

static DROPPED_LOG_LINES: AtomicU64 = AtomicU64::new(0);

/// Increments the process-wide metric `klamm_log_lines_dropped_total`. An application whose log
/// writer can drop lines calls this for each one.
pub fn count_dropped_log_line() {
    DROPPED_LOG_LINES.fetch_add(1, Ordering::Relaxed);
}

/// A snapshot of the controller's metrics.
#[derive(Clone, Debug)]
pub(crate) struct ControllerMetrics {
    pub(crate) is_active: bool,
    /// The active controller, if known.
    pub(crate) leader: Option<BrokerId>,
    pub(crate) quorum_state: &'static str,
    pub(crate) epoch: i32,
    pub(crate) log_end: i64,
    pub(crate) log_end_epoch: i32,
    pub(crate) high_watermark: Option<i64>,
    pub(crate) voters: usize,
    /// The replication progress of each voter. Empty unless this node is the quorum leader.
    pub(crate) voter_progress: Vec<klamm_raft::VoterProgress>,
    pub(crate) observers: usize,
    /// Whether `controller.quorum.voters` is ignored because the metadata log defines the voters.
    pub(crate) ignores_static_voters: bool,
    /// The offset after the last applied record.
    pub(crate) applied_end: i64,
    /// When the last applied record was appended, or 0 if none has been applied.
    pub(crate) last_applied_ms: i64,
    pub(crate) last_applied_lag_ms: i64,
    pub(crate) metadata_version: i16,
    /// Finalized feature levels by name.
    pub(crate) features: Vec<(String, i16)>,
    pub(crate) brokers: Vec<BrokerMetrics>,
    pub(crate) topics: usize,
    pub(crate) partitions: usize,
    pub(crate) leaderless: usize,
    pub(crate) off_preferred: usize,
    pub(crate) reassigning: usize,
    pub(crate) leader_changes: Vec<(&'static str, u64)>,
    pub(crate) unclean_elections: u64,
    pub(crate) eligible_elections: u64,
    pub(crate) pending_unclean_elections: usize,
    pub(crate) hung_fencings: u64,
    pub(crate) new_active_controllers: u64,
    pub(crate) metadata_errors: u64,
    pub(crate) queue_time: Summary,
    pub(crate) processing_time: Summary,
    pub(crate) commit_latency: Summary,
    pub(crate) election_latency: Summary,
    pub(crate) flush_time: Summary,
    pub(crate) log_bytes: u64,
    pub(crate) late_heartbeats: u64,
    pub(crate) idle_ratio: f64,
    pub(crate) pending_responses: usize,
    pub(crate) snapshot_bytes: u64,
    pub(crate) snapshot_age_ms: u64,
}

/// The controller's metrics for one broker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BrokerMetrics {
    pub(crate) id: BrokerId,
    pub(crate) state: BrokerState,
    /// Whether the broker is in controlled shutdown, fenced or not.
    pub(crate) in_controlled_shutdown: bool,
    /// The time since the broker's last heartbeat. Only the active controller tracks it.
    pub(crate) heartbeat_age_ms: Option<u64>,
    /// The findings of replica probes, which only the active controller sends.
    pub(crate) health: Option<BrokerHealth>,
}

/// The state of a registered broker, numbered as in Apache Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerState {
    Fenced = 10,
    ControlledShutdown = 20,
    Active = 30,
}

/// The connection counters of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListenerStats {
    pub(crate) open: usize,
    /// Connections accepted since startup.
    pub(crate) accepted: u64,
    /// Connections closed immediately because of a limit.
    pub(crate) refused: u64,
    pub(crate) failed_authentications: u64,
    /// The bytes reserved for requests across all listeners of this listener's role (broker or
    /// controller).
    pub(crate) request_bytes: usize,
}

/// The controller's part of a scrape.
#[derive(Debug)]
pub(crate) struct Scrape {
    pub(crate) controller: ControllerMetrics,
    /// The length of the controller's queue.
    pub(crate) queued: usize,
    pub(crate) requests: Vec<ApiMetrics>,
}

/// The values from which one `/metrics` response is rendered.
#[derive(Debug)]
pub(crate) struct NodeScrape {
    pub(crate) controller: Option<Scrape>,
    pub(crate) broker: Option<BrokerScrape>,
    /// The connection counters, by listener name.
    pub(crate) listeners: Vec<(Arc<str>, ListenerStats)>,
    /// When the node started, in milliseconds since 1970.
    pub(crate) started_ms: i64,
}

impl NodeScrape {
    /// Renders the Prometheus text format.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        if let Some(controller) = &self.controller {
            render(table::METRICS, controller, &mut text);
        }
        if let Some(broker) = &self.broker {
            render(broker::METRICS, broker, &mut text);
        }
        render(node::METRICS, self, &mut text);
        text
    }
}

fn render<S>(metrics: &[table::Metric<S>], snapshot: &S, text: &mut String) {
    for metric in metrics {
        (metric.write)(snapshot, &mut text::Samples::begin(metric.descriptor, text));
    }
}
