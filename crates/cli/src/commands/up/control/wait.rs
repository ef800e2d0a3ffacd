//! `POST /api/wait/CONDITION`: responds once the cluster has reached a state.

use std::time::{Duration, Instant};

use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::api::parse;
use super::error::ApiError;
use super::monitor::{Monitor, PartitionState, TopicState};
use crate::ui::patterns;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const STALE: &str = "no broker reaches an active controller";

/// A request's `timeout` in seconds, which runs from when it is parsed.
#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "f64")]
pub(super) struct Timeout {
    began: Instant,
    limit: Duration,
}

/// Why a check of a condition has no result.
enum Unmet {
    /// The condition may hold later. Contains the error to report at the timeout.
    NotYet(ApiError),
    Never(ApiError),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Leader {
    topic: String,
    #[serde(default)]
    partition: i32,
    other_than: Option<i32>,
    #[serde(default)]
    timeout: Timeout,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct InSync {
    /// All topics by default.
    topic: Option<String>,
    #[serde(default)]
    timeout: Timeout,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ActiveController {
    #[serde(default)]
    timeout: Timeout,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Hits {
    fault: u64,
    hits: Option<u64>,
    #[serde(default)]
    timeout: Timeout,
}

pub(super) async fn wait(
    monitor: &Monitor,
    condition: &str,
    body: &[u8],
) -> Result<Value, ApiError> {
    match condition {
        "leader" => {
            let leader: Leader = parse(body)?;
            let what = format!("a leader of {}-{}", leader.topic, leader.partition);
            poll(&what, leader.timeout, || leader.check(monitor)).await
        }
        "in-sync" => {
            let InSync { topic, timeout } = parse(body)?;
            let what = format!("full ISRs of {}", topic.as_deref().unwrap_or("all topics"));
            poll(&what, timeout, || check_in_sync(monitor, topic.as_deref())).await
        }
        "active-controller" => {
            let ActiveController { timeout } = parse(body)?;
            poll("an active controller", timeout, || {
                check_controller(monitor)
            })
            .await
        }
        "hits" => {
            let hits: Hits = parse(body)?;
            poll("a client fault", hits.timeout, || hits.check(monitor)).await
        }
        _ => Err(ApiError::not_found(format!(
            "unknown condition {condition}; use one of leader, in-sync, active-controller, hits"
        ))),
    }
}

async fn poll(
    what: &str,
    timeout: Timeout,
    check: impl Fn() -> Result<Value, Unmet>,
) -> Result<Value, ApiError> {
    loop {
        match check() {
            Ok(result) => return Ok(result),
            Err(Unmet::Never(error)) => return Err(error),
            Err(Unmet::NotYet(cause)) => timeout.check(what, cause)?,
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Leader {
    fn check(&self, monitor: &Monitor) -> Result<Value, Unmet> {
        let (topic, index) = (find_topic(monitor, &self.topic)?, self.partition);
        let Some(found) = topic.partitions.iter().find(|it| it.partition == index) else {
            return Err(invalid(format!(
                "topic {} has no partition {index}",
                topic.name
            )));
        };
        let replicas = &found.replicas;
        if let Some(id) = self.other_than.filter(|id| !replicas.contains(id)) {
            return Err(invalid(format!(
                "other_than must be one of {replicas:?}, not {id}"
            )));
        }
        match found.leader {
            _ if topic.is_stale => Err(not_yet(STALE)),
            None => Err(not_yet("no running broker leads it")),
            Some(id) if self.other_than == Some(id) => {
                Err(not_yet(format!("broker {id} is still the leader")))
            }
            // Until then it still follows the old leader, and a heal would let it copy lost records.
            Some(id) if monitor.is_behind(id, &topic.name, found) => {
                Err(not_yet(format!("broker {id} has not applied its election")))
            }
            Some(id) => Ok(json!({ "node": id })),
        }
    }
}

impl Hits {
    fn check(&self, monitor: &Monitor) -> Result<Value, Unmet> {
        let unknown = || Unmet::Never(ApiError::not_found(format!("unknown fault {}", self.fault)));
        let fault = monitor
            .client_faults()
            .find(self.fault)
            .ok_or_else(unknown)?;
        let wanted = self.hits.unwrap_or(1);
        if fault.hits >= wanted {
            return Ok(json!(fault));
        }
        let (node, description, hits) = (fault.node, fault.description, fault.hits);
        let cause = format!("<broker {node}: {description}> has {hits} of {wanted} hits");
        Err(match fault.is_active {
            true => not_yet(cause),
            false => Unmet::Never(ApiError::conflict(format!("{cause}, and has ended"))),
        })
    }
}

/// A killed, paused or isolated broker is not in sync, even before it leaves the ISR.
fn check_in_sync(monitor: &Monitor, topic: Option<&str>) -> Result<Value, Unmet> {
    let topics = match topic {
        Some(name) => vec![find_topic(monitor, name)?],
        None => monitor.state().topics,
    };
    let live = monitor.live_nodes();
    for TopicState {
        name,
        is_stale,
        partitions,
        ..
    } in topics
    {
        for PartitionState {
            partition,
            leader,
            replicas,
            isr,
            ..
        } in partitions
        {
            let lags = |id: &i32| !isr.contains(id) || !live.contains(id);
            return Err(not_yet(match replicas.into_iter().find(lags) {
                _ if is_stale => STALE.to_owned(),
                Some(id) if !live.contains(&id) => {
                    format!("broker {id} is stopped, paused or isolated")
                }
                Some(id) => format!("broker {id} is not in the ISR of {name}-{partition}"),
                None if leader.is_none() => format!("{name}-{partition} has no leader"),
                None => continue,
            }));
        }
    }
    Ok(json!({}))
}

fn check_controller(monitor: &Monitor) -> Result<Value, Unmet> {
    match monitor.state().active_controller {
        Some(id) => Ok(json!({ "node": id })),
        None => Err(not_yet("the quorum has no leader")),
    }
}

/// The application may be about to create a missing topic.
fn find_topic(monitor: &Monitor, name: &str) -> Result<TopicState, Unmet> {
    monitor
        .topic(name)
        .ok_or_else(|| match patterns::check_name(name) {
            Ok(_) => Unmet::NotYet(ApiError::not_found(format!("unknown topic {name}"))),
            Err(error) => Unmet::Never(ApiError::not_found(error)),
        })
}

fn not_yet(cause: impl ToString) -> Unmet {
    Unmet::NotYet(ApiError::new(StatusCode::GATEWAY_TIMEOUT, cause))
}

fn invalid(cause: String) -> Unmet {
    Unmet::Never(ApiError::bad_request(cause))
}

impl Timeout {
    fn start(limit: Duration) -> Self {
        let began = Instant::now();
        Self { began, limit }
    }

    /// Fails with the status and message of `cause` once the timeout has expired.
    pub(super) fn check(self, what: &str, cause: ApiError) -> Result<(), ApiError> {
        if self.began.elapsed() < self.limit {
            return Ok(());
        }
        let (seconds, ApiError { status, message }) = (self.limit.as_secs_f64(), cause);
        let message = format!("timed out after {seconds} s waiting for {what}: {message}");
        Err(ApiError::new(status, message))
    }
}

impl Default for Timeout {
    fn default() -> Self {
        Self::start(DEFAULT_TIMEOUT)
    }
}

impl TryFrom<f64> for Timeout {
    type Error = &'static str;

    fn try_from(seconds: f64) -> Result<Self, Self::Error> {
        let timeout = Duration::try_from_secs_f64(seconds).map(Self::start);
        timeout.or(Err("timeout must be 0 to 1e19 seconds"))
    }
}
