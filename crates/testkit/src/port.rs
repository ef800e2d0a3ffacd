//! A loopback port on which nothing listens.

use std::net::SocketAddr;

use tokio::net::TcpSocket;

/// A port that refuses connections until the test's own server binds it.
///
/// On Linux, a bound socket keeps other tests off the port. Elsewhere the port is left free, because
/// such a socket would keep the server off it too, and connections to it can hang.
#[derive(Debug)]
pub struct UnusedPort {
    address: SocketAddr,
    _reservation: Option<TcpSocket>,
}

impl UnusedPort {
    /// Picks a free port.
    pub fn reserve() -> Self {
        Self::bind().expect("a loopback port should be free")
    }

    /// The port's address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    fn bind() -> std::io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(([127, 0, 0, 1], 0).into())?;
        Ok(Self {
            address: socket.local_addr()?,
            _reservation: cfg!(target_os = "linux").then_some(socket),
        })
    }
}
