//! Opens the connections that a failover would need, with the current credentials.
//!
//! The guard connects to other brokers only during a fault, and keeps its connection to the active
//! controller for months. Without a rehearsal, it would notice an expired certificate, a revoked
//! password or a new firewall rule only when it has to act.
//!
//! The rehearsal is repeated once a minute.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_net::{SecureConnector, ServerAddress, TcpConnector};
use klamm_protocol::{BrokerId, Offset};
use klamm_security::ClientSecurity;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use super::config::{Config, Credentials, DynamicStores};
use super::controllers::Controllers;
use super::probe::{self, ProbeState, connection_options, peer_address};
use super::tasks::{Task, now};
use crate::connect::metadata_log::{FetchError, Session};

/// The interval between two rehearsals, unless the cluster changes.
const INTERVAL: Duration = Duration::from_secs(60);
/// The interval after a rehearsal in which a connection failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The timeout of each connection.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Runs one rehearsal after another.
#[derive(Default)]
pub(super) struct Rehearsals {
    /// The plan of the latest rehearsal, and when that began.
    plan: Plan,
    began_at: Duration,
    running: Option<Task<Option<Failures>>>,
    failures: Option<Failures>,
}

/// The errors of the connections that failed.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Failures {
    pub(super) brokers: BTreeMap<BrokerId, String>,
    pub(super) controllers: BTreeMap<ServerAddress, String>,
}

#[derive(Clone, Default, PartialEq)]
struct Plan {
    stores: DynamicStores,
    brokers: BTreeMap<BrokerId, Option<ServerAddress>>,
    /// Empty until the guard has read the metadata.
    controllers: BTreeSet<ServerAddress>,
}

impl Rehearsals {
    /// The result of the latest rehearsal, unless there is none or its successor is stuck.
    pub(super) fn failures(&self) -> Option<&Failures> {
        let is_stuck = self.running.is_some() && now() > self.began_at + INTERVAL;
        self.failures.as_ref().filter(|_| !is_stuck)
    }

    /// Discards the results for an earlier [`Config`]. The plan stays, because the guard may need
    /// its dynamic stores to read the metadata again.
    pub(super) fn restart(&mut self) {
        (self.began_at, self.running, self.failures) = (Duration::ZERO, None, None);
    }

    /// Collects the result of a rehearsal, and starts the next one if it is due. Each rehearsal
    /// first renews `credentials`.
    pub(super) fn advance(
        &mut self,
        config: &Arc<Config>,
        controllers: &Controllers,
        credentials: &watch::Sender<Credentials>,
    ) {
        if let Some(task) = self.running.take_if(|it| it.state.borrow().is_some()) {
            let failures = task.state.borrow().clone();
            self.failures = failures.filter(|_| !self.plan.controllers.is_empty());
        }
        let plan = Plan::new(config, controllers).unwrap_or_else(|| self.plan.clone());
        let interval = match self.failures == Some(Failures::default()) {
            true => INTERVAL,
            false => RETRY_INTERVAL,
        };
        if self.running.is_none() && (plan != self.plan || now() > self.began_at + interval) {
            (self.plan, self.began_at) = (plan.clone(), now());
            let offset = controllers.metadata().and_then(|it| it.offset);
            let rehearsal = plan.run(Arc::clone(config), credentials.clone(), offset);
            self.running = Some(Task::spawn(None, |result| async move {
                result.send_replace(Some(rehearsal.await));
            }));
        }
    }
}

impl Plan {
    fn new(config: &Config, controllers: &Controllers) -> Option<Self> {
        let (own, image) = (&config.broker, controllers.metadata()?.image);
        let peers = image
            .cluster()
            .brokers()
            .filter(|it| it.is_active() && it.id != own.node.id);
        Some(Self {
            stores: DynamicStores::of(&image, own.node.id),
            brokers: peers.map(|it| (it.id, peer_address(it, own))).collect(),
            controllers: controllers.needed(&own.node),
        })
    }

    async fn run(
        self,
        config: Arc<Config>,
        credentials: watch::Sender<Credentials>,
        offset: Option<Offset>,
    ) -> Failures {
        if let Ok(current) = spawn_blocking(move || config.credentials(&self.stores)).await {
            credentials.send_replace(current);
        }
        let (mut brokers, mut controllers) = (JoinSet::new(), JoinSet::new());
        for (id, server) in self.brokers {
            let attempt = try_broker(server, credentials.subscribe(), offset);
            brokers.spawn(async move { Some((id, attempt.await.err()?)) });
        }
        for server in self.controllers {
            let login = credentials.borrow().to_controllers.clone();
            controllers.spawn(async move {
                let error = try_controller(&server, login).await.err()?;
                Some((server, error.to_string()))
            });
        }
        Failures {
            brokers: brokers.join_all().await.into_iter().flatten().collect(),
            controllers: controllers.join_all().await.into_iter().flatten().collect(),
        }
    }
}

/// During a fault, a peer counts only if it keeps up with the metadata log.
async fn try_broker(
    server: Option<ServerAddress>,
    credentials: watch::Receiver<Credentials>,
    offset: Option<Offset>,
) -> Result<(), String> {
    let server = server.ok_or("it has not registered the inter-broker listener")?;
    let mut probe = probe::peer(server, credentials);
    let is_current = |state: &ProbeState| {
        let reported = state.response.map(|(_, it)| it.metadata_offset);
        reported.is_some_and(|it| it.is_none() || it >= offset)
    };
    let settled = probe
        .state
        .wait_for(|it| is_current(it) || it.error.is_some());
    drop(timeout(TIMEOUT, settled).await);
    let state = probe.state.borrow();
    match (&state.error, state.response) {
        _ if is_current(&state) => Ok(()),
        (Some(error), _) => Err(error.clone()),
        (None, Some(_)) => Err("it is behind in the metadata log".to_owned()),
        (None, None) => Err(format!("no response within {TIMEOUT:?}")),
    }
}

/// A fetch needs the same ACL as a heartbeat.
async fn try_controller(server: &ServerAddress, login: ClientSecurity) -> Result<(), FetchError> {
    let connector = SecureConnector::new(TcpConnector::default(), login);
    let mut session = Session::open(&connector, server, &connection_options(), TIMEOUT).await?;
    match session.fetch(0, 0).await {
        Ok(_) | Err(FetchError::NotLeader(_)) => Ok(()),
        Err(error) => Err(error),
    }
}
