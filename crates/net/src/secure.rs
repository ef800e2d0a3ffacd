//! A connector that applies `security.protocol`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use klamm_security::{CertificateValidity, ClientSecurity, SecurityError, TlsClient};

use crate::{Cause, Connector, ServerAddress, Transport};

type Chain = Vec<CertificateValidity>;

/// Adds TLS and SASL to another connector.
///
/// [`Connector::connect`] performs the TLS handshake. SASL uses Kafka requests, so
/// [`Connection::open_negotiated`](crate::Connection::open_negotiated) performs it.
#[derive(Clone, Debug)]
pub struct SecureConnector<C> {
    inner: C,
    security: ClientSecurity,
    /// The certificates of the latest handshake with each server.
    chains: Arc<Mutex<HashMap<ServerAddress, Chain>>>,
}

impl<C: Connector> SecureConnector<C> {
    /// Secures the streams that `inner` opens.
    pub fn new(inner: C, security: ClientSecurity) -> Self {
        Self {
            inner,
            security,
            chains: Arc::default(),
        }
    }

    fn chains(&self) -> MutexGuard<'_, HashMap<ServerAddress, Chain>> {
        self.chains.lock().unwrap_or_else(PoisonError::into_inner)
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
            let Some(tls) = self.security.tls() else {
                return Ok(stream);
            };

            let (stream, chain) = handshake(tls, server, stream)
                .await
                .map_err(Cause::Security)?;
            self.chains().insert(server.clone(), chain);
            Ok(stream)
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

    fn certificates(&self, server: &ServerAddress) -> Chain {
        self.chains().get(server).cloned().unwrap_or_default()
    }
}

#[cfg(feature = "tls")]
async fn handshake(
    tls: &TlsClient,
    server: &ServerAddress,
    stream: Box<dyn Transport>,
) -> Result<(Box<dyn Transport>, Chain), SecurityError> {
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

    let chain = CertificateValidity::of_server(ssl);
    Ok((Box::new(stream), chain))
}

/// Fails because this crate was built without TLS. Reachable if a program enables the `tls` feature
/// for `klamm-security` only.
#[cfg(not(feature = "tls"))]
async fn handshake(
    _: &TlsClient,
    _: &ServerAddress,
    _: Box<dyn Transport>,
) -> Result<(Box<dyn Transport>, Chain), SecurityError> {
    Err(SecurityError::Tls(
        "klamm-net was built without the tls feature".into(),
    ))
}
