//! The server side of the TLS handshake.

use klamm_security::SecurityError;
use klamm_security::server::TlsServer;
use tokio::net::TcpStream;

use crate::Transport;

/// The result of a server-side TLS handshake: the encrypted stream and an optional user name. The
/// name comes from the client's certificate.
type Accepted = (Box<dyn Transport + Sync>, Option<String>);

/// Performs the TLS handshake on an accepted socket. The caller must apply a timeout, and flush the
/// stream after writing to it.
#[cfg(feature = "tls")]
pub async fn accept_tls(tls: &TlsServer, mut socket: TcpStream) -> Result<Accepted, SecurityError> {
    use tokio::io::{AsyncWriteExt, BufWriter};

    const HANDSHAKE_RECORD: u8 = 22;
    const UNEXPECTED_MESSAGE_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 10];
    const MAX_RECORD_BYTES: usize = 16 << 10;

    let mut first = [0];
    if matches!(socket.peek(&mut first).await, Ok(1)) && first != [HANDSHAKE_RECORD] {
        // OpenSSL may close without an alert, which is how clients recognize a TLS port.
        let _ = socket.write_all(&UNEXPECTED_MESSAGE_ALERT).await;
        linger(&mut socket).await;
        return Err(SecurityError::Tls(
            "the client does not use TLS; check its security.protocol".into(),
        ));
    }
    let mut stream = tokio_openssl::SslStream::new(tls.session()?, socket)
        .map_err(|error| SecurityError::Tls(error.to_string()))?;
    if let Err(error) = std::pin::Pin::new(&mut stream).accept().await {
        linger(stream.get_mut()).await;
        return Err(TlsServer::handshake_error(stream.ssl(), &error));
    }
    let user = tls.user(stream.ssl())?;
    // OpenSSL has no vectored writes, so each piece of a response would become a record.
    Ok((
        Box::new(BufWriter::with_capacity(MAX_RECORD_BYTES, stream)),
        user,
    ))
}

/// Delays closing the socket, so that the client can read the TLS alert. Closing a socket with
/// unread data resets the connection, and the client would report the reset instead of the alert.
#[cfg(feature = "tls")]
async fn linger(socket: &mut TcpStream) {
    use tokio::io::{AsyncWriteExt, copy, sink};

    let _ = socket.shutdown().await;
    let _ =
        tokio::time::timeout(std::time::Duration::from_secs(1), copy(socket, &mut sink())).await;
}

/// Fails because this crate was built without TLS.
#[cfg(not(feature = "tls"))]
pub async fn accept_tls(_: &TlsServer, _: TcpStream) -> Result<Accepted, SecurityError> {
    Err(SecurityError::Tls(
        "klamm-net was built without the tls feature".into(),
    ))
}
