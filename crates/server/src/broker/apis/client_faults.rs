//! Faults between a broker and its clients, which only an embedded cluster injects.
//!
//! The broker consults its active faults twice per request: before the handler runs, and before it
//! sends the response. Connections from other nodes are exempt by their source address, because
//! nodes use the same listener and APIs as clients.
//!
//! A cut holds the whole connection, so it also holds the client's disconnect. After the cut, the
//! broker handles a request that the client has given up on, as it would after TCP retransmitted
//! it. Such a request can be the hit of another fault.

mod backlog;
mod errors;
mod failure;
mod hit;
mod interceptor;
mod outcomes;
mod selector;
mod split;

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use klamm_protocol::{ApiKey, BrokerId, ErrorCode};
use thiserror::Error;
use tokio::sync::watch;

use super::ROUTES;
use crate::rpc::{RequestLabel, Route};
use backlog::Backlog;
pub use hit::{FaultHit, FaultTarget};
pub use selector::FaultSelector;

/// The most active faults of one broker.
const MAX_FAULTS: usize = 64;
/// How many hits of a fault are recorded and logged. Later ones are only counted.
const MAX_RECORDED_HITS: usize = 100;

/// A fault between a broker and its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientFault {
    /// Requests take effect, but their connections close instead of carrying the responses. The
    /// fault skips the requests that the broker refuses.
    DropResponses {
        /// Any API of the broker, except those of SASL. Produce with `acks=0` has no response.
        api: ApiKey,
        /// The number of responses to drop, or [`Self::UNTIL_HEALED`].
        count: u32,
    },
    /// Requests have no effect, and get an error for each of their topics or partitions. With a
    /// [`FaultSelector`], the others are served, unless the error concerns the whole request.
    FailRequests {
        /// Produce, Fetch, ListOffsets, Metadata, FindCoordinator, JoinGroup, SyncGroup, Heartbeat,
        /// ConsumerGroupHeartbeat, OffsetCommit, OffsetFetch, InitProducerId, TxnOffsetCommit or
        /// EndTxn.
        api: ApiKey,
        /// An error that Apache Kafka returns for the API without any effect. The fault skips the
        /// requests that cannot get it, such as those with `acks=1` for `NOT_ENOUGH_REPLICAS`. An
        /// old request version gets Kafka's substitute for an error that it does not know.
        error: ErrorCode,
        /// The number of requests to fail, or [`Self::UNTIL_HEALED`].
        count: u32,
    },
    /// Requests take effect at once, but each response is late. A connection's next request waits
    /// for it, as on a slow broker.
    DelayResponses(Duration),
    /// Requests and responses are held back until the fault ends, as in a network partition. A held
    /// request then takes effect even if its client has closed the connection.
    Cut,
}

/// A [`ClientFault`] was rejected.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ClientFaultError {
    /// The cluster has no broker with this ID.
    #[error("the cluster has no broker {0}")]
    UnknownBroker(BrokerId),
    /// The fault could never hit a request. Contains the reason.
    #[error("{0}")]
    Invalid(String),
    /// The broker has too many active faults.
    #[error("the broker already has {MAX_FAULTS} active client faults; heal it first")]
    TooMany,
}

/// A live view of a [`ClientFault`] that was injected.
#[derive(Clone, Debug)]
pub struct InjectedFault(Arc<FaultState>);

#[derive(Debug)]
struct FaultState {
    broker: BrokerId,
    fault: ClientFault,
    selector: FaultSelector,
    hits: AtomicU64,
    requests: Mutex<Vec<FaultHit>>,
    is_active: AtomicBool,
    /// Logs the first request that the fault skips.
    skipped: Once,
}

/// The client faults of one broker. They outlast its restarts.
#[derive(Debug, Default)]
pub(crate) struct ClientFaults {
    /// Oldest first. A fault's state changes only under this lock.
    active: watch::Sender<Vec<InjectedFault>>,
    /// The source addresses of the connections from other nodes.
    exempt: Mutex<HashSet<SocketAddr>>,
    backlog: Mutex<Backlog>,
    /// How many requests and responses have waited for a pause of the broker to end.
    pub(crate) held_by_pause: AtomicU64,
}

impl ClientFault {
    /// The `count` of a fault that does not end by itself.
    pub const UNTIL_HEALED: u32 = u32::MAX;

    fn name(self) -> &'static str {
        match self {
            Self::DropResponses { .. } => "drop-responses",
            Self::FailRequests { .. } => "fail-requests",
            Self::DelayResponses(_) => "delay-responses",
            Self::Cut => "cut-clients",
        }
    }

    /// The number of hits after which the fault ends by itself.
    fn count(self) -> Option<u32> {
        match self {
            Self::DropResponses { count, .. } | Self::FailRequests { count, .. } => {
                (count != Self::UNTIL_HEALED).then_some(count)
            }
            Self::DelayResponses(_) | Self::Cut => None,
        }
    }

    fn validate(self) -> Result<(), String> {
        match self {
            _ if self.count() == Some(0) => Err("the count must be at least 1".to_owned()),
            Self::DropResponses { api, .. } => match Route::find(ROUTES, api) {
                None => Err(format!("the broker does not serve {api}")),
                Some(_) if !outcomes::supports(api) => {
                    Err(format!("responses to {api} cannot be dropped"))
                }
                Some(_) => Ok(()),
            },
            Self::FailRequests { api, error, .. } => errors::validate(api, error),
            Self::DelayResponses(Duration::ZERO) => Err("the delay must be above 0".to_owned()),
            Self::DelayResponses(_) | Self::Cut => Ok(()),
        }
    }
}

impl InjectedFault {
    /// The fault as it was injected.
    pub fn fault(&self) -> ClientFault {
        self.0.fault
    }

    /// The requests that the fault is restricted to.
    pub fn selector(&self) -> &FaultSelector {
        &self.0.selector
    }

    /// The first 100 requests that the fault has hit.
    pub fn requests(&self) -> Vec<FaultHit> {
        lock(&self.0.requests).clone()
    }

    /// How many requests the fault has hit so far.
    pub fn hits(&self) -> u64 {
        self.0.hits.load(Ordering::Acquire)
    }

    /// False once the fault has reached its count, or was ended or replaced.
    pub fn is_active(&self) -> bool {
        self.0.is_active.load(Ordering::Acquire)
    }

    fn record(&self, hit: FaultHit) {
        let mut requests = lock(&self.0.requests);
        if requests.len() < MAX_RECORDED_HITS {
            tracing::info!(
                broker = %self.0.broker,
                fault = self.fault().name(),
                api = hit.api.name(),
                client_id = hit.client_id,
                targets = Vec::from_iter(hit.targets.iter().map(ToString::to_string)).join(", "),
                "client fault hit a request"
            );
            requests.push(hit);
        }
        self.0.hits.fetch_add(1, Ordering::Release);
    }
}

impl ClientFaults {
    /// Activates a fault. A delay replaces the previous delay with the same selector.
    pub(crate) fn inject(
        &self,
        broker: BrokerId,
        fault: ClientFault,
        selector: FaultSelector,
    ) -> Result<InjectedFault, ClientFaultError> {
        let validated = fault.validate().and_then(|()| selector.validate(fault));
        validated.map_err(ClientFaultError::Invalid)?;
        let injected = InjectedFault(Arc::new(FaultState {
            broker,
            fault,
            selector,
            requests: Mutex::default(),
            hits: AtomicU64::new(0),
            is_active: AtomicBool::new(true),
            skipped: Once::new(),
        }));
        let is_delay = |fault| matches!(fault, ClientFault::DelayResponses(_));
        let has_room = self.active.send_if_modified(|active| {
            end_where(active, |old| {
                is_delay(fault) && is_delay(old.fault()) && old.selector() == injected.selector()
            });
            let has_room = active.len() < MAX_FAULTS;
            if has_room {
                active.push(injected.clone());
            }
            has_room
        });
        has_room
            .then_some(injected)
            .ok_or(ClientFaultError::TooMany)
    }

    /// Ends all faults, and releases the requests and responses that they hold.
    pub(crate) fn end_all(&self) {
        self.on_release();
        self.active
            .send_modify(|active| end_where(active, |_| true));
    }

    /// Must be called before a pause, a disk stall or a client fault releases its requests.
    pub(crate) fn on_release(&self) {
        lock(&self.backlog).add_busy_connections();
    }

    /// Whether the broker is still serving released requests, and no cut or delay holds them again.
    pub(crate) fn is_draining(&self) -> bool {
        let holds = |it: &InjectedFault| {
            matches!(
                it.fault(),
                ClientFault::Cut | ClientFault::DelayResponses(_)
            )
        };
        let is_holding = self.active.borrow().iter().any(holds);
        !is_holding && !lock(&self.backlog).is_empty()
    }

    /// A consumer's long polls get no token, because they write no records.
    pub(super) fn busy_token(&self, api: ApiKey) -> Option<Arc<()>> {
        let is_long_poll = matches!(api, ApiKey::FETCH | ApiKey::JOIN_GROUP | ApiKey::SYNC_GROUP);
        (!is_long_poll).then(|| lock(&self.backlog).token())
    }

    /// Exempts the connection with this source address until the broker has closed it. A node may
    /// close its end sooner, while the broker still handles its last request.
    pub(crate) fn exempt(&self, source: SocketAddr) {
        // The form in which a listener reports it.
        let source = SocketAddr::new(source.ip().to_canonical(), source.port());
        lock(&self.exempt).insert(source);
    }

    /// Ends a connection's exemption, because a client may get its source address next.
    pub(super) fn on_close(&self, source: SocketAddr) {
        lock(&self.exempt).remove(&source);
    }

    /// Ends the exemptions of a previous incarnation, which reports no closes if it is killed.
    pub(crate) fn on_start(&self) {
        lock(&self.exempt).clear();
    }

    /// Whether any fault is active for the connection with this source address.
    pub(super) fn affect(&self, source: SocketAddr) -> bool {
        !self.active.borrow().is_empty() && !lock(&self.exempt).contains(&source)
    }

    /// Holds a request or a response until the active cuts end. Returns whether there were any.
    pub(super) async fn wait_while_cut(&self, request: &RequestLabel) -> bool {
        let mut cuts = self.active_for(&request.client_id);
        cuts.retain(|fault| fault.fault() == ClientFault::Cut && self.hit(fault, request, &[]));
        for cut in &cuts {
            self.wait_until_ended(cut).await;
        }
        !cuts.is_empty()
    }

    async fn wait_until_ended(&self, fault: &InjectedFault) {
        let mut active = self.active.subscribe();
        // `self` owns the sender, so this cannot fail.
        let _ = active.wait_for(|_| !fault.is_active()).await;
    }

    /// Counts a hit, unless the fault has ended. Concurrent requests cannot exceed its count.
    fn hit(&self, fault: &InjectedFault, request: &RequestLabel, targets: &[FaultTarget]) -> bool {
        self.active.send_if_modified(|active| {
            let is_active = fault.is_active();
            if is_active {
                fault.record(FaultHit::new(request, targets));
            }
            end_where(active, |it| {
                it.fault().count().map(u64::from) == Some(it.hits())
            });
            is_active
        })
    }

    /// The active faults that select a client, oldest first.
    fn active_for(&self, client_id: &str) -> Vec<InjectedFault> {
        let mut faults = self.active.borrow().clone();
        faults.retain(|it| it.selector().matches_client(client_id));
        faults
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn end_where(active: &mut Vec<InjectedFault>, has_ended: impl Fn(&InjectedFault) -> bool) {
    for fault in active.extract_if(.., |fault| has_ended(fault)) {
        fault.0.is_active.store(false, Ordering::Release);
    }
}
