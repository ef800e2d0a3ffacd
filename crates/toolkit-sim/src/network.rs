//! The in-memory network between the toolkit and the nodes.

use std::future::{pending, ready};
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{Admin, Bootstrap, ClientConfig, ClientError};
use klamm_net::{
    Cause, Connector, DEFAULT_MAX_FRAME_BYTES, FrameReader, ServerAddress, TcpConnector, Transport,
};
use klamm_protocol::{BrokerId, Bytes};
use tokio::io::{AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::apis::Context;
use crate::cluster::{Cluster, Disconnect, TICK};
use crate::fault::{BadChange, Fault};
use crate::scenario::{Access, TUNNEL_END};
use crate::world::World;

const SYN_INTERVAL: Duration = Duration::from_secs(1);
const SOCKET_BUFFER: usize = 1 << 20;

/// The fate of a connection attempt.
enum Destination {
    Node(BrokerId),
    Refused,
    Dropped,
    /// A proxy accepts the connection, and closes it.
    NoBackend,
}

pub(crate) fn bootstrap_servers(cluster: &Cluster) -> Vec<ServerAddress> {
    match cluster.spec.access {
        Access::Tunnel => vec![ServerAddress::new("tunnel.invalid", 9092)],
        _ => cluster
            .nodes
            .iter()
            .filter(|it| it.is_broker)
            .take(3)
            .map(|it| it.broker_address())
            .collect(),
    }
}

impl Connector for World {
    fn connect<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn Transport>, Cause>> + Send + 'a>> {
        Box::pin(async move {
            let after = TcpConnector::DEFAULT_TIMEOUT;
            let stream = timeout(after, self.open(server)).await;
            let stream = stream.map_err(|_| Cause::ConnectTimeout { after })??;
            Ok(Box::new(stream) as Box<dyn Transport>)
        })
    }

    fn lookup<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Vec<IpAddr>> + Send + 'a>> {
        let cluster = &self.cluster();
        let nodes = cluster.nodes.iter().filter(|it| it.host() == server.host());
        let addresses = nodes.map(|node| {
            // Behind a proxy, the name stays with the proxy.
            let changes = match cluster.spec.access {
                Access::Proxies if *server == node.broker_address() => 0,
                _ => node.address_changes.len() as u16,
            };
            Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, node.id.0 as u16, changes).into()
        });
        Box::pin(ready(addresses.collect()))
    }
}

impl World {
    /// Connects with the binary's default timeouts. The toolkit then reads the cluster as if it were
    /// `scale` times larger.
    pub(crate) async fn connect_admin(&self, scale: usize) -> Result<Admin, ClientError> {
        let servers = bootstrap_servers(&self.cluster());
        let mut config = ClientConfig::new(Bootstrap::Brokers(servers));
        config.default_api_timeout = Duration::from_secs(30);
        config.request_timeout = Duration::from_secs(15);

        klamm_client::leadership::simulate(crate::world::wall_clock, scale);
        Admin::connect_with(config, Arc::new(self.clone())).await
    }

    async fn open(&self, server: &ServerAddress) -> Result<DuplexStream, Cause> {
        let handshake = self.cluster().spec.round_trip;
        sleep(handshake).await;
        let (near, far) = duplex(SOCKET_BUFFER);
        loop {
            let destination = route(&self.cluster(), server);
            match destination {
                Destination::Refused => return Err(Cause::Refused),
                Destination::Dropped => sleep(SYN_INTERVAL).await,
                Destination::NoBackend => return Ok(near),
                Destination::Node(id) => {
                    let (sender, end) = oneshot::channel();
                    self.cluster().nodes[id].connections.push(sender);
                    tokio::spawn(self.clone().serve(id, far, end));
                    return Ok(near);
                }
            }
        }
    }

    /// Serves a connection's requests in order, until either side closes it.
    async fn serve(self, node: BrokerId, stream: DuplexStream, end: oneshot::Receiver<Disconnect>) {
        let (reads, mut writes) = split(stream);
        let (queue, mut requests) = mpsc::unbounded_channel();
        let read = async {
            let mut frames = FrameReader::new(reads, DEFAULT_MAX_FRAME_BYTES);
            while let Ok(Some(frame)) = frames.next().await {
                let sent_at = self.cluster().now;
                let _ = queue.send((frame, sent_at, Instant::now() + self.round_trip(node)));
            }
        };
        let respond = async {
            while let Some((request, sent_at, due)) = requests.recv().await {
                sleep_until(due).await;
                let response = loop {
                    match self.respond(node, &request, sent_at) {
                        Some(response) => break response,
                        None => sleep(TICK).await,
                    }
                };
                // If the client has gone, `read` ends the task.
                let _ = writes.write_all(&response).await;
            }
        };
        let respond_until_end = async {
            let how = tokio::select! {
                biased;
                how = end => how,
                () = respond => return,
            };
            if how == Ok(Disconnect::Silence) {
                pending().await
            }
        };
        tokio::select! {
            biased;
            () = read => {}
            () = respond_until_end => {}
        }
    }

    fn respond(&self, node: BrokerId, request: &Bytes, sent_at: Duration) -> Option<Bytes> {
        let (cluster, checker) = (&mut *self.cluster(), &mut *self.checker());
        let steps = &mut *self.steps();
        let response = Context {
            cluster,
            checker,
            steps,
            witness: self.witness.as_ref(),
            node,
            sent_at,
        }
        .respond(request)?;
        cluster
            .report
            .record_request(cluster.now, node, request, &response);
        steps.count_requests(cluster.report.requests);
        Some(response)
    }

    /// The jitter depends only on the time and the node, because tokio's `watch` channel wakes the
    /// toolkit's tasks in an order that no seed controls.
    fn round_trip(&self, node: BrokerId) -> Duration {
        let cluster = &self.cluster();
        let mut rng = fastrand::Rng::with_seed(cluster.now.as_millis() as u64 + node.0 as u64);
        cluster.spec.round_trip + Duration::from_millis(rng.u64(..2))
    }
}

fn route(cluster: &Cluster, server: &ServerAddress) -> Destination {
    let (access, nodes) = (cluster.spec.access, &cluster.nodes);
    let node = match (access, nodes.iter().find(|it| it.host() == server.host())) {
        (Access::Tunnel, None) => &nodes[TUNNEL_END],
        (Access::Direct | Access::Proxies, Some(node)) => node,
        _ => return Destination::Dropped,
    };
    let is_controller = *server == node.controller_address();
    let is_direct = is_controller || access == Access::Direct;
    if node.has(Fault::ClientCut) || is_direct && node.is_gone {
        return Destination::Dropped;
    }
    if is_controller {
        return if node.is_down() || node.memory.defect == Some(BadChange::ClosesControllerPort) {
            Destination::Refused
        } else {
            Destination::Node(node.id)
        };
    }
    if node.has(Fault::ProxyRestart) {
        return Destination::Refused;
    }
    let node = match node.has(Fault::ReusedAddress) {
        true => &nodes[cluster.spec.broker_after(node.id, 1)],
        false => node,
    };
    let is_closed = match *server == node.second_address() {
        true => node.memory.defect == Some(BadChange::ClosesSecondPort),
        false => node.has(Fault::ClosedPort),
    };
    match (node.is_listening() && !is_closed, is_direct) {
        (true, _) => Destination::Node(node.id),
        (false, true) => Destination::Refused,
        (false, false) => Destination::NoBackend,
    }
}
