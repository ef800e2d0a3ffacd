//! The identity of an inbound connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use klamm_controller::runtime::ConnectionId;

/// The connection on which a request arrived.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) id: ConnectionId,
    pub(crate) address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Peer {
    pub(crate) fn new(id: ConnectionId, address: SocketAddr) -> Self {
        let is_closed = Arc::default();
        Self {
            id,
            address,
            is_closed,
        }
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    /// Returns the connection's id, or `None` once the connection has closed. A queued request can
    /// outlive its connection. The controller must not take such a request as a sign that the
    /// broker is still connected.
    pub(crate) fn id_if_open(&self) -> Option<ConnectionId> {
        (!self.is_closed.load(Ordering::Acquire)).then_some(self.id)
    }
}
