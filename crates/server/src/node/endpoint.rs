//! The HTTP endpoint for health checks and metrics.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use klamm_net::ServerAddress;
use tokio::sync::watch;
use tokio::time::timeout;

use super::StartError;
use crate::broker::Signals;
use crate::controller::{Controller, Handle, Readiness};
use crate::http::{self, HttpLimits, HttpServer};
use crate::metrics::{NodeScrape, Scrape};
use crate::os::Clock;
use crate::rpc::{BoundListener, ListenerRegistry};
use crate::settings::ConnectionSettings;

/// How long a health check or metrics scrape waits for the controller before it returns 503.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The limits of the HTTP endpoint. Its connections do not count towards the connection limits of
/// the Kafka listeners.
const LIMITS: HttpLimits = HttpLimits {
    connections: 32,
    head_time: Duration::from_secs(10),
    connection_time: Duration::from_secs(300),
    buffered_bytes: 16 << 10,
};

const PLAIN: &str = "text/plain; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Serves `/healthz`, `/readyz` and `/metrics`.
#[derive(Debug)]
pub(crate) struct Endpoint {
    controller: Option<Handle>,
    listener_registry: ListenerRegistry,
    broker: Option<Arc<Signals>>,
    started_ms: i64,
}

/// Why the controller fails its health checks.
#[derive(Clone, Copy, Debug)]
enum Unhealthy {
    /// The controller timed out or has stopped.
    Unresponsive,
    /// Appends to the metadata log are not being flushed.
    DiskStalled,
}

impl Endpoint {
    /// Binds `klamm.http.listener`, if it is set.
    pub(crate) async fn bind(
        address: Option<ServerAddress>,
        settings: &ConnectionSettings,
    ) -> Result<Option<BoundListener>, StartError> {
        let Some(address) = address else {
            return Ok(None);
        };
        let backlog = settings.listen_backlog;
        let bound =
            BoundListener::bind("HTTP", Some(address.host()), address.port(), backlog).await;
        match bound {
            Ok(bound) => Ok(Some(bound)),
            Err(source) => Err(StartError::BindHttp { address, source }),
        }
    }

    /// Creates the endpoint of a node with one or both roles.
    pub(crate) fn new(
        controller: Option<Handle>,
        listener_registry: ListenerRegistry,
        broker: Option<Arc<Signals>>,
    ) -> Self {
        Self {
            started_ms: Clock::start().now().timestamp_ms,
            controller,
            listener_registry,
            broker,
        }
    }

    /// Serves requests until the node shuts down.
    pub(crate) async fn serve(self, bound: BoundListener, closing: watch::Receiver<bool>) {
        let listener = bound.into_inner();
        let mut closed = closing.clone();
        tokio::select! {
            never = http::accept(listener, Arc::new(self), LIMITS, closing) => never,
            _ = closed.wait_for(|closed| *closed) => {}
        }
    }

    /// Runs `read` on the controller's task. Returns `None` on a broker-only node.
    async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut Controller) -> T + Send + 'static,
    ) -> Result<Option<T>, Unhealthy> {
        let Some(handle) = &self.controller else {
            return Ok(None);
        };
        match timeout(QUERY_TIMEOUT, handle.query(read)).await {
            Ok(Ok(result)) => Ok(Some(result)),
            _ => Err(Unhealthy::Unresponsive),
        }
    }

    /// The readiness of a healthy controller. Returns `None` on a broker-only node.
    async fn readiness(&self) -> Result<Option<Readiness>, Unhealthy> {
        let readiness =
            self.query(
                |controller| match controller.quorum().raft().is_disk_stalled() {
                    true => Err(Unhealthy::DiskStalled),
                    false => Ok(controller.readiness()),
                },
            );
        readiness.await?.transpose()
    }

    async fn healthz(&self) -> Response<Full<Bytes>> {
        match self.readiness().await {
            Ok(_) => text(StatusCode::OK, PLAIN, "ok\n"),
            Err(unhealthy) => unhealthy.response(),
        }
    }

    async fn readyz(&self) -> Response<Full<Bytes>> {
        let readiness = match self.readiness().await {
            Ok(readiness) => readiness,
            Err(unhealthy) => return unhealthy.response(),
        };
        let serves = self
            .broker
            .as_ref()
            .is_none_or(|broker| broker.is_running());
        let (status, what) = match readiness {
            None | Some(Readiness::Active | Readiness::Following) if !serves => (
                StatusCode::SERVICE_UNAVAILABLE,
                "the broker is not serving requests\n",
            ),
            None => (StatusCode::OK, "serving\n"),
            Some(Readiness::Active) => (StatusCode::OK, "active\n"),
            Some(Readiness::Following) => (StatusCode::OK, "following\n"),
            Some(Readiness::NoLeader) => (
                StatusCode::SERVICE_UNAVAILABLE,
                "no quorum leader is known\n",
            ),
            Some(Readiness::Activating) => (
                StatusCode::SERVICE_UNAVAILABLE,
                "elected, waiting for the first commit\n",
            ),
            Some(Readiness::Behind) => (
                StatusCode::SERVICE_UNAVAILABLE,
                "catching up with the metadata log\n",
            ),
        };
        text(status, PLAIN, what)
    }

    async fn metrics(&self) -> Response<Full<Bytes>> {
        // Read first, so that this query is not counted.
        let queued = self.controller.as_ref().map_or(0, Handle::queued);
        let metrics = match self.query(Controller::metrics).await {
            Ok(metrics) => metrics,
            Err(unhealthy) => return unhealthy.response(),
        };
        let controller = metrics.zip(self.controller.as_ref());
        let scrape = NodeScrape {
            controller: controller.map(|(controller, handle)| Scrape {
                controller,
                queued,
                requests: handle.requests.snapshot(handle.now().elapsed),
            }),
            broker: self.broker.as_ref().map(|broker| broker.metrics()),
            listeners: self.listener_registry.all(),
            started_ms: self.started_ms,
        };
        text(StatusCode::OK, PROMETHEUS, scrape.text())
    }
}

impl HttpServer for Endpoint {
    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        if request.method() != Method::GET && request.method() != Method::HEAD {
            let mut response = text(
                StatusCode::METHOD_NOT_ALLOWED,
                PLAIN,
                "Only GET and HEAD are allowed.\n",
            );
            let allowed = HeaderValue::from_static("GET, HEAD");
            response.headers_mut().insert(header::ALLOW, allowed);
            return response;
        }
        match request.uri().path() {
            "/healthz" => self.healthz().await,
            "/readyz" => self.readyz().await,
            "/metrics" => self.metrics().await,
            _ => text(
                StatusCode::NOT_FOUND,
                PLAIN,
                "Not found. Use /healthz, /readyz or /metrics.\n",
            ),
        }
    }
}

impl Unhealthy {
    fn response(self) -> Response<Full<Bytes>> {
        let what = match self {
            Self::Unresponsive => {
                "the controller is not responding: it is stuck or shutting down\n"
            }
            Self::DiskStalled => "the metadata log disk is stalled\n",
        };
        text(StatusCode::SERVICE_UNAVAILABLE, PLAIN, what)
    }
}

fn text(
    status: StatusCode,
    media_type: &'static str,
    content: impl Into<Bytes>,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(content.into()));
    *response.status_mut() = status;
    for (name, value) in [
        (header::CONTENT_TYPE, media_type),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        let headers = response.headers_mut();
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}
