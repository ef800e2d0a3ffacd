//! The metrics that every node reports, whatever its roles.

use std::sync::atomic::Ordering;

use super::table::{Metric, counter, gauge, labelled};
use super::text::Kind;
use super::{DROPPED_LOG_LINES, NodeScrape};

pub(super) const METRICS: &[Metric<NodeScrape>] = &[
    labelled(
        "kafka_server_socket_server_metrics_failed_authentication_total",
        Kind::Counter,
        "listener",
        "Connections closed for a failed TLS handshake or SASL login, or an expired SASL session.",
        |scrape, out| {
            for (listener, stats) in &scrape.listeners {
                out.labelled(listener, stats.failed_authentications);
            }
        },
    ),
    labelled(
        "klamm_connections",
        Kind::Gauge,
        "listener",
        "Connections that are open.",
        |scrape, out| {
            for (listener, stats) in &scrape.listeners {
                out.labelled(listener, stats.open);
            }
        },
    ),
    labelled(
        "klamm_connections_accepted_total",
        Kind::Counter,
        "listener",
        "Connections that were accepted.",
        |scrape, out| {
            for (listener, stats) in &scrape.listeners {
                out.labelled(listener, stats.accepted);
            }
        },
    ),
    labelled(
        "klamm_connections_refused_total",
        Kind::Counter,
        "listener",
        "Connections closed immediately because a connection limit was reached.",
        |scrape, out| {
            for (listener, stats) in &scrape.listeners {
                out.labelled(listener, stats.refused);
            }
        },
    ),
    labelled(
        "klamm_request_memory_bytes",
        Kind::Gauge,
        "listener",
        "Reserved request memory. All listeners of one role report the same shared value.",
        |scrape, out| {
            for (listener, stats) in &scrape.listeners {
                out.labelled(listener, stats.request_bytes);
            }
        },
    ),
    counter(
        "klamm_log_lines_dropped_total",
        "Log lines dropped because standard error was blocked or not writable.",
        |_, out| out.value(DROPPED_LOG_LINES.load(Ordering::Relaxed)),
    ),
    labelled(
        "klamm_build_info",
        Kind::Gauge,
        "version",
        "Always 1; the label holds the klamm version.",
        |_, out| out.labelled(env!("CARGO_PKG_VERSION"), 1),
    ),
    gauge(
        "process_start_time_seconds",
        "When the node started, in seconds since 1970.",
        |scrape, out| out.value(scrape.started_ms as f64 / 1e3),
    ),
];
