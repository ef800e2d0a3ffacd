//! Probes a broker with ApiVersions requests, which pass through its request queue and need no ACL.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use klamm_guard::{PeerResponse, Responsiveness};
use klamm_metadata::Broker;
use klamm_net::{
    Cause, Connection, ConnectionOptions, Connector, NetError, SecureConnector, ServerAddress,
    TcpConnector, Transport, VersionsError,
};
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::{Offset, Request, SmallString};
use klamm_server::settings::GuardedBroker;
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::config::Credentials;
use super::tasks::{Task, now};

/// The pace of the guarded broker's probe. It waits for a response for as long as a fault lasts,
/// because the guard does not reset its own connection.
const OWN: Pace = Pace {
    interval: Duration::from_millis(250),
    timeout: Duration::from_secs(24 * 3600),
};
/// The pace of another broker's probe, which runs only while the guard decides whether to act.
const PEER: Pace = Pace {
    interval: Duration::from_millis(100),
    timeout: Duration::from_secs(5),
};
/// The pause after a failure, which the broker may log.
const BACKOFF: Duration = Duration::from_secs(1);
/// The timeout for a connection within the host, which takes longer only if the backlog is full.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Probe = Task<ProbeState>;

#[derive(Debug)]
pub(super) struct ProbeState {
    pub(super) responsiveness: Responsiveness,
    /// The latest response, and when it arrived.
    pub(super) response: Option<(Duration, PeerResponse)>,
    /// The guard's end of the connection to the guarded broker.
    pub(super) local: Option<SocketAddr>,
    /// Whether the broker has responded on the current connection.
    pub(super) is_accepted: bool,
    /// Why the latest probe failed, if it did.
    pub(super) error: Option<String>,
}

#[derive(Clone, Copy)]
struct Pace {
    interval: Duration,
    timeout: Duration,
}

/// Connects to the guarded process itself, because its advertised address may lead elsewhere.
#[derive(Clone)]
struct LocalConnector {
    address: SocketAddr,
    state: watch::Sender<ProbeState>,
}

/// The settings of every connection that the guard opens.
pub(super) fn connection_options() -> ConnectionOptions {
    ConnectionOptions {
        client_id: Some("klamm-guard".into()),
        ..ConnectionOptions::default()
    }
}

/// Probes the guarded broker at `address`. TLS and Kerberos verify the name in `advertised`.
pub(super) fn own(
    address: SocketAddr,
    advertised: ServerAddress,
    credentials: watch::Receiver<Credentials>,
) -> Probe {
    Task::spawn(ProbeState::new(), |state| {
        let connector = LocalConnector {
            address,
            state: state.clone(),
        };
        run(connector, credentials, advertised, OWN, state)
    })
}

/// Probes another broker.
pub(super) fn peer(server: ServerAddress, credentials: watch::Receiver<Credentials>) -> Probe {
    Task::spawn(ProbeState::new(), |state| {
        run(TcpConnector::default(), credentials, server, PEER, state)
    })
}

/// The address at which the guarded broker connects to `peer`.
pub(super) fn peer_address(peer: &Broker, own: &GuardedBroker) -> Option<ServerAddress> {
    let endpoint = peer.listeners.get(&*own.inter_broker_listener.name)?;
    Some(ServerAddress::new(&*endpoint.host, endpoint.port))
}

impl ProbeState {
    fn new() -> Self {
        Self {
            responsiveness: Responsiveness::Rejected,
            response: None,
            local: None,
            is_accepted: false,
            error: None,
        }
    }
}

async fn run(
    connector: impl Connector + Clone,
    credentials: watch::Receiver<Credentials>,
    server: ServerAddress,
    pace: Pace,
    state: watch::Sender<ProbeState>,
) {
    loop {
        let login = credentials.borrow().to_brokers.clone();
        let connector = SecureConnector::new(connector.clone(), login);
        let Err(error) = run_connection(&connector, &server, pace, &state).await;
        let is_timeout = matches!(
            &error,
            VersionsError::Net(NetError {
                cause: Cause::Timeout { .. } | Cause::ConnectTimeout { .. },
                ..
            })
        );
        state.send_modify(|state| {
            state.is_accepted = false;
            state.error = Some(error.to_string());
            if !is_timeout {
                state.responsiveness = Responsiveness::Rejected;
            }
        });
        sleep(if is_timeout { pace.interval } else { BACKOFF }).await;
    }
}

async fn run_connection(
    connector: &dyn Connector,
    server: &ServerAddress,
    pace: Pace,
    state: &watch::Sender<ProbeState>,
) -> Result<!, VersionsError> {
    let begin = || {
        state.send_modify(|state| {
            if !matches!(state.responsiveness, Responsiveness::PendingSince(_)) {
                state.responsiveness = Responsiveness::PendingSince(now());
            }
        });
        Instant::now() + pace.timeout
    };
    let (connection, versions) =
        Connection::open_negotiated(connector, server, &connection_options(), begin()).await?;
    let version = versions.latest::<ApiVersionsRequest>(ApiVersionsRequest::STABLE);
    let request = ApiVersionsRequest {
        client_software_name: SmallString::from_static("klamm"),
        client_software_version: SmallString::from_static(env!("CARGO_PKG_VERSION")),
        ..Default::default()
    };
    loop {
        let (sent_at, deadline) = (now(), begin());
        let response =
            connection.call(version.unwrap_or(0), &request, deadline, |_| Duration::ZERO);
        // A KRaft broker reports its metadata offset as the epoch of the finalized features.
        let offset = response.await?.finalized_features_epoch;
        let response = PeerResponse {
            sent_at,
            metadata_offset: (offset >= 0).then_some(Offset(offset)),
        };
        state.send_modify(|state| {
            state.responsiveness = Responsiveness::Responding;
            state.response = Some((now(), response));
            (state.is_accepted, state.error) = (true, None);
        });
        sleep(pace.interval).await;
    }
}

impl Connector for LocalConnector {
    fn connect<'a>(
        &'a self,
        _: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn Transport>, Cause>> + Send + 'a>> {
        let connect = async {
            let socket = match self.address {
                SocketAddr::V4(_) => TcpSocket::new_v4()?,
                SocketAddr::V6(_) => TcpSocket::new_v6()?,
            };
            // The port is published before the connection exists, so that no reset can hit it.
            socket.bind(SocketAddr::new(self.address.ip(), 0))?;
            let local = socket.local_addr()?;
            self.state.send_modify(|state| state.local = Some(local));
            let stream = socket.connect(self.address).await?;
            stream.set_nodelay(true).map(|()| stream)
        };
        Box::pin(async {
            let after = LOCAL_CONNECT_TIMEOUT;
            match timeout(after, connect).await {
                Ok(Ok(stream)) => Ok(Box::new(stream) as Box<dyn Transport>),
                Ok(Err(error)) => Err(Cause::Connect(Arc::new(error))),
                Err(_) => Err(Cause::ConnectTimeout { after }),
            }
        })
    }
}
