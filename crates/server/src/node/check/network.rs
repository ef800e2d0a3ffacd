//! Checks the controller's advertised addresses, and its connections to voters and brokers.

use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;

use klamm_client::TopicPartition;
use klamm_controller::runtime::{Probe, ProbeFailure, ProbeOutcome};
use klamm_metadata::{Broker, Image};
use klamm_net::{Cause, Connection, ConnectionOptions, Connector, ServerAddress, VersionsError};
use klamm_protocol::BrokerId;
use klamm_raft::Endpoint;
use tokio::net::lookup_host;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::directory::Metadata;
use super::report::{CheckKind, CheckReport};
use crate::controller::{BrokerConnector, probe_listener, shared_with};
use crate::node::Network;
use crate::node::setup::{advertised, secure};
use crate::settings::{NodeSettings, Review};

/// The maximum number of nodes that are contacted at once.
const MAX_CONCURRENT: usize = 64;

pub(super) async fn check(review: &Review, metadata: Option<&Metadata>, report: &mut CheckReport) {
    let node = &review.settings.node;
    let connector = Network::default().connector;
    if review.has_listeners() && review.is_valid(&["advertised.listeners"]) {
        check_advertised(node, metadata, report).await;
    }
    if let Some(address) = &review.settings.http_listener
        && !resolves(address.host(), address.port()).await
    {
        let detail = format!("the host name of klamm.http.listener={address} does not resolve");
        report.problem(CheckKind::Address, detail);
    }
    let Some(metadata) = metadata else {
        return;
    };
    match &review.security {
        Some(security) => {
            let connector = secure(&connector, &security.to_controllers);
            check_voters(node, metadata, &connector, report).await;
        }
        None => report.unverified(
            "that klamm can connect to the voters",
            "the listeners or their security settings are invalid",
        ),
    }
    check_brokers(metadata, &connector, report).await;
    let settings = &review.settings;
    let timeout = settings
        .failure_detection
        .stall_timeout
        .or(settings.failure_detection.unclean_recovery_timeout);
    if let Some(security) = review.security.as_ref().filter(|_| timeout.is_some()) {
        let client = security.broker_client.clone();
        let connector = BrokerConnector::new(&metadata.cluster_id, client, &connector);
        check_replica_access(&metadata.image, &connector, report).await;
    }
}

async fn check_advertised(
    node: &NodeSettings,
    metadata: Option<&Metadata>,
    report: &mut CheckReport,
) {
    let registration = metadata.and_then(|it| it.image.cluster().controller(node.id));
    let voters = Vec::from_iter(metadata.iter().flat_map(|it| it.voters.iter()));
    for listener in &node.controller_listeners {
        let name = listener.name.as_str();
        let own = advertised(listener, listener.port);
        let advertises = format!("klamm would advertise {name}://{own}");
        let (mut known, mut has_remote_peer) = (None, false);
        for voter in &voters {
            let endpoint = voter.endpoints.endpoint(name);
            match voter.key.id == node.id {
                true => known = endpoint.cloned(),
                false => has_remote_peer |= endpoint.is_some_and(|it| !is_loopback(&it.host)),
            }
        }
        let known = known.or_else(|| {
            let endpoint = registration?.listeners.get(name)?;
            let (host, port) = (endpoint.host.to_string(), endpoint.port);
            Some(Endpoint { host, port })
        });
        if !resolves(&own.host, own.port).await {
            let detail =
                format!("{advertises}, whose host name does not resolve; set advertised.listeners");
            report.problem(CheckKind::Address, detail);
        } else if has_remote_peer && is_loopback(&own.host) {
            let detail = format!(
                "{advertises}, which voters on other hosts cannot reach; set advertised.listeners"
            );
            report.problem(CheckKind::Address, detail);
        } else if let Some(known) = known.filter(|known| *known != own) {
            let detail = format!(
                "{advertises}, but the quorum knows this node as {known}; unless all nodes can \
                 reach the new address, set advertised.listeners"
            );
            report.change(CheckKind::Address, detail);
        }
    }
}

async fn resolves(host: &str, port: u16) -> bool {
    let lookup = timeout(Probe::TIMEOUT, lookup_host((host, port))).await;
    lookup.is_ok_and(|addresses| addresses.is_ok())
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Connects and authenticates as the controller would. No Raft request is sent.
async fn check_voters(
    node: &NodeSettings,
    metadata: &Metadata,
    connector: &Arc<dyn Connector>,
    report: &mut CheckReport,
) {
    let listener = &node.controller_listeners[0].name;
    if metadata.image.cluster().broker(node.id).is_some()
        && metadata.voters.voter(node.id).is_none()
    {
        let detail = format!(
            "node {} is a broker; use a controller's file and directory",
            node.id
        );
        report.problem(CheckKind::Config, detail);
    }
    let mut attempts = Vec::new();
    for voter in metadata.voters.iter() {
        let id = voter.key.id;
        let Some(endpoint) = voter.endpoints.endpoint(listener) else {
            let detail = format!(
                "voter {id} has no listener named {listener}; check controller.listener.names"
            );
            report.problem(CheckKind::Address, detail);
            continue;
        };
        let address = ServerAddress::new(&*endpoint.host, endpoint.port);
        let connector = Arc::clone(connector);
        attempts.push((id, async move {
            let (options, deadline) = (
                ConnectionOptions::default(),
                Instant::now() + Probe::TIMEOUT,
            );
            let opened = Connection::open_negotiated(&*connector, &address, &options, deadline);
            opened.await.err()
        }));
    }
    for (id, error) in failures(attempts).await {
        let cause = match &error {
            VersionsError::Net(error) => Some(&error.cause),
            VersionsError::Refused { .. } => None,
        };
        match cause {
            Some(Cause::Security(_) | Cause::Resolve(_)) => {
                report.problem(
                    CheckKind::Address,
                    format!("klamm cannot connect to voter {id}: {error}"),
                );
            }
            // This node has been stopped already.
            Some(Cause::Refused) if id == node.id => {}
            _ => report.unverified(format!("that klamm can connect to voter {id}"), error),
        }
    }
}

async fn check_brokers(
    metadata: &Metadata,
    connector: &Arc<dyn Connector>,
    report: &mut CheckReport,
) {
    let cluster = metadata.image.cluster();
    let attempts = cluster.brokers().map(|broker| {
        let mut broker = broker.clone();
        let (id, listeners) = (broker.id, &mut broker.listeners);
        listeners.retain(|_, endpoint| shared_with(cluster, id, endpoint).is_none());
        (id, probe_broker(broker, Arc::clone(connector)))
    });
    for (id, reason) in failures(attempts.collect()).await {
        report.unverified(format!("that klamm can probe broker {id}"), reason);
    }
}

/// Sends a replica probe for one partition to each unfenced broker, if there are several.
async fn check_replica_access(
    image: &Image,
    connector: &BrokerConnector,
    report: &mut CheckReport,
) {
    let (topics, cluster) = (image.topics(), image.cluster());
    if cluster.brokers().nth(1).is_none() {
        return;
    }
    let attempts = cluster.brokers().filter(|it| !it.fenced).map(|broker| {
        let (id, connector) = (broker.id, connector.clone());
        let addresses = connector.addresses(broker, cluster);
        let any = topics
            .of_broker(broker.id)
            .take(1)
            .filter_map(|(place, _)| {
                Some(TopicPartition::new(
                    topics.by_id(place.topic)?.name(),
                    place.index,
                ))
            });
        let partitions = Vec::from_iter(any);
        (id, async move {
            let check = async { connector.check(id, addresses?, &partitions).await };
            match timeout(Probe::TIMEOUT, check).await {
                Ok(Err(ProbeFailure::Denied(reason))) => {
                    Some(format!("{reason}; check klamm.broker.client.config"))
                }
                Ok(result) => result.err().map(|failure| failure.to_string()),
                Err(_) => Some("the broker did not respond".to_owned()),
            }
        })
    });
    for (id, reason) in failures(attempts.collect()).await {
        report.unverified(
            format!("that klamm can read the replicas of broker {id}"),
            reason,
        );
    }
}

/// Returns why no listener of the broker responds to a liveness probe.
async fn probe_broker(broker: Broker, connector: Arc<dyn Connector>) -> Option<String> {
    if broker.fenced {
        return Some("the broker is fenced".to_owned());
    }
    let mut reasons = Vec::new();
    for probe in Probe::for_listeners(&broker) {
        let address = ServerAddress::new(&*probe.endpoint.host, probe.endpoint.port);
        let outcome = match probe_listener(&*connector, &address, probe.uses_tls()).await {
            ProbeOutcome::Answered => return None,
            ProbeOutcome::Refused => "refused the connection",
            ProbeOutcome::Closed => "closed the connection",
            ProbeOutcome::Unanswered => "did not respond",
            _ => "does not resolve, or is not a Kafka listener",
        };
        reasons.push(format!("{address} {outcome}"));
    }
    reasons.push(
        "without a reachable listener of its own, failover waits for the session timeout"
            .to_owned(),
    );
    Some(reasons.join("; "))
}

/// Runs one attempt per node, and returns the failures in the order of the node ids.
async fn failures<E: Send + 'static>(
    attempts: Vec<(BrokerId, impl Future<Output = Option<E>> + Send + 'static)>,
) -> Vec<(BrokerId, E)> {
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT));
    let mut tasks = JoinSet::new();
    for (id, attempt) in attempts {
        let permits = Arc::clone(&permits);
        tasks.spawn(async move {
            let _permit = permits.acquire().await;
            Some((id, attempt.await?))
        });
    }
    let mut failures = Vec::from_iter(tasks.join_all().await.into_iter().flatten());
    failures.sort_by_key(|(id, _)| *id);
    failures
}
