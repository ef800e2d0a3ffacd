//! Proves that a node's process has ended.
//!
//! No client API reports a broker's epoch, and polling misses a quick restart. The watch therefore
//! holds an idle TCP connection, which needs no credentials, and reconnects as soon as it closes. A
//! refusal is proof.
//!
//! A proxy does not refuse, and a host that is reset closes nothing. It therefore also suffices
//! that the cluster loses the node at about the time when a connection to it breaks or a new
//! one is refused. A timeout is no proof, because a network partition causes one too. For a broker,
//! the connection is a client session in use: a proxy may close an idle connection at any time, or
//! choose a broker only after the TLS handshake.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_net::{Cause, Transport};
use klamm_plan::{BrokerStatus, PartitionId, RollNode, View};
use klamm_protocol::{BrokerId, LeaderEpoch};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::RestartError;
use crate::client::Route;
use crate::leadership::observe;
use crate::leadership::read::view::{fetch_age, find_replica};
use crate::pool::Peer;
use crate::retry::Deadline;
use crate::{Admin, ServerAddress, TopicSelection};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Keeps a proxy that closes each connection at once from causing a busy loop.
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
/// The reconnections without that pause. A stopping server may still accept a few, and a quick
/// restart could fit into the pause.
const PROMPT_RECONNECTS: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The poll interval for restarted nodes, of which there can be many.
const MONITOR_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node has to stop after [`RestartError::Disconnected`].
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
/// A controller that has not fetched the metadata log for this long has left the quorum.
const MAX_FETCH_AGE: Duration = Duration::from_secs(2);
/// A broken connection and the loss of the node are one event if they are at most this far apart.
const COINCIDENCE: Duration = Duration::from_secs(10);

/// The process of a node.
pub(super) struct Watch {
    pub(super) node: BrokerId,
    is_broker: bool,
    /// Whether the node was down already, so that there is nothing to prove.
    is_down: bool,
    connection: Option<(ServerAddress, Box<dyn Transport>)>,
    /// A partition that the node leads. Its epoch shows even a restart between two polls.
    led: Option<(PartitionId, Option<LeaderEpoch>)>,
    session: Option<Session>,
    /// When a controller last fetched the metadata log.
    last_fetch: Instant,
}

/// A client connection to a broker.
struct Session {
    /// Sends every request to that broker.
    admin: Admin,
    peer: Arc<Peer>,
}

/// The end of a node's process.
pub(super) struct Stop {
    /// Whether the restart command had returned before.
    pub(super) is_after_command: bool,
    /// The error of a restart command that lost its connection.
    pub(super) disconnect: Option<String>,
}

impl Watch {
    /// Connects to the node, unless `view` shows that its address is useless.
    pub(super) fn start(
        admin: &Admin,
        node: &RollNode,
        address: Option<&ServerAddress>,
        view: &View,
    ) -> impl Future<Output = Self> + use<> {
        let (id, is_broker, was_reachable) = (node.id, node.is_broker, node.is_reachable);
        let is_down = node.is_down(view);
        let is_usable = view.status(id) != Some(BrokerStatus::Unreachable);
        let address = address.filter(|_| !is_down && (is_usable || was_reachable));
        let (admin, address) = (admin.clone(), address.cloned());
        let mut partitions = view.cluster.partitions();
        let led = partitions.find(|(_, _, partition)| partition.leader == Some(id));
        let led = led.map(|(name, _, it)| ((name.clone(), it.index), it.leader_epoch));
        async move {
            let stream = match &address {
                Some(address) => Some(connect(&admin, address).await),
                None => None,
            };
            // The cluster lists a crashed broker until it is fenced, and a poll can miss that.
            let has_exited = was_reachable && matches!(&stream, Some(Err(it)) if is_refusal(it));
            let stream = stream.and_then(Result::ok).filter(|_| is_usable);
            let session = match address.clone().filter(|_| is_broker && stream.is_some()) {
                Some(address) => Session::open(&admin, address).await,
                None => None,
            };
            Self {
                node: id,
                is_broker,
                is_down: is_down || has_exited,
                // Without a connection, a mere election would count as a restart.
                led: led.filter(|_| stream.is_some()),
                connection: address.zip(stream),
                session,
                last_fetch: Instant::now(),
            }
        }
    }

    /// Waits until a process of a restarted node responds, and then until that process ends.
    pub(super) async fn next_exit(admin: &Admin, node: &RollNode, address: Option<ServerAddress>) {
        loop {
            match Self::attach(admin, node, address.clone()).await {
                Some(watch) => return watch.ended(admin, MONITOR_INTERVAL).await,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn attach(
        admin: &Admin,
        node: &RollNode,
        address: Option<ServerAddress>,
    ) -> Option<Self> {
        let no_topics = TopicSelection::Named(Vec::new());
        let (address, session) = if node.is_broker {
            let cluster = observe(admin, &no_topics).await.ok()?;
            let address: ServerAddress = cluster.addresses.get(&node.id)?.parse().ok()?;
            let session = Session::open(admin, address.clone()).await?;
            // A pooled connection may still be one to the old process.
            observe(&session.admin, &no_topics).await.ok()?;
            (address, Some(session))
        } else {
            (address?, None)
        };
        let stream = connect(admin, &address).await.ok()?;
        Some(Self {
            node: node.id,
            is_broker: node.is_broker,
            is_down: false,
            connection: Some((address, stream)),
            led: None,
            session,
            last_fetch: Instant::now(),
        })
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Waits up to `wait` until `command` has succeeded and the process has ended, in either order.
    pub(super) async fn supervise(
        self,
        command: impl Future<Output = Result<(), RestartError>>,
        admin: Admin,
        wait: Duration,
    ) -> Result<Stop, String> {
        let (deadline, waited) = (Deadline::after(wait).at, klamm_net::seconds(wait));
        let mut command = pin!(async {
            let result = timeout_at(deadline, command).await;
            let expired = format!("the restart command still runs after {waited}");
            match result.map_err(|_| expired)? {
                Ok(()) => Ok(None),
                Err(RestartError::Disconnected(cause)) => Ok(Some(cause)),
                Err(RestartError::Failed(cause)) => Err(cause),
            }
        });
        let mut ended = pin!(self.ended(&admin, POLL_INTERVAL));
        let (disconnect, is_after_command) = tokio::select! {
            biased;
            () = &mut ended => (command.await?, false),
            result = &mut command => (result?, true),
        };
        if is_after_command {
            let (deadline, cause) = match &disconnect {
                Some(cause) => (
                    deadline.min(Instant::now() + SHUTDOWN_TIMEOUT),
                    cause.clone(),
                ),
                None => (
                    deadline,
                    format!(
                        "the restart command succeeded, but the node still runs after {waited}"
                    ),
                ),
            };
            timeout_at(deadline, ended).await.map_err(|_| cause)?;
        }
        Ok(Stop {
            is_after_command,
            disconnect,
        })
    }

    async fn ended(mut self, admin: &Admin, interval: Duration) {
        let Some((address, mut stream)) = self.connection.take() else {
            while !self.is_down && !self.is_lost(admin).await {
                sleep(interval).await;
            }
            return;
        };
        let has_closed = AtomicBool::new(false);
        let refused = async {
            for attempt in 0.. {
                // A server sends nothing before a request, so this returns only at the end.
                let _ = stream.read(&mut [0]).await;
                has_closed.store(true, Ordering::Relaxed);
                match connect(admin, &address).await {
                    Err(error) if is_refusal(&error) => return,
                    Err(_) => {}
                    Ok(new) => stream = new,
                }
                if attempt >= PROMPT_RECONNECTS {
                    sleep(RECONNECT_PAUSE).await;
                }
            }
        };
        let lost = async {
            let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < COINCIDENCE);
            let (mut lost_at, mut broken_at) = (None, None);
            loop {
                if self.is_lost(admin).await {
                    lost_at = Some(Instant::now());
                }
                let has_broken = match &mut self.session {
                    Some(session) => session.has_broken().await,
                    None => has_closed.swap(false, Ordering::Relaxed),
                };
                let is_refused = is_recent(lost_at)
                    && connect(admin, &address)
                        .await
                        .is_err_and(|it| is_refusal(&it));
                if has_broken || is_refused {
                    broken_at = Some(Instant::now());
                }
                if is_recent(lost_at) && is_recent(broken_at) {
                    return;
                }
                sleep(interval).await;
            }
        };
        tokio::select! {
            biased;
            () = refused => {}
            () = lost => {}
        }
    }

    /// Whether the cluster lacks the node, or has moved its leadership since the previous call.
    async fn is_lost(&mut self, admin: &Admin) -> bool {
        if self.is_broker {
            let topics = TopicSelection::named(self.led.iter().map(|((name, _), _)| name.clone()));
            let Ok(cluster) = observe(admin, &topics).await else {
                return false;
            };
            if let Some(((name, index), epoch)) = &mut self.led
                && let Some(partition) = cluster.partition(name, *index)
                && partition.leader_epoch > *epoch
            {
                *epoch = partition.leader_epoch;
                return true;
            }
            return !cluster.brokers.contains_key(&self.node);
        }
        let Ok(quorum) = admin.describe_quorum().await else {
            return false;
        };
        // A new quorum leader has no age for a voter that has not fetched from it.
        let replica = find_replica(&quorum, self.node);
        if let Some(age) = replica.and_then(|replica| fetch_age(&quorum, replica)) {
            self.last_fetch = Instant::now().checked_sub(age).unwrap_or(self.last_fetch);
        }
        self.last_fetch.elapsed() >= MAX_FETCH_AGE
    }
}

impl Session {
    async fn open(admin: &Admin, address: ServerAddress) -> Option<Self> {
        let client = admin.client.configured(|config| {
            (config.default_api_timeout, config.retries) = (CONNECT_TIMEOUT, 0);
        });
        let client = client.pinned_to(address);
        let admin = Admin { client };
        let peer = Self::peer(&admin).await?;
        Some(Self { admin, peer })
    }

    async fn peer(admin: &Admin) -> Option<Arc<Peer>> {
        let (mut failed, deadline) = (Vec::new(), admin.deadline(None));
        let peer = admin.client.peer(Route::Any, &mut failed, &deadline);
        peer.await.ok()
    }

    /// Whether the connection has closed since the previous call, or is still closed.
    async fn has_broken(&mut self) -> bool {
        // Keeps the connection from being idle. A timeout is no proof: the broker may be paused.
        let _ = observe(&self.admin, &TopicSelection::Named(Vec::new())).await;
        let is_closed = self.peer.connection.is_closed();
        if is_closed && let Some(peer) = Self::peer(&self.admin).await {
            self.peer = peer;
        }
        is_closed
    }
}

fn is_refusal(cause: &Cause) -> bool {
    matches!(cause, Cause::Refused)
}

pub(super) async fn connect(
    admin: &Admin,
    address: &ServerAddress,
) -> Result<Box<dyn Transport>, Cause> {
    let (connector, after) = (admin.client.pool().unsecured(), CONNECT_TIMEOUT);
    let result = timeout(after, connector.connect(address)).await;
    result.unwrap_or(Err(Cause::ConnectTimeout { after }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leadership::testing::{single_broker, single_broker_in};

    #[tokio::test]
    async fn crash_before_fencing_is_an_exit() {
        let closed = ServerAddress::new("closed", 9092);
        let (_server, admin) = single_broker().await;
        let mut view = View::new(observe(&admin, &TopicSelection::All).await.unwrap());
        let plan = klamm_plan::RollPlan::new(&view, &[].into(), false, None);
        let mut node = plan.unwrap().nodes.remove(0);
        // A firewall may be what refuses, unless klamm has reached the node before.
        let statuses = [BrokerStatus::Silent, BrokerStatus::Unreachable].into_iter();
        for (status, was_reachable) in statuses.flat_map(|it| [(it, true), (it, false)]) {
            view.brokers.get_mut(&node.id).unwrap().status = status;
            node.is_reachable = was_reachable;
            let watch = Watch::start(&admin, &node, Some(&closed), &view).await;
            let ended = timeout(POLL_INTERVAL, watch.ended(&admin, POLL_INTERVAL));
            assert_eq!(ended.await.is_ok(), was_reachable);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn refused_connection_proves_a_restart_but_a_connect_timeout_does_not() {
        let network = klamm_net::testing::FakeNetwork::new();
        let (server, admin) = single_broker_in(&network).await;
        let address = ServerAddress::new("broker-2", 9092);
        network.add(&address, &server);
        let stream = connect(&admin, &address).await.unwrap();
        network.swallow(&address);
        let fenced = Watch {
            node: BrokerId(2),
            is_broker: true,
            is_down: false,
            connection: Some((address.clone(), stream)),
            led: None,
            session: None,
            last_fetch: Instant::now(),
        };
        let mut ended = pin!(fenced.ended(&admin, POLL_INTERVAL));
        assert!(timeout(COINCIDENCE, &mut ended).await.is_err());
        network.remove(&address);
        assert!(timeout(COINCIDENCE, ended).await.is_ok());
    }
}
