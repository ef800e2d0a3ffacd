//! Faults between a broker and its clients, which only an embedded cluster injects.
//!
//! The broker consults its active faults twice per request: before the handler runs, and before it
//! sends the response. Connections from other nodes are exempt by their source address, because
//! nodes use the same listener and APIs as clients.
//!
//! - A request is either failed or has its response dropped, whichever fault is older. Otherwise a
//!   test would count a hit for an error that no client saw, or for a request that had no effect.
//! - A cut holds the whole connection, so it also holds the client's disconnect. After the cut, the
//!   broker handles a request that the client has given up on, as it would after TCP retransmitted
//!   it. Such a request can be the hit of another fault.
//! - An incremental Fetch request omits partitions, so the broker first resets the fetch session,
//!   and fails the full request that follows.

mod errors;
mod failure;

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use klamm_protocol::frame::peek_request;
use klamm_protocol::{ApiKey, BrokerId, ErrorCode};
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::timeout;

use super::{BrokerService, ROUTES};
use crate::rpc::{Origin, RequestError, RequestResult, Route};
use failure::Failure;

/// The most active faults of one broker.
const MAX_FAULTS: usize = 64;

/// A fault between a broker and all of its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientFault {
    /// Requests take effect, but their connections close instead of carrying the responses.
    DropResponses {
        /// Any API of the broker, except those of SASL. Produce with `acks=0` has no response.
        api: ApiKey,
        /// The number of responses to drop.
        count: u32,
    },
    /// Requests have no effect, and get an error for each of their topics or partitions.
    FailRequests {
        /// Produce, Fetch, Metadata, OffsetCommit or EndTxn.
        api: ApiKey,
        /// An error that Apache Kafka returns for the API without any effect. The fault skips the
        /// requests that cannot get it, such as those with `acks=1` for `NOT_ENOUGH_REPLICAS`. An
        /// old request version gets Kafka's substitute for an error that it does not know.
        error: ErrorCode,
        /// The number of requests to fail.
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
    fault: ClientFault,
    hits: AtomicU64,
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
}

impl ClientFault {
    /// The number of hits after which the fault ends by itself.
    fn count(self) -> Option<u32> {
        match self {
            Self::DropResponses { count, .. } | Self::FailRequests { count, .. } => Some(count),
            Self::DelayResponses(_) | Self::Cut => None,
        }
    }

    fn validate(self) -> Result<(), String> {
        match self {
            _ if self.count() == Some(0) => Err("the count must be at least 1".to_owned()),
            Self::DropResponses { api, .. } => {
                let is_sasl = matches!(api, ApiKey::SASL_HANDSHAKE | ApiKey::SASL_AUTHENTICATE);
                match Route::find(ROUTES, api) {
                    None => Err(format!("the broker does not serve {api}")),
                    Some(_) if is_sasl => Err(format!("responses to {api} cannot be dropped")),
                    Some(_) => Ok(()),
                }
            }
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

    /// How many requests the fault has hit so far.
    pub fn hits(&self) -> u64 {
        self.0.hits.load(Ordering::Acquire)
    }

    /// False once the fault has reached its count, or was ended or replaced.
    pub fn is_active(&self) -> bool {
        self.0.is_active.load(Ordering::Acquire)
    }
}

impl ClientFaults {
    /// Activates a fault. A delay replaces the previous delay.
    pub(crate) fn inject(&self, fault: ClientFault) -> Result<InjectedFault, ClientFaultError> {
        fault.validate().map_err(ClientFaultError::Invalid)?;
        let injected = InjectedFault(Arc::new(FaultState {
            fault,
            hits: AtomicU64::new(0),
            is_active: AtomicBool::new(true),
            skipped: Once::new(),
        }));
        let is_delay = |fault| matches!(fault, ClientFault::DelayResponses(_));
        let has_room = self.active.send_if_modified(|active| {
            end_where(active, |old| is_delay(fault) && is_delay(old.fault()));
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
        self.active
            .send_modify(|active| end_where(active, |_| true));
    }

    /// Exempts the connection with this source address until the broker has closed it. A node may
    /// close its end sooner, while the broker still handles its last request.
    pub(crate) fn exempt(&self, source: SocketAddr) {
        // The form in which a listener reports it.
        let source = SocketAddr::new(source.ip().to_canonical(), source.port());
        self.exempt_sources().insert(source);
    }

    /// Ends a connection's exemption, because a client may get its source address next.
    pub(super) fn on_close(&self, source: SocketAddr) {
        self.exempt_sources().remove(&source);
    }

    /// Ends the exemptions of a previous incarnation, which reports no closes if it is killed.
    pub(crate) fn on_start(&self) {
        self.exempt_sources().clear();
    }

    /// Whether any fault is active for the connection with this source address.
    pub(super) fn affect(&self, source: SocketAddr) -> bool {
        !self.active.borrow().is_empty() && !self.exempt_sources().contains(&source)
    }

    /// Applies the faults to a request. Returns the result that replaces the handler's, if any.
    pub(super) async fn on_request(
        &self,
        service: &BrokerService,
        origin: &Origin,
        frame: &Bytes,
    ) -> Option<RequestResult> {
        // The dispatcher reports a request that cannot be served.
        let api = peek_request(frame).ok()?;
        let route = Route::find(ROUTES, api.key).filter(|it| it.versions.contains(api.version))?;
        let call = service.call(origin.clone(), api.version, route.authorization);
        for fault in self.snapshot() {
            let error = match fault.fault() {
                ClientFault::FailRequests { api, error, .. } if api == route.key => error,
                ClientFault::DropResponses { api, .. }
                    if api == route.key && failure::has_response(api, frame) =>
                {
                    return None;
                }
                _ => continue,
            };
            let response = match failure::build(&call, api.key, frame, error).await {
                Ok(Failure::Hit(response)) if self.hit(&fault) => response,
                Ok(Failure::Hit(_)) => continue,
                Ok(Failure::SessionReset(response)) => Some(response),
                Ok(Failure::Inapplicable) => {
                    fault.0.skipped.call_once(|| {
                        tracing::info!(%api, %error, "client fault skips the requests that Apache Kafka would not fail with its error");
                    });
                    continue;
                }
                Err(error) => return Some(Err(error)),
            };
            self.delay_response().await;
            return Some(response.map(Some).ok_or(RequestError::Close));
        }
        None
    }

    /// Applies the faults to a handler's response. Returns when it may be sent, and fails if it is
    /// dropped.
    pub(super) async fn on_response(&self, api: ApiKey) -> Result<(), RequestError> {
        for fault in self.snapshot() {
            if matches!(fault.fault(), ClientFault::DropResponses { api: key, .. } if key == api)
                && self.hit(&fault)
            {
                return Err(RequestError::Close);
            }
        }
        self.delay_response().await;
        Ok(())
    }

    /// Holds a request or a response until the active cuts end. Returns whether there were any.
    pub(super) async fn wait_while_cut(&self) -> bool {
        let mut cuts = self.snapshot();
        cuts.retain(|fault| fault.fault() == ClientFault::Cut && self.hit(fault));
        for cut in &cuts {
            self.wait_until_ended(cut).await;
        }
        !cuts.is_empty()
    }

    async fn delay_response(&self) {
        for fault in self.snapshot() {
            if let ClientFault::DelayResponses(delay) = fault.fault()
                && self.hit(&fault)
            {
                let _ = timeout(delay, self.wait_until_ended(&fault)).await;
            }
        }
    }

    async fn wait_until_ended(&self, fault: &InjectedFault) {
        let mut active = self.active.subscribe();
        // `self` owns the sender, so this cannot fail.
        let _ = active.wait_for(|_| !fault.is_active()).await;
    }

    /// Counts a hit, unless the fault has ended. Concurrent requests cannot exceed its count.
    fn hit(&self, fault: &InjectedFault) -> bool {
        self.active.send_if_modified(|active| {
            let is_active = fault.is_active();
            fault.0.hits.fetch_add(is_active.into(), Ordering::Release);
            end_where(active, |it| {
                it.fault().count().map(u64::from) == Some(it.hits())
            });
            is_active
        })
    }

    fn snapshot(&self) -> Vec<InjectedFault> {
        self.active.borrow().clone()
    }

    fn exempt_sources(&self) -> MutexGuard<'_, HashSet<SocketAddr>> {
        self.exempt.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn end_where(active: &mut Vec<InjectedFault>, has_ended: impl Fn(&InjectedFault) -> bool) {
    for fault in active.extract_if(.., |fault| has_ended(fault)) {
        fault.0.is_active.store(false, Ordering::Release);
    }
}
