//! Shares the controller's metadata log with the broker of a combined node.
//!
//! The controller writes the log and publishes its committed offset, and the broker reads the same
//! files. The broker's requests still go over the network, to whichever controller is active.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use klamm_net::ServerAddress;
use klamm_protocol::{BrokerId, LeaderEpoch, Offset};
use klamm_raft::{Node, Raft};
use tokio::sync::watch;

use crate::quorum::Store;

/// The leader of the metadata quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ActiveController {
    pub(crate) id: BrokerId,
    pub(crate) epoch: LeaderEpoch,
    /// The address of the active controller's listener.
    pub(crate) address: ServerAddress,
}

impl ActiveController {
    /// The leader that `raft` knows, if any.
    pub(crate) fn of(raft: &Raft) -> Option<Self> {
        let Node { id, endpoint } = raft.leader_node()?;
        Some(Self {
            id,
            epoch: raft.epoch(),
            address: ServerAddress::new(endpoint.host, endpoint.port),
        })
    }

    /// Whether `other` is the same controller node, regardless of the epoch.
    pub(crate) fn is_same_node(&self, other: &Self) -> bool {
        (self.id, &self.address) == (other.id, &other.address)
    }
}

/// The committed offset and `kraft.version` that a combined node's controller shares with the local
/// broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Records before this offset are committed and flushed locally, so the broker can read them
    /// from the log files.
    pub(crate) committed: Offset,
    /// The level of `kraft.version`.
    pub(crate) kraft_version: i16,
}

/// The handle through which a combined node's controller notifies the local broker. It publishes
/// the committed metadata offset and the quorum leader.
#[derive(Debug)]
pub(crate) struct LocalLogPublisher {
    node: BrokerId,
    /// The local address of this node's controller.
    own: Option<ServerAddress>,
    progress: watch::Sender<Progress>,
    active: watch::Sender<Option<ActiveController>>,
}

/// The handle through which the broker of a combined node reads its controller's metadata log.
#[derive(Clone, Debug)]
pub(crate) struct LocalLog {
    pub(crate) store: Arc<Store>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) active: watch::Receiver<Option<ActiveController>>,
}

/// Creates the controller's and the broker's handles to a combined node's metadata log. `own` is
/// the bound address of the controller's listener, or `None` to use its advertised address.
pub(crate) fn share(
    store: Arc<Store>,
    node: BrokerId,
    own: Option<SocketAddr>,
) -> (LocalLogPublisher, LocalLog) {
    let (progress, progress_receiver) = watch::channel(Progress::default());
    let (active, active_receiver) = watch::channel(None);
    let host = |own: SocketAddr| match own.ip() {
        // A wildcard socket always accepts IPv4.
        ip if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        ip => ip,
    };
    let sharing = LocalLogPublisher {
        node,
        own: own.map(|own| ServerAddress::new(host(own).to_string(), own.port())),
        progress,
        active,
    };
    let shared = LocalLog {
        store,
        progress: progress_receiver,
        active: active_receiver,
    };
    (sharing, shared)
}

impl LocalLogPublisher {
    /// Notifies the local broker if the committed offset, `kraft.version` or quorum leader changed.
    pub(crate) fn publish(&self, raft: &Raft) {
        let committed = raft.high_watermark().unwrap_or_default();
        let progress = Progress {
            // A majority may have committed records that are not on this node's disk yet.
            committed: committed.min(raft.log().flushed()),
            kraft_version: raft.kraft_version().0,
        };
        set(&self.progress, progress);
        let active = ActiveController::of(raft).map(|active| match active.id == self.node {
            // The advertised address may be unreachable from this host.
            true => ActiveController {
                address: self.own.clone().unwrap_or(active.address),
                ..active
            },
            false => active,
        });
        set(&self.active, active);
    }
}

/// Publishes a value, notifying receivers only if it changed.
pub(crate) fn set<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| {
        let is_new = *known != value;
        *known = value;
        is_new
    });
}
