//! A connector that applies `security.protocol`.

use std::net::IpAddr;
use std::pin::Pin;

use klamm_security::{ClientSecurity, SecurityError, TlsClient};

use crate::{Cause, Connector, ServerAddress, Transport};

/// Adds TLS and SASL to another connector.
///
/// [`Connector::connect`] performs the TLS handshake. SASL uses Kafka requests, so
/// [`Connection::open_negotiated`](crate::Connection::open_negotiated) performs it.
#[derive(Clone, Debug)]
pub struct SecureConnector<C> {
    inner: C,
    security: ClientSecurity,
}

impl<C: Connector> SecureConnector<C> {
    /// Secures the streams that `inner` opens.
    pub fn new(inner: C, security: ClientSecurity) -> Self {
        Self { inner, security }
    }
}

impl<C: Connector> Connector for SecureConnector<C> {
    fn connect<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Result<Box<dyn Transport>, Cause>> + Send + 'a>> {
        Box::pin(async move {
            tracing::debug!(%server, protocol = self.security.protocol(), "connecting");
            let stream = self.inner.connect(server).await?;
            tracing::debug!(%server, "connected");
            match self.security.tls() {
                Some(tls) => handshake(tls, server, stream)
                    .await
                    .map_err(Cause::Security),
                None => Ok(stream),
            }
        })
    }

    fn security(&self) -> Option<&ClientSecurity> {
        Some(&self.security)
    }

    fn prefetch(&self, server: &ServerAddress) {
        self.inner.prefetch(server);
    }

    fn lookup<'a>(
        &'a self,
        server: &'a ServerAddress,
    ) -> Pin<Box<dyn Future<Output = Vec<IpAddr>> + Send + 'a>> {
        self.inner.lookup(server)
    }

    fn unsecured(&self) -> Option<&dyn Connector> {
        Some(&self.inner)
    }
}

#[cfg(feature = "tls")]
async fn handshake(
    tls: &TlsClient,
    server: &ServerAddress,
    stream: Box<dyn Transport>,
) -> Result<Box<dyn Transport>, SecurityError> {
    let mut stream = tokio_openssl::SslStream::new(tls.session(server.host())?, stream)
        .map_err(|error| SecurityError::Tls(error.to_string()))?;
    let result = Pin::new(&mut stream).connect().await;
    let ssl = stream.ssl();
    for certificate in ssl.peer_cert_chain().into_iter().flatten() {
        tracing::debug!(
            %server,
            subject = ?certificate.subject_name(),
            issuer = ?certificate.issuer_name(),
            expires = %certificate.not_after(),
            "received a certificate"
        );
    }
    result.map_err(|error| tls.handshake_error(server.host(), ssl, &error))?;
    let cipher = ssl.current_cipher().map(|cipher| cipher.name());
    tracing::debug!(%server, version = ssl.version_str(), cipher, "TLS handshake completed");
    Ok(Box::new(stream))
}

/// Fails because this crate was built without TLS. Reachable if a program enables the `tls` feature
/// for `klamm-security` only.
#[cfg(not(feature = "tls"))]
async fn handshake(
    _: &TlsClient,
    _: &ServerAddress,
    _: Box<dyn Transport>,
) -> Result<Box<dyn Transport>, SecurityError> {
    Err(SecurityError::Tls(
        "klamm-net was built without the tls feature".into(),
    ))
}
