//! How a broker is put together.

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

use super::observer_thread::{Following, ObserverThread};
use crate::broker::combined::Combined;
use crate::broker::feed::Feed;
use crate::broker::lifecycle::{Keeper, LifecycleError, Signals};
use crate::broker::observer::{Inputs, Observer, Outputs};
use crate::broker::publisher::Publisher;
use crate::broker::replicas::{LogDir, Opening, Question, Replicas};
use crate::broker::{BrokerService, Controllers, Published, Serving, questions};
use crate::node::setup::{
    Home, Homes, PLAINTEXT, bind, endpoints, open_store, raft_settings, static_voters,
};
use crate::node::{StartError, Workers};
use crate::os::{Clock, Descriptors, joined, random_id};
use crate::quorum::shared::{ActiveController, Shared};
use crate::quorum::{Durability, LastErrors, Quorum, Transport};
use crate::rpc::{Bound, Tallies};
use crate::settings::{BrokerSettings, broker_features};

/// How many questions of the replicas wait for the controller at a time.
const MAX_QUESTIONS: usize = 100;
/// How long connecting to another node may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// What is left to hold of a broker that runs.
#[derive(Debug)]
pub(super) struct Parts {
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) signals: Arc<Signals>,
    pub(super) replicas: Replicas,
    pub(super) published: watch::Receiver<Published>,
    pub(super) closing: watch::Sender<bool>,
    pub(super) keeper: KeeperThread,
    /// That the observer has ended.
    pub(super) observed: oneshot::Receiver<()>,
    pub(super) observer: Option<ObserverThread>,
    _homes: Arc<Homes>,
}

/// The thread of the keeper, which ends when the node closes.
#[derive(Debug)]
pub(super) struct KeeperThread {
    /// How the keeper ended.
    pub(super) ended: oneshot::Receiver<Result<(), LifecycleError>>,
    pub(super) thread: Option<JoinHandle<()>>,
}

/// How a broker reaches other nodes, and whether it hears those who reach it.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) connector: Arc<dyn Connector>,
    /// While it is paused it neither reads requests nor writes answers.
    pub(crate) is_paused: Option<watch::Receiver<bool>>,
}

impl Network {
    /// TCP, as brokers use it.
    pub(crate) const TCP: TcpConnector = TcpConnector {
        timeout: CONNECT_TIMEOUT,
    };
}

impl Default for Network {
    fn default() -> Self {
        Self {
            connector: Arc::new(Self::TCP),
            is_paused: None,
        }
    }
}

/// What a broker has of its node.
pub(crate) struct Surroundings {
    pub(crate) homes: Homes,
    pub(crate) network: Network,
    pub(crate) workers: Workers,
    pub(crate) signals: Arc<Signals>,
    /// Where its connections are counted.
    pub(crate) tallies: Tallies,
    /// The metadata log of the controller that the node is as well; a broker that is alone has a copy of
    /// its own.
    pub(crate) shared: Option<Shared>,
}

/// Starts a broker within the runtime that is to run it.
pub(super) async fn start(
    settings: BrokerSettings,
    surroundings: Surroundings,
) -> Result<Parts, StartError> {
    let Surroundings {
        homes,
        network,
        workers: _,
        signals,
        tallies,
        shared,
    } = surroundings;
    let listeners = &settings.node.broker_listeners;
    let bound = bind(listeners, settings.connections.listen_backlog).await?;
    let bound = bound.into_iter();
    let bound = bound.map(|bound| bound.pausing(network.is_paused.clone()));
    let bound: Vec<Bound> = bound.collect();
    let addresses = bound.iter().map(Bound::address).collect();
    let endpoints = endpoints(listeners, &bound);
    let starting = Starting {
        clock: Clock::start(),
        connector: network.connector,
        last_errors: LastErrors::default(),
        settings,
        homes: Arc::new(homes),
    };
    let (questions, asked) = mpsc::channel(MAX_QUESTIONS);
    let replicas = starting.open_replicas(questions).await?;
    let feed = Feed::default();
    let Following {
        active,
        observer,
        observed,
    } = match shared {
        None => starting.observe(feed.clone())?,
        Some(shared) => follow(shared, feed.clone())?,
    };
    let controllers = starting.controllers(active);
    tokio::spawn(questions::ask(asked, controllers.clone()));
    let published = watch::Sender::new(Published::default());
    let settings = &starting.settings;
    let keeper = Keeper {
        channel: controllers.channel(),
        signals: Arc::clone(&signals),
        published: published.subscribe(),
        offline_dirs: replicas.offline_dirs(),
        registration: starting.registration(&endpoints, &replicas),
        supported: broker_features(),
        heartbeat_interval: settings.heartbeat_interval,
        session_timeout: settings.session_timeout,
        registration_timeout: settings.registration_timeout,
    };
    let known = published.subscribe();
    let (closing, is_closing) = watch::channel(false);
    let keeper = keep(keeper, closing.clone())?;
    let publisher = Publisher {
        feed,
        signals: Arc::clone(&signals),
        service: BrokerService(Arc::new(Serving {
            id: settings.node.id,
            cluster_id: starting.home().meta.cluster_id.clone(),
            settings: settings.clone(),
            published: published.subscribe(),
            replicas: replicas.clone(),
            forwarding: controllers.channel(),
        })),
        published,
        listeners: bound,
        tallies,
        closing: is_closing,
    };
    tokio::spawn(publisher.run());
    Ok(Parts {
        addresses,
        signals,
        replicas,
        published: known,
        closing,
        keeper,
        observed,
        observer: Some(observer),
        _homes: starting.homes,
    })
}

/// Runs the keeper on a thread of its own: tasks of the node's runtime wait for the disk now and then,
/// and a broker whose disk is slow is alive all the same.
fn keep(keeper: Keeper, closing: watch::Sender<bool>) -> Result<KeeperThread, StartError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(StartError::Thread)?;
    let (told, ended) = oneshot::channel();
    let mut is_closing = closing.subscribe();
    let thread = std::thread::Builder::new().name("klamm-keeper".into());
    let thread = thread.spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                kept = keeper.run() => {
                    if kept.is_err() {
                        // It serves nobody any more, whoever looks after it.
                        let _ = closing.send(true);
                    }
                    // Nobody may want to know any more.
                    let _ = told.send(kept);
                }
                _ = is_closing.wait_for(|closing| *closing) => {}
            }
        });
    });
    let thread = Some(thread.map_err(StartError::Thread)?);
    Ok(KeeperThread { ended, thread })
}

/// Follows the metadata log of the node's own controller.
fn follow(shared: Shared, feed: Feed) -> Result<Following, StartError> {
    let active = shared.active.clone();
    Following::start(active, |stop| Combined::new(shared, feed).run(stop))
}

/// What the parts of a broker are made of.
struct Starting {
    clock: Clock,
    connector: Arc<dyn Connector>,
    last_errors: LastErrors,
    settings: BrokerSettings,
    homes: Arc<Homes>,
}

impl Starting {
    /// The directory of the metadata log.
    fn home(&self) -> &Home {
        &self.homes.metadata
    }

    /// The directories that logs of partitions are in.
    fn log_homes(&self) -> impl Iterator<Item = &Home> {
        let dirs = &self.settings.node.log_dirs;
        let homes = self.homes.usable();
        homes.filter(|home| dirs.contains(&home.path))
    }

    fn options(&self) -> ConnectionOptions {
        ConnectionOptions {
            client_id: Some(self.settings.node.id.to_string().as_str().into()),
            ..ConnectionOptions::default()
        }
    }

    async fn open_replicas(
        &self,
        questions: mpsc::Sender<Question>,
    ) -> Result<Replicas, StartError> {
        let dirs = self.log_homes();
        let dirs = dirs.map(|home| LogDir::open(&home.path, home.directory));
        let opening = Opening {
            broker: self.settings.node.id,
            settings: self.settings.replicas.clone(),
            inter_broker_listener: self.settings.inter_broker_listener.clone(),
            dirs: dirs.collect::<Result<_, _>>()?,
            homes: Some(self.homes.clone()),
            unusable: self.homes.unusable.clone(),
            clock: self.clock,
            questions,
            connector: Arc::clone(&self.connector),
            descriptors: Descriptors::of_process().clone(),
        };
        let opened = tokio::task::spawn_blocking(|| Replicas::open(opening));
        Ok(joined(opened).await?)
    }

    fn controllers(&self, active: watch::Receiver<Option<ActiveController>>) -> Controllers {
        Controllers::new(
            active,
            Arc::clone(&self.connector),
            self.options(),
            self.settings.controller_timeout,
            self.last_errors.clone(),
        )
    }

    /// Follows the metadata quorum, with a copy of its log.
    fn observe(&self, feed: Feed) -> Result<Following, StartError> {
        let settings = &self.settings;
        let (store, mut start) = open_store(self.home(), settings.metadata_log.options)?;
        let raft = raft_settings(&settings.node, self.home());
        start.static_voters = static_voters(&settings.node, &raft.listener);
        let (disk_events, disk) = mpsc::unbounded_channel();
        let (outcomes, answers) = mpsc::unbounded_channel();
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
                Arc::clone(&self.connector),
                self.options(),
                timeout,
                outcomes,
                self.last_errors.clone(),
            ),
            Outputs { active, feed },
        )?;
        Following::start(is_active, |stop| {
            observer.run(Inputs {
                disk,
                outcomes: answers,
                stop,
            })
        })
    }

    fn registration(
        &self,
        endpoints: &[(String, Endpoint)],
        replicas: &Replicas,
    ) -> BrokerRegistrationRequest {
        let listener = |(name, endpoint): &(String, Endpoint)| RegisteredListener {
            name: name.as_str().into(),
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
            security_protocol: PLAINTEXT,
            ..RegisteredListener::default()
        };
        let features = broker_features();
        let features = features.into_iter().map(|(name, range)| Feature {
            name: name.into(),
            min_supported_version: range.min,
            max_supported_version: range.max,
            ..Feature::default()
        });
        let mut log_dirs: Vec<Uuid> = self.log_homes().map(|home| home.directory).collect();
        log_dirs.sort_unstable();
        BrokerRegistrationRequest {
            broker_id: self.settings.node.id.0,
            cluster_id: self.home().meta.cluster_id.as_str().into(),
            incarnation_id: random_id(),
            listeners: endpoints.iter().map(listener).collect(),
            features: features.collect(),
            rack: self.settings.rack.as_deref().map(Into::into),
            log_dirs,
            previous_broker_epoch: replicas.previous_epoch().map_or(-1, |epoch| epoch.0),
            ..BrokerRegistrationRequest::default()
        }
    }
}
