//! The metrics that a broker reports about itself.

use super::table::{Metric, gauge};

/// A snapshot of a broker's metrics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BrokerScrape {
    /// The lifecycle state, numbered as in Apache Kafka.
    pub(crate) state: u8,
    /// The offset after the last applied metadata record.
    pub(crate) applied_end: i64,
    pub(crate) replicas: usize,
    pub(crate) leaders: usize,
    pub(crate) under_replicated: usize,
    pub(crate) at_min_isr: usize,
    pub(crate) under_min_isr: usize,
    pub(crate) offline_dirs: usize,
}

pub(super) const METRICS: &[Metric<BrokerScrape>] = &[
    gauge(
        "kafka_server_kafkaserver_brokerstate",
        "1 starting, 2 recovering, 3 running, 6 in controlled shutdown, 7 shutting down.",
        |broker, out| out.value(broker.state),
    ),
    gauge(
        "kafka_server_brokermetadatametrics_last_applied_record_offset",
        "The offset of the last metadata record that the broker applied.",
        |broker, out| out.value(broker.applied_end - 1),
    ),
    gauge(
        "kafka_server_replicamanager_partitioncount",
        "Replicas assigned to this broker.",
        |broker, out| out.value(broker.replicas),
    ),
    gauge(
        "kafka_server_replicamanager_leadercount",
        "Partitions that this broker leads.",
        |broker, out| out.value(broker.leaders),
    ),
    gauge(
        "kafka_server_replicamanager_underreplicatedpartitions",
        "Partitions led by this broker whose ISR is smaller than the replication factor.",
        |broker, out| out.value(broker.under_replicated),
    ),
    gauge(
        "kafka_server_replicamanager_atminisrpartitioncount",
        "Partitions led by this broker whose ISR size equals min.insync.replicas.",
        |broker, out| out.value(broker.at_min_isr),
    ),
    gauge(
        "kafka_server_replicamanager_underminisrpartitioncount",
        "Partitions led by this broker whose ISR is smaller than min.insync.replicas.",
        |broker, out| out.value(broker.under_min_isr),
    ),
    gauge(
        "kafka_log_logmanager_offlinelogdirectorycount",
        "Log directories that have failed since the broker opened them.",
        |broker, out| out.value(broker.offline_dirs),
    ),
];
