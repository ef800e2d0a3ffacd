//! Excludes other guards of the same broker.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use klamm_server::settings::GuardedBroker;

use crate::ui::errors::Problem;

/// A name in the abstract socket namespace, which needs no disk and is released with the process.
pub(super) struct Claim {
    name: String,
    _socket: UnixDatagram,
}

impl Claim {
    pub(super) fn acquire(broker: &GuardedBroker) -> Result<Self, Problem> {
        let (id, name) = (broker.node.id, name(broker));
        let address = SocketAddr::from_abstract_name(&name);
        let bound = address.and_then(|address| UnixDatagram::bind_addr(&address));
        let socket = bound.map_err(|error| match error.kind() {
            std::io::ErrorKind::AddrInUse => {
                Problem::failure(format!("another guard is already running for broker {id}"))
                    .next("stop that guard first; --check can run beside it")
            }
            _ => Problem::failure("failed to check for another guard").because(error.to_string()),
        })?;
        Ok(Self {
            name,
            _socket: socket,
        })
    }

    /// Follows a change of the broker's id or listener.
    pub(super) fn update(&mut self, broker: &GuardedBroker) -> Result<(), Problem> {
        if name(broker) != self.name {
            *self = Self::acquire(broker)?;
        }
        Ok(())
    }
}

fn name(broker: &GuardedBroker) -> String {
    let (id, listener) = (broker.node.id, &broker.inter_broker_listener);
    let mut hasher = DefaultHasher::new();
    match listener.port {
        0 => broker.node.log_dirs.hash(&mut hasher),
        port => (&listener.host, port).hash(&mut hasher),
    }
    format!("klamm-guard/{id}/{:x}", hasher.finish())
}
