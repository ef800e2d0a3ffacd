use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_net::{
    Cause, Connection, ConnectionOptions, Connector, NetError, ServerAddress, ServerVersions,
};
use klamm_protocol::{ApiKey, Request, SmallString, VersionRange};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::blocked::BlockedRequests;
use crate::retry::{Backoff, Deadline};
use crate::{ClientConfig, ClientError};

/// A connection with negotiated API versions.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) connection: Connection,
    pub(crate) versions: ServerVersions,
    retired_bytes: Arc<AtomicU64>,
}

impl Drop for Peer {
    fn drop(&mut self) {
        (self.retired_bytes).fetch_add(self.connection.received_bytes(), Ordering::Relaxed);
    }
}

impl Peer {
    /// Whether the server advertises any version of `api`.
    pub(crate) fn supports(&self, api: ApiKey) -> bool {
        !self.versions.offered(api).is_empty()
    }

    /// Whether the server is a broker in ZooKeeper mode.
    pub(crate) fn uses_zookeeper(&self) -> bool {
        !self.supports(ApiKey::DESCRIBE_QUORUM)
    }

    /// Returns the highest version of request `R` within `needed` that both the client and the
    /// server support. `reason` names the feature that requires those versions, for the error
    /// message.
    pub(crate) fn choose<R: Request>(
        &self,
        needed: VersionRange,
        reason: Option<&'static str>,
    ) -> Result<i16, ClientError> {
        let versions = &self.versions;
        versions
            .latest::<R>(needed)
            .ok_or_else(|| ClientError::Unsupported {
                api: R::KEY,
                server: versions.server.clone(),
                offered: versions.offered(R::KEY),
                needed: R::STABLE.intersect(needed),
                reason,
            })
    }
}

/// One connection per server, opened on demand and reopened after a failure.
pub(crate) struct Pool {
    connector: Arc<dyn Connector>,
    options: ConnectionOptions,
    request_timeout: Duration,
    backoff: Backoff,
    /// Whether a closed connection may mean that the server requires SASL. True if the client has
    /// no SASL settings and has so far received only ApiVersions responses.
    may_need_sasl: AtomicBool,
    peers: Mutex<BTreeMap<ServerAddress, Arc<Peer>>>,
    /// Each server's latest handshake. It outlasts a connection that a timeout has retired.
    advertised: Mutex<HashMap<ServerAddress, ServerVersions>>,
    gates: Mutex<HashMap<ServerAddress, Arc<tokio::sync::Mutex<Gate>>>>,
    /// The bytes that were received on connections that no longer exist.
    retired_bytes: Arc<AtomicU64>,
    pub(crate) blocked: BlockedRequests,
}

/// One server's reconnect backoff state. It is locked while connecting, so that concurrent calls
/// share one connection.
#[derive(Debug, Default)]
struct Gate {
    has_connected: bool,
    failures: u32,
    not_before: Option<Instant>,
    last_error: Option<ClientError>,
}

impl Pool {
    pub(crate) fn new(config: &ClientConfig, connector: Arc<dyn Connector>) -> Self {
        let client_id = config.client_id.as_deref().unwrap_or("klamm");
        Self {
            may_need_sasl: connector
                .security()
                .is_none_or(|security| security.sasl().is_none())
                .into(),
            connector,
            options: ConnectionOptions {
                client_id: Some(SmallString::from(client_id)),
                max_frame_bytes: config.max_frame_bytes,
            },
            request_timeout: config.request_timeout,
            backoff: Backoff::between_connects(config),
            peers: Mutex::default(),
            advertised: Mutex::default(),
            gates: Mutex::default(),
            retired_bytes: Arc::default(),
            blocked: BlockedRequests::default(),
        }
    }

    /// Returns an empty pool with the same connector.
    #[cfg(feature = "leadership")]
    pub(crate) fn empty_copy(&self, config: &ClientConfig) -> Self {
        Self::new(config, self.connector.clone())
    }

    /// The bytes received so far, apart from those on retired connections that are still in use.
    #[cfg(feature = "leadership")]
    pub(crate) fn received_bytes(&self) -> u64 {
        let peers = lock(&self.peers);
        let open = peers.values().map(|peer| peer.connection.received_bytes());
        open.sum::<u64>() + self.retired_bytes.load(Ordering::Relaxed)
    }

    /// The TLS settings of the connections, if they use TLS.
    #[cfg(feature = "leadership")]
    pub(crate) fn tls(&self) -> Option<&klamm_security::TlsClient> {
        self.connector.security()?.tls()
    }

    /// The certificates of the latest TLS handshake with `server`.
    #[cfg(feature = "leadership")]
    pub(crate) fn certificates(
        &self,
        server: &ServerAddress,
    ) -> Vec<klamm_security::CertificateValidity> {
        self.connector.certificates(server)
    }

    /// The connector without TLS and SASL, for the listeners that have other settings.
    #[cfg(feature = "leadership")]
    pub(crate) fn unsecured(&self) -> &dyn Connector {
        const TCP: klamm_net::TcpConnector = klamm_net::TcpConnector {
            timeout: klamm_net::TcpConnector::DEFAULT_TIMEOUT,
        };
        match (self.connector.unsecured(), self.connector.security()) {
            (Some(inner), _) => inner,
            (None, None) => &*self.connector,
            // A wrapper hides the inner connector.
            (None, Some(_)) => &TCP,
        }
    }

    /// Whether an open connection leads to a broker in ZooKeeper mode.
    #[cfg(feature = "leadership")]
    pub(crate) fn has_zookeeper_broker(&self) -> bool {
        let peers = lock(&self.peers);
        let mut open = peers.values().filter(|peer| !peer.connection.is_closed());
        open.any(|peer| peer.uses_zookeeper())
    }

    /// The servers with an open connection, least busy first.
    pub(crate) fn connected(&self) -> Vec<ServerAddress> {
        let mut peers: Vec<_> = {
            let mut peers = lock(&self.peers);
            peers.retain(|_, peer| !peer.connection.is_closed());
            let peers = peers.iter();
            peers
                .map(|(server, peer)| (peer.connection.in_flight(), server.clone()))
                .collect()
        };
        // Break ties randomly.
        fastrand::shuffle(&mut peers);
        peers.sort_by_key(|(in_flight, _)| *in_flight);
        peers.into_iter().map(|(_, server)| server).collect()
    }

    /// Returns the connection to a server, opening it if necessary.
    pub(crate) async fn peer(
        &self,
        server: &ServerAddress,
        deadline: &Deadline,
    ) -> Result<Arc<Peer>, ClientError> {
        if let Some(peer) = self.working(server) {
            return Ok(peer);
        }
        let gate = lock(&self.gates).entry(server.clone()).or_default().clone();
        let Ok(mut gate) = timeout_at(deadline.at, gate.lock()).await else {
            let cause = Cause::ConnectTimeout {
                after: deadline.elapsed(),
            };
            return Err(NetError {
                server: server.clone(),
                cause,
                sent: false,
            }
            .into());
        };
        // Another call may have connected in the meantime.
        if let Some(peer) = self.working(server) {
            return Ok(peer);
        }
        if let Some(not_before) = gate.not_before {
            sleep_until(not_before.min(deadline.at)).await;
        }
        // An attempt without any time would replace the real cause with a timeout.
        if let Some(error) = gate.last_error.as_ref().filter(|_| deadline.is_over()) {
            return Err(error.clone());
        }
        let connected = self
            .connect(
                server,
                gate.has_connected,
                deadline.within(self.request_timeout),
            )
            .await;
        match connected {
            Ok(peer) => {
                *gate = Gate {
                    has_connected: true,
                    ..Gate::default()
                };
                lock(&self.advertised).insert(server.clone(), peer.versions.clone());
                let peer = Arc::new(peer);
                lock(&self.peers).insert(server.clone(), peer.clone());
                Ok(peer)
            }
            Err(error) => {
                tracing::debug!(%error, "connection attempt failed");
                lock(&self.advertised).remove(server);
                gate.failures = gate.failures.saturating_add(1);
                gate.not_before = Some(Instant::now() + self.backoff.after(gate.failures));
                gate.last_error = Some(error.clone());
                Err(match error {
                    ClientError::Net(error) => ClientError::Net(deadline.round_up_elapsed(error)),
                    error => error,
                })
            }
        }
    }

    /// Removes a connection from the pool. Calls in progress keep using it.
    pub(crate) fn retire(&self, peer: &Arc<Peer>) {
        let mut peers = lock(&self.peers);
        let server = peer.connection.server();
        if peers
            .get(server)
            .is_some_and(|current| Arc::ptr_eq(current, peer))
        {
            peers.remove(server);
        }
    }

    /// Like [`Self::retire`], for the current connection to `server`.
    #[cfg(feature = "leadership")]
    pub(crate) fn disconnect(&self, server: &ServerAddress) {
        lock(&self.peers).remove(server);
        lock(&self.advertised).remove(server);
    }

    /// Whether the latest attempt to connect to `server` showed that it supports `api`.
    pub(crate) fn has_advertised(&self, server: &ServerAddress, api: ApiKey) -> bool {
        !self.advertised(server, api).is_empty()
    }

    /// Returns the versions of `api` in a server's latest handshake.
    pub(crate) fn advertised(&self, server: &ServerAddress, api: ApiKey) -> VersionRange {
        lock(&self.advertised)
            .get(server)
            .map_or(VersionRange::NONE, |versions| versions.offered(api))
    }

    /// Records that a server responded to a request other than ApiVersions. A server that requires
    /// SASL would not do so without authentication, so later disconnects are not attributed to
    /// missing SASL settings.
    pub(crate) fn record_response(&self) {
        self.may_need_sasl.store(false, Ordering::Relaxed);
    }

    /// Returns the open connection to a server, if there is one.
    pub(crate) fn working(&self, server: &ServerAddress) -> Option<Arc<Peer>> {
        lock(&self.peers)
            .get(server)
            .filter(|peer| !peer.connection.is_closed())
            .cloned()
    }

    async fn connect(
        &self,
        server: &ServerAddress,
        is_reconnect: bool,
        at: Instant,
    ) -> Result<Peer, ClientError> {
        let connector = &*self.connector;
        let opened = Connection::open_negotiated(connector, server, &self.options, at).await;
        let (connection, versions) = opened?;
        if is_reconnect && self.may_need_sasl.load(Ordering::Relaxed) {
            let checked = connection.check_sasl_is_not_required(&versions, at).await;
            // An inconclusive check is not repeated, in case the server drops every SaslHandshake.
            let is_required = matches!(
                checked,
                Err(NetError {
                    cause: Cause::Security(_),
                    ..
                })
            );
            self.may_need_sasl.fetch_and(is_required, Ordering::Relaxed);
            checked?;
        }
        Ok(Peer {
            connection,
            versions,
            retired_bytes: self.retired_bytes.clone(),
        })
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while it holds one of these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(all(test, feature = "leadership"))]
mod tests {
    use klamm_net::testing::Reply;
    use klamm_protocol::messages::api_versions::ApiVersionsRequest;

    use super::*;
    use crate::testing::single_broker;

    #[tokio::test(start_paused = true)]
    async fn deadline_during_a_backoff_keeps_the_cause() {
        let (server, admin) = single_broker().await;
        let (pool, address) = (admin.client.pool(), ServerAddress::new("broker-1", 9092));
        server.on(|_, _: ApiVersionsRequest| Reply::Close);
        pool.disconnect(&address);
        for _ in 0..20 {
            let deadline = Deadline::after(Duration::from_millis(13));
            let error = pool.peer(&address, &deadline).await.err().unwrap();
            assert!(
                error.to_string().contains("closed the connection"),
                "{error}"
            );
        }
    }
}
