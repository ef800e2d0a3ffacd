//! A running controller: its metadata log, thread and listeners.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;

use klamm_log::{Fsync, LogOptions};
use klamm_metadata::Controller as ControllerRegistration;
use klamm_net::{ConnectionOptions, Connector};
use klamm_protocol::{BrokerId, LeaderEpoch, Offset};
use klamm_raft::Endpoint;
use tokio::sync::{mpsc, oneshot, watch};

use super::dirs::LockedDir;
use super::endpoint::Endpoint as HttpEndpoint;
use super::setup::{
    apply_local_configs, bind, endpoints, open_store, raft_settings, secure, static_voters,
};
use super::{Network, StartError};
use crate::broker::Signals;
use crate::controller::{
    BrokerConnector, Controller, ControllerService, Fatal, Handle, NodeInfo, Prober, Readiness,
    ReplicaProber, Shutdown, StartupUsers, channels,
};
use crate::os::{Clock, random_id};
use crate::quorum::shared::{LocalLog, share};
use crate::quorum::{Durability, LastErrors, Quorum, StoreError, Transport, check_identity};
use crate::rpc::{Authorizer, BoundListener, ListenerRegistry, listen};
use crate::settings::{ControllerSettings, DynamicConfigs, Listener, supported_features};

/// The state that a combined node's broker shares with the controller, for health checks and
/// metrics.
#[derive(Clone, Debug)]
pub(crate) struct LocalBroker {
    pub(crate) signals: Arc<Signals>,
    /// The registry of both the broker's and the controller's listeners.
    pub(crate) listener_registry: ListenerRegistry,
}

/// A running controller. Dropping this value stops the controller as if it had crashed.
#[derive(Debug)]
pub struct ControllerNode {
    addresses: Vec<SocketAddr>,
    http_address: Option<SocketAddr>,
    stop: Option<oneshot::Sender<Shutdown>>,
    closing: watch::Sender<bool>,
    /// The tasks that own the listening sockets.
    listeners: Vec<tokio::task::JoinHandle<()>>,
    thread: Option<JoinHandle<Result<(), Fatal>>>,
    exited: oneshot::Receiver<()>,
    shared: Option<LocalLog>,
    handle: Handle,
    _metadata_dir: Arc<LockedDir>,
}

impl ControllerNode {
    /// Starts a controller on a formatted directory. Must be called within a tokio runtime.
    ///
    /// Returns once the listeners accept connections; the quorum may have no leader yet.
    pub async fn start(settings: ControllerSettings) -> Result<Self, StartError> {
        Self::start_with_connector(settings, Network::default().connector, Fsync::Enabled, None)
            .await
    }

    /// Starts a controller that opens its connections to other nodes with `connector`.
    pub(crate) async fn start_with_connector(
        settings: ControllerSettings,
        connector: Arc<dyn Connector>,
        fsync: Fsync,
        placement_seed: Option<u64>,
    ) -> Result<Self, StartError> {
        let node = &settings.node;
        let locked = LockedDir::open(&node.metadata_log_dir, node.id, fsync)?;
        Self::start_in(settings, Arc::new(locked), None, connector, placement_seed).await
    }

    /// Starts a controller in a locked directory, which it may share with a broker.
    pub(crate) async fn start_in(
        settings: ControllerSettings,
        locked: Arc<LockedDir>,
        broker: Option<LocalBroker>,
        connector: Arc<dyn Connector>,
        placement_seed: Option<u64>,
    ) -> Result<Self, StartError> {
        let security = settings.security.clone();
        let options = LogOptions {
            refuse_emptied: true,
            ..settings.metadata_log.options
        };
        let (store, mut start) = open_store(&locked, options)?;
        let mut dynamic_configs = DynamicConfigs::new(&settings.node, &security);
        apply_local_configs(&mut dynamic_configs, &store)?;
        let limits = settings.connections.limits.clone();
        let limits = dynamic_configs.watch_limits(limits);
        let (outcomes, responses) = mpsc::unbounded_channel();
        let options = ConnectionOptions {
            client_id: Some(format!("raft-client-{}", settings.node.id).as_str().into()),
            ..ConnectionOptions::default()
        };
        let timeout = settings.node.quorum.request_timeout;
        let transport = Transport::new(
            secure(&connector, &security.to_controllers),
            options,
            timeout,
            outcomes,
            LastErrors::default(),
        );
        let listeners = &settings.node.controller_listeners;
        let mut raft = raft_settings(&settings.node, &locked.meta.cluster_id, locked.directory);
        raft.listener = listeners
            .first()
            .ok_or(StartError::NoListener)?
            .name
            .clone();
        start.static_voters = static_voters(&settings.node, &raft.listener);
        store.start_voter(&raft, &start)?;
        if let Err(error) = check_identity(&raft, &start, &transport).await {
            let (path, source) = (locked.path.clone(), std::io::Error::other(error));
            return Err(StoreError::Io { path, source }.into());
        }
        let startup_users = match security.enables_scram(listeners) {
            true => StartupUsers::load(&store)?,
            false => StartupUsers::default(),
        };
        let bound = bind(listeners, &security, settings.connections.listen_backlog).await?;
        let http =
            HttpEndpoint::bind(settings.http_listener.clone(), &settings.connections).await?;
        let endpoints = endpoints(listeners, &bound);
        raft.auto_join = settings.auto_join;
        raft.endpoints = endpoints.iter().cloned().collect();
        let clock = Clock::start();
        let (disk_events, disk) = mpsc::unbounded_channel();
        let now = clock.now();
        let store = Arc::new(store);
        // A certificate names the advertised host, not the bound address.
        let own = security
            .to_controllers
            .tls()
            .is_none()
            .then(|| bound[0].address());
        let shares = || share(Arc::clone(&store), settings.node.id, own);
        let (sharing, shared) = broker.as_ref().map(|_| shares()).unzip();
        let durability = Durability::Flushed;
        let quorum = Quorum::start(raft, start, store, durability, disk_events, now.into());
        let quorum = quorum.map_err(StartError::Thread)?;

        let node = Arc::new(NodeInfo {
            authorizer: settings.authorizer.clone().map(Authorizer::new),
            cluster_id: locked.meta.cluster_id.clone(),
            placement_seed,
            registration: registration(&settings, &endpoints),
            settings,
            startup_users,
        });
        let (stop, stopped) = oneshot::channel();
        let (handle, inputs) = channels(clock, disk, responses, stopped);
        let client = security.broker_client.clone();
        let brokers = BrokerConnector::new(&node.cluster_id, client, &connector);
        let replica_prober = ReplicaProber::new(brokers, handle.clone());
        let prober = Prober::new(connector, handle.clone());
        let controller = Controller::new(
            clock,
            Arc::clone(&node),
            quorum,
            transport,
            (prober, replica_prober),
            sharing,
            dynamic_configs,
        );
        let (exited, has_exited) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(StartError::Thread)?;
        let thread = std::thread::Builder::new().name("klamm-controller".into());
        let thread = thread.spawn(move || {
            let outcome = runtime.block_on(controller.run(inputs));
            // Do not wait for a DNS lookup.
            runtime.shutdown_background();
            // The node may already have been dropped.
            let _ = exited.send(());
            outcome
        });
        let thread = thread.map_err(StartError::Thread)?;
        let (closing, is_closing) = watch::channel(false);
        let addresses = bound.iter().map(BoundListener::address).collect();
        let http_address = http.as_ref().map(BoundListener::address);
        let service = ControllerService(handle.clone());
        let listener_registry = broker
            .as_ref()
            .map(|broker| broker.listener_registry.clone());
        let listener_registry = listener_registry.unwrap_or_default();
        tokio::spawn(listener_registry.clone().follow(limits));
        let connections = &node.settings.connections;
        let mut listeners = listen(
            bound,
            &service,
            connections,
            &listener_registry,
            &is_closing,
        );
        if let Some(http) = http {
            let endpoint = HttpEndpoint::new(
                Some(handle.clone()),
                listener_registry,
                broker.map(|broker| broker.signals),
            );
            listeners.push(tokio::spawn(endpoint.serve(http, is_closing)));
        }
        Ok(Self {
            addresses,
            http_address,
            stop: Some(stop),
            closing,
            listeners,
            thread: Some(thread),
            exited: has_exited,
            shared,
            handle,
            _metadata_dir: locked,
        })
    }

    /// The addresses that the listeners are bound to, in the order of the settings.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The address of the health and metrics endpoint, if one is configured.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http_address
    }

    /// The quorum's leader epoch and high watermark, if this node is the active controller.
    pub(crate) async fn active_position(&self) -> Option<(LeaderEpoch, Offset)> {
        let position = self.handle.query(|controller| {
            let raft = controller.quorum().raft();
            let is_active = controller.readiness() == Readiness::Active;
            is_active.then_some(raft.epoch()).zip(raft.high_watermark())
        });
        position.await.ok()?
    }

    /// Whether a broker is fenced or unregistered in this controller's metadata.
    pub(crate) async fn is_fenced(&self, id: BrokerId) -> bool {
        let is_fenced = self.handle.query(move |controller| {
            let broker = controller.image().cluster().broker(id);
            broker.is_none_or(|it| it.fenced)
        });
        is_fenced.await.unwrap_or(false)
    }

    /// The metadata log for the broker of a combined node.
    pub(crate) fn shared(&self) -> Option<LocalLog> {
        self.shared.clone()
    }

    /// Waits until the controller exits on its own and returns the cause. Later calls return `Ok`
    /// immediately.
    pub async fn failed(&mut self) -> Result<(), Fatal> {
        if !self.has_exited() {
            // The sender is dropped when the thread exits.
            let _ = (&mut self.exited).await;
        }
        self.join()
    }

    /// Whether [`ControllerNode::failed`] has returned.
    pub(crate) fn has_exited(&self) -> bool {
        self.exited.is_terminated()
    }

    /// Stops the controller gracefully: resigns if it is the leader of a multi-voter quorum,
    /// flushes the metadata log and closes all connections. Returns when the ports can be bound
    /// again.
    pub async fn stop(self) -> Result<(), Fatal> {
        self.shut_down_and_unbind(Shutdown::Graceful).await
    }

    /// Stops the controller like a crash, without resigning. Returns when the ports can be bound
    /// again.
    pub async fn kill(self) {
        // A crashed node reports no result.
        let _ = self.shut_down_and_unbind(Shutdown::Abrupt).await;
    }

    async fn shut_down_and_unbind(mut self, shutdown: Shutdown) -> Result<(), Fatal> {
        let listeners = std::mem::take(&mut self.listeners);
        let stopped = tokio::task::spawn_blocking(move || self.shut_down(shutdown)).await;
        for listener in listeners {
            listener.abort();
            let _ = listener.await;
        }
        stopped.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    fn shut_down(&mut self, shutdown: Shutdown) -> Result<(), Fatal> {
        if let Some(stop) = self.stop.take() {
            let _ = stop.send(shutdown);
        }
        // The listeners close last, because a resigned leader still votes.
        let outcome = self.join();
        let _ = self.closing.send(true);
        outcome
    }

    fn join(&mut self) -> Result<(), Fatal> {
        match self.thread.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(Ok(outcome)) => outcome,
            Some(Err(panic)) => std::panic::resume_unwind(panic),
        }
    }
}

impl Drop for ControllerNode {
    fn drop(&mut self) {
        // Only `stop` reports the result.
        let _ = self.shut_down(Shutdown::Abrupt);
    }
}

fn registration(
    settings: &ControllerSettings,
    endpoints: &[(String, Endpoint)],
) -> ControllerRegistration {
    let listener = |((name, endpoint), listener): (&(String, Endpoint), &Listener)| {
        let endpoint = klamm_metadata::Endpoint {
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
            security_protocol: listener.security_protocol.id(),
        };
        (name.as_str().into(), endpoint)
    };
    let features = supported_features(settings.node.unstable_features);
    ControllerRegistration {
        id: settings.node.id,
        incarnation: random_id(),
        zk_migration_ready: false,
        listeners: endpoints
            .iter()
            .zip(&settings.node.controller_listeners)
            .map(listener)
            .collect(),
        features: features.map(|(name, range)| (name.into(), range)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use klamm_config::Properties;
    use klamm_controller::Decision;
    use klamm_net::{Connection, ConnectionOptions, ServerAddress, TcpConnector};
    use klamm_protocol::Request;
    use klamm_protocol::messages::api_versions::ApiVersionsRequest;
    use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
    use klamm_protocol::messages::broker_registration::{BrokerRegistrationRequest, Feature};
    use klamm_protocol::messages::delete_acls::DeleteAclsRequest;
    use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
    use klamm_protocol::messages::fetch::FetchRequest;
    use klamm_protocol::messages::vote::VoteRequest;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::task::JoinSet;
    use tokio::time::Instant;

    use super::*;
    use crate::format::{self, InitialQuorum, Plan};

    const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
    const TIMEOUT: Duration = Duration::from_secs(60);

    async fn call<R: Request + Default>(
        node: &ControllerNode,
        timeout: Duration,
    ) -> Option<R::Response> {
        send(node, &R::default(), timeout).await
    }

    async fn send<R: Request>(
        node: &ControllerNode,
        request: &R,
        timeout: Duration,
    ) -> Option<R::Response> {
        let address = ServerAddress::new("127.0.0.1", node.addresses()[0].port());
        let (options, deadline) = (ConnectionOptions::default(), Instant::now() + timeout);
        let connection = Connection::open(&TcpConnector { timeout }, &address, options, deadline)
            .await
            .ok()?;
        connection
            .call(R::STABLE.max, request, deadline, |_| Duration::ZERO)
            .await
            .ok()
    }

    /// Starts a sole voter that shares its metadata log, so that a test can lock it.
    async fn start(dir: &std::path::Path, more: &str) -> ControllerNode {
        let text = format!(
            "node.id=1\nprocess.roles=controller\nlisteners=CONTROLLER://127.0.0.1:0\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@127.0.0.1:1\n\
             metadata.max.idle.interval.ms=10\nlog.dirs={}\n{more}",
            dir.display()
        );
        let properties = Properties::parse("server.properties", &text).unwrap();
        let (settings, _) = ControllerSettings::read_secured(&properties).unwrap();
        let request = format::Request {
            cluster_id: CLUSTER_ID.into(),
            release: None,
            features: Vec::new(),
            quorum: InitialQuorum::Unsaid,
            scram: Vec::new(),
            ignore_formatted: false,
        };
        Plan::new(&settings.node, &request)
            .unwrap()
            .carry_out(1)
            .unwrap();
        let locked = Arc::new(LockedDir::open(dir, settings.node.id, Fsync::Enabled).unwrap());
        let broker = LocalBroker {
            signals: Signals::new(),
            listener_registry: ListenerRegistry::default(),
        };
        ControllerNode::start_in(
            settings,
            locked,
            Some(broker),
            Network::default().connector,
            None,
        )
        .await
        .unwrap()
    }

    /// Requests `path` until the response has this status and body.
    async fn wait_for_http(node: &ControllerNode, path: &str, status: u16, body: &str) {
        klamm_testkit::eventually(path, async || {
            let mut stream = TcpStream::connect(node.http_address().unwrap())
                .await
                .unwrap();
            let request = format!("GET {path} HTTP/1.0\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            let has_status = response.starts_with(&format!("HTTP/1.0 {status}"));
            (has_status && response.contains(body))
                .then_some(())
                .ok_or(response)
        })
        .await;
    }

    #[tokio::test]
    #[expect(clippy::await_holding_lock, reason = "the lock stalls the log writer")]
    async fn health_checks_fail_while_the_disk_is_stalled() {
        let dir = tempfile::tempdir().unwrap();
        let more = "klamm.http.listener=127.0.0.1:0\ncontroller.quorum.fetch.timeout.ms=200";
        let node = start(dir.path(), more).await;
        wait_for_http(&node, "/healthz", 200, "ok").await;
        let stalled = node.shared.as_ref().unwrap().store.log();
        wait_for_http(&node, "/healthz", 503, "disk is stalled").await;
        wait_for_http(&node, "/readyz", 503, "disk is stalled").await;
        wait_for_http(&node, "/metrics", 200, "caught_up{voter=\"1\"} 0").await;
        drop(stalled);
        wait_for_http(&node, "/healthz", 200, "ok").await;
    }

    #[tokio::test]
    #[allow(clippy::await_holding_lock, reason = "the lock stalls the log writer")]
    async fn controller_responds_to_api_versions_while_a_metadata_log_commit_is_stalled() {
        let dir = tempfile::tempdir().unwrap();
        let node = start(dir.path(), "").await;
        let (short, long) = (Duration::from_millis(200), Duration::from_secs(60));
        let before = call::<ApiVersionsRequest>(&node, long).await.unwrap();
        assert!(!before.finalized_features.is_empty());

        // The next NoOpRecord cannot commit, and ordinary reads wait for it.
        let _stalled = node.shared.as_ref().unwrap().store.log();
        let deadline = Instant::now() + long;
        while call::<DescribeClusterRequest>(&node, short).await.is_some() {
            assert!(
                Instant::now() < deadline,
                "DescribeCluster should block while a commit is stalled"
            );
        }
        let after = call::<ApiVersionsRequest>(&node, long).await.unwrap();
        assert_eq!(after.finalized_features, before.finalized_features);
    }

    /// Registers broker 2, and unfences it with a heartbeat.
    async fn start_broker(node: &ControllerNode) {
        let features = supported_features(false).map(|(name, range)| Feature {
            name: name.into(),
            min_supported_version: range.min,
            max_supported_version: range.max,
            ..Feature::default()
        });
        let registration = BrokerRegistrationRequest {
            broker_id: 2,
            cluster_id: CLUSTER_ID.into(),
            features: features.collect(),
            log_dirs: vec![random_id()],
            ..BrokerRegistrationRequest::default()
        };
        let registered = send(node, &registration, TIMEOUT).await.unwrap();
        assert_eq!(registered.error_code, 0);
        let heartbeat = BrokerHeartbeatRequest {
            broker_id: 2,
            broker_epoch: registered.broker_epoch,
            current_metadata_offset: registered.broker_epoch,
            ..BrokerHeartbeatRequest::default()
        };
        assert!(!send(node, &heartbeat, TIMEOUT).await.unwrap().is_fenced);
    }

    #[tokio::test]
    async fn full_controller_request_queue_does_not_delay_raft_requests_or_broker_heartbeats() {
        let dir = tempfile::tempdir().unwrap();
        let node = start(dir.path(), "").await;
        // The handler blocks until `release` is dropped, and returns whether it saw the broker.
        let (release, released) = std::sync::mpsc::channel::<()>();
        let released = Arc::new(std::sync::Mutex::new(released));
        let (entered, mut has_entered) = mpsc::unbounded_channel();
        let handle = node.handle.clone();
        let blocked = tokio::spawn(async move {
            let decided = handle.decide("User:admin", move |input| {
                entered.send(()).unwrap();
                released.lock().unwrap().recv().unwrap_err();
                let has_broker = input.basis.image().cluster().broker(BrokerId(2)).is_some();
                Ok(Decision::answer(has_broker).into())
            });
            decided.await.unwrap().unwrap()
        });
        has_entered.recv().await.unwrap();
        let mut waiting = JoinSet::new();
        for _ in 0..2_000 {
            let handle = node.handle.clone();
            waiting.spawn(async move {
                let decided = handle.decide("User:admin", |_| Ok(Decision::answer(()).into()));
                decided.await.unwrap().unwrap();
            });
        }
        while node.handle.queued() < 1_000 {
            tokio::task::yield_now().await;
        }

        let mut admin = std::pin::pin!(call::<DeleteAclsRequest>(&node, 10 * TIMEOUT));
        let cluster_traffic = async {
            call::<FetchRequest>(&node, TIMEOUT).await.unwrap();
            call::<VoteRequest>(&node, TIMEOUT).await.unwrap();
            start_broker(&node).await;
        };
        tokio::select! {
            biased;
            _ = &mut admin => panic!("an admin request bypassed the controller's request queue"),
            () = cluster_traffic => {}
        }

        drop(release);
        assert!(
            blocked.await.unwrap(),
            "the blocked request must be retried after broker 2 has registered"
        );
        admin.await.unwrap();
        waiting.join_all().await;
    }

    #[tokio::test]
    async fn cancelled_controller_request_is_freed_without_running_its_handler() {
        let dir = tempfile::tempdir().unwrap();
        let node = start(dir.path(), "").await;
        let (release, released) = std::sync::mpsc::channel::<()>();
        let released = std::sync::Mutex::new(released);
        let (entered, mut has_entered) = mpsc::unbounded_channel();
        let mut blocked = std::pin::pin!(node.handle.decide("User:admin", move |_| {
            entered.send(()).unwrap();
            released.lock().unwrap().recv().unwrap_err();
            Ok(Decision::answer(()).into())
        }));
        tokio::select! {
            _ = &mut blocked => panic!("the request completed although its handler should block"),
            _ = has_entered.recv() => {}
        }

        let (decided, mut decisions) = mpsc::unbounded_channel();
        let abandoned = node.handle.decide("User:admin", move |_| {
            decided.send(()).unwrap();
            Ok(Decision::answer(()).into())
        });
        // The first poll queues the request.
        tokio::select! {
            biased;
            _ = abandoned => panic!("a request bypassed the controller's request queue"),
            () = std::future::ready(()) => {}
        }
        assert!(node.handle.queued() > 0);
        let freed = mpsc::error::TryRecvError::Disconnected;
        assert_eq!(decisions.try_recv(), Err(freed));

        drop(release);
        blocked.await.unwrap().unwrap();
        call::<DeleteAclsRequest>(&node, TIMEOUT).await.unwrap();
    }
}
