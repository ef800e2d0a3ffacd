//! The state of a broker or a controller, and of its host.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Index, IndexMut, Range};
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_net::ServerAddress;
use klamm_protocol::BrokerId;
use tokio::sync::oneshot;

use crate::fault::{BadChange, Fault};
use crate::scenario::ClusterSpec;

pub(crate) struct Node {
    pub(crate) id: BrokerId,
    pub(crate) is_broker: bool,
    pub(crate) is_voter: bool,
    pub(crate) process: Process,
    /// The number of processes that have started.
    pub(crate) incarnation: u32,
    pub(crate) memory: Memory,
    /// The broker epoch in the clean shutdown file.
    pub(super) clean_shutdown_epoch: Option<i64>,
    /// The defect of the next process.
    pub(crate) installed: Option<BadChange>,
    /// Whether the installation has the [`Change`](crate::scenario::Change).
    pub(crate) has_new_file: bool,
    /// When each active fault began.
    pub(super) faults: BTreeMap<Fault, Duration>,
    /// Whether the restart command has been run, and the new process does not serve yet.
    pub(crate) is_restarting: bool,
    /// Whether the host has vanished.
    pub(crate) is_gone: bool,
    /// When the host name began to resolve to each new IP address.
    pub(crate) address_changes: Vec<Duration>,
    /// The last tick in which the node [served](Self::is_serving).
    pub(crate) served_at: Duration,
    /// The last tick in which it did not.
    pub(crate) unavailable_at: Duration,
    /// The last tick in which the node [could reach the quorum](Self::is_connected).
    pub(crate) connected_at: Duration,
    /// The last tick in which it could not.
    pub(crate) disconnected_at: Duration,
    /// The period in which the last process that crashed had served.
    pub(crate) last_crashed: Option<Range<Duration>>,
    /// When the last fault that [impairs a leader](Fault::impairs_leader) ended.
    pub(crate) recovered_at: Duration,
    /// The open client connections.
    pub(crate) connections: Vec<oneshot::Sender<Disconnect>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Process {
    Down {
        until: Duration,
    },
    /// The broker follows the metadata log and recovers its logs. Its client port is closed.
    Starting {
        until: Duration,
    },
    Running,
    /// The broker is in controlled shutdown. Its service manager kills it at the deadline.
    Stopping {
        deadline: Duration,
    },
}

/// The state that is lost when a process exits.
#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) defect: Option<BadChange>,
    pub(crate) has_change: bool,
    pub(crate) metadata: Snapshot,
    /// The fetched metadata that is not applied yet, with the time at which it will be.
    pub(super) unapplied: VecDeque<(Duration, Snapshot)>,
    pub(super) broker_epoch: Option<i64>,
    pub(super) next_heartbeat: Duration,
    /// The next epoch of each fetch session.
    pub(crate) fetch_sessions: BTreeMap<i32, i32>,
    /// When each request was sent that a [`Fault::HungDisk`] has blocked.
    pub(super) blocked_requests: BTreeSet<Duration>,
}

/// The metadata up to an offset.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) image: Arc<Image>,
    pub(crate) offset: i64,
}

/// How a connection ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disconnect {
    Close,
    Silence,
}

impl Node {
    pub(crate) fn host(&self) -> String {
        format!("node-{}.invalid", self.id)
    }

    pub(crate) fn broker_address(&self) -> ServerAddress {
        ServerAddress::new(self.host(), 9092)
    }

    /// The address of the listener that only the applications use.
    pub(crate) fn second_address(&self) -> ServerAddress {
        ServerAddress::new(self.host(), 9094)
    }

    pub(crate) fn controller_address(&self) -> ServerAddress {
        ServerAddress::new(self.host(), 9093)
    }

    pub(crate) fn fault_since(&self, fault: Fault) -> Option<Duration> {
        self.faults.get(&fault).copied()
    }

    pub(crate) fn faults(&self) -> impl Iterator<Item = Fault> {
        self.faults.keys().copied()
    }

    pub(crate) fn rejects_writes(&self) -> bool {
        self.memory.defect == Some(BadChange::RejectsWrites)
    }

    pub(crate) fn default_min_isr(&self) -> usize {
        match self.memory.defect {
            Some(BadChange::RaisesMinIsr) => 3,
            _ => 1,
        }
    }

    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.faults.contains_key(&fault)
    }

    pub(crate) fn is_down(&self) -> bool {
        matches!(self.process, Process::Down { .. })
    }

    pub(crate) fn is_stopping(&self) -> bool {
        matches!(self.process, Process::Stopping { .. })
    }

    pub(crate) fn is_listening(&self) -> bool {
        matches!(self.process, Process::Running | Process::Stopping { .. })
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.is_listening() && !self.is_unresponsive()
    }

    pub(crate) fn is_unresponsive(&self) -> bool {
        self.has(Fault::Pause) || self.has(Fault::BlockedHandlers)
    }

    /// Unlike the toolkit, the applications are not behind the firewall of [`Fault::ClientCut`].
    pub(crate) fn accepts_applications(&self) -> bool {
        self.is_serving() && !self.has(Fault::ClosedPort) && !self.has(Fault::ReusedAddress)
    }

    /// Whether the process runs, and can reach the other members of the quorum.
    pub(crate) fn is_connected(&self) -> bool {
        !self.is_down() && !self.has(Fault::Pause) && !self.has(Fault::ControllerCut)
    }

    pub(super) fn disconnect(&mut self, how: Disconnect) {
        for connection in self.connections.drain(..) {
            let _ = connection.send(how);
        }
    }
}

/// The nodes, indexed by id.
pub(crate) struct Nodes(Vec<Node>);

impl Nodes {
    pub(super) fn new(spec: &ClusterSpec) -> Self {
        let node = |id| Node {
            id: BrokerId(id),
            is_broker: id <= spec.brokers,
            is_voter: spec.voters().contains(&id),
            process: Process::Down {
                until: Duration::ZERO,
            },
            incarnation: 0,
            memory: Memory::default(),
            clean_shutdown_epoch: None,
            installed: spec
                .defect
                .filter(|it| it.0.0 == id && spec.defect_at.is_none())
                .map(|it| it.1),
            has_new_file: false,
            faults: Default::default(),
            is_restarting: false,
            is_gone: false,
            address_changes: Vec::new(),
            served_at: Duration::ZERO,
            unavailable_at: Duration::ZERO,
            disconnected_at: Duration::ZERO,
            last_crashed: None,
            recovered_at: Duration::ZERO,
            connected_at: Duration::ZERO,
            connections: Vec::new(),
        };
        Self((1..=spec.nodes()).map(node).collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Node> + Clone {
        self.0.iter()
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Node> + Clone {
        self.iter().filter(|node| node.is_voter)
    }

    pub(crate) fn majority(&self) -> usize {
        self.voters().count() / 2 + 1
    }
}

impl Index<BrokerId> for Nodes {
    type Output = Node;

    fn index(&self, id: BrokerId) -> &Node {
        &self.0[id.0 as usize - 1]
    }
}

impl IndexMut<BrokerId> for Nodes {
    fn index_mut(&mut self, id: BrokerId) -> &mut Node {
        &mut self.0[id.0 as usize - 1]
    }
}
