//! Proves that a node's process has ended.
//!
//! No client API reports a broker's epoch, and polling misses a quick restart. The watch therefore
//! holds an idle TCP connection, which needs no credentials, and reconnects as soon as it closes. A
//! refusal is proof. A proxy does not refuse, and a host that is reset closes nothing, so it also
//! suffices that the cluster has lost the node while the connection broke or cannot be made.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_plan::{BrokerStatus, PartitionId, RollNode, View};
use klamm_protocol::{BrokerId, LeaderEpoch};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::leadership::observe;
use crate::leadership::view::{fetch_age, find_replica};
use crate::retry::Deadline;
use crate::{Admin, ServerAddress, TopicSelection};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Keeps a proxy that closes each connection at once from causing a busy loop.
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
/// The reconnections without that pause. A stopping server may still accept a few, and a quick
/// restart could fit into the pause.
const PROMPT_RECONNECTS: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A controller that has not fetched the metadata log for this long has left the quorum.
const MAX_FETCH_AGE: Duration = Duration::from_secs(2);

/// A node that is about to be restarted.
pub(super) struct Watch {
    pub(super) node: BrokerId,
    is_broker: bool,
    connection: Option<(ServerAddress, TcpStream)>,
    /// A partition that the node leads. Its epoch shows even a restart between two polls.
    led: Option<(PartitionId, Option<LeaderEpoch>)>,
}

/// The end of a node's process.
pub(super) struct Stop {
    /// Whether the restart command had returned before.
    pub(super) is_after_command: bool,
}

impl Watch {
    /// Connects to the node, unless `view` shows that its address is useless.
    pub(super) fn start(
        node: &RollNode,
        address: Option<&ServerAddress>,
        view: &View,
    ) -> impl Future<Output = Self> + use<> {
        let (id, is_broker) = (node.id, node.is_broker);
        let address = address.filter(|_| view.status(id) != Some(BrokerStatus::Unreachable));
        let address = address.cloned();
        let mut partitions = view.cluster.partitions();
        let led = partitions.find(|(_, _, partition)| partition.leader == Some(id));
        let led = led.map(|(name, _, it)| ((name.clone(), it.index), it.leader_epoch));
        async move {
            let stream = match &address {
                Some(address) => connect(address).await.ok(),
                None => None,
            };
            Self {
                node: id,
                is_broker,
                // Without a connection, a mere election would count as a restart.
                led: led.filter(|_| stream.is_some()),
                connection: address.zip(stream),
            }
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Waits up to `wait` until `command` has succeeded and the process has ended, in either order.
    pub(super) async fn supervise(
        self,
        command: impl Future<Output = Result<(), String>>,
        admin: Admin,
        wait: Duration,
    ) -> Result<Stop, String> {
        let (deadline, waited) = (Deadline::after(wait).at, klamm_net::seconds(wait));
        let mut command = pin!(async {
            let result = timeout_at(deadline, command).await;
            result.unwrap_or_else(|_| Err(format!("the restart command still runs after {waited}")))
        });
        let mut ended = pin!(self.ended(&admin));
        let is_after_command = tokio::select! {
            biased;
            () = &mut ended => command.await.map(|()| false)?,
            result = &mut command => {
                result?;
                timeout_at(deadline, ended).await.map(|()| true).map_err(|_| {
                    format!("the restart command succeeded, but the node still runs after {waited}")
                })?
            }
        };
        Ok(Stop { is_after_command })
    }

    async fn ended(mut self, admin: &Admin) {
        let Some((address, mut stream)) = self.connection.take() else {
            return self.lost(admin).await;
        };
        let has_closed = AtomicBool::new(false);
        let refused = async {
            for attempt in 0.. {
                // A server sends nothing before a request, so this returns only at the end.
                let _ = stream.peek(&mut [0]).await;
                has_closed.store(true, Ordering::Relaxed);
                match connect(&address).await {
                    Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return,
                    Err(_) => {}
                    Ok(new) => stream = new,
                }
                if attempt >= PROMPT_RECONNECTS {
                    sleep(RECONNECT_PAUSE).await;
                }
            }
        };
        let lost = async {
            self.lost(admin).await;
            while !has_closed.load(Ordering::Relaxed) && connect(&address).await.is_ok() {
                sleep(CONNECT_TIMEOUT).await;
            }
        };
        tokio::select! {
            () = refused => {}
            () = lost => {}
        }
    }

    /// Returns once the cluster has lost the node.
    async fn lost(&self, admin: &Admin) {
        let topics = TopicSelection::named(self.led.iter().map(|((name, _), _)| name.clone()));
        let mut last_fetch = Instant::now();
        loop {
            let is_lost = if self.is_broker {
                observe(admin, &topics).await.is_ok_and(|cluster| {
                    let has_moved = self.led.iter().any(|((name, index), epoch)| {
                        (cluster.partition(name, *index)).is_some_and(|it| it.leader_epoch > *epoch)
                    });
                    has_moved || !cluster.brokers.contains_key(&self.node)
                })
            } else if let Ok(quorum) = admin.describe_quorum().await {
                // A new quorum leader has no age for a voter that has not fetched from it.
                let replica = find_replica(&quorum, self.node);
                if let Some(age) = replica.and_then(|replica| fetch_age(&quorum, replica)) {
                    last_fetch = Instant::now().checked_sub(age).unwrap_or(last_fetch);
                }
                last_fetch.elapsed() >= MAX_FETCH_AGE
            } else {
                false
            };
            if is_lost {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

pub(super) async fn connect(address: &ServerAddress) -> io::Result<TcpStream> {
    let connecting = TcpStream::connect((address.host(), address.port()));
    timeout(CONNECT_TIMEOUT, connecting).await?
}
