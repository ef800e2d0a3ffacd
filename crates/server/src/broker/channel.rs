//! Sends a broker's requests to the active controller, with retries.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use klamm_net::{
    Connection, ConnectionOptions, Connector, ServerAddress, ServerVersions, VersionsError,
};
use klamm_protocol::messages::allocate_producer_ids::AllocateProducerIdsRequest;
use klamm_protocol::messages::alter_partition::AlterPartitionRequest;
use klamm_protocol::messages::assign_replicas_to_dirs::AssignReplicasToDirsRequest;
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::messages::broker_registration::BrokerRegistrationRequest;
use klamm_protocol::messages::create_topics::CreateTopicsRequest;
use klamm_protocol::messages::describe_quorum::DescribeQuorumRequest;
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::envelope::EnvelopeRequest;
use klamm_protocol::{ApiKey, ErrorCode, Request, VersionRange};
use thiserror::Error;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::quorum::LastErrors;
use crate::quorum::shared::ActiveController;

/// The minimum backoff before a request to the controller is retried.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A request from a broker to the active controller. The broker resends the request if the response
/// is lost. As in Apache Kafka, the retry of a forwarded request may then fail because the first
/// attempt already took effect.
pub(crate) trait ToController: Request {
    /// The response's top-level error code.
    fn code(response: &Self::Response) -> ErrorCode;
}

macro_rules! to_controller {
    ($($request:ty,)*) => {
        $(impl ToController for $request {
            fn code(response: &Self::Response) -> ErrorCode {
                ErrorCode(response.error_code)
            }
        })*
    };
}

to_controller! {
    AllocateProducerIdsRequest,
    AlterPartitionRequest,
    AssignReplicasToDirsRequest,
    BrokerHeartbeatRequest,
    BrokerRegistrationRequest,
    DescribeQuorumRequest,
    ElectLeadersRequest,
    EnvelopeRequest,
}

impl ToController for CreateTopicsRequest {
    /// Returns the first topic's error code, because CreateTopics has no top-level error code. This
    /// detects a standby controller, which returns NOT_CONTROLLER for every topic.
    fn code(response: &Self::Response) -> ErrorCode {
        let first = response.topics.first();
        first.map_or(ErrorCode::NONE, |topic| ErrorCode(topic.error_code))
    }
}

/// A request to the active controller failed.
#[derive(Debug, Error)]
pub(crate) enum ChannelError {
    /// The quorum leader is unknown.
    #[error("no active controller is known; check that the controllers are running and reachable")]
    NoController,
    /// The controller and klamm have no version of the request's API in common.
    #[error(
        "{server}: the controller supports {api} versions {offered}, but klamm needs one of \
         {needed}"
    )]
    Unsupported {
        /// The controller's address.
        server: ServerAddress,
        /// The request's API.
        api: ApiKey,
        /// The versions that the controller supports.
        offered: VersionRange,
        /// The versions that klamm can use.
        needed: VersionRange,
    },
    /// A connection error occurred that is not retriable, or that persisted until the deadline.
    #[error(transparent)]
    Net(#[from] VersionsError),
    /// The controller is no longer active.
    #[error("{0}: the controller is no longer active, and its successor is unknown")]
    NotController(ServerAddress),
}

impl ChannelError {
    /// Whether a retry may succeed.
    fn is_retriable(&self) -> bool {
        match self {
            Self::NoController | Self::NotController(_) => true,
            Self::Unsupported { .. } => false,
            Self::Net(VersionsError::Net(error)) => error.cause.is_retriable(),
            Self::Net(VersionsError::Refused { .. }) => true,
        }
    }
}

/// The state shared by all of a broker's controller channels.
#[derive(Clone)]
pub(crate) struct Controllers {
    active: watch::Receiver<Option<ActiveController>>,
    connector: Arc<dyn Connector>,
    options: ConnectionOptions,
    timeout: Duration,
    last_errors: LastErrors,
    /// The API versions of the most recently connected controller.
    offered: Arc<watch::Sender<Option<ServerVersions>>>,
}

impl fmt::Debug for Controllers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Controllers")
            .field("active", &*self.active.borrow())
            .finish_non_exhaustive()
    }
}

impl Controllers {
    /// Creates the state that a broker's controller channels share. `timeout` is how long to wait
    /// for each response (`controller.socket.timeout.ms`). `last_errors` holds the last error from
    /// each controller that the broker contacted while looking for the quorum leader.
    pub(crate) fn new(
        active: watch::Receiver<Option<ActiveController>>,
        connector: Arc<dyn Connector>,
        options: ConnectionOptions,
        timeout: Duration,
        last_errors: LastErrors,
    ) -> Self {
        Self {
            active,
            connector,
            options,
            timeout,
            last_errors,
            offered: Arc::new(watch::Sender::new(None)),
        }
    }

    /// Creates a channel with its own connection.
    pub(crate) fn channel(&self) -> ControllerChannel {
        ControllerChannel {
            controllers: self.clone(),
            link: Arc::default(),
        }
    }
}

/// A persistent connection to the active controller, which reconnects when the controller changes.
/// Clones share the connection.
#[derive(Clone, Debug)]
pub(crate) struct ControllerChannel {
    controllers: Controllers,
    link: Arc<Mutex<Option<Arc<Link>>>>,
}

/// A connection to one controller.
#[derive(Debug)]
struct Link {
    to: ActiveController,
    connection: Connection,
    versions: ServerVersions,
}

impl ControllerChannel {
    /// The versions of an API that the controller supports, if known.
    pub(crate) fn offered(&self, api: ApiKey) -> Option<VersionRange> {
        let offered = self.controllers.offered.borrow();
        offered.as_ref().map(|versions| versions.offered(api))
    }

    /// The last error from each controller contacted during leader discovery.
    pub(crate) fn last_errors(&self) -> Vec<(ServerAddress, String)> {
        self.controllers.last_errors.all()
    }

    /// Sends a request to the active controller in the highest common version. Retries until the
    /// deadline if the response is lost or the controller is no longer active.
    pub(crate) async fn send<R: ToController>(
        &self,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, ChannelError> {
        let mut backoff = BACKOFF_MIN;
        loop {
            let (asked, error) = match self.try_once(request, deadline).await {
                Ok(response) => return Ok(response),
                Err(failed) => failed,
            };
            let again = Instant::now() + backoff / 2 + backoff.mul_f64(fastrand::f64() / 2.0);
            if !error.is_retriable() || again >= deadline {
                return Err(error);
            }
            tracing::debug!(api = %R::KEY, %error, "retrying request to the controller");
            self.disconnect(asked.as_ref()).await;
            let mut active = self.controllers.active.clone();
            tokio::select! {
                () = sleep_until(again) => backoff = (backoff * 2).min(BACKOFF_MAX),
                // The active controller changed, so skip the backoff.
                Ok(_) = active.wait_for(|active| asked.is_some() && *active != asked) => {
                    backoff = BACKOFF_MIN;
                }
            }
        }
    }

    /// Sends a request to the active controller once. The error includes the controller that was
    /// tried.
    #[expect(
        clippy::result_large_err,
        reason = "a request costs far more than the copy"
    )]
    async fn try_once<R: ToController>(
        &self,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, (Option<ActiveController>, ChannelError)> {
        let mut active = self.controllers.active.clone();
        let to = match timeout_at(deadline, active.wait_for(Option::is_some)).await {
            Ok(Ok(to)) => to.clone(),
            // The deadline passed, or the node is shutting down.
            _ => None,
        };
        let Some(to) = to else {
            return Err((None, ChannelError::NoController));
        };
        let result = tokio::select! {
            biased;
            result = self.call(&to, request, deadline) => result,
            // Abandon the request only if a different node becomes active. If the leader is unknown
            // or was re-elected, it may already be processing the request, and will respond or
            // disconnect.
            _ = active.wait_for(|now| now.as_ref().is_some_and(|now| !now.is_same_node(&to))) => {
                Err(ChannelError::NotController(to.address.clone()))
            }
        };
        result.map_err(|error| (Some(to), error))
    }

    async fn call<R: ToController>(
        &self,
        to: &ActiveController,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, ChannelError> {
        let link = self.link(to, deadline).await?;
        let Some(version) = link.versions.latest::<R>(R::STABLE) else {
            return Err(ChannelError::Unsupported {
                server: to.address.clone(),
                api: R::KEY,
                offered: link.versions.offered(R::KEY),
                needed: R::STABLE,
            });
        };
        let deadline = deadline.min(Instant::now() + self.controllers.timeout);
        let response = link
            .connection
            .call(version, request, deadline, |_| Duration::ZERO);
        let response = response.await.map_err(VersionsError::from)?;
        match R::code(&response) {
            ErrorCode::NOT_CONTROLLER => Err(ChannelError::NotController(to.address.clone())),
            _ => Ok(response),
        }
    }

    /// Returns the connection to a controller, opening it if necessary.
    async fn link(
        &self,
        to: &ActiveController,
        deadline: Instant,
    ) -> Result<Arc<Link>, VersionsError> {
        let mut link = self.link.lock().await;
        if let Some(link) = &*link
            && link.to == *to
            && !link.connection.is_closed()
        {
            return Ok(Arc::clone(link));
        }
        *link = None;
        let Controllers {
            connector,
            options,
            timeout,
            ..
        } = &self.controllers;
        let at = deadline.min(Instant::now() + *timeout);
        let opened = Connection::open_negotiated(&**connector, &to.address, options, at).await;
        let (connection, versions) = opened?;
        let made = Arc::new(Link {
            to: to.clone(),
            connection,
            versions,
        });
        let versions = Some(made.versions.clone());
        self.controllers.offered.send_replace(versions);
        *link = Some(Arc::clone(&made));
        Ok(made)
    }

    /// Closes the connection to a controller after a failed request.
    async fn disconnect(&self, asked: Option<&ActiveController>) {
        let mut link = self.link.lock().await;
        if link.as_ref().map(|link| &link.to) == asked {
            *link = None;
        }
    }
}

#[cfg(test)]
mod tests;
