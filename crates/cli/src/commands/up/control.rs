//! `klamm up --control`: a JSON API and a page for injecting faults.
//!
//! One task owns the cluster and applies one change at a time. Reads are served from a
//! [`Monitor`], so they continue while a change is in progress.

mod api;
mod error;
mod fault;
mod monitor;
mod timeline;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::BrokerId;
use klamm_protocol::{ErrorCode, PartitionIndex};
use klamm_server::{EmbeddedCluster, EmbeddedError, http};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;

use crate::ui::errors::Problem;
use crate::ui::http::LIMITS;
use api::Api;
use error::ApiError;
use fault::Action;
use monitor::Monitor;

/// How many changes may wait behind the one in progress.
const QUEUE_CAPACITY: usize = 16;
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

/// A request that changes the cluster.
enum Change {
    Node(BrokerId, Action),
    CreateTopic(NewTopic),
    Elect(Election),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewTopic {
    name: String,
    partitions: u16,
    replication_factor: Option<i16>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Election {
    #[default]
    Preferred,
    Unclean,
}

/// A queued change, and the channel for its response.
type Job = (Change, oneshot::Sender<Result<Value, ApiError>>);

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
        tokio::select! {
            error = apply_changes(cluster, &monitor, queue) => error,
            never = http::accept(self.listener, Arc::new(api), LIMITS, closing) => match never {},
            never = sample => never,
        }
    }
}

async fn apply_changes(
    cluster: &mut EmbeddedCluster,
    monitor: &Monitor,
    mut queue: mpsc::Receiver<Job>,
) -> EmbeddedError {
    loop {
        let job = tokio::select! {
            error = cluster.failed() => return error,
            job = queue.recv() => job,
            () = sleep(CONTROLLER_INTERVAL) => None,
        };
        // A client that has given up must not get its fault later.
        let Some((change, respond)) = job.filter(|(_, respond)| !respond.is_closed()) else {
            monitor.observe_nodes(cluster).await;
            continue;
        };
        let result = apply(change, cluster, monitor).await;
        monitor.observe_nodes(cluster).await;
        let _ = respond.send(result);
    }
}

async fn apply(
    change: Change,
    cluster: &mut EmbeddedCluster,
    monitor: &Monitor,
) -> Result<Value, ApiError> {
    match change {
        Change::Node(id, action) => {
            let node = fault::Node::find(cluster, id)?;
            node.check(action).map_err(ApiError::conflict)?;
            monitor.announce(format!("{} {node}", action.describe()));
            node.apply(action, cluster).await?;
            Ok(json!({}))
        }
        Change::CreateTopic(topic) => {
            let name = &topic.name;
            if monitor.topic(name).is_some() {
                return Err(ApiError::conflict(format!("topic {name} already exists")));
            }
            let created = cluster.create_topic(name, topic.partitions, topic.replication_factor);
            created.await?;
            Ok(json!(monitor.topic(name)))
        }
        Change::Elect(Election::Preferred) => {
            monitor.announce("elect preferred leaders".to_owned());
            Ok(election_report(cluster.elect_preferred_leaders().await?))
        }
        Change::Elect(Election::Unclean) => {
            monitor.announce("elect leaders uncleanly".to_owned());
            Ok(election_report(cluster.elect_unclean_leaders().await?))
        }
    }
}

fn election_report(results: BTreeMap<(String, PartitionIndex), ErrorCode>) -> Value {
    let (elected, failed): (Vec<_>, Vec<_>) = results.iter().partition(|(_, code)| code.is_ok());
    let failed = failed.into_iter().map(|((topic, partition), code)| {
        json!({ "topic": topic, "partition": partition.0, "error": code.name() })
    });
    json!({ "elected": elected.len(), "failed": failed.collect::<Vec<_>>() })
}
