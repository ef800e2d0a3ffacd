//! Binds listeners and accepts their connections.

use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use klamm_security::server::ListenerSecurity;
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::sync::watch;

use super::connection::Connection;
use super::{
    Account, AccountQuery, Client, ConnectionId, Limits, ListenerRegistry, Peer, RequestLabel,
    RequestMemory, RequestResult,
};
use crate::settings::ConnectionSettings;

/// The pause after a failed accept, which usually means that file descriptors are exhausted.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Where a request came from.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    /// The name of the listener.
    pub(crate) listener: Arc<str>,
    pub(crate) client: Client,
    pub(crate) peer: Peer,
}

/// Handles the requests of a listener.
pub(crate) trait Service: Clone + Send + Sync + 'static {
    /// Handles one frame, given without its size prefix.
    fn serve(&self, origin: Origin, frame: Bytes) -> impl Future<Output = RequestResult> + Send;

    /// Whether a request in progress runs to its end when the peer disconnects. Otherwise it is
    /// cancelled.
    fn finishes_after_disconnect(&self, _frame: &Bytes) -> bool {
        false
    }

    /// Waits while an injected network partition separates the peer from this node. Returns whether
    /// there was one.
    fn wait_while_cut(
        &self,
        _origin: &Origin,
        _request: &RequestLabel,
    ) -> impl Future<Output = bool> + Send {
        async { false }
    }

    /// A token that the connection holds from this request until it has no request left to serve.
    fn busy_token(&self, _request: &RequestLabel) -> Option<Arc<()>> {
        None
    }

    /// Called when a request or a response starts to wait because the node is paused.
    fn held_by_pause(&self) {}

    /// Looks up the user or delegation token of a SCRAM login.
    fn account(&self, _query: AccountQuery) -> impl Future<Output = Option<Account>> + Send {
        async { None }
    }

    /// Called when a connection has closed.
    fn closed(&self, _origin: &Origin) {}
}

/// A listener that is bound to its port but does not accept connections yet.
#[derive(Debug)]
pub(crate) struct BoundListener {
    name: Arc<str>,
    listener: TcpListener,
    address: SocketAddr,
    security: Arc<ListenerSecurity>,
    is_paused: Option<watch::Receiver<bool>>,
}

impl BoundListener {
    /// Binds the first usable address of `host`, or all interfaces if there is no host.
    pub(crate) async fn bind(
        name: &str,
        host: Option<&str>,
        port: u16,
        backlog: u32,
    ) -> io::Result<Self> {
        let listener = match host {
            Some(host) => {
                let mut last = None;
                let mut bound = None;
                for address in lookup_host((host, port)).await? {
                    match socket(address, backlog) {
                        Ok(listener) => {
                            bound = Some(listener);
                            break;
                        }
                        Err(error) => last = Some(error),
                    }
                }
                let none = || io::Error::other("the host has no address");
                bound.ok_or_else(|| last.unwrap_or_else(none))?
            }
            None => match socket((Ipv6Addr::UNSPECIFIED, port).into(), backlog) {
                Ok(listener) => listener,
                // The machine has no IPv6.
                Err(_) => socket((Ipv4Addr::UNSPECIFIED, port).into(), backlog)?,
            },
        };
        Ok(Self {
            name: name.into(),
            address: listener.local_addr()?,
            listener,
            security: Arc::default(),
            is_paused: None,
        })
    }

    pub(crate) fn with_security(mut self, security: Arc<ListenerSecurity>) -> Self {
        self.security = security;
        self
    }

    /// Makes the listener's connections stop handling requests and sending responses while
    /// `is_paused` is true.
    pub(crate) fn with_pause_signal(mut self, is_paused: Option<watch::Receiver<bool>>) -> Self {
        self.is_paused = is_paused;
        self
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Returns the socket, to serve another protocol on it.
    pub(crate) fn into_inner(self) -> TcpListener {
        self.listener
    }

    /// Accepts connections until the node shuts down.
    pub(crate) async fn serve<S: Service>(
        self,
        limits: Arc<Limits>,
        service: S,
        settings: Arc<ConnectionSettings>,
        mut closing: watch::Receiver<bool>,
    ) {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        loop {
            let accepted = tokio::select! {
                accepted = self.listener.accept() => accepted,
                _ = closing.wait_for(|closing| *closing) => return,
            };
            let (stream, address) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(listener = %self.name, %error, "failed to accept a connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            let delay = limits.throttle(Instant::now());
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            // A dual-stack socket reports IPv4 clients as IPv4-mapped addresses, but ACLs and
            // limits use the plain form.
            let address = SocketAddr::new(address.ip().to_canonical(), address.port());
            let Some(permit) = limits.admit(address.ip()) else {
                tracing::warn!(%address, "connection refused: too many connections");
                continue;
            };
            if let Err(error) = configure(&stream) {
                tracing::debug!(%address, %error, "failed to set socket options");
                continue;
            }
            let mut connection = Connection {
                origin: Origin {
                    listener: Arc::clone(&self.name),
                    client: Client::anonymous(address.ip()),
                    peer: Peer::new(ConnectionId(NEXT.fetch_add(1, Ordering::Relaxed)), address),
                },
                address,
                service: service.clone(),
                settings: Arc::clone(&settings),
                security: Arc::clone(&self.security),
                memory: limits.memory.account(),
                is_paused: self.is_paused.clone(),
            };
            let mut closing = closing.clone();
            tokio::spawn(async move {
                tokio::select! {
                    () = connection.accept(stream, &permit) => {}
                    _ = closing.wait_for(|closing| *closing) => {}
                }
                connection.service.closed(&connection.origin);
                drop(permit);
            });
        }
    }
}

/// Starts serving the listeners, which share one request memory limit, and registers them for
/// metrics. Returns the tasks that own the listening sockets.
pub(crate) fn listen<S: Service>(
    bound: Vec<BoundListener>,
    service: &S,
    settings: &ConnectionSettings,
    listener_registry: &ListenerRegistry,
    closing: &watch::Receiver<bool>,
) -> Vec<tokio::task::JoinHandle<()>> {
    let settings = Arc::new(settings.clone());
    let memory = RequestMemory::new(settings.max_request_memory);
    let mut tasks = Vec::new();
    for bound in bound {
        let limits = Limits::new(&settings, memory.clone());
        listener_registry.add(bound.name(), &limits);
        let serve = bound.serve(
            limits,
            service.clone(),
            Arc::clone(&settings),
            closing.clone(),
        );
        tasks.push(tokio::spawn(serve));
    }
    tasks
}

fn socket(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // Connections in TIME_WAIT must not prevent a restart.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(backlog)
}

/// Sets the options of an accepted socket.
fn configure(stream: &TcpStream) -> io::Result<()> {
    // Responses are written whole, so waiting to fill a packet only delays them.
    stream.set_nodelay(true)?;
    // As in Apache Kafka, the operating system's keepalive intervals apply.
    Ok(rustix::net::sockopt::set_socket_keepalive(stream, true)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn accepted_sockets_use_keepalive_and_nodelay() {
        let bound = BoundListener::bind("TEST", Some("127.0.0.1"), 0, 1)
            .await
            .unwrap();
        let _client = TcpStream::connect(bound.address()).await.unwrap();
        let (stream, _) = bound.listener.accept().await.unwrap();
        configure(&stream).unwrap();
        assert!(rustix::net::sockopt::socket_keepalive(&stream).unwrap());
        assert!(stream.nodelay().unwrap());
    }
}
