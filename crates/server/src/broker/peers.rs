//! Sends requests to other brokers through the inter-broker listener.
//!
//! A broker handles a connection's requests one at a time, and transaction requests wait for
//! replication. Each request therefore borrows a connection of its own from a small pool.

mod permits;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_metadata::Image;
use klamm_net::{Connection, ConnectionOptions, Connector, ServerAddress, VersionsError};
use klamm_protocol::{ApiKey, BrokerId, Request, VersionRange};
use klamm_transaction::TopicPartition;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Published;
use crate::metrics::LogLimiter;
use crate::os::Clock;
use crate::settings::BrokerSettings;
use permits::Permits;

/// The maximum number of (broker, API) pairs tracked for rate-limiting log lines about failed
/// requests.
const MAX_LOGGED: usize = 64;

/// Connections to the other brokers, opened on demand.
pub(crate) struct Peers {
    connector: Arc<dyn Connector>,
    options: ConnectionOptions,
    listener: String,
    timeout: Duration,
    published: watch::Receiver<Published>,
    pools: Mutex<HashMap<(BrokerId, ApiKey), Arc<Pool>>>,
    failures: Mutex<LogLimiter<(BrokerId, ApiKey), ()>>,
    clock: Clock,
}

#[derive(Default)]
struct Pool {
    permits: Permits,
    /// The idle connections, each with its negotiated API version. A pool serves only one API.
    idle: Mutex<Vec<(Connection, i16)>>,
}

/// Why a request has no response.
#[derive(Debug, Error)]
pub(crate) enum PeerError {
    #[error("the broker is fenced or lacks the inter-broker listener")]
    Unavailable,
    #[error("timed out waiting for a free connection")]
    Busy,
    /// The request was not sent. The caller should send one request for each partition instead.
    #[error("the shared connections are held by slow requests")]
    Stalled,
    #[error("the broker supports no usable version of the API")]
    Version,
    #[error(transparent)]
    Net(#[from] VersionsError),
}

impl Peers {
    pub(crate) fn new(
        settings: &BrokerSettings,
        connector: Arc<dyn Connector>,
        published: watch::Receiver<Published>,
    ) -> Self {
        Self {
            connector,
            options: ConnectionOptions {
                client_id: Some(format!("broker-{}-transactions", settings.node.id).into()),
                ..ConnectionOptions::default()
            },
            listener: settings.inter_broker_listener.clone(),
            timeout: settings.request_timeout,
            published,
            pools: Mutex::default(),
            failures: Mutex::new(LogLimiter::new(MAX_LOGGED)),
            clock: Clock::start(),
        }
    }

    /// Sends a request to `broker` once, using API version `min_version` or later. The response
    /// waits for the replication of `partitions`. Fails if the broker is fenced before it responds.
    /// Failures are logged.
    pub(crate) async fn call<R: Request>(
        &self,
        broker: BrokerId,
        partitions: &[TopicPartition],
        min_version: i16,
        request: &R,
    ) -> Result<R::Response, PeerError> {
        let mut published = self.published.clone();
        let result = tokio::select! {
            result = self.send(broker, partitions, min_version, request) => result,
            _ = published.wait_for(|now| self.address(&now.image, broker).is_none()) => {
                Err(PeerError::Unavailable)
            }
        };
        if let Err(error) = &result
            && !matches!(error, PeerError::Stalled)
        {
            self.log_failure(broker, R::KEY, error);
        }
        result
    }

    /// Logs a failed request, at a limited rate.
    pub(crate) fn log_failure(&self, broker: BrokerId, api: ApiKey, error: &dyn std::fmt::Display) {
        let admitted = lock(&self.failures).admit((broker, api), (), self.clock.elapsed());
        if let Some(suppressed) = admitted {
            tracing::warn!(%broker, %api, %error, suppressed, "inter-broker request failed");
        }
    }

    async fn send<R: Request>(
        &self,
        broker: BrokerId,
        partitions: &[TopicPartition],
        min_version: i16,
        request: &R,
    ) -> Result<R::Response, PeerError> {
        let pool = self.pool(broker, R::KEY);
        let permit = timeout(self.timeout, pool.permits.acquire(partitions)).await;
        let _permit = permit
            .map_err(|_| PeerError::Busy)?
            .ok_or(PeerError::Stalled)?;
        // A request that had to wait still gets the full time for its response.
        let deadline = Instant::now() + self.timeout;
        let address = self.address(&self.published.borrow().image, broker);
        let address = address.ok_or(PeerError::Unavailable)?;
        let (connection, version) = match pool.take_idle(&address) {
            Some(idle) => idle,
            None => {
                let (connection, versions) = Connection::open_negotiated(
                    &*self.connector,
                    &address,
                    &self.options,
                    deadline,
                )
                .await?;
                let version = versions.latest::<R>(VersionRange::new(min_version, i16::MAX));
                (connection, version.ok_or(PeerError::Version)?)
            }
        };
        let response = connection.call(version, request, deadline, |_| Duration::ZERO);
        let response = response.await.map_err(VersionsError::from)?;
        lock(&pool.idle).push((connection, version));
        Ok(response)
    }

    fn pool(&self, broker: BrokerId, api: ApiKey) -> Arc<Pool> {
        Arc::clone(lock(&self.pools).entry((broker, api)).or_default())
    }

    fn address(&self, image: &Image, broker: BrokerId) -> Option<ServerAddress> {
        let broker = image.cluster().broker(broker).filter(|it| !it.fenced)?;
        let endpoint = broker.listeners.get(&*self.listener)?;
        Some(ServerAddress::new(&*endpoint.host, endpoint.port))
    }
}

impl Pool {
    fn take_idle(&self, address: &ServerAddress) -> Option<(Connection, i16)> {
        let mut idle = lock(&self.idle);
        idle.retain(|(connection, _)| !connection.is_closed() && connection.server() == address);
        idle.pop()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
