//! Sends requests to several brokers at once, with timeouts that a failed broker cannot exhaust.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Cluster, View};
use klamm_protocol::BrokerId;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::leadership::session;
use crate::{Admin, ServerAddress};

/// Enough to replace a pooled connection that the broker has closed, without spending the whole
/// timeout on a broker that refuses connections.
const RETRIES: u32 = 2;

/// The number of large responses that are read at once. They share the link, and each takes memory,
/// and time to decode that counts against the timeouts of the others.
const MAX_LARGE_READS: usize = 8;

/// A set of brokers. Requests go to their addresses, whatever the client's cached metadata says.
pub(crate) struct Brokers<'a> {
    pub(super) admin: &'a Admin,
    /// The timeout of a request to one broker.
    pub(super) timeout: Duration,
    pub(crate) addresses: BTreeMap<BrokerId, ServerAddress>,
}

impl<'a> Brokers<'a> {
    pub(super) fn new(admin: &'a Admin, addresses: BTreeMap<BrokerId, ServerAddress>) -> Self {
        Self {
            admin,
            timeout: evidence_timeout(admin),
            addresses,
        }
    }

    /// Selects the live brokers of `cluster` for which `keep` returns true.
    pub(super) fn of(admin: &'a Admin, cluster: &Cluster, keep: impl Fn(BrokerId) -> bool) -> Self {
        Self::new(
            admin,
            addresses(cluster).filter(|&(id, _)| keep(id)).collect(),
        )
    }

    /// Selects the brokers that may receive any request. That excludes the stale ones, whose
    /// metadata thread may be waiting for a disk: a request about their replicas would then
    /// [block a request handler](crate::blocked).
    pub(crate) fn responding(admin: &'a Admin, view: &View) -> Self {
        let mut brokers = Self::including_stale(admin, view);
        brokers
            .addresses
            .retain(|&id, _| view.status(id) != Some(BrokerStatus::Stale));
        brokers
    }

    /// Selects the brokers that serve this client's requests for metadata and configurations.
    pub(super) fn including_stale(admin: &'a Admin, view: &View) -> Self {
        Self::of(admin, &view.cluster, |id| {
            view.status(id).is_some_and(BrokerStatus::responds)
        })
    }

    /// Starts `request` for each broker, with a client that sends everything to that broker.
    pub(crate) fn spawn<T, F>(
        &self,
        request: impl Fn(BrokerId, Admin) -> F,
    ) -> JoinSet<(BrokerId, T)>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let requests = self.addresses.iter().map(|(&id, address)| {
            let response = request(id, pinned(self.admin, address.clone(), self.timeout));
            async move { (id, response.await) }
        });
        requests.collect()
    }

    /// Returns a client for requests that any broker serves or forwards. Its calls have time to try
    /// a second broker, because the first may be cut off from the controller.
    pub(super) fn forwarder(&self) -> Admin {
        let client = self.admin.client.configured(|config| {
            config.default_api_timeout = config.default_api_timeout.min(2 * self.timeout);
            config.request_timeout = config.request_timeout.min(self.timeout);
        });
        let client = session::extending_timeouts(&client);
        Admin { client }
    }

    /// Sends DescribeQuorum to all brokers at once, and returns whether any of them reaches the
    /// active controller. The client then sends its forwarded requests to the others last.
    ///
    /// A broker notices that a former controller is silent only when a request that it has forwarded
    /// times out. This also starts that timeout on every broker.
    pub(crate) async fn find_forwarders(&self) -> bool {
        // All requests must end, because a pending one would block its connection.
        let requests = self.spawn(|_, broker| async move { broker.describe_quorum().await });
        let responses = requests.join_all().await;

        let failed = responses
            .iter()
            .filter(|(_, response)| response.is_err())
            .map(|(id, _)| self.addresses[id].clone());
        session::avoid_forwarders(self.admin, failed.collect());

        responses.iter().any(|(_, response)| response.is_ok())
    }
}

/// Returns a client that sends everything to `address`. A request times out if no response is
/// arriving after `timeout`.
pub(crate) fn pinned(admin: &Admin, address: ServerAddress, timeout: Duration) -> Admin {
    let client = admin.client.configured(|config| {
        config.default_api_timeout = timeout;
        config.request_timeout = timeout;
        config.retries = config.retries.min(RETRIES);
    });
    let client = session::extending_timeouts(&client).pinned_to(address);
    Admin { client }
}

/// Returns the permits for large responses. A small request must come first, so that the brokers
/// that do not respond time out together instead of holding the permits.
pub(super) fn large_read_permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(MAX_LARGE_READS))
}

/// Returns [`Brokers::forwarder`] for a caller that has no set of brokers.
pub(crate) fn forwarder(admin: &Admin) -> Admin {
    Brokers::new(admin, BTreeMap::new()).forwarder()
}

/// Iterates over the live brokers that have a valid address.
pub(super) fn addresses(cluster: &Cluster) -> impl Iterator<Item = (BrokerId, ServerAddress)> {
    let addresses = cluster.addresses.iter();
    addresses.filter_map(|(&id, address)| Some((id, address.parse().ok()?)))
}

/// How long a node has to respond, catch up or make progress before that counts against it. This
/// grows with the API timeout, so that a slow cluster can be given more time.
pub(crate) fn evidence_timeout(admin: &Admin) -> Duration {
    let total = admin.client.config().default_api_timeout;
    let share = (total / 6).clamp(Duration::from_secs(5), Duration::from_secs(60));
    share.min(total / 2)
}
