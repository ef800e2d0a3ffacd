//! Follows the metadata log on the active controller, and sends it the guard's heartbeats.

mod replica;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_guard::{Metadata, Quorum};
use klamm_metadata::BrokerEpoch;
use klamm_net::{SecureConnector, ServerAddress, TcpConnector};
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::{BrokerId, ErrorCode, Offset};
use klamm_server::settings::NodeSettings;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::replica::Replica;
use super::config::Credentials;
use super::probe::connection_options;
use super::tasks::{Task, now};
use crate::connect::metadata_log::{FetchError, Session};

/// The interval between two fetches of an idle guard.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between two fetches while the guard waits for a commit or an election.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for a connection, and for each part of a snapshot or of a backlog.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the active controller may take to respond before the guard looks for a successor.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// A heartbeat that could not be sent within this time is dropped, because its evidence is old.
const MAX_HEARTBEAT_DELAY: Duration = Duration::from_millis(500);
/// The pause after a record that the guard cannot read, because it then loads a snapshot again.
const UNREADABLE_BACKOFF: Duration = Duration::from_secs(30);
/// How long the guard ignores controllers with a lower epoch than the last active one. After that,
/// the quorum may have been formatted again.
const EPOCH_MEMORY: Duration = Duration::from_secs(30);
/// The pause after a denied DescribeQuorum request, which the controller logs.
const DENIED_BACKOFF: Duration = Duration::from_secs(30);

/// The guard's connection to the controller quorum.
pub(super) struct Controllers {
    cluster_id: String,
    task: Task<State>,
    requests: mpsc::Sender<Request>,
}

#[derive(Default)]
struct State {
    metadata: Option<Metadata>,
    last_change: Option<Offset>,
    /// The controller that served the metadata.
    active: Option<ServerAddress>,
    quorum: Quorum,
    /// When a DescribeQuorum request was denied, unless a later one succeeded.
    denied_at: Option<Duration>,
    /// The latest error from each controller.
    errors: BTreeMap<String, String>,
}

/// A request to the follower. It serves only the greatest of those in its queue.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    Fetch,
    /// Fence this epoch, as decided at this time.
    Fence(BrokerEpoch, Duration),
}

struct Follower {
    broker: BrokerId,
    is_controller: bool,
    /// The name of the controllers' listener.
    listener: String,
    bootstrap: BTreeSet<ServerAddress>,
    finder: Finder,
    replica: Replica,
    requests: mpsc::Receiver<Request>,
}

/// Waits for one controller to be the active one.
#[derive(Clone)]
struct Finder {
    credentials: watch::Receiver<Credentials>,
    cluster_id: String,
    state: watch::Sender<State>,
}

enum Found {
    Active(Box<Session>, ServerAddress),
    /// A controller has named an active one that is not among the candidates.
    Hint(ServerAddress),
}

impl Controllers {
    pub(super) fn start(
        node: &NodeSettings,
        cluster_id: String,
        credentials: watch::Receiver<Credentials>,
    ) -> Self {
        let (requests, receiver) = mpsc::channel(8);
        let voters = node.quorum.static_voters.iter().map(|it| &it.address);
        let task = Task::spawn(State::default(), |state| {
            let follower = Follower {
                broker: node.id,
                is_controller: node.is_controller(),
                listener: node.controller_listener_names[0].clone(),
                bootstrap: voters
                    .chain(&node.quorum.bootstrap_servers)
                    .cloned()
                    .collect(),
                finder: Finder {
                    credentials,
                    cluster_id: cluster_id.clone(),
                    state,
                },
                replica: Replica::default(),
                requests: receiver,
            };
            follower.run()
        });
        Self {
            cluster_id,
            task,
            requests,
        }
    }

    pub(super) fn cluster_id(&self) -> &String {
        &self.cluster_id
    }

    pub(super) fn metadata(&self) -> Option<Metadata> {
        self.task.state.borrow().metadata.clone()
    }

    /// The offset after which the metadata log has only no-op records.
    pub(super) fn last_change(&self) -> Option<Offset> {
        self.task.state.borrow().last_change
    }

    /// Only the guard of a combined node describes the quorum.
    pub(super) fn quorum(&self) -> Quorum {
        self.task.state.borrow().quorum.clone()
    }

    /// Whether the broker's principal may not describe the quorum.
    pub(super) fn is_denied(&self) -> bool {
        self.task.state.borrow().denied_at.is_some()
    }

    /// The controllers that a failover of `node` could need: the active one, and for a combined
    /// node also the live voters, which may succeed it.
    pub(super) fn needed(&self, node: &NodeSettings) -> BTreeSet<ServerAddress> {
        let state = self.task.state.borrow();
        let address = |id: BrokerId| {
            if let Some(voter) = node.quorum.static_voters.iter().find(|it| it.id == id) {
                return Some(voter.address.clone());
            }
            let controller = state.metadata.as_ref()?.image.cluster().controller(id)?;
            let endpoint = controller
                .listeners
                .get(&*node.controller_listener_names[0])?;
            Some(ServerAddress::new(&*endpoint.host, endpoint.port))
        };
        let is_live = |at: &Option<Duration>| at.is_some_and(|at| now() < at + TIMEOUT);
        let others = state
            .quorum
            .voters
            .iter()
            .filter(|(id, at)| **id != node.id && is_live(at));
        let others = others.filter_map(|(id, _)| address(*id));
        others.chain(state.active.clone()).collect()
    }

    /// Why the metadata is not current.
    pub(super) fn errors(&self) -> String {
        let state = self.task.state.borrow();
        let errors = state.errors.iter().map(|(at, it)| format!("{at}: {it}"));
        match state.errors.is_empty() {
            true => "no controller has responded with committed metadata".to_owned(),
            false => Vec::from_iter(errors).join("; "),
        }
    }

    /// Fetches without waiting for the idle interval.
    pub(super) fn refresh(&self) {
        // Any queued request leads to a fetch, and a heartbeat must always find room.
        if self.requests.capacity() == self.requests.max_capacity() {
            let _ = self.requests.try_send(Request::Fetch);
        }
    }

    /// Sends at most one heartbeat. The metadata shows whether it took effect.
    pub(super) fn fence(&self, epoch: BrokerEpoch) {
        let _ = self.requests.try_send(Request::Fence(epoch, now()));
    }
}

impl Follower {
    async fn run(mut self) {
        loop {
            let (session, server) = self.find_active().await;
            // After a heartbeat, klamm's controller would take the connection for the broker's.
            let Err(error) = self.follow(*session, &server).await else {
                continue;
            };
            self.finder.report(&server, &error);
            if let FetchError::Replay(_) = error {
                self.replica = Replica::default();
                self.finder.state.send_modify(|it| it.metadata = None);
                sleep(UNREADABLE_BACKOFF).await;
            }
            sleep(BUSY_INTERVAL).await;
        }
    }

    /// Tries all controllers at once, because some may be frozen.
    async fn find_active(&self) -> (Box<Session>, ServerAddress) {
        let registered = self.replica.image().cluster().controllers();
        let registered = registered.filter_map(|it| it.listeners.get(&*self.listener));
        let mut candidates = self.bootstrap.clone();
        candidates.extend(registered.map(|it| ServerAddress::new(&*it.host, it.port)));
        loop {
            let mut searches = JoinSet::new();
            for server in &candidates {
                searches.spawn(self.finder.clone().run(server.clone(), candidates.clone()));
            }
            let found = searches.join_next().await.and_then(Result::ok);
            match found.expect("there is a controller, and its search does not panic") {
                Found::Active(session, server) => return (session, server),
                Found::Hint(server) => candidates.insert(server),
            };
        }
    }

    /// Fetches until the session fails, times out or has carried a heartbeat.
    async fn follow(
        &mut self,
        mut session: Session,
        server: &ServerAddress,
    ) -> Result<(), FetchError> {
        self.replica.change_controller(session.epoch());
        loop {
            let limit = match self.replica.is_caught_up() {
                true => FAILOVER_TIMEOUT,
                false => TIMEOUT,
            };
            let sent_at = now();
            let (offset, epoch) = self.replica.position();
            let requests = async {
                self.describe_voters(&session).await?;
                session.fetch(offset, epoch).await
            };
            let Ok(response) = timeout(limit, requests).await else {
                self.finder
                    .report(server, format!("no response within {limit:?}"));
                return Ok(());
            };
            let response = response?;
            if response.snapshot_id.end_offset >= 0 {
                let (offset, epoch) = (response.snapshot_id.end_offset, response.snapshot_id.epoch);
                let image = session.snapshot(offset, epoch).await?;
                self.replica = Replica::from_snapshot(image, offset, epoch);
                continue;
            }
            let before = self.replica.position();
            let metadata = self.replica.append(&response, sent_at, session.epoch())?;
            if let Some(metadata) = metadata {
                self.finder.state.send_modify(|state| {
                    (state.metadata, state.active) = (Some(metadata), Some(server.clone()));
                    state.last_change = self.replica.last_change();
                    state.errors.clear();
                });
            }
            let interval = match self.replica.is_waiting() {
                false => IDLE_INTERVAL,
                true if self.replica.is_caught_up() => BUSY_INTERVAL,
                true if self.replica.position() == before => BUSY_INTERVAL,
                true => Duration::ZERO,
            };
            let first = timeout(interval, self.requests.recv()).await.ok().flatten();
            let queued = std::iter::from_fn(|| self.requests.try_recv().ok());
            if let Some(Request::Fence(epoch, decided_at)) = first.into_iter().chain(queued).max() {
                let result = match now() < decided_at + MAX_HEARTBEAT_DELAY {
                    true => self.fence(&session, epoch).await,
                    false => Err("no controller was available in time".to_owned()),
                };
                if let Err(error) = result {
                    tracing::warn!(error, "the heartbeat failed");
                }
                return Ok(());
            }
        }
    }

    async fn describe_voters(&self, session: &Session) -> Result<(), FetchError> {
        let state = &self.finder.state;
        let denied_at = state.borrow().denied_at;
        if !self.is_controller || denied_at.is_some_and(|at| now() < at + DENIED_BACKOFF) {
            return Ok(());
        }
        match voters::describe(session).await {
            Ok(quorum) => state.send_modify(|it| (it.quorum, it.denied_at) = (quorum, None)),
            Err(FetchError::Server(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)) => {
                state.send_modify(|it| it.denied_at = Some(now()));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn fence(&self, session: &Session, epoch: BrokerEpoch) -> Result<(), String> {
        let registration = self.replica.image().cluster().broker(self.broker);
        let request = BrokerHeartbeatRequest {
            broker_id: self.broker.0,
            broker_epoch: epoch.0,
            want_fence: true,
            // The broker's own offset is unknown. A high one could end another broker's controlled
            // shutdown too early.
            current_metadata_offset: -1,
            // The controller replaces its list with this one. It only adds to the offline ones.
            cordoned_log_dirs: registration.and_then(|it| it.cordoned_log_dirs.clone()),
            ..Default::default()
        };
        let response = timeout(FAILOVER_TIMEOUT, session.call(&request)).await;
        let response = response.map_err(|_| "no response yet")?;
        let code = response.map_err(|error| error.to_string())?.error_code;
        ErrorCode(code).ok().map_err(|code| code.to_string())
    }
}

impl Finder {
    async fn run(self, server: ServerAddress, candidates: BTreeSet<ServerAddress>) -> Found {
        loop {
            match self.run_session(&server, &candidates).await {
                Ok(found) => return found,
                Err(error) => self.report(&server, &error),
            }
            sleep(IDLE_INTERVAL).await;
        }
    }

    async fn run_session(
        &self,
        server: &ServerAddress,
        candidates: &BTreeSet<ServerAddress>,
    ) -> Result<Found, FetchError> {
        let options = connection_options();
        let login = self.credentials.borrow().to_controllers.clone();
        let connector = SecureConnector::new(TcpConnector::default(), login);
        let mut session = Session::open(&connector, server, &options, TIMEOUT).await?;
        session.cluster_id = Some(self.cluster_id.as_str().into());
        loop {
            match session.fetch(0, 0).await {
                Ok(_) if self.is_deposed(&session) => {}
                Ok(_) => return Ok(Found::Active(session.into(), server.clone())),
                Err(FetchError::NotLeader(Some(leader))) if !candidates.contains(&leader) => {
                    return Ok(Found::Hint(leader));
                }
                Err(error @ FetchError::NotLeader(_)) => self.report(server, &error),
                Err(error) => return Err(error),
            }
            sleep(BUSY_INTERVAL).await;
        }
    }

    /// Whether the controller acts as the leader of an epoch that has ended.
    fn is_deposed(&self, session: &Session) -> bool {
        let state = self.state.borrow();
        let recent = state.metadata.as_ref();
        let recent = recent.filter(|it| now() < it.as_of + EPOCH_MEMORY);
        recent.is_some_and(|it| session.epoch() < it.controller_epoch)
    }

    fn report(&self, server: &ServerAddress, error: impl ToString) {
        self.state.send_modify(|state| {
            state.errors.insert(server.to_string(), error.to_string());
        });
    }
}
