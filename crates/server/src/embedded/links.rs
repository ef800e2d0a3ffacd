//! Simulated network partitions between embedded nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use klamm_net::{Cause, Connector, ServerAddress, TcpConnector, Transport};
use klamm_protocol::BrokerId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use super::CONTROLLER;
use crate::broker::ClientFaults;

/// The simulated network between embedded nodes. A network partition is enforced at the node that
/// opened the connection, and blocks traffic in both directions.
#[derive(Clone, Debug, Default)]
pub(super) struct Links(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    /// The IP address at which nodes connect to the brokers. It replaces the advertised host, which
    /// may be reachable only from clients.
    broker_host: Option<IpAddr>,
    /// The node that listens on each port.
    ports: BTreeMap<u16, BrokerId>,
    /// The pairs of nodes separated by a network partition, each with the lower id first.
    partitioned: BTreeSet<(BrokerId, BrokerId)>,
    /// The paused brokers, which are partitioned from all other nodes.
    paused: BTreeSet<BrokerId>,
    /// The other nodes that are partitioned from all nodes.
    isolated: BTreeSet<BrokerId>,
    /// Each broker's client faults, from which the other nodes' connections are exempt.
    client_faults: BTreeMap<BrokerId, Arc<ClientFaults>>,
}

impl State {
    fn are_connected(&self, (a, b): (BrokerId, BrokerId)) -> bool {
        let is_cut_off = |id| self.paused.contains(id) || self.isolated.contains(id);
        !self.partitioned.contains(&(a.min(b), a.max(b))) && !is_cut_off(&a) && !is_cut_off(&b)
    }
}

impl Links {
    pub(super) fn with_brokers_at(host: IpAddr) -> Self {
        Self(watch::Sender::new(State {
            broker_host: Some(host),
            ..State::default()
        }))
    }

    /// Records the port of a node.
    pub(super) fn register(&self, id: BrokerId, port: u16) {
        self.change(|state| {
            state.ports.insert(port, id);
        });
    }

    /// Exempts the connections that nodes open to a broker from its client faults.
    pub(super) fn exempt_nodes(&self, broker: BrokerId, faults: &Arc<ClientFaults>) {
        self.change(|state| {
            state.client_faults.insert(broker, Arc::clone(faults));
        });
    }

    pub(super) fn part(&self, a: BrokerId, b: BrokerId) {
        let pair = (a.min(b), a.max(b));
        self.change(|state| {
            state.partitioned.insert(pair);
        });
    }

    pub(super) fn heal(&self, a: BrokerId, b: BrokerId) {
        let pair = (a.min(b), a.max(b));
        self.change(|state| {
            state.partitioned.remove(&pair);
        });
    }

    pub(super) fn heal_all(&self) {
        self.change(|state| {
            state.partitioned.clear();
            state.isolated.clear();
        });
    }

    pub(super) fn isolate(&self, id: BrokerId, is_isolated: bool) {
        self.change(|state| {
            if is_isolated {
                state.isolated.insert(id);
            } else {
                state.isolated.remove(&id);
            }
        });
    }

    pub(super) fn is_isolated(&self, id: BrokerId) -> bool {
        self.0.borrow().isolated.contains(&id)
    }

    pub(super) fn are_connected(&self, a: BrokerId, b: BrokerId) -> bool {
        self.0.borrow().are_connected((a, b))
    }

    pub(super) async fn wait_until_disconnected(&self, a: BrokerId, b: BrokerId) {
        let mut state = self.0.subscribe();
        // `self` owns the sender, so this cannot fail.
        let _ = state.wait_for(|state| !state.are_connected((a, b))).await;
    }

    pub(super) fn pause(&self, id: BrokerId, is_paused: bool) {
        self.change(|state| {
            if is_paused {
                state.paused.insert(id);
            } else {
                state.paused.remove(&id);
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        self.0.send_modify(change);
    }

    /// Returns the connector for a node's outbound connections.
    pub(super) fn connector(&self, from: BrokerId, tcp: TcpConnector) -> Arc<dyn Connector> {
        Arc::new(LinkConnector {
            from,
            links: self.clone(),
            tcp,
        })
    }
}

/// Opens TCP connections that stall during a simulated network partition.
struct LinkConnector {
    from: BrokerId,
    links: Links,
    tcp: TcpConnector,
}

impl Connector for LinkConnector {
    fn connect<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn Transport>, Cause>> + Send + 'a>> {
        Box::pin(async move {
            let to = self.links.0.borrow().ports.get(&server.port()).copied();
            let Some(to) = to else {
                return self.tcp.connect(server).await;
            };
            let barrier = || Barrier {
                state: self.links.0.subscribe(),
                pair: (self.from, to),
                waiting: None,
            };
            // Time out as if packets were dropped.
            let after = self.tcp.timeout;
            let wait_until_connected =
                wait_until_connected(self.links.0.subscribe(), (self.from, to));
            let late = |_| Cause::ConnectTimeout { after };
            timeout(after, wait_until_connected).await.map_err(late)?;
            let host = self.links.0.borrow().broker_host;
            let stream = match host.filter(|_| to < CONTROLLER) {
                Some(host) => {
                    let (stream, source) = connect((host, server.port()).into(), after).await?;
                    if let Some(faults) = self.links.0.borrow().client_faults.get(&to) {
                        faults.exempt(source);
                    }
                    Box::new(stream) as Box<dyn Transport>
                }
                None => self.tcp.connect(server).await?,
            };
            let stream = LinkedStream {
                stream,
                reading: barrier(),
                writing: barrier(),
            };
            Ok(Box::new(stream) as Box<dyn Transport>)
        })
    }
}

/// Connects like [`TcpConnector`], but also returns the connection's source address.
async fn connect(server: SocketAddr, after: Duration) -> Result<(TcpStream, SocketAddr), Cause> {
    let connecting = async {
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        stream.local_addr().map(|source| (stream, source))
    };
    let connected = timeout(after, connecting)
        .await
        .map_err(|_| Cause::ConnectTimeout { after })?;
    connected.map_err(|error| match error.kind() {
        io::ErrorKind::ConnectionRefused => Cause::Refused,
        _ => Cause::Connect(Arc::new(error)),
    })
}

async fn wait_until_connected(mut state: watch::Receiver<State>, pair: (BrokerId, BrokerId)) {
    // Dropping the cluster heals all partitions.
    let _ = state.wait_for(|state| state.are_connected(pair)).await;
}

/// Suspends a connection's I/O while a network partition separates its two nodes.
struct Barrier {
    state: watch::Receiver<State>,
    pair: (BrokerId, BrokerId),
    waiting: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Barrier {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.waiting.is_none() && !self.state.borrow().are_connected(self.pair) {
            self.waiting = Some(Box::pin(wait_until_connected(
                self.state.clone(),
                self.pair,
            )));
        }
        if let Some(waiting) = &mut self.waiting {
            ready!(waiting.as_mut().poll(context));
            self.waiting = None;
        }
        Poll::Ready(())
    }
}

/// A stream that stalls during a simulated network partition without losing bytes.
struct LinkedStream {
    stream: Box<dyn Transport>,
    reading: Barrier,
    writing: Barrier,
}

impl AsyncRead for LinkedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.reading.poll(context));
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for LinkedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.writing.poll(context));
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.writing.poll(context));
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.writing.poll(context));
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.writing.poll(context));
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    const A: BrokerId = BrokerId(1);
    const B: BrokerId = BrokerId(2);

    /// Polls once.
    async fn is_pending(work: &mut (impl Future + Unpin)) -> bool {
        std::future::poll_fn(|context| {
            let polled = Pin::new(&mut *work).poll(context);
            Poll::Ready(polled.is_pending())
        })
        .await
    }

    #[tokio::test]
    async fn embedded_nodes_connect_to_the_bound_address_instead_of_the_advertised_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let links = Links::with_brokers_at(address.ip());
        links.register(B, address.port());
        let advertised = ServerAddress::new("127.0.0.2", address.port());
        let connector = links.connector(A, TcpConnector::default());
        assert!(connector.connect(&advertised).await.is_ok());
    }

    #[tokio::test]
    async fn open_connections_block_during_a_network_partition_or_pause() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let links = Links::default();
        links.register(B, port);
        let connector = links.connector(A, TcpConnector::default());
        let server = ServerAddress::new("127.0.0.1", port);
        let mut stream = connector.connect(&server).await.unwrap();
        let (mut other, _) = listener.accept().await.unwrap();
        other.write_all(b"before").await.unwrap();
        let mut bytes = [0; 6];
        stream.read_exact(&mut bytes).await.unwrap();
        for is_pause in [false, true] {
            if is_pause {
                links.pause(A, true);
            } else {
                links.part(B, A);
            }
            other.write_all(b"during").await.unwrap();
            {
                let mut read = Box::pin(stream.read_exact(&mut bytes));
                assert!(is_pending(&mut read).await);
                // Changes to other links have no effect.
                links.heal(A, BrokerId(3));
                links.pause(BrokerId(3), false);
                assert!(is_pending(&mut read).await);
            }
            let mut write = Box::pin(stream.write_all(b"answer"));
            assert!(is_pending(&mut write).await);
            if is_pause {
                links.pause(A, false);
            } else {
                links.heal_all();
            }
            write.await.unwrap();
            stream.flush().await.unwrap();
            stream.read_exact(&mut bytes).await.unwrap();
            assert_eq!(&bytes, b"during");
            other.read_exact(&mut bytes).await.unwrap();
            assert_eq!(&bytes, b"answer");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connect_times_out_during_a_network_partition() {
        let links = Links::default();
        links.register(B, 9);
        links.part(A, B);
        let timeout = Duration::from_secs(10);
        let connector = links.connector(A, TcpConnector { timeout });
        let server = ServerAddress::new("127.0.0.1", 9);
        let refused = connector.connect(&server).await.err();
        assert!(matches!(refused, Some(Cause::ConnectTimeout { .. })));
        links.heal(A, B);
        let refused = connector.connect(&server).await.err();
        assert!(matches!(refused, Some(Cause::Refused)));
    }
}
