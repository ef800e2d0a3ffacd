//! A cluster in one process, for development and tests.

mod builder;
mod controllers;
mod coordinators;
mod data_dir;
mod elections;
mod error;
mod failover;
mod faults;
mod hosts;
mod links;
mod metadata;
mod ports;
mod records;
mod security;
mod topics;
mod warnings;

use std::collections::BTreeMap;
use std::future::{Future, pending, poll_fn};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use klamm_config::Properties;
use klamm_log::Fsync;
use klamm_protocol::BrokerId;
use tokio::net::TcpSocket;
use tokio::sync::watch;

use crate::broker::ClientFaults;
use crate::node::{BrokerNode, Network, Workers};
use crate::settings::BrokerSettings;
use controllers::Controller;
use data_dir::DataDir;
use hosts::Hosts;
use links::Links;
use metadata::ConnectedBrokers;
use security::Credentials;
use warnings::Warnings;

pub use builder::EmbeddedClusterBuilder;
pub use coordinators::CoordinatorLocation;
pub use elections::ElectionError;
pub use error::EmbeddedError;
pub use metadata::MetadataView;
pub use records::{CommittedRecord, ReadTopicError, TopicReader};
pub use topics::{CreateTopicError, TopicDefinition};

/// The node ID of the first controller. Further controllers get consecutive IDs. Broker IDs start
/// at 1.
const CONTROLLER: BrokerId = BrokerId(100);

/// The timeout of the cluster's own requests to the controller.
const REQUEST_TIMEOUT_MS: u16 = 60_000;

/// Controllers and brokers that run in this process, on 127.0.0.1 by default.
///
/// ```
/// use klamm_client::{Admin, Bootstrap, ClientConfig, NewTopic, ServerAddress};
/// use klamm_protocol::BrokerId;
/// use klamm_server::EmbeddedCluster;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(async {
/// let mut cluster = EmbeddedCluster::builder().brokers(3).start().await?;
/// let servers = ServerAddress::parse_list(&cluster.bootstrap_servers())?;
/// let admin = Admin::connect(ClientConfig::new(Bootstrap::Brokers(servers))).await?;
/// let topics = [NewTopic::new("orders", 6, 3)];
/// for (name, created) in admin.create_topics(&topics, Default::default()).await? {
///     created.unwrap_or_else(|error| panic!("{name}: {error}"));
/// }
/// cluster.kill_broker(BrokerId(1)).await?;
/// // Broker 1's partitions fail over to the other brokers.
/// cluster.start_broker(BrokerId(1)).await?;
/// cluster.stop().await?;
/// # Ok(())
/// # })
/// # }
/// ```
///
/// Brokers can be paused, their disks stalled, and the network between nodes partitioned:
///
/// ```
/// use klamm_protocol::BrokerId;
/// use klamm_server::EmbeddedCluster;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(async {
/// let mut cluster = EmbeddedCluster::builder()
///     // Followers that lack records leave the ISR after this.
///     .property("replica.lag.time.max.ms", "2000")
///     .start()
///     .await?;
/// let (one, two) = (BrokerId(1), BrokerId(2));
/// // Neither replicates from the other now, and clients reach both.
/// cluster.part(one, two)?;
/// // Broker 2 stops receiving metadata, and the controller eventually fences it.
/// cluster.part(two, EmbeddedCluster::CONTROLLER)?;
/// cluster.heal_all();
/// // Requests to broker 3 hang.
/// cluster.pause_broker(BrokerId(3))?;
/// cluster.resume_broker(BrokerId(3))?;
/// // Broker 1 sends heartbeats, but appends nothing.
/// cluster.stall_disk(one)?;
/// cluster.resume_disk(one)?;
/// cluster.stop().await?;
/// # Ok(())
/// # })
/// # }
/// ```
///
/// During a network partition, connections between the two nodes transfer nothing and new ones time
/// out; buffered bytes arrive when it heals. A paused broker is partitioned from all nodes and does
/// not respond to clients. Unlike in a process stopped with SIGSTOP, its threads and timers keep
/// running. [`inject_client_fault`](Self::inject_client_fault) disturbs only a broker's clients.
///
/// By default, a killed leader is replaced within milliseconds. To see the outage that clients get
/// from Apache Kafka, use [`EmbeddedClusterBuilder::kafka_failover`].
///
/// The nodes are complete: they use the Kafka protocol over TCP and Kafka's file formats, in a
/// temporary directory by default. Dropping the cluster stops it like a crash.
///
/// Starting a cluster [raises](crate::raise_limit) the process's open file limit, so that many
/// tests can run in parallel.
#[derive(Debug)]
pub struct EmbeddedCluster {
    /// Properties appended to every node's configuration.
    properties: String,
    warnings: Warnings,
    has_kafka_failover: bool,
    has_startup_errors: bool,
    /// The seed of replica placement.
    seed: u64,
    fsync: Fsync,
    /// The generated TLS and SASL credentials; `None` unless the cluster is secured.
    credentials: Option<Credentials>,
    controllers: BTreeMap<BrokerId, Controller>,
    brokers: BTreeMap<BrokerId, Broker>,
    hosts: Hosts,
    links: Links,
    metadata: MetadataView,
    /// The cluster's data directory. This field is declared last so that it is dropped last: a
    /// temporary directory must be deleted only after the nodes have stopped.
    data_dir: DataDir,
}

#[derive(Debug)]
struct Broker {
    /// The broker's listener port. If 0, a free port is chosen at the first start and kept across
    /// restarts.
    port: u16,
    /// Holds the port while the broker is stopped.
    reservation: Option<TcpSocket>,
    rack: Option<String>,
    is_paused: watch::Sender<bool>,
    client_faults: Arc<ClientFaults>,
    node: Option<BrokerNode>,
}

impl EmbeddedCluster {
    /// The node ID of the first controller. Further controllers get consecutive IDs. Broker IDs
    /// start at 1.
    pub const CONTROLLER: BrokerId = CONTROLLER;

    /// Returns a builder. The default is three brokers on free ports, in a temporary directory.
    pub fn builder() -> EmbeddedClusterBuilder {
        EmbeddedClusterBuilder::default()
    }

    /// The addresses of the running brokers, in the format of `bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> String {
        let running = self.brokers.values().filter_map(Broker::address);
        let running: Vec<String> = running
            .map(|address| self.hosts.advertised_address(address.port()).to_string())
            .collect();
        running.join(",")
    }

    /// The path of a client properties file with the bootstrap servers and credentials, if the
    /// cluster is [secured](EmbeddedClusterBuilder::secure).
    pub fn client_config(&self) -> Option<PathBuf> {
        self.credentials.as_ref().map(Credentials::client_file)
    }

    /// Every broker of the cluster, with its address if it runs.
    pub fn brokers(&self) -> impl Iterator<Item = (BrokerId, Option<SocketAddr>)> {
        let brokers = self.brokers.iter();
        brokers.map(|(id, broker)| (*id, broker.address()))
    }

    /// The parent of the nodes' directories: `controller`, `controller-101`, `broker-1` and so on.
    pub fn dir(&self) -> &Path {
        self.data_dir.path()
    }

    /// Whether the directory is deleted with the cluster.
    pub fn is_temporary(&self) -> bool {
        self.data_dir.is_temporary()
    }

    /// Restarts a stopped broker on its previous port and waits until it serves requests.
    pub async fn start_broker(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        self.wait_for_session_expiry(id).await?;
        self.spawn_broker(id).await?;
        self.ready(id).await
    }

    /// Stops a broker with a controlled shutdown, which first moves leadership of its partitions to
    /// other brokers.
    pub async fn stop_broker(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        self.set_paused(id, false)?;
        let stopped = self.take_broker(id)?.stop().await;
        self.reserve_broker_port(id);
        stopped.map_err(|source| EmbeddedError::Broker { id, source })
    }

    /// Stops a broker as a crash would: without a controlled shutdown, and without flushing its
    /// logs. A paused broker never handles the requests that arrived during the pause.
    pub async fn kill_broker(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        self.take_broker(id)?.kill().await;
        self.reserve_broker_port(id);
        self.mark_paused(id, false);
        Ok(())
    }

    /// Waits until a node exits on its own and returns the cause.
    pub async fn failed(&mut self) -> EmbeddedError {
        let mut nodes: Vec<Pin<Box<dyn Future<Output = EmbeddedError> + '_>>> = Vec::new();
        for (&id, controller) in &mut self.controllers {
            if let Some(node) = &mut controller.node {
                nodes.push(Box::pin(async move {
                    match node.failed().await {
                        Ok(()) => EmbeddedError::Ended(id),
                        Err(fatal) => EmbeddedError::Controller(fatal),
                    }
                }));
            }
        }
        for (&id, broker) in &mut self.brokers {
            if let Some(node) = &mut broker.node {
                nodes.push(Box::pin(async move {
                    match node.failed().await {
                        Ok(()) => EmbeddedError::Ended(id),
                        Err(source) => EmbeddedError::Broker { id, source },
                    }
                }));
            }
        }
        if nodes.is_empty() {
            return pending().await;
        }
        poll_fn(|context| {
            let polled = nodes.iter_mut().map(|node| node.as_mut().poll(context));
            let exited = polled.into_iter().find(Poll::is_ready);
            exited.unwrap_or(Poll::Pending)
        })
        .await
    }

    /// Stops the brokers and then the controllers. Deletes the data directory if it is temporary.
    pub async fn stop(mut self) -> Result<(), EmbeddedError> {
        // Controlled shutdown needs a working network.
        self.links.heal_all();
        let running = self
            .brokers
            .iter()
            .filter(|(_, broker)| broker.node.is_some());
        for id in running.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.set_paused(id, false)?;
        }
        // Without network partitions, all brokers reach the same controllers.
        let has_quorum = self.reaches_quorum(BrokerId(1));
        // A controlled shutdown would also wait for the session of a killed broker to expire.
        let image = self.metadata.latest();
        let mut unfenced = image.cluster().brokers().filter(|broker| !broker.fenced);
        let is_controlled = has_quorum && unfenced.all(|broker| self.is_running_broker(broker.id));
        let mut brokers = tokio::task::JoinSet::new();
        for (id, broker) in &mut self.brokers {
            if let Some(mut node) = broker.node.take() {
                let id = *id;
                if !is_controlled {
                    node.skip_controlled_shutdown();
                }
                brokers.spawn(async move { (id, node.stop().await) });
            }
        }
        let mut outcome = Ok(());
        while let Some(stopped) = brokers.join_next().await {
            match stopped {
                Ok((_, Ok(()))) => {}
                Ok((id, Err(source))) => outcome = Err(EmbeddedError::Broker { id, source }),
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            }
        }
        let running = self.controllers().filter(|(_, address)| address.is_some());
        for id in running.map(|(id, _)| id).collect::<Vec<_>>() {
            self.stop_controller_node(id).await?;
        }
        outcome
    }

    fn is_running_broker(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|it| it.node.is_some())
    }

    /// Takes ownership of a running broker's `BrokerNode`, so that the caller can stop it.
    fn take_broker(&mut self, id: BrokerId) -> Result<BrokerNode, EmbeddedError> {
        let broker = self.brokers.get_mut(&id);
        let broker = broker.ok_or(EmbeddedError::Unknown(id))?;
        broker.node.take().ok_or(EmbeddedError::RunsNot(id))
    }

    /// If another process has taken the port, the broker's next start reports it.
    fn reserve_broker_port(&mut self, id: BrokerId) {
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.reservation = ports::reserve_while_stopped(self.hosts.bind_address(broker.port));
        }
    }

    /// Replaces port 0 with a free port, so that the broker's listeners are the same at each start.
    fn choose_broker_port(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        let Some(broker) = self.brokers.get_mut(&id).filter(|it| it.port == 0) else {
            return Ok(());
        };
        let address = self.hosts.bind_address(0);
        let failed = |source| EmbeddedError::Listen {
            id,
            address: klamm_net::ServerAddress::new(address.ip().to_string(), 0),
            source,
        };
        let socket = ports::reserve(address).map_err(failed)?;
        broker.port = socket.local_addr().map_err(failed)?.port();
        broker.reservation = Some(socket);
        Ok(())
    }

    /// Starts a broker without waiting until it is ready.
    async fn spawn_broker(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        self.choose_broker_port(id)?;
        let properties = self.broker_properties(id)?;
        let workers = Workers::OneOf(self.brokers.len());
        let broker = self.brokers.get_mut(&id);
        let broker = broker.ok_or(EmbeddedError::Unknown(id))?;
        if broker.node.is_some() {
            return Err(EmbeddedError::Runs(id));
        }
        let (settings, warnings) = BrokerSettings::read_secured(&properties)
            .map_err(|source| EmbeddedError::Config { id, source })?;
        self.warnings.of_brokers.get_or_insert(warnings);
        broker.client_faults.on_start();
        self.links.exempt_nodes(id, &broker.client_faults);
        let network = Network {
            connector: self.links.connector(id, Network::TCP),
            is_paused: Some(broker.is_paused.subscribe()),
            client_faults: Some(Arc::clone(&broker.client_faults)),
            barrier: Some(Arc::new(ConnectedBrokers {
                metadata: self.metadata.clone(),
                links: self.links.clone(),
            })),
            has_startup_errors: self.has_startup_errors,
        };
        let _reservation = ports::take_for_start(&mut broker.reservation);
        let started = BrokerNode::start_on(settings, network, workers, self.fsync).await;
        let node = started.map_err(|error| EmbeddedError::start(id, error))?;
        self.links.register(id, broker.port);
        self.metadata.follow(id, &node);
        broker.node = Some(node);
        Ok(())
    }

    async fn ready(&mut self, id: BrokerId) -> Result<(), EmbeddedError> {
        let ready = self.node(id)?.ready().await;
        ready.map_err(|source| EmbeddedError::Broker { id, source })
    }

    /// Waits until a broker's metadata shows the given brokers as active.
    async fn wait_for_brokers(
        &mut self,
        id: BrokerId,
        brokers: &[BrokerId],
    ) -> Result<(), EmbeddedError> {
        let seen = self.node(id)?.wait_for_brokers(brokers).await;
        seen.map_err(|source| EmbeddedError::Broker { id, source })
    }

    fn node(&mut self, id: BrokerId) -> Result<&mut BrokerNode, EmbeddedError> {
        let broker = self.brokers.get_mut(&id);
        let node = broker.and_then(|broker| broker.node.as_mut());
        node.ok_or(EmbeddedError::RunsNot(id))
    }

    fn broker_properties(&self, id: BrokerId) -> Result<Properties, EmbeddedError> {
        let Broker { port, rack, .. } = self.brokers.get(&id).ok_or(EmbeddedError::Unknown(id))?;
        let protocol = self
            .credentials
            .as_ref()
            .map_or("PLAINTEXT", |_| "SASL_SSL");
        let own = format!(
            "process.roles=broker\n\
             listeners={protocol}://{}\n\
             advertised.listeners={protocol}://{}\n",
            self.hosts.bind_address(*port),
            self.hosts.advertised_address(*port),
        );
        let mut properties = self.properties(id, &own)?;
        if let Some(rack) = rack {
            properties.set(builder::RACK, rack);
        }
        Ok(properties)
    }

    fn properties(&self, id: BrokerId, own: &str) -> Result<Properties, EmbeddedError> {
        let (name, quorum) = (dir_name(id), self.quorum_property());
        let dir = self.dir().join(&name);
        // A comma would be parsed as a directory separator in `log.dirs`.
        let text = dir.to_str().filter(|dir| !dir.contains(','));
        let text = text.ok_or_else(|| EmbeddedError::DirName(dir.clone()))?;
        let dir = builder::escaped(text);
        let security = self
            .credentials
            .as_ref()
            .map(|it| it.node_properties(id < CONTROLLER))
            .unwrap_or_default();
        let text = format!(
            "node.id={id}\n\
             log.dirs={dir}\n\
             controller.listener.names=CONTROLLER\n\
             {quorum}\n\
             {own}{security}{}",
            self.properties
        );
        let mut properties = Properties::parse(&name, &text).map_err(EmbeddedError::Properties)?;
        if self.credentials.is_some() {
            security::add_super_user(&mut properties);
        }
        // The nodes share their properties, but only one can bind this address.
        Ok(properties.filtered(|it| id == CONTROLLER || it.key != "klamm.http.listener"))
    }
}

impl Broker {
    fn new(port: u16, rack: Option<String>) -> Self {
        Self {
            port,
            reservation: None,
            rack,
            client_faults: Arc::default(),
            is_paused: watch::Sender::new(false),
            node: None,
        }
    }

    fn address(&self) -> Option<SocketAddr> {
        self.node.as_ref()?.addresses().first().copied()
    }
}

/// The name of a node's directory.
fn dir_name(id: BrokerId) -> String {
    match id {
        CONTROLLER => "controller".to_owned(),
        id if id > CONTROLLER => format!("controller-{id}"),
        id => format!("broker-{id}"),
    }
}
