//! Creates and connects the components of a broker.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use klamm_net::{ConnectionOptions, Connector, TcpConnector};
use klamm_protocol::Uuid;
use klamm_protocol::messages::broker_registration::{
    BrokerRegistrationRequest, Feature, Listener as RegisteredListener,
};
use klamm_raft::Endpoint;
use tokio::sync::{mpsc, oneshot, watch};

use super::observer_thread::{MetadataSource, ObserverThread};
use crate::broker::combined::Combined;
use crate::broker::features::warn_about_unimplemented;
use crate::broker::feed::Feed;
use crate::broker::lifecycle::{LifecycleError, LifecycleManager, Signals};
use crate::broker::observer::{Inputs, Observer, Outputs};
use crate::broker::publisher::Publisher;
use crate::broker::replicas::{ControllerRequest, LogDir, Replicas, ReplicasConfig};
use crate::broker::status::Status;
use crate::broker::{
    ApiContext, AutoCreation, BrokerService, ClientFaults, Controllers, MetadataBarrier, Peers,
    Published, Transactions, controller_requests, start_groups,
};
use crate::node::dirs::{LockedDir, LockedDirs};
use crate::node::endpoint::Endpoint as HttpEndpoint;
use crate::node::setup::{
    apply_local_configs, bind, endpoints, open_store, raft_settings, secure, static_voters,
};
use crate::node::{StartError, Workers};
use crate::os::{Clock, Descriptors, joined, random_id};
use crate::quorum::shared::{ActiveController, LocalLog};
use crate::quorum::{Durability, LastErrors, Quorum, Transport};
use crate::rpc::{Authorizer, BoundListener, ListenerRegistry};
use crate::settings::{
    BrokerSettings, DynamicConfigError, DynamicConfigs, Listener, StoreValidator,
    supported_features,
};

/// The capacity of the queue of requests from the replicas to the controller.
const MAX_CONTROLLER_REQUESTS: usize = 100;
/// How long connecting to another node may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Handles to a running broker.
#[derive(Debug)]
pub(super) struct Components {
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) http_address: Option<SocketAddr>,
    pub(super) controllers: Controllers,
    pub(super) signals: Arc<Signals>,
    pub(super) replicas: Replicas,
    pub(super) published: watch::Receiver<Published>,
    pub(super) closing: watch::Sender<bool>,
    pub(super) lifecycle: LifecycleThread,
    /// Completes when the thread that follows the metadata log exits.
    pub(super) observer_exit: oneshot::Receiver<()>,
    pub(super) observer: Option<ObserverThread>,
    /// Receives the error if the configs that the broker has caught up with prevent its startup.
    pub(super) config_error: mpsc::Receiver<DynamicConfigError>,
    /// Holds the locks while the broker runs.
    _locked_dirs: Arc<LockedDirs>,
}

/// The thread of the lifecycle manager, which exits when the node shuts down.
#[derive(Debug)]
pub(super) struct LifecycleThread {
    pub(super) exited: oneshot::Receiver<Result<(), LifecycleError>>,
    pub(super) thread: Option<JoinHandle<()>>,
}

/// A broker's network access, which an embedded cluster replaces to inject faults.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) connector: Arc<dyn Connector>,
    /// While true, the broker neither handles requests nor writes responses.
    pub(crate) is_paused: Option<watch::Receiver<bool>>,
    pub(crate) client_faults: Option<Arc<ClientFaults>>,
    pub(crate) barrier: Option<Arc<dyn MetadataBarrier>>,
    pub(crate) has_startup_errors: bool,
}

impl Network {
    /// The default connector for outbound connections to other nodes.
    pub(crate) const TCP: TcpConnector = TcpConnector {
        timeout: CONNECT_TIMEOUT,
    };
}

impl Default for Network {
    fn default() -> Self {
        Self {
            connector: Arc::new(Self::TCP),
            is_paused: None,
            client_faults: None,
            barrier: None,
            has_startup_errors: false,
        }
    }
}

/// The resources that a node gives its broker.
pub(crate) struct BrokerContext {
    pub(crate) locked_dirs: LockedDirs,
    pub(crate) network: Network,
    pub(crate) workers: Workers,
    pub(crate) signals: Arc<Signals>,
    pub(crate) listener_registry: ListenerRegistry,
    /// The controller's metadata log in a combined node. Other brokers keep their own copy.
    pub(crate) shared: Option<LocalLog>,
}

/// Starts a broker on the current runtime.
pub(super) async fn start(
    settings: BrokerSettings,
    context: BrokerContext,
) -> Result<Components, StartError> {
    let security = settings.security.clone();
    let BrokerContext {
        locked_dirs,
        network,
        workers: _,
        signals,
        listener_registry,
        shared,
    } = context;
    let listeners = &settings.node.broker_listeners;
    let bound = bind(listeners, &security, settings.connections.listen_backlog).await?;
    let bound = bound.into_iter();
    let bound = bound.map(|bound| bound.with_pause_signal(network.is_paused.clone()));
    let bound: Vec<BoundListener> = bound.collect();
    let addresses = bound.iter().map(BoundListener::address).collect();
    let endpoints = endpoints(listeners, &bound);
    let (closing, is_closing) = watch::channel(false);
    // Start early, so that liveness checks pass during a long log recovery.
    let http_address = serve_http(&settings, &signals, &listener_registry, &is_closing).await?;
    let startup = Startup {
        clock: Clock::start(),
        to_controllers: secure(&network.connector, &security.to_controllers),
        to_brokers: secure(&network.connector, &security.to_brokers),
        last_errors: LastErrors::default(),
        settings,
        locked_dirs: Arc::new(locked_dirs),
    };
    let (controller_requests, queued) = mpsc::channel(MAX_CONTROLLER_REQUESTS);
    let replicas = startup.open_replicas(controller_requests).await?;
    let feed = Feed::default();
    let mut dynamic_configs = None;
    let MetadataSource {
        active,
        observer,
        observer_exit,
    } = match shared {
        None => {
            let settings = &startup.settings;
            let mut configs = DynamicConfigs::new(&settings.node, &security);
            let limits = settings.connections.limits.clone();
            tokio::spawn(
                listener_registry
                    .clone()
                    .follow(configs.watch_limits(limits)),
            );
            startup.observe(feed.clone(), dynamic_configs.insert(configs))?
        }
        Some(shared) => follow(shared, feed.clone())?,
    };
    let controllers = startup.controllers(active);
    tokio::spawn(controller_requests::send_all(queued, controllers.clone()));
    let published = watch::Sender::new(Published::default());
    let settings = &startup.settings;
    let lifecycle = LifecycleManager {
        channel: controllers.channel(),
        signals: Arc::clone(&signals),
        published: published.subscribe(),
        offline_dirs: replicas.offline_dirs(),
        registration: startup.registration(&endpoints, &replicas),
        supported: supported_features(settings.node.unstable_features).collect(),
        heartbeat_interval: settings.heartbeat_interval,
        session_timeout: settings.session_timeout,
        registration_timeout: settings.registration_timeout,
    };
    let known = published.subscribe();
    tokio::spawn(warn_about_unimplemented(published.subscribe()));
    signals.status.get_or_init(|| Status {
        id: settings.node.id,
        configs: settings.configs.clone(),
        published: published.subscribe(),
        offline_dirs: replicas.offline_dirs(),
    });
    let lifecycle = spawn_lifecycle(lifecycle, closing.clone())?;
    let groups = start_groups(settings, replicas.clone(), published.subscribe());
    let transactions = Transactions::start(
        settings.coordinators,
        replicas.clone(),
        published.subscribe(),
        groups.clone(),
        Peers::new(
            settings,
            Arc::clone(&startup.to_brokers),
            published.subscribe(),
        ),
    );
    let (config_error_sender, config_error) = mpsc::channel(1);
    let publisher = Publisher {
        feed,
        signals: Arc::clone(&signals),
        service: BrokerService(Arc::new(ApiContext {
            id: settings.node.id,
            cluster_id: startup.metadata_dir().meta.cluster_id.clone(),
            settings: settings.clone(),
            authorizer: settings.authorizer.clone().map(Authorizer::new),
            auto_creation: AutoCreation::new(settings.auto_creation.clone()),
            stores: StoreValidator::new(&security),
            tokens: security.tokens,
            published: published.subscribe(),
            replicas: replicas.clone(),
            groups,
            transactions,
            forwarding: controllers.channel(),
            client_faults: network.client_faults,
            barrier: network.barrier,
            has_startup_errors: network.has_startup_errors,
        })),
        published,
        dynamic_configs,
        config_error: config_error_sender,
        listeners: bound,
        listener_registry,
        closing: is_closing,
    };
    tokio::spawn(publisher.run());
    Ok(Components {
        addresses,
        http_address,
        controllers,
        signals,
        replicas,
        published: known,
        closing,
        lifecycle,
        observer_exit,
        observer: Some(observer),
        config_error,
        _locked_dirs: startup.locked_dirs,
    })
}

/// Starts the health and metrics endpoint, unless the node's controller serves it.
async fn serve_http(
    settings: &BrokerSettings,
    signals: &Arc<Signals>,
    listener_registry: &ListenerRegistry,
    closing: &watch::Receiver<bool>,
) -> Result<Option<SocketAddr>, StartError> {
    if settings.node.is_controller() {
        return Ok(None);
    }
    let bound = HttpEndpoint::bind(settings.http_listener.clone(), &settings.connections).await?;
    Ok(bound.map(|bound| {
        let address = bound.address();
        let endpoint = HttpEndpoint::new(None, listener_registry.clone(), Some(signals.clone()));
        tokio::spawn(endpoint.serve(bound, closing.clone()));
        address
    }))
}

/// Runs the lifecycle manager on its own thread, so that heartbeats continue while a slow disk
/// blocks the broker's runtime.
fn spawn_lifecycle(
    lifecycle: LifecycleManager,
    closing: watch::Sender<bool>,
) -> Result<LifecycleThread, StartError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(StartError::Thread)?;
    let (result_sender, exited) = oneshot::channel();
    let mut is_closing = closing.subscribe();
    let thread = std::thread::Builder::new().name("klamm-lifecycle".into());
    let thread = thread.spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                result = lifecycle.run() => {
                    if result.is_err() {
                        // Close the listeners even if the owner never checks for the failure.
                        let _ = closing.send(true);
                    }
                    // The node may already have been dropped.
                    let _ = result_sender.send(result);
                }
                _ = is_closing.wait_for(|closing| *closing) => {}
            }
        });
    });
    let thread = Some(thread.map_err(StartError::Thread)?);
    Ok(LifecycleThread { exited, thread })
}

/// Follows the metadata log of the node's own controller.
fn follow(shared: LocalLog, feed: Feed) -> Result<MetadataSource, StartError> {
    let active = shared.active.clone();
    MetadataSource::start(active, |stop| Combined::new(shared, feed).run(stop))
}

/// The settings and resources that a broker's components share during startup.
struct Startup {
    clock: Clock,
    to_controllers: Arc<dyn Connector>,
    to_brokers: Arc<dyn Connector>,
    last_errors: LastErrors,
    settings: BrokerSettings,
    locked_dirs: Arc<LockedDirs>,
}

impl Startup {
    /// The directory of the metadata log.
    fn metadata_dir(&self) -> &LockedDir {
        &self.locked_dirs.metadata
    }

    /// The directories that hold partitions.
    fn log_dirs(&self) -> impl Iterator<Item = &LockedDir> {
        let dirs = &self.settings.node.log_dirs;
        let locked_dirs = self.locked_dirs.usable();
        locked_dirs.filter(|locked| dirs.contains(&locked.path))
    }

    fn options(&self) -> ConnectionOptions {
        ConnectionOptions {
            client_id: Some(self.settings.node.id.to_string().as_str().into()),
            ..ConnectionOptions::default()
        }
    }

    async fn open_replicas(
        &self,
        controller_requests: mpsc::Sender<ControllerRequest>,
    ) -> Result<Replicas, StartError> {
        let dirs = self.log_dirs();
        let dirs = dirs.map(|locked| LogDir::open(&locked.path, locked.directory, locked.fsync));
        let opening = ReplicasConfig {
            broker: self.settings.node.id,
            settings: self.settings.replicas.clone(),
            inter_broker_listener: self.settings.inter_broker_listener.clone(),
            dirs: dirs.collect::<Result<_, _>>()?,
            locked_dirs: Some(self.locked_dirs.clone()),
            unusable: self.locked_dirs.unusable.clone(),
            clock: self.clock,
            controller_requests,
            connector: Arc::clone(&self.to_brokers),
            descriptors: Descriptors::of_process().clone(),
        };
        let opened = tokio::task::spawn_blocking(|| Replicas::open(opening));
        Ok(joined(opened).await?)
    }

    fn controllers(&self, active: watch::Receiver<Option<ActiveController>>) -> Controllers {
        Controllers::new(
            active,
            Arc::clone(&self.to_controllers),
            self.options(),
            self.settings.controller_timeout,
            self.last_errors.clone(),
        )
    }

    /// Starts the thread that follows the metadata quorum as a Raft observer, with its own copy of
    /// the metadata log.
    fn observe(
        &self,
        feed: Feed,
        dynamic_configs: &mut DynamicConfigs,
    ) -> Result<MetadataSource, StartError> {
        let settings = &self.settings;
        let (store, mut start) = open_store(self.metadata_dir(), settings.metadata_log.options)?;
        apply_local_configs(dynamic_configs, &store)?;
        let dir = self.metadata_dir();
        let raft = raft_settings(&settings.node, &dir.meta.cluster_id, dir.directory);
        start.static_voters = static_voters(&settings.node, &raft.listener);
        let (disk_events, disk) = mpsc::unbounded_channel();
        let (outcomes, responses) = mpsc::unbounded_channel();
        let timeout = raft.request_timeout;
        let now = self.clock.now();
        let store = Arc::new(store);
        let durability = Durability::Written;
        let quorum = Quorum::start(raft, start, store, durability, disk_events, now.into());
        let (active, is_active) = watch::channel(None);
        let observer = Observer::new(
            self.clock,
            settings.metadata_log.clone(),
            quorum.map_err(StartError::Thread)?,
            Transport::new(
                Arc::clone(&self.to_controllers),
                self.options(),
                timeout,
                outcomes,
                self.last_errors.clone(),
            ),
            Outputs { active, feed },
        )?;
        MetadataSource::start(is_active, |stop| {
            observer.run(Inputs {
                disk,
                outcomes: responses,
                stop,
            })
        })
    }

    fn registration(
        &self,
        endpoints: &[(String, Endpoint)],
        replicas: &Replicas,
    ) -> BrokerRegistrationRequest {
        let listener =
            |((name, endpoint), listener): (&(String, Endpoint), &Listener)| RegisteredListener {
                name: name.as_str().into(),
                host: endpoint.host.as_str().into(),
                port: endpoint.port,
                security_protocol: listener.security_protocol.id(),
                ..RegisteredListener::default()
            };
        let features =
            supported_features(self.settings.node.unstable_features).map(|(name, range)| Feature {
                name: name.into(),
                min_supported_version: range.min,
                max_supported_version: range.max,
                ..Feature::default()
            });
        let mut log_dirs: Vec<Uuid> = self.log_dirs().map(|locked| locked.directory).collect();
        log_dirs.sort_unstable();
        BrokerRegistrationRequest {
            broker_id: self.settings.node.id.0,
            cluster_id: self.metadata_dir().meta.cluster_id.as_str().into(),
            incarnation_id: random_id(),
            listeners: endpoints
                .iter()
                .zip(&self.settings.node.broker_listeners)
                .map(listener)
                .collect(),
            features: features.collect(),
            rack: self.settings.rack.as_deref().map(Into::into),
            log_dirs,
            previous_broker_epoch: replicas.previous_epoch().map_or(-1, |epoch| epoch.0),
            ..BrokerRegistrationRequest::default()
        }
    }
}
