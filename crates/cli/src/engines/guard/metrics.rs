//! The guard's Prometheus metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use klamm_guard::{Action, Decision, Event, Fault};
use klamm_server::http::{self, HttpServer};
use klamm_server::prometheus::{Descriptor, Kind, Samples};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::coverage::Coverage;
use super::disk::Disk;
use crate::ui::errors::Problem;
use crate::ui::http::{LIMITS, Reply, reply};

const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Debug, Default)]
pub(super) struct Metrics {
    pub(super) is_armed: bool,
    pub(super) is_paused: bool,
    is_resetting: bool,
    pub(super) has_metadata: bool,
    pub(super) connections_reset: u64,
    dry_run: bool,
    covered: BTreeSet<Fault>,
    uncovered_topics: usize,
    fault: Option<Fault>,
    latencies: Vec<(String, Duration)>,
    actions: BTreeMap<Action, u64>,
    refusals: BTreeMap<Fault, u64>,
}

struct Endpoint(watch::Receiver<Metrics>);

/// Serves the metrics in the background.
pub(super) async fn serve(
    address: SocketAddr,
    metrics: watch::Receiver<Metrics>,
) -> Result<(), Problem> {
    let failed = |error: std::io::Error| {
        Problem::failure(format!("failed to bind {address}"))
            .because(error.to_string())
            .next("choose another --metrics-address")
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    tracing::info!(%address, "serving metrics");
    tokio::spawn(async {
        let (_open, closing) = watch::channel(false);
        http::accept(listener, Arc::new(Endpoint(metrics)), LIMITS, closing).await
    });
    Ok(())
}

impl Metrics {
    pub(super) fn new(dry_run: bool) -> Self {
        Self {
            dry_run,
            ..Self::default()
        }
    }

    pub(super) fn record(&mut self, decision: &Decision, disks: &[Disk]) {
        self.is_paused = decision.pause;
        self.is_resetting = decision.reset;
        self.fault = decision.fault;
        let latency = |it: &Disk| Some((it.path.display().to_string(), it.latency()?));
        self.latencies = disks.iter().filter_map(latency).collect();
        for event in &decision.events {
            match event {
                Event::Acted(action, _) => *self.actions.entry(*action).or_default() += 1,
                Event::Refused(_, it) => *self.refusals.entry(it.fault()).or_default() += 1,
                _ => {}
            }
        }
    }

    pub(super) fn record_coverage(&mut self, coverage: &Coverage, uncovered_topics: usize) {
        self.uncovered_topics = uncovered_topics;
        let covered = coverage
            .iter()
            .filter(|(_, obstacles)| obstacles.is_empty());
        self.covered = covered.map(|(fault, _)| *fault).collect();
    }

    fn render(&self) -> String {
        let mut text = String::new();
        let mut add = |name: &'static str, label, help, values: Vec<(&str, f64)>| {
            let kind = match name.ends_with("_total") {
                true => Kind::Counter,
                false => Kind::Gauge,
            };
            let descriptor = Descriptor {
                name,
                kind,
                label,
                help,
            };
            let mut samples = Samples::begin(descriptor, &mut text);
            for (of, value) in values {
                match label {
                    "" => samples.value(value),
                    _ => samples.labelled(of, value),
                }
            }
        };
        let flag = |value: bool| vec![("", f64::from(value))];
        let count = |value: Option<&u64>| value.map_or(0.0, |it| *it as f64);
        let by_fault = |value: &dyn Fn(Fault) -> f64| Fault::ALL.map(|it| (it.name(), value(it)));
        let latencies = self.latencies.iter();
        add(
            "klamm_guard_armed",
            "",
            "Whether the guard watches a registered broker process.",
            flag(self.is_armed),
        );
        add(
            "klamm_guard_dry_run",
            "",
            "Whether the guard only logs its actions.",
            flag(self.dry_run),
        );
        add(
            "klamm_guard_covered",
            "fault",
            "Whether the guard could act on the fault now.",
            by_fault(&|it| self.covered.contains(&it).into()).into(),
        );
        add(
            "klamm_guard_uncovered_topics",
            "",
            "Topics that would reject acks=all writes even after a failover.",
            vec![("", self.uncovered_topics as f64)],
        );
        add(
            "klamm_guard_fault",
            "fault",
            "Whether the fault is in progress.",
            by_fault(&|it| (self.fault == Some(it)).into()).into(),
        );
        add(
            "klamm_guard_broker_paused",
            "",
            "Whether the guard keeps the broker paused.",
            flag(self.is_paused),
        );
        add(
            "klamm_guard_resetting",
            "",
            "Whether the guard keeps resetting the broker's connections.",
            flag(self.is_resetting),
        );
        add(
            "klamm_guard_metadata_current",
            "",
            "Whether the guard follows the metadata log.",
            flag(self.has_metadata),
        );
        add(
            "klamm_guard_disk_probe_seconds",
            "dir",
            "The duration of the latest synced write, or the age of a pending one.",
            latencies
                .map(|(dir, it)| (&**dir, it.as_secs_f64()))
                .collect(),
        );
        add(
            "klamm_guard_actions_total",
            "action",
            "Actions, including those of a dry run.",
            Action::ALL
                .map(|it| (it.name(), count(self.actions.get(&it))))
                .into(),
        );
        add(
            "klamm_guard_refusals_total",
            "fault",
            "Refusals to act on a fault.",
            by_fault(&|it| count(self.refusals.get(&it))).into(),
        );
        add(
            "klamm_guard_connections_reset_total",
            "",
            "Connections that the guard has reset.",
            vec![("", self.connections_reset as f64)],
        );
        text
    }
}

impl HttpServer for Endpoint {
    async fn answer(&self, request: Request<Incoming>) -> Reply {
        match (request.method(), request.uri().path()) {
            (&Method::GET | &Method::HEAD, "/metrics") => {
                reply(StatusCode::OK, TEXT, self.0.borrow().render().into())
            }
            _ => reply(StatusCode::NOT_FOUND, TEXT, "Use GET /metrics.\n".into()),
        }
    }
}
