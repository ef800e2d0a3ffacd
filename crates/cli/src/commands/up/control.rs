//! `klamm up --control`: a JSON API and a page for injecting faults.
//!
//! One task owns the cluster and applies one change at a time. Reads are served from a
//! [`Monitor`], so they continue while a change is in progress. If a client disconnects, its change
//! completes if it has begun, and is dropped otherwise. A restart that waits for a session to
//! expire, and a read that waits for a commit, are set aside and retried, so that they do not hold
//! up other changes.
//!
//! Topic creation and elections return once every broker that reaches the controllers knows the
//! result. An unclean election first waits until killed leaders are fenced.

mod api;
mod client_fault;
mod error;
mod fault;
mod monitor;
mod records;
mod timeline;
mod wait;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::BrokerId;
use klamm_protocol::{ErrorCode, PartitionIndex};
use klamm_server::{ClientFault, EmbeddedCluster, EmbeddedError, FaultSelector, http};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;

use crate::ui::errors::Problem;
use crate::ui::http::{LIMITS, Reply};
use api::Api;
use error::ApiError;
use fault::Action;
use monitor::Monitor;
use records::PendingRead;

/// How many changes may wait behind the one in progress.
const QUEUE_CAPACITY: usize = 16;
/// How many restarts and reads may be set aside.
const MAX_WAITING: usize = 128;
/// How often the metadata is sampled, which is the resolution of the timeline.
const METADATA_INTERVAL: Duration = Duration::from_millis(20);
/// How often the controllers are asked which of them is active.
const CONTROLLER_INTERVAL: Duration = Duration::from_millis(100);

/// The bound control port, which does not serve yet.
pub(super) struct Control {
    listener: TcpListener,
    /// The address for a client on this machine.
    address: SocketAddr,
    token: String,
}

/// What the API needs to know of the command line.
pub(super) struct Options {
    /// A name that the `Host` header may have, besides `localhost` and IP addresses.
    pub(super) host: Option<String>,
    /// The replication factor of a new topic that specifies none.
    pub(super) replication_factor: Option<i16>,
}

/// A request for the task that owns the cluster.
enum Change {
    Node(BrokerId, Action),
    /// A start that was accepted, and waits for the broker's old session to expire.
    DelayedStart(BrokerId),
    Inject(BrokerId, ClientFault, FaultSelector),
    Read(PendingRead),
    CreateTopic(NewTopic),
    Elect(Election),
    /// Creates the coordinator's internal topic if it is missing.
    FindCoordinator(CoordinatorKey),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewTopic {
    name: String,
    partitions: u16,
    replication_factor: Option<i16>,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Election {
    #[serde(default, rename = "type")]
    kind: ElectionKind,
    /// All topics by default.
    topic: Option<String>,
}

enum CoordinatorKey {
    Group(String),
    TransactionalId(String),
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ElectionKind {
    #[default]
    Preferred,
    Unclean,
}

/// A queued change, and the channel for its response.
type Job = (Change, oneshot::Sender<Result<Reply, ApiError>>);

impl Control {
    pub(super) async fn bind(address: SocketAddr) -> Result<Self, Problem> {
        let failed = |error: std::io::Error| {
            Problem::failure(format!("failed to listen on {address}"))
                .because(error.to_string())
                .next("choose another address with --control; port 0 selects a free port")
        };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let mut address = listener.local_addr().map_err(failed)?;
        match address.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        let token = klamm_server::random_uuid().map_err(|error| {
            Problem::failure("failed to generate the control token").because(error.to_string())
        })?;
        Ok(Self {
            listener,
            address,
            token: token.to_string(),
        })
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn token(&self) -> &str {
        &self.token
    }

    /// Serves requests until a node exits on its own, and returns the cause.
    pub(super) async fn serve(
        self,
        cluster: &mut EmbeddedCluster,
        options: Options,
    ) -> EmbeddedError {
        let monitor = Arc::new(Monitor::new(cluster));
        monitor.observe_nodes(cluster).await;
        let (jobs, queue) = mpsc::channel(QUEUE_CAPACITY);
        let api = Api {
            token: self.token,
            options,
            monitor: Arc::clone(&monitor),
            jobs,
        };
        // Dropping the sender closes the connections.
        let (_open, closing) = watch::channel(false);
        let sample = async {
            loop {
                monitor.observe_metadata();
                sleep(METADATA_INTERVAL).await;
            }
        };
        // The client chooses how long a wait takes.
        let limits = http::HttpLimits {
            connection_time: Duration::MAX,
            ..LIMITS
        };
        tokio::select! {
            error = apply_changes(cluster, &monitor, queue) => error,
            never = http::accept(self.listener, Arc::new(api), limits, closing) => never,
            never = sample => never,
        }
    }
}

async fn apply_changes(
    cluster: &mut EmbeddedCluster,
    monitor: &Monitor,
    mut queue: mpsc::Receiver<Job>,
) -> EmbeddedError {
    let mut jobs: Vec<Job> = Vec::new();
    loop {
        let interval = match jobs.is_empty() {
            true => CONTROLLER_INTERVAL,
            false => METADATA_INTERVAL,
        };
        tokio::select! {
            error = cluster.failed() => return error,
            job = queue.recv(), if jobs.len() < MAX_WAITING => jobs.extend(job),
            () = sleep(interval) => monitor.observe_nodes(cluster).await,
        }
        for (mut change, respond) in std::mem::take(&mut jobs) {
            // A client that has given up must not get its fault later.
            if respond.is_closed() && !matches!(change, Change::DelayedStart(_)) {
                continue;
            }
            match apply(&mut change, cluster, monitor).await.transpose() {
                Some(result) => {
                    monitor.observe_nodes(cluster).await;
                    let _ = respond.send(result);
                }
                None => jobs.push((change, respond)),
            }
        }
    }
}

/// Returns the response, or `None` if the change must be retried later.
async fn apply(
    change: &mut Change,
    cluster: &mut EmbeddedCluster,
    monitor: &Monitor,
) -> Result<Option<Reply>, ApiError> {
    let response = match change {
        &mut Change::Node(id, action) => {
            let node = monitor.find_node(cluster, id)?;
            node.check(action).map_err(ApiError::conflict)?;
            monitor.announce(format!("{} {node}", action.describe()));
            if action == Action::Start && cluster.is_restart_delayed(id).await {
                *change = Change::DelayedStart(id);
                return Ok(None);
            }
            node.apply(action, cluster).await?;
            if action == Action::Heal {
                monitor.client_faults().record_heal(id);
            }
            json!({})
        }
        &mut Change::DelayedStart(id) => {
            if cluster.is_restart_delayed(id).await {
                return Ok(None);
            }
            let node = monitor.find_node(cluster, id)?;
            node.check(Action::Start).map_err(ApiError::conflict)?;
            node.apply(Action::Start, cluster).await?;
            json!({})
        }
        Change::Inject(id, fault, selector) => {
            let node = monitor.find_node(cluster, *id)?;
            node.check_client_fault().map_err(ApiError::conflict)?;
            let injected = cluster.inject_client_fault_for(*id, *fault, selector.clone())?;
            let state = monitor.client_faults().record(*id, injected);
            monitor.announce(format!("{node}: {}", state.description));
            json!(state)
        }
        Change::Read(read) => return read.attempt(cluster),
        Change::CreateTopic(topic) => {
            let name = &topic.name;
            if monitor.topic(name).is_some() {
                return Err(ApiError::conflict(format!("topic {name} already exists")));
            }
            let created = cluster.create_topic_with_configs(
                name,
                topic.partitions,
                topic.replication_factor,
                &topic.configs,
            );
            created.await?;
            json!(monitor.topic(name))
        }
        Change::Elect(election) => elect(election, cluster, monitor).await?,
        Change::FindCoordinator(key) => {
            let found = match key {
                CoordinatorKey::Group(id) => cluster.group_coordinator(id).await?,
                CoordinatorKey::TransactionalId(id) => cluster.transaction_coordinator(id).await?,
            };
            let node = found.broker.map(|id| id.0);
            json!({ "node": node, "topic": found.topic, "partition": found.partition.0 })
        }
    };
    Ok(Some(api::ok(&response)))
}

async fn elect(
    election: &Election,
    cluster: &EmbeddedCluster,
    monitor: &Monitor,
) -> Result<Value, ApiError> {
    use ElectionKind::{Preferred, Unclean};

    let topic = election.topic.as_deref();
    if let Some(name) = topic.filter(|name| monitor.topic(name).is_none()) {
        return Err(ApiError::not_found(format!("unknown topic {name}")));
    }
    let scope = topic.map(|name| format!(" of {name}")).unwrap_or_default();
    monitor.announce(match election.kind {
        Preferred => format!("elect preferred leaders{scope}"),
        Unclean => format!("elect leaders{scope} uncleanly"),
    });
    Ok(election_report(match (election.kind, topic) {
        (Preferred, None) => cluster.elect_preferred_leaders().await?,
        (Preferred, Some(name)) => cluster.elect_preferred_leaders_of(name).await?,
        (Unclean, None) => cluster.elect_unclean_leaders().await?,
        (Unclean, Some(name)) => cluster.elect_unclean_leaders_of(name).await?,
    }))
}

fn election_report(results: BTreeMap<(String, PartitionIndex), ErrorCode>) -> Value {
    let (elected, failed): (Vec<_>, Vec<_>) = results.iter().partition(|(_, code)| code.is_ok());
    let failed = failed.into_iter().map(|((topic, partition), code)| {
        json!({ "topic": topic, "partition": partition.0, "error": code.name() })
    });
    json!({ "elected": elected.len(), "failed": failed.collect::<Vec<_>>() })
}
