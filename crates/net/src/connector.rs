//! Opens streams to servers.

mod resolver;
mod rotation;

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use klamm_security::{CertificateValidity, ClientSecurity};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(crate) use self::resolver::RESOLVER;
use self::rotation::{Attempt, TrackedStream};
use crate::{Cause, ServerAddress};

/// A stream of bytes to and from a server.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// Opens streams to servers: over TCP, or in memory in tests.
pub trait Connector: Send + Sync + 'static {
    /// Opens a stream to a server.
    #[expect(
        clippy::type_complexity,
        reason = "a type alias would obscure the signature"
    )]
    fn connect<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn Transport>, Cause>> + Send + 'a>>;

    /// The TLS and SASL settings that this connector applies, if any. A connector that wraps a
    /// [`SecureConnector`](crate::SecureConnector) must delegate this method to it.
    fn security(&self) -> Option<&ClientSecurity> {
        None
    }

    /// Resolves a server's host name in the background, so that a later DNS failure does not
    /// prevent the first connection to it. Does nothing by default.
    fn prefetch(&self, _server: &ServerAddress) {}

    /// Returns the IP addresses of a server's host, or none if they are unknown, as by default.
    fn lookup<'a>(
        &'a self,
        _server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Vec<IpAddr>> + Send + 'a>> {
        Box::pin(async { Vec::new() })
    }

    /// The connector to which this one adds TLS and SASL, if it adds them. A connector that wraps
    /// a [`SecureConnector`](crate::SecureConnector) should delegate this method to it.
    fn unsecured(&self) -> Option<&dyn Connector> {
        None
    }

    /// The certificates of the latest TLS handshake with a server.
    fn certificates(&self, _server: &ServerAddress) -> Vec<CertificateValidity> {
        Vec::new()
    }
}

impl Connector for Arc<dyn Connector> {
    fn connect<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn Transport>, Cause>> + Send + 'a>> {
        (**self).connect(server)
    }

    fn security(&self) -> Option<&ClientSecurity> {
        (**self).security()
    }

    fn prefetch(&self, server: &ServerAddress) {
        (**self).prefetch(server);
    }

    fn lookup<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Vec<IpAddr>> + Send + 'a>> {
        (**self).lookup(server)
    }

    fn unsecured(&self) -> Option<&dyn Connector> {
        (**self).unsecured()
    }

    fn certificates(&self, server: &ServerAddress) -> Vec<CertificateValidity> {
        (**self).certificates(server)
    }
}

/// Connects over TCP with keepalive, without TLS. The connector tries a host's addresses in the
/// resolver's order. Addresses on which this process has had a connection failure are moved to the
/// end. While DNS is slow or failing, it uses the addresses that the host had last.
#[derive(Clone, Copy, Debug)]
pub struct TcpConnector {
    /// The connect timeout per address, Kafka's `socket.connection.setup.timeout.ms`.
    pub timeout: Duration,
}

impl TcpConnector {
    /// Kafka's default of `socket.connection.setup.timeout.ms`.
    pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
}

impl Default for TcpConnector {
    fn default() -> Self {
        Self {
            timeout: Self::DEFAULT_TIMEOUT,
        }
    }
}

impl Connector for TcpConnector {
    fn connect<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn Transport>, Cause>> + Send + 'a>> {
        Box::pin(async move {
            let addresses = RESOLVER.resolve(server).await.map_err(Cause::Resolve)?;
            let stream = self.connect_any(addresses).await?;
            Ok(Box::new(stream) as Box<dyn Transport>)
        })
    }

    fn prefetch(&self, server: &ServerAddress) {
        RESOLVER.prefetch(server);
    }

    fn lookup<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Vec<IpAddr>> + Send + 'a>> {
        Box::pin(async move {
            let addresses = RESOLVER.resolve(server).await.unwrap_or_default();
            addresses.iter().map(SocketAddr::ip).collect()
        })
    }
}

impl TcpConnector {
    async fn connect_any(&self, mut addresses: Vec<SocketAddr>) -> Result<TrackedStream, Cause> {
        rotation::sort(&mut addresses);
        let mut last_error = None;
        for address in addresses {
            let attempt = Attempt::new(address);
            match self.connect_one(address).await {
                Ok(stream) => return Ok(TrackedStream { stream, attempt }),
                Err(cause) => last_error = Some(cause),
            }
        }
        let empty = || Cause::Resolve(Arc::new(io::Error::other("no addresses returned")));
        Err(last_error.unwrap_or_else(empty))
    }

    async fn connect_one(&self, address: SocketAddr) -> Result<TcpStream, Cause> {
        let stream = match timeout(self.timeout, TcpStream::connect(address)).await {
            Err(_) => {
                return Err(Cause::ConnectTimeout {
                    after: self.timeout,
                });
            }
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                return Err(Cause::Refused);
            }
            Ok(Err(error)) => return Err(Cause::Connect(Arc::new(error))),
            Ok(Ok(stream)) => stream,
        };
        // Requests are written whole, so Nagle's algorithm would only delay them.
        stream
            .set_nodelay(true)
            .and_then(|()| SockRef::from(&stream).set_keepalive(true))
            .map_err(|error| Cause::Connect(Arc::new(error)))?;
        Ok(stream)
    }
}

#[cfg(test)]
mod tests;
