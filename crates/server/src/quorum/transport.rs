//! Sends Raft requests to other nodes.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use klamm_net::{
    Cause, Connection, ConnectionOptions, Connector, NetError, ServerAddress, ServerVersions,
    VersionsError,
};
use klamm_raft::{Endpoint, Request, RequestId, Response, Send, SendError, VoterSet};
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;

use super::last_errors::{LastErrors, response_error};

/// The result of a request to another node.
pub(crate) struct Outcome {
    pub(crate) id: RequestId,
    pub(crate) response: Result<Response, SendError>,
    /// An error message with the peer's address and the cause, if the request got no response.
    pub(crate) failure: Option<String>,
}

/// Sends Raft requests, over one connection per address.
pub(crate) struct Transport {
    connector: Arc<dyn Connector>,
    options: ConnectionOptions,
    timeout: Duration,
    links: HashMap<ServerAddress, Arc<Mutex<Option<Link>>>>,
    outcomes: mpsc::UnboundedSender<Outcome>,
    last_errors: LastErrors,
    /// The voters whose host names were last prefetched.
    prefetched: VoterSet,
}

/// A connection with negotiated API versions.
#[derive(Clone, Debug)]
struct Link {
    connection: Connection,
    versions: ServerVersions,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers: Vec<_> = self.links.keys().collect();
        f.debug_struct("Transport")
            .field("links", &servers)
            .finish_non_exhaustive()
    }
}

impl Transport {
    /// Creates a transport that sends the result of each request to `outcomes`. `timeout` is
    /// `controller.quorum.request.timeout.ms`.
    pub(crate) fn new(
        connector: Arc<dyn Connector>,
        options: ConnectionOptions,
        timeout: Duration,
        outcomes: mpsc::UnboundedSender<Outcome>,
        last_errors: LastErrors,
    ) -> Self {
        Self {
            connector,
            options,
            timeout,
            links: HashMap::new(),
            outcomes,
            last_errors,
            prefetched: VoterSet::default(),
        }
    }

    /// Resolves the voters' host names if the voter set has changed. A node may otherwise first
    /// contact a voter during a failover, when DNS may be failing too.
    pub(crate) fn prefetch(&mut self, voters: &VoterSet) {
        if *voters == self.prefetched {
            return;
        }
        self.prefetched = voters.clone();
        for (_, endpoint) in voters.iter().flat_map(|voter| voter.endpoints.iter()) {
            let address = ServerAddress::new(endpoint.host.clone(), endpoint.port);
            self.connector.prefetch(&address);
        }
    }

    /// Sends one request on a new connection, where it does not wait behind a delayed Fetch.
    pub(crate) fn call_once<R: klamm_protocol::Request>(
        &self,
        to: &Endpoint,
        request: R,
    ) -> impl Future<Output = Result<R::Response, RequestError>> + use<R> {
        let address = ServerAddress::new(to.host.clone(), to.port);
        let (connector, options) = (Arc::clone(&self.connector), self.options.clone());
        let deadline = Instant::now() + self.timeout;
        async move {
            let link = connect(&*connector, &address, &options, deadline).await?;
            link.call(&request, deadline).await
        }
    }

    /// Sends a request. Must be called within a tokio runtime.
    pub(crate) fn send(&mut self, send: Send) {
        // Drop closed, unused links, because nodes can change their addresses.
        self.links
            .retain(|_, link| Arc::strong_count(link) > 1 || is_open(link));
        let endpoint = &send.to.endpoint;
        let address = ServerAddress::new(endpoint.host.clone(), endpoint.port);
        let link = Arc::clone(self.links.entry(address.clone()).or_default());
        let (connector, options) = (Arc::clone(&self.connector), self.options.clone());
        let (timeout, outcomes) = (self.timeout, self.outcomes.clone());
        let last_errors = self.last_errors.clone();
        tokio::spawn(async move {
            // Waiting for the link counts, so that requests to a frozen node do not pile up.
            let deadline = Instant::now() + timeout;
            let mut link = link.lock().await;
            let exchange = async {
                let open = match link.as_ref().filter(|link| !link.connection.is_closed()) {
                    Some(open) => open.clone(),
                    None => {
                        last_errors.connecting(&address);
                        connect(&*connector, &address, &options, deadline).await?
                    }
                };
                let response = call(&open, &send.request, deadline).await;
                Ok::<_, RequestError>((open, response?))
            };
            let mut failure = None;
            let response = match exchange.await {
                Ok((open, response)) => {
                    *link = Some(open);
                    last_errors.record(&address, response_error(&response));
                    Ok(response)
                }
                Err(failed) => {
                    *link = None;
                    tracing::debug!(server = %address, %failed, "Raft request failed");
                    last_errors.record(&address, Some(failed.describe(&address)));
                    failure = Some(format!("{address}: {}", failed.describe(&address)));
                    Err(failed.into())
                }
            };
            // The node may be shutting down.
            let _ = outcomes.send(Outcome {
                id: send.id,
                response,
                failure,
            });
        });
    }
}

fn is_open(link: &Mutex<Option<Link>>) -> bool {
    link.try_lock().is_ok_and(|link| {
        link.as_ref()
            .is_some_and(|link| !link.connection.is_closed())
    })
}

/// Why a Raft request to another node got no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error(transparent)]
    Net(#[from] VersionsError),
    #[error("no supported API version can encode the request")]
    Unsupported,
}

impl RequestError {
    /// The error message without the server's address.
    fn describe(&self, server: &ServerAddress) -> String {
        match self {
            Self::Net(VersionsError::Net(error)) if error.server == *server => {
                error.cause.to_string()
            }
            failed => failed.to_string(),
        }
    }
}

impl From<RequestError> for SendError {
    fn from(failed: RequestError) -> Self {
        match failed {
            RequestError::Net(_) => Self::Unreachable,
            RequestError::Unsupported => Self::UnsupportedVersion,
        }
    }
}

async fn connect(
    connector: &dyn Connector,
    address: &ServerAddress,
    options: &ConnectionOptions,
    deadline: Instant,
) -> Result<Link, VersionsError> {
    let opened = Connection::open_negotiated(connector, address, options, deadline).await;
    opened.map(|(connection, versions)| Link {
        connection,
        versions,
    })
}

/// Sends a request in the latest version that both sides support.
async fn call(link: &Link, request: &Request, deadline: Instant) -> Result<Response, RequestError> {
    match request {
        Request::Vote(request) => link.call(request, deadline).await.map(Response::Vote),
        Request::BeginQuorumEpoch(request) => link
            .call(request, deadline)
            .await
            .map(Response::BeginQuorumEpoch),
        Request::EndQuorumEpoch(request) => link
            .call(request, deadline)
            .await
            .map(Response::EndQuorumEpoch),
        Request::Fetch(request) => link.call(request, deadline).await.map(Response::Fetch),
        Request::FetchSnapshot(request) => link
            .call(request, deadline)
            .await
            .map(Response::FetchSnapshot),
        Request::DescribeQuorum(request) => link
            .call(request, deadline)
            .await
            .map(Response::DescribeQuorum),
        Request::AddRaftVoter(request) => link
            .call(request, deadline)
            .await
            .map(Response::AddRaftVoter),
        Request::RemoveRaftVoter(request) => link
            .call(request, deadline)
            .await
            .map(Response::RemoveRaftVoter),
        Request::UpdateRaftVoter(request) => link
            .call(request, deadline)
            .await
            .map(Response::UpdateRaftVoter),
    }
}

impl Link {
    async fn call<R: klamm_protocol::Request>(
        &self,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, RequestError> {
        let version = self
            .versions
            .latest::<R>(R::STABLE)
            .ok_or(RequestError::Unsupported)?;
        let response = self
            .connection
            .call(version, request, deadline, |_| Duration::ZERO);
        response.await.map_err(|error| match error {
            NetError {
                cause: Cause::Encode { .. },
                ..
            } => RequestError::Unsupported,
            error => VersionsError::from(error).into(),
        })
    }
}
