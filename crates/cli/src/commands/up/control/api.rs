//! Authenticates and routes the requests to the control port.
//!
//! The token is new at each start, and appears only in the ready line. `GET /api/timeline` serves
//! the page, and its format may change. The `Host` header is checked to prevent DNS rebinding.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ctutils::CtEq;
use hyper::body::Incoming;
use hyper::http::uri::Authority;
use hyper::{Method, Request, StatusCode, header};
use klamm_client::BrokerId;
use klamm_explain::html::{BASE_STYLE, ICON};
use klamm_protocol::Bytes;
use klamm_server::http::HttpServer;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use super::client_fault::{self, Parser};
use super::error::ApiError;
use super::fault::Action;
use super::monitor::Monitor;
use super::records::PendingRead;
use super::wait::wait;
use super::{Change, CoordinatorKey, Job, NewTopic, Options};
use crate::ui::escape::json_line;
use crate::ui::http::{self, Reply};
use crate::ui::{html, patterns};

pub(super) const MAX_BODY_BYTES: usize = 4096;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
/// The page, by path. It holds no cluster data, so it needs no token.
const ASSETS: [(&str, &str, &str); 6] = [
    ("/", http::HTML, include_str!("page.html")),
    ("/base.css", CSS, BASE_STYLE),
    ("/timeline.css", CSS, html::STYLE),
    ("/page.css", CSS, include_str!("page.css")),
    ("/page.js", SCRIPT, include_str!("page.js")),
    ("/klamm.svg", "image/svg+xml", ICON),
];

pub(super) struct Api {
    pub(super) token: String,
    pub(super) options: Options,
    pub(super) monitor: Arc<Monitor>,
    pub(super) jobs: mpsc::Sender<Job>,
}

/// A path below `/api/`.
enum Route<'a> {
    State,
    Timeline,
    Topic(&'a str),
    CreateTopic,
    Node(BrokerId, Action),
    Inject(BrokerId, Parser),
    Fault(&'a str),
    Elect,
    Coordinator,
    Records,
    Wait(&'a str),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoParameters {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CoordinatorParameters {
    group: Option<String>,
    transactional_id: Option<String>,
}

impl HttpServer for Api {
    async fn answer(&self, request: Request<Incoming>) -> Reply {
        let response = self.handle(request).await.unwrap_or_else(|error| {
            let response = json(error.status, &json!({ "error": error.message }));
            match error.status {
                StatusCode::UNAUTHORIZED => {
                    http::with_header(response, header::WWW_AUTHENTICATE, "Bearer")
                }
                StatusCode::PAYLOAD_TOO_LARGE | StatusCode::REQUEST_TIMEOUT => {
                    http::close(response)
                }
                _ => response,
            }
        });
        http::with_security_headers(response)
    }
}

impl Api {
    async fn handle(&self, request: Request<Incoming>) -> Result<Reply, ApiError> {
        let Some(host) = http::own_host(&request, |host| self.is_own_host(host)) else {
            let message = "the Host header must be an IP address, localhost or --advertised-host";
            return Err(ApiError::new(StatusCode::MISDIRECTED_REQUEST, message));
        };
        let asset = ASSETS.iter().find(|it| it.0 == request.uri().path());
        if let (Some(&(_, media_type, content)), &Method::GET) = (asset, request.method()) {
            return Ok(http::reply(StatusCode::OK, media_type, content.into()));
        }
        if !http::is_same_origin(&request, |origin| origin == host) {
            let message = "cross-origin requests are not allowed";
            return Err(ApiError::new(StatusCode::FORBIDDEN, message));
        }
        if !self.has_token(&request) {
            let message = "the Authorization header must be Bearer and the ready line's token";
            return Err(ApiError::new(StatusCode::UNAUTHORIZED, message));
        }
        let (head, body) = request.into_parts();
        if head.uri.query().is_some() {
            let message = "the API has no query parameters; use a JSON body";
            return Err(ApiError::bad_request(message));
        }
        let route = Route::parse(head.uri.path())?;
        let method = route.method();
        if head.method != method {
            let error = json!({ "error": format!("the method must be {method}") });
            let response = json(StatusCode::METHOD_NOT_ALLOWED, &error);
            return Ok(http::with_header(response, header::ALLOW, method));
        }
        let body = http::read_body(body, MAX_BODY_BYTES, BODY_TIMEOUT).await?;
        self.serve(route, &body).await
    }

    /// DNS rebinding needs a name that the attacker controls, so any IP address is safe. The port
    /// is not checked, because a container's port may be mapped to another.
    fn is_own_host(&self, host: &str) -> bool {
        host.parse::<Authority>().is_ok_and(|authority| {
            let name = authority.host();
            let mut names = self
                .options
                .host
                .as_deref()
                .into_iter()
                .chain(["localhost"]);
            name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
                || names.any(|ours| ours.eq_ignore_ascii_case(name))
        })
    }

    fn has_token<B>(&self, request: &Request<B>) -> bool {
        let header = request.headers().get(header::AUTHORIZATION);
        let credentials = header.and_then(|value| value.to_str().ok()?.split_once(' '));
        credentials.is_some_and(|(scheme, token)| {
            scheme.eq_ignore_ascii_case("Bearer")
                && token.as_bytes().ct_eq(self.token.as_bytes()).to_bool()
        })
    }

    async fn serve(&self, route: Route<'_>, body: &[u8]) -> Result<Reply, ApiError> {
        let change = match route {
            Route::State => return Ok(ok(&self.monitor.state())),
            Route::Timeline => return Ok(self.monitor.with_timeline(ok)),
            Route::Topic(name) => {
                let topic = self.monitor.topic(name).as_ref().map(ok);
                return topic.ok_or_else(|| ApiError::not_found(format!("unknown topic {name}")));
            }
            Route::Fault(id) => {
                let fault = id
                    .parse()
                    .ok()
                    .and_then(|id| self.monitor.client_faults().find(id));
                let unknown = || ApiError::not_found(format!("unknown fault {id}"));
                return fault.as_ref().map(ok).ok_or_else(unknown);
            }
            Route::CreateTopic => Change::CreateTopic(self.new_topic(body)?),
            Route::Node(id, action) => {
                let NoParameters {} = parse(body)?;
                Change::Node(id, action)
            }
            Route::Inject(id, parse_fault) => {
                let (fault, selector) = client_fault::parse_body(parse_fault, body)?;
                Change::Inject(id, fault, selector)
            }
            Route::Wait(condition) => return Ok(ok(&wait(&self.monitor, condition, body).await?)),
            Route::Records => Change::Read(PendingRead::parse(body)?),
            Route::Elect => Change::Elect(parse(body)?),
            Route::Coordinator => Change::FindCoordinator(coordinator_key(body)?),
        };
        let (respond, response) = oneshot::channel();
        let queued = self.jobs.try_send((change, respond));
        queued.map_err(|_| ApiError::unavailable("too many changes are queued; retry later"))?;
        let stopping = |_| ApiError::unavailable("the cluster is shutting down");
        response.await.map_err(stopping)?
    }

    fn new_topic(&self, body: &[u8]) -> Result<NewTopic, ApiError> {
        let mut topic: NewTopic = parse(body)?;
        patterns::check_name(&topic.name).map_err(ApiError::bad_request)?;
        if topic.partitions == 0 || topic.replication_factor.is_some_and(|count| count < 1) {
            let message = "partitions and replication_factor must be at least 1";
            return Err(ApiError::bad_request(message));
        }
        topic.replication_factor = topic.replication_factor.or(self.options.replication_factor);
        Ok(topic)
    }
}

impl<'a> Route<'a> {
    fn parse(path: &'a str) -> Result<Self, ApiError> {
        let segments: Vec<&str> = path.split('/').collect();
        match segments[..] {
            ["", "api", "state"] => Ok(Self::State),
            ["", "api", "timeline"] => Ok(Self::Timeline),
            ["", "api", "topics"] => Ok(Self::CreateTopic),
            ["", "api", "topics", name] => Ok(Self::Topic(name)),
            ["", "api", "elect"] => Ok(Self::Elect),
            ["", "api", "coordinator"] => Ok(Self::Coordinator),
            ["", "api", "records"] => Ok(Self::Records),
            ["", "api", "wait", condition] => Ok(Self::Wait(condition)),
            ["", "api", "faults", id] => Ok(Self::Fault(id)),
            ["", "api", "nodes", id, name] => {
                let invalid = |_| ApiError::not_found(format!("the node id {id} is not a number"));
                let id = BrokerId(id.parse().map_err(invalid)?);
                let actions = Action::ALL.map(|it| (it.name(), Self::Node(id, it)));
                let faults = client_fault::ACTIONS.map(|(name, it)| (name, Self::Inject(id, it)));
                let (names, routes): (Vec<_>, Vec<_>) = actions.into_iter().chain(faults).unzip();
                let route = names.iter().zip(routes).find(|(it, _)| **it == name);
                route.map(|(_, route)| route).ok_or_else(|| {
                    let names = names.join(", ");
                    ApiError::not_found(format!("unknown action {name}; use one of {names}"))
                })
            }
            _ => Err(ApiError::not_found(format!("unknown path {path}"))),
        }
    }

    fn method(&self) -> &'static str {
        match self {
            Self::State | Self::Timeline | Self::Topic(_) | Self::Fault(_) => "GET",
            Self::CreateTopic
            | Self::Node(..)
            | Self::Inject(..)
            | Self::Elect
            | Self::Records
            | Self::Wait(_)
            | Self::Coordinator => "POST",
        }
    }
}

fn coordinator_key(body: &[u8]) -> Result<CoordinatorKey, ApiError> {
    let parameters: CoordinatorParameters = parse(body)?;
    match (parameters.group, parameters.transactional_id) {
        (Some(id), None) if !id.is_empty() => Ok(CoordinatorKey::Group(id)),
        (None, Some(id)) if !id.is_empty() => Ok(CoordinatorKey::TransactionalId(id)),
        _ => Err(ApiError::bad_request(
            "exactly one of group and transactional_id must be given, and it must not be empty",
        )),
    }
}

/// Parses a JSON body. An empty body is an empty object.
pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let body: &[u8] = if body.is_empty() { b"{}" } else { body };
    let parsed = serde_json::from_slice(body);
    parsed.map_err(|error| ApiError::bad_request(format!("invalid JSON body: {error}")))
}

pub(super) fn ok<T: Serialize>(document: &T) -> Reply {
    json(StatusCode::OK, document)
}

fn json(status: StatusCode, document: &impl Serialize) -> Reply {
    http::reply(status, "application/json", Bytes::from(json_line(document)))
}
