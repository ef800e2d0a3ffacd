//! Keeps the port of a stopped node from being assigned to another cluster on the same machine.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpSocket;

/// Binds a socket that does not listen.
pub(super) fn reserve(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Reserves the port of a stopped node, which must refuse connections. Only Linux is known to refuse
/// them on a reserved port, so other systems leave it free.
pub(super) fn reserve_while_stopped(address: SocketAddr) -> Option<TcpSocket> {
    reserve(address).ok().filter(|_| cfg!(target_os = "linux"))
}

/// Takes a reservation, for the caller to hold until the node listens. Only Linux lets a listener
/// bind a port that is still reserved, so other systems release it now.
pub(super) fn take_for_start(reservation: &mut Option<TcpSocket>) -> Option<TcpSocket> {
    reservation.take().filter(|_| cfg!(target_os = "linux"))
}
