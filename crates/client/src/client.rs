use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use klamm_net::{Connector, ServerAddress};
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::{ApiKey, BrokerId};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::call::CallPolicy;
use crate::metadata::{Cluster, NAMES_CONTROLLER, address};
use crate::pool::{Peer, Pool};
use crate::retry::Deadline;
use crate::{Bootstrap, ClientConfig, ClientError};

/// The maximum number of passes over the bootstrap list, so that a mistyped address fails quickly
/// instead of at the timeout.
const BOOTSTRAP_PASSES: u32 = 3;

/// The delay before the next server is tried in parallel, so that a hung server cannot consume the
/// whole timeout.
const HEAD_START: Duration = Duration::from_secs(1);

/// Which server a request goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// Any server, preferring the least busy.
    Any,
    /// Any server. Unlike `Any`, this route does not fetch the cluster's node list first. It is for
    /// requests, such as Metadata, whose own response lists the nodes.
    Discovery,
    /// Like `Discovery`, but this broker is used only if all other known brokers fail.
    Avoiding(BrokerId),
    /// The active controller. KRaft brokers forward such requests, so any broker is used until one
    /// returns NOT_CONTROLLER. After that, the controller in the metadata is used.
    Controller,
    /// The node with this id.
    Node(BrokerId),
    /// The first bootstrap server, whether or not the cluster lists it.
    Bootstrap,
}

/// A connection pool and cached cluster metadata. Clones share both.
#[derive(Clone)]
pub(crate) struct Client {
    shared: Arc<Shared>,
    config: Arc<ClientConfig>,
    /// The server that receives every request, whatever its route.
    pinned: Option<ServerAddress>,
    /// Set on first use, so that it also applies to the clones that exist by then.
    policy: Arc<OnceLock<Box<dyn CallPolicy>>>,
}

struct Shared {
    pool: Pool,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    cluster: Option<Arc<Cluster>>,
    /// Whether the cached node list in `cluster` must be refreshed before it is used to route a
    /// request.
    stale: bool,
    /// Whether a broker has returned NOT_CONTROLLER instead of forwarding a request to the
    /// controller. ZooKeeper-mode brokers do this.
    brokers_refuse: bool,
}

impl Client {
    /// Connects to the first working bootstrap server, in random order. Controllers are discovered
    /// immediately; brokers are discovered later, by the first call that needs them.
    pub(crate) async fn connect(
        config: ClientConfig,
        connector: Arc<dyn Connector>,
    ) -> Result<Self, ClientError> {
        let deadline = Deadline::after(config.default_api_timeout);
        let pool = Pool::new(&config, connector);
        let known = Mutex::default();
        let client = Self {
            shared: Arc::new(Shared { pool, known }),
            config: Arc::new(config),
            pinned: None,
            policy: Arc::default(),
        };
        let mut servers = client.config().bootstrap.servers().to_vec();
        let mut failures = HashMap::new();
        for _ in 0..BOOTSTRAP_PASSES {
            fastrand::shuffle(&mut servers);
            let connected = match client.config().bootstrap {
                Bootstrap::Brokers(_) => {
                    client
                        .first(&servers, deadline, Self::connect_to_broker)
                        .await
                }
                Bootstrap::Controllers(_) => client
                    .first(&servers, deadline, Self::learn_from)
                    .await
                    .map(drop),
            };
            match connected {
                Ok(()) => return Ok(client),
                Err(failed) => failures.extend(failed),
            }
            if deadline.is_over() || !ClientError::are_retriable(failures.values()) {
                break;
            }
        }
        let listed = client.config().bootstrap.servers().iter();
        let failures = listed
            .filter_map(|server| failures.remove(server))
            .collect();
        Err(ClientError::NoServer { failures })
    }

    pub(crate) fn config(&self) -> &ClientConfig {
        &self.config
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.shared.pool
    }

    pub(crate) fn policy(&self) -> Option<&dyn CallPolicy> {
        self.policy.get().map(|policy| &**policy)
    }

    fn prefers(&self, server: &ServerAddress) -> bool {
        self.policy().is_some_and(|policy| policy.prefers(server))
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned.is_some()
    }

    /// Forces a metadata refresh before the next request to a specific node.
    pub(crate) fn invalidate_cluster(&self) {
        self.known().stale = true;
    }

    /// Records that `server` returned NOT_CONTROLLER. Returns true if the retry will go to a
    /// different server and therefore needs no backoff.
    pub(crate) fn not_controller(&self, server: &ServerAddress) -> bool {
        let forwarded = self.brokers_forward();
        let mut known = self.known();
        known.brokers_refuse = true;
        let named = known.cluster.as_ref().and_then(|known| known.controller());
        let is_elsewhere = forwarded && named.is_some_and(|named| named != server);
        known.stale |= !is_elsewhere;
        is_elsewhere
    }

    /// Whether brokers are assumed to forward controller requests.
    fn brokers_forward(&self) -> bool {
        matches!(self.config().bootstrap, Bootstrap::Brokers(_)) && !self.known().brokers_refuse
    }

    /// Returns a connection to the server that `route` selects. `failed` lists the servers on which
    /// earlier attempts failed, which are avoided if there is a choice. If connecting fails, the
    /// server is added to `failed`.
    pub(crate) async fn peer(
        &self,
        route: Route,
        failed: &mut Vec<ServerAddress>,
        deadline: &Deadline,
    ) -> Result<Arc<Peer>, ClientError> {
        if let Some(server) = &self.pinned {
            return self.shared.pool.peer(server, deadline).await;
        }
        if matches!(route, Route::Any | Route::Controller) && self.known().cluster.is_none() {
            // Discover other nodes to fail over to.
            self.cluster(deadline).await?;
        }
        let server = match route {
            Route::Any | Route::Discovery => first_untried(self.candidates(), failed),
            Route::Avoiding(node) => first_untried(self.candidates_avoiding(node), failed),
            Route::Controller if self.brokers_forward() => first_untried(self.forwarders(), failed),
            Route::Controller => {
                let cluster = self.cluster(deadline).await?;
                let server = cluster.server.clone();
                cluster
                    .controller()
                    .cloned()
                    .ok_or(ClientError::NoController { server })
            }
            Route::Node(node) => {
                let cluster = self.cluster(deadline).await?;
                let server = cluster.server.clone();
                let address = cluster.nodes.get(&node).cloned();
                address.ok_or(ClientError::UnknownNode { node, server })
            }
            Route::Bootstrap => {
                let server = self.config().bootstrap.servers().first().cloned();
                let failures = Vec::new();
                server.ok_or(ClientError::NoServer { failures })
            }
        };
        let server = server.inspect_err(|_| self.invalidate_cluster())?;
        self.connect_to(server, failed, deadline).await
    }

    /// Like [`Self::peer`], but if that server does not advertise `api` and the route leaves a choice,
    /// selects one that is known to. Brokers differ during an upgrade, and during a
    /// migration from ZooKeeper.
    pub(crate) async fn peer_for(
        &self,
        api: ApiKey,
        route: Route,
        failed: &mut Vec<ServerAddress>,
        deadline: &Deadline,
    ) -> Result<Arc<Peer>, ClientError> {
        let peer = self.peer(route, failed, deadline).await?;
        let has_choice = match route {
            Route::Any | Route::Discovery | Route::Avoiding(_) => true,
            // A broker that advertises DescribeQuorum forwards it, whatever the others refuse.
            Route::Controller => self.brokers_forward() || api == ApiKey::DESCRIBE_QUORUM,
            Route::Node(_) | Route::Bootstrap => false,
        };
        if peer.supports(api) || !has_choice || self.is_pinned() {
            return Ok(peer);
        }
        let mut servers = self.candidates();
        servers.retain(|server| self.pool().has_advertised(server, api));
        match first_untried(servers, failed) {
            Ok(server) => self.connect_to(server, failed, deadline).await,
            Err(_) => Ok(peer),
        }
    }

    async fn connect_to(
        &self,
        server: ServerAddress,
        failed: &mut Vec<ServerAddress>,
        deadline: &Deadline,
    ) -> Result<Arc<Peer>, ClientError> {
        self.pool().peer(&server, deadline).await.inspect_err(|_| {
            self.invalidate_cluster();
            failed.push(server);
        })
    }

    /// The servers to try, in order: preferred ones, connected ones, other cluster nodes, then the
    /// bootstrap list.
    fn candidates(&self) -> Vec<ServerAddress> {
        let mut candidates = self.shared.pool.connected();
        let mut nodes: Vec<ServerAddress> = match &self.known().cluster {
            Some(cluster) => cluster.nodes.values().cloned().collect(),
            None => Vec::new(),
        };
        fastrand::shuffle(&mut nodes);
        nodes.extend(self.config().bootstrap.servers().iter().cloned());
        for server in nodes {
            if !candidates.contains(&server) {
                candidates.push(server);
            }
        }
        candidates.sort_by_cached_key(|server| !self.prefers(server));
        candidates
    }

    /// The servers to try for a forwarded request.
    fn forwarders(&self) -> Vec<ServerAddress> {
        let mut candidates = self.candidates();
        if let Some(policy) = self.policy() {
            policy.sort_forwarders(&mut candidates, self.known().cluster.as_deref());
        }
        candidates
    }

    /// The servers to try, starting with the cluster nodes other than `node`. Bootstrap servers come
    /// later, because they may be aliases of `node`. The preferred servers stay first, because the
    /// others may be unreachable.
    fn candidates_avoiding(&self, node: BrokerId) -> Vec<ServerAddress> {
        let mut candidates = self.candidates();
        let known = self.known();
        if let Some(cluster) = &known.cluster {
            let others = cluster.nodes.iter().filter(|(id, _)| **id != node);
            let others: HashSet<_> = others.map(|(_, server)| server).collect();
            candidates
                .sort_by_cached_key(|server| (!self.prefers(server), !others.contains(server)));
        }
        candidates
    }

    async fn cluster(&self, deadline: &Deadline) -> Result<Arc<Cluster>, ClientError> {
        {
            let known = self.known();
            if let (Some(cluster), false) = (&known.cluster, known.stale) {
                return Ok(cluster.clone());
            }
        }
        let candidates = self.candidates();
        let learned = self.first(&candidates, *deadline, Self::learn_from).await;
        learned.map_err(|failures| ClientError::NoServer {
            failures: failures.into_iter().map(|(_, error)| error).collect(),
        })
    }

    /// Runs `attempt` on each server in turn, and returns the first success. If an attempt is still
    /// running after `HEAD_START`, the next one starts in parallel. At least one server is tried
    /// even after the deadline, so that there is an error to report.
    async fn first<T, F>(
        &self,
        servers: &[ServerAddress],
        deadline: Deadline,
        attempt: impl Fn(Self, ServerAddress, Deadline) -> F,
    ) -> Result<T, Vec<(ServerAddress, ClientError)>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let mut servers = servers.iter();
        let mut attempts = JoinSet::new();
        let mut failures = Vec::new();
        loop {
            let is_first = attempts.is_empty() && failures.is_empty();
            if (is_first || !deadline.is_over())
                && let Some(server) = servers.next()
            {
                let server = server.clone();
                let result = attempt(self.clone(), server.clone(), deadline);
                attempts.spawn(async move { (server, result.await) });
            }
            let is_last = servers.len() == 0 || deadline.is_over();
            let ended = if is_last {
                Ok(attempts.join_next().await)
            } else {
                timeout(HEAD_START, attempts.join_next()).await
            };
            match ended {
                Ok(None) => return Err(failures),
                Ok(Some(Ok((_, Ok(result))))) => return Ok(result),
                Ok(Some(Ok((server, Err(error))))) => failures.push((server, error)),
                // The head start elapsed, or a task panicked and the panic hook has reported it.
                Err(_) | Ok(Some(Err(_))) => {}
            }
        }
    }

    /// Connects to a server and checks that it supports Metadata.
    async fn connect_to_broker(
        self,
        server: ServerAddress,
        deadline: Deadline,
    ) -> Result<(), ClientError> {
        let peer = self.shared.pool.peer(&server, &deadline).await?;
        peer.choose::<MetadataRequest>(NAMES_CONTROLLER, None)
            .inspect_err(|_| self.shared.pool.retire(&peer))?;
        Ok(())
    }

    async fn learn_from(
        self,
        server: ServerAddress,
        deadline: Deadline,
    ) -> Result<Arc<Cluster>, ClientError> {
        let peer = self.shared.pool.peer(&server, &deadline).await?;
        let at = deadline.within(self.config().request_timeout);
        let fetched = Cluster::fetch(&peer, &self.config().bootstrap, at).await;
        let cluster = fetched.inspect_err(|_| self.shared.pool.retire(&peer))?;
        self.shared.pool.record_response();
        Ok(self.learned(cluster))
    }

    /// Caches the cluster's nodes.
    pub(crate) fn learned(&self, cluster: Cluster) -> Arc<Cluster> {
        let cluster = Arc::new(cluster);
        let mut known = self.known();
        known.cluster = Some(cluster.clone());
        known.stale = false;
        cluster
    }

    /// Caches the addresses of new leaders from a response (KIP-951).
    pub(crate) fn learned_nodes<'a>(&self, nodes: impl Iterator<Item = (i32, &'a str, i32)>) {
        let nodes: Vec<_> = nodes
            .filter_map(|(node, host, port)| address(node, host, port))
            .collect();
        if let (false, Some(cluster)) = (nodes.is_empty(), &mut self.known().cluster) {
            let cluster = Arc::make_mut(cluster);
            cluster.nodes.extend(nodes);
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        // Nothing panics while it holds this lock.
        self.shared
            .known
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// The [raw](crate::raw) variations of a client.
#[cfg(feature = "leadership")]
impl Client {
    /// Returns a clone with other timeouts or retry settings.
    pub(crate) fn configured(&self, change: impl FnOnce(&mut ClientConfig)) -> Self {
        let mut client = self.clone();
        change(Arc::make_mut(&mut client.config));
        client
    }

    /// Gives this clone its own connections and metadata.
    pub(crate) fn detached(mut self) -> Self {
        self.shared = Arc::new(Shared {
            pool: self.pool().empty_copy(&self.config),
            known: Mutex::default(),
        });
        self
    }

    /// Makes this clone send every request to `server`.
    pub(crate) fn pinned_to(mut self, server: ServerAddress) -> Self {
        self.pinned = Some(server);
        self
    }

    /// Returns a clone that follows `policy`.
    pub(crate) fn with_policy(&self, policy: impl CallPolicy) -> Self {
        let policy: Box<dyn CallPolicy> = Box::new(policy);
        Self {
            policy: Arc::new(policy.into()),
            ..self.clone()
        }
    }

    /// Returns the policy of this client and its clones. The first call sets it to the default.
    pub(crate) fn policy_or_default<P: CallPolicy + Default>(&self) -> &P {
        let policy = self.policy.get_or_init(|| Box::new(P::default()));
        let policy: &dyn std::any::Any = &**policy;
        policy
            .downcast_ref()
            .expect("a client has only one type of policy")
    }

    /// Fetches the node list from the first server that responds. A hung server delays this only
    /// by [`HEAD_START`].
    pub(crate) async fn discover(&self, deadline: &Deadline) -> Result<Arc<Cluster>, ClientError> {
        self.invalidate_cluster();
        self.cluster(deadline).await
    }
}

/// Returns the first candidate that is not in `failed`. If all have failed, starts over.
fn first_untried(
    candidates: Vec<ServerAddress>,
    failed: &mut Vec<ServerAddress>,
) -> Result<ServerAddress, ClientError> {
    if candidates.iter().all(|server| failed.contains(server)) {
        failed.clear();
    }
    let good = candidates
        .into_iter()
        .find(|server| !failed.contains(server));
    good.ok_or(ClientError::NoServer {
        failures: Vec::new(),
    })
}
