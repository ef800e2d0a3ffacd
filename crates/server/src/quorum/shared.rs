//! What the controller and the broker of one node have in common: one metadata log.
//!
//! The controller's quorum writes it, and says how far it is committed; the broker reads it there. What
//! the broker has to ask the active controller goes over the network, whichever node that is.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use klamm_net::ServerAddress;
use klamm_protocol::{BrokerId, LeaderEpoch, Offset};
use klamm_raft::{Node, Raft};
use tokio::sync::watch;

use crate::quorum::Store;

/// The controller that leads, as the metadata quorum says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ActiveController {
    /// Its node.
    pub(crate) id: BrokerId,
    /// Its epoch.
    pub(crate) epoch: LeaderEpoch,
    /// Where it listens for controllers and brokers.
    pub(crate) address: ServerAddress,
}

impl ActiveController {
    /// The one that a node knows of, by the listener that it reaches controllers by.
    pub(crate) fn of(raft: &Raft) -> Option<Self> {
        let Node { id, endpoint } = raft.leader_node()?;
        Some(Self {
            id,
            epoch: raft.epoch(),
            address: ServerAddress::new(endpoint.host, endpoint.port),
        })
    }

    /// Whether it is the same node, perhaps in a later epoch.
    pub(crate) fn is_where(&self, other: &Self) -> bool {
        (self.id, &self.address) == (other.id, &other.address)
    }
}

/// How far the metadata log is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Records before this offset are committed, and in the files.
    pub(crate) committed: Offset,
    /// The level of `kraft.version`.
    pub(crate) kraft_version: i16,
}

/// The controller's side.
#[derive(Debug)]
pub(crate) struct Sharing {
    node: BrokerId,
    /// Where this node's own controller is reached from here.
    own: ServerAddress,
    progress: watch::Sender<Progress>,
    active: watch::Sender<Option<ActiveController>>,
}

/// The broker's side.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    /// The files.
    pub(crate) store: Arc<Store>,
    /// What of them counts.
    pub(crate) progress: watch::Receiver<Progress>,
    /// Who leads the quorum.
    pub(crate) active: watch::Receiver<Option<ActiveController>>,
}

/// Both sides, for a node whose controller listens at an address.
pub(crate) fn share(store: Arc<Store>, node: BrokerId, own: SocketAddr) -> (Sharing, Shared) {
    let (progress, is_so_far) = watch::channel(Progress::default());
    let (active, is_active) = watch::channel(None);
    let host = match own.ip() {
        // A socket of all addresses takes those of IPv4 in any case.
        ip if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        ip => ip,
    };
    let sharing = Sharing {
        node,
        own: ServerAddress::new(host.to_string(), own.port()),
        progress,
        active,
    };
    let shared = Shared {
        store,
        progress: is_so_far,
        active: is_active,
    };
    (sharing, shared)
}

impl Sharing {
    /// Tells what is new.
    pub(crate) fn tell(&self, raft: &Raft) {
        let committed = raft.high_watermark().unwrap_or_default();
        let progress = Progress {
            // Others may have made something durable, and so committed, that this disk still lacks.
            committed: committed.min(raft.log().flushed()),
            kraft_version: raft.kraft_version().0,
        };
        set(&self.progress, progress);
        let active = ActiveController::of(raft).map(|active| match active.id == self.node {
            // Others may reach it by an address that leads nowhere from here.
            true => ActiveController {
                address: self.own.clone(),
                ..active
            },
            false => active,
        });
        set(&self.active, active);
    }
}

/// Tells a value, if it is another.
pub(crate) fn set<T: PartialEq>(told: &watch::Sender<T>, value: T) {
    told.send_if_modified(|known| {
        let is_new = *known != value;
        *known = value;
        is_new
    });
}
