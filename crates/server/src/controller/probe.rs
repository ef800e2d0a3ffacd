//! Performs the failure detector's probes of broker listeners.
//!
//! A probe needs no credentials. It sends the first message that any client would send, and closes
//! the connection after the response. An Apache Kafka broker logs such a connection only at DEBUG
//! level. In contrast, it would log and count a malformed message or a rejected handshake as a
//! failed authentication.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;

use klamm_controller::runtime::{Probe, ProbeOutcome};
use klamm_metadata::Cluster;
use klamm_net::{Cause, Connector, ServerAddress, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Handle, shared_with};

const CLIENT_ID: &[u8] = b"klamm-probe";
const CORRELATION_ID: [u8; 4] = *b"klam";
/// The maximum length of a DNS name.
const MAX_HOST_LEN: usize = 253;

/// Probes broker listeners to check that they respond, and reports the outcomes to the controller's
/// failure detector. Dropping the prober cancels the running probes.
pub(crate) struct Prober {
    connector: Arc<dyn Connector>,
    controller: Handle,
    runtime: tokio::runtime::Handle,
    tasks: JoinSet<()>,
}

impl std::fmt::Debug for Prober {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Prober")
    }
}

impl Prober {
    /// Creates a prober on the current tokio runtime. The connector must not add TLS or SASL.
    pub(crate) fn new(connector: Arc<dyn Connector>, controller: Handle) -> Self {
        Self {
            connector,
            controller,
            runtime: tokio::runtime::Handle::current(),
            tasks: JoinSet::new(),
        }
    }

    pub(super) fn start(&mut self, probe: Probe, cluster: &Cluster) {
        while self.tasks.try_join_next().is_some() {}
        let (connector, handle) = (Arc::clone(&self.connector), self.controller.clone());
        let is_shared = shared_with(cluster, probe.broker, &probe.endpoint).is_some();
        let task = async move {
            let address = ServerAddress::new(&*probe.endpoint.host, probe.endpoint.port);
            let outcome = match is_shared {
                // The address may lead to the other broker.
                true => ProbeOutcome::Inconclusive,
                false => perform(&*connector, &address, probe.uses_tls()).await,
            };
            tracing::debug!(broker = probe.broker.0, %address, ?outcome, "probed broker listener");
            let reported = handle.run(move |controller| {
                let (raft, now) = (&mut controller.quorum.raft, controller.clock.now());
                controller
                    .runtime
                    .probe_finished(raft, &probe, outcome, now.into());
            });
            // The controller may have stopped.
            let _ = reported.await;
        };
        self.tasks.spawn_on(task, &self.runtime);
    }
}

pub(crate) async fn perform(
    connector: &dyn Connector,
    address: &ServerAddress,
    tls: bool,
) -> ProbeOutcome {
    let attempt = async {
        match connector.connect(address).await {
            Ok(stream) => {
                let outcome = exchange(stream, address.host(), tls).await;
                outcome.unwrap_or_else(|error| classify(&error))
            }
            Err(Cause::Refused) => ProbeOutcome::Refused,
            Err(Cause::ConnectTimeout { .. }) => ProbeOutcome::Unanswered,
            Err(Cause::Connect(error)) => classify(&error),
            Err(_) => ProbeOutcome::Inconclusive,
        }
    };
    timeout(Probe::TIMEOUT, attempt)
        .await
        .unwrap_or(ProbeOutcome::Unanswered)
}

async fn exchange(
    mut stream: Box<dyn Transport>,
    host: &str,
    tls: bool,
) -> io::Result<ProbeOutcome> {
    let (request, header_len) = match tls {
        true => (client_hello(host), 5),
        false => (api_versions_request(), 8),
    };
    stream.write_all(&request).await?;
    stream.flush().await?;
    // Read as much as has arrived, because closing with unread data resets the connection.
    let mut response = Vec::with_capacity(16 << 10);
    while response.len() < header_len {
        if stream.read_buf(&mut response).await? == 0 {
            return Ok(ProbeOutcome::Closed);
        }
    }
    let is_expected = match tls {
        // Any record type, including an alert, followed by the major version.
        true => matches!(response[..], [20..=23, 3, ..]),
        false => response[4..8] == CORRELATION_ID,
    };
    Ok(match is_expected {
        true => ProbeOutcome::Answered,
        false => ProbeOutcome::Inconclusive,
    })
}

/// Converts a probe's I/O error to an outcome. A local error, such as too many open files, is
/// inconclusive because it says nothing about the broker.
fn classify(error: &io::Error) -> ProbeOutcome {
    match error.kind() {
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => ProbeOutcome::Closed,
        ErrorKind::HostUnreachable | ErrorKind::TimedOut => ProbeOutcome::Unanswered,
        _ => ProbeOutcome::Inconclusive,
    }
}

/// An ApiVersions v0 request, which SASL listeners serve before authentication.
fn api_versions_request() -> Vec<u8> {
    let key_and_version = [0, 18, 0, 0];
    prefixed(
        4,
        &[
            &key_and_version,
            &CORRELATION_ID,
            &prefixed(2, &[CLIENT_ID]),
        ],
    )
}

/// Builds a ClientHello for TLS 1.3 and 1.2 (RFC 8446, section 4.1.2), to probe a TLS listener. The
/// probe never continues the handshake, so no TLS library is needed. The message offers no key
/// share, so a TLS 1.3 server responds with a HelloRetryRequest and does not have to compute a
/// signature.
fn client_hello(host: &str) -> Vec<u8> {
    /// The cipher suites that the ClientHello offers: the TLS 1.3 suites, and ECDHE with AES-GCM or
    /// ChaCha20 for ECDSA and RSA keys.
    const CIPHER_SUITES: [u16; 9] = [
        0x1301, 0x1302, 0x1303, 0xc02b, 0xc02c, 0xc02f, 0xc030, 0xcca8, 0xcca9,
    ];
    /// The key exchange groups that the ClientHello offers: X25519, P-256, P-384 and P-521.
    const GROUPS: [u16; 4] = [29, 23, 24, 25];
    /// The signature schemes that the ClientHello offers: ECDSA, RSA-PSS and RSA PKCS #1 with
    /// SHA-2, and Ed25519.
    const SIGNATURES: [u16; 10] = [
        0x0403, 0x0503, 0x0603, 0x0804, 0x0805, 0x0806, 0x0401, 0x0501, 0x0601, 0x0807,
    ];
    let list = |width, codes: &[u16]| {
        let bytes: Vec<u8> = codes.iter().flat_map(|code| code.to_be_bytes()).collect();
        prefixed(width, &[&bytes])
    };
    let mut extensions = Vec::new();
    let mut extension = |kind: u16, data: Vec<u8>| {
        extensions.extend(kind.to_be_bytes());
        extensions.extend(prefixed(2, &[&data]));
    };
    // Ingress proxies route by the server name, which must not be an IP address.
    if host.parse::<IpAddr>().is_err() && host.len() <= MAX_HOST_LEN {
        let name = host.trim_end_matches('.').as_bytes();
        extension(0, prefixed(2, &[&[0], &prefixed(2, &[name])]));
    }
    extension(10, list(2, &GROUPS));
    extension(13, list(2, &SIGNATURES));
    extension(23, Vec::new()); // extended_master_secret
    extension(43, list(1, &[0x0304, 0x0303])); // supported_versions
    extension(51, list(2, &[])); // key_share
    let (version, random, session_id, no_compression) = ([3, 3], [1; 32], [0], [1, 0]);
    let (suites, extensions) = (list(2, &CIPHER_SUITES), prefixed(2, &[&extensions]));
    let hello = prefixed(
        3,
        &[
            &version,
            &random,
            &session_id,
            &suites,
            &no_compression,
            &extensions,
        ],
    );
    let (handshake_record, hello_type) = (vec![22, 3, 1], [1]);
    [handshake_record, prefixed(2, &[&hello_type, &hello])].concat()
}

/// Concatenates `parts` and adds a length prefix. The prefix is a big-endian integer of `width`
/// bytes.
fn prefixed(width: usize, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let len = body.len().to_be_bytes();
    [&len[len.len() - width..], &body].concat()
}

#[cfg(test)]
mod tests {
    use klamm_net::TcpConnector;
    use tokio::net::TcpSocket;

    use super::*;

    fn bind() -> (TcpSocket, ServerAddress) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = socket.local_addr().unwrap().port();
        (socket, ServerAddress::new("127.0.0.1", port))
    }

    #[tokio::test]
    async fn broker_liveness_probe_succeeds_only_on_a_kafka_or_tls_response() {
        for (tls, response, expected) in [
            (false, &b"\0\0\0\x06klam\0\0"[..], ProbeOutcome::Answered),
            (true, b"\x15\x03\x03\0\x02\x02\x28", ProbeOutcome::Answered),
            (false, b"HTTP/1.1 503", ProbeOutcome::Inconclusive),
            (true, b"HTTP/1.1 503", ProbeOutcome::Inconclusive),
            (false, b"", ProbeOutcome::Closed),
            (true, b"\x16", ProbeOutcome::Closed),
        ] {
            let (client, mut server) = tokio::io::duplex(1024);
            server.write_all(response).await.unwrap();
            server.shutdown().await.unwrap();
            let outcome = exchange(Box::new(client), "broker", tls).await.unwrap();
            assert_eq!(
                outcome, expected,
                "wrong liveness probe outcome for the response {response:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn liveness_probe_does_not_count_a_tcp_connect_as_a_response() {
        let (socket, address) = bind();
        let _listener = socket.listen(1).unwrap();
        let outcome = perform(&TcpConnector::default(), &address, false).await;
        assert_eq!(outcome, ProbeOutcome::Unanswered);
    }

    #[tokio::test]
    async fn liveness_probe_of_a_closed_port_reports_connection_refused() {
        let unused = klamm_testkit::UnusedPort::reserve();
        let address = ServerAddress::new("127.0.0.1", unused.address().port());
        let outcome = perform(&TcpConnector::default(), &address, false).await;
        assert_eq!(outcome, ProbeOutcome::Refused);
    }
}
