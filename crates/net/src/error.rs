use std::io;
use std::sync::Arc;
use std::time::Duration;

use klamm_protocol::{ApiKey, ApiVersion, DecodeError, EncodeError};
use klamm_security::SecurityError;
use thiserror::Error;

use crate::{FrameError, ServerAddress};

/// A failure to open or use a connection.
#[derive(Clone, Debug, Error)]
#[error("{server}: {cause}")]
pub struct NetError {
    /// The server at the other end.
    pub server: ServerAddress,
    /// The cause of the failure.
    pub cause: Cause,
    /// Whether the request may have reached the server, which makes its outcome unknown.
    pub sent: bool,
}

/// The cause of a connection or request failure.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum Cause {
    /// The host name has no address, or the resolver failed.
    #[error("failed to resolve the host name ({0}); check the name")]
    Resolve(Arc<io::Error>),
    /// The connection was refused.
    #[error("connection refused; check the address, and that a Kafka server listens there")]
    Refused,
    /// The operating system could not connect.
    #[error("failed to connect ({0}); check the address and the network")]
    Connect(Arc<io::Error>),
    /// The connection attempt timed out.
    #[error(
        "connection timed out after {}; check the address, the network and firewalls",
        seconds(*.after)
    )]
    ConnectTimeout {
        /// The elapsed time.
        after: Duration,
    },
    /// The request timed out.
    #[error("no response to {api} within {}; {}", seconds(*.after), silence(*.api))]
    Timeout {
        /// The request's API and version.
        api: ApiVersion,
        /// The elapsed time.
        after: Duration,
    },
    /// The request timed out before it was sent, because the client is throttled (KIP-219).
    #[error(
        "{api} was not sent within {}: the server is throttling this client for another {}",
        seconds(*.after), seconds(*.left)
    )]
    Throttled {
        /// The request's API and version.
        api: ApiVersion,
        /// How long the request waited.
        after: Duration,
        /// The remaining throttle time.
        left: Duration,
    },
    /// The server closed the connection.
    #[error("the server closed the connection{}", closed(.waiting_for))]
    Closed {
        /// The request that was in flight.
        waiting_for: Option<ApiVersion>,
    },
    /// Reading or writing failed.
    #[error("connection error ({0}); check the network and the server's log")]
    Io(Arc<io::Error>),
    /// A frame is malformed or too large.
    #[error(transparent)]
    Frame(FrameError),
    /// A response has an unexpected correlation ID.
    #[error(
        "received correlation ID {got}, expected {expected}; \
         this may not be a Kafka server, or a proxy reorders responses: check the address"
    )]
    Correlation {
        /// The correlation ID of the oldest in-flight request.
        expected: i32,
        /// The correlation ID in the response.
        got: i32,
    },
    /// A response arrived while no request was in flight.
    #[error(
        "the server sent {bytes} bytes without a request; it may not be a Kafka server: check the address"
    )]
    Unrequested {
        /// The frame's length.
        bytes: usize,
    },
    /// A response could not be decoded.
    #[error(
        "failed to decode the response to {api}: {error}; the server may not be a Kafka server: check the address"
    )]
    Decode {
        /// The request's API and version.
        api: ApiVersion,
        /// The decoding error.
        error: DecodeError,
    },
    /// The caller's request cannot be encoded in this version.
    #[error("{api} cannot be sent: {error}")]
    Encode {
        /// The request's API and version.
        api: ApiVersion,
        /// The encoding error.
        error: EncodeError,
    },
    /// The client closed the connection.
    #[error("the client closed the connection")]
    ClosedHere,
    /// TLS or SASL failed.
    #[error(transparent)]
    Security(SecurityError),
    /// The lookup of the host name did not finish in time.
    #[error("DNS lookup timed out after {}; check the name servers", seconds(*.after))]
    ResolveTimeout {
        /// The elapsed time.
        after: Duration,
    },
}

impl Cause {
    /// Whether a retry, possibly on a new connection, may succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Resolve(_)
            | Self::ResolveTimeout { .. }
            | Self::Refused
            | Self::Connect(_)
            | Self::ConnectTimeout { .. }
            | Self::Timeout { .. }
            | Self::Throttled { .. }
            | Self::Closed { .. }
            | Self::Io(_)
            | Self::ClosedHere => true,
            Self::Frame(error) => error.is_retriable(),
            Self::Security(error) => error.is_retriable(),
            Self::Correlation { .. }
            | Self::Unrequested { .. }
            | Self::Decode { .. }
            | Self::Encode { .. } => false,
        }
    }

    /// Classifies a read or write error.
    pub(crate) fn from_io(error: Arc<io::Error>) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset};
        match error.kind() {
            BrokenPipe | ConnectionAborted | ConnectionReset => Self::Closed { waiting_for: None },
            _ => Self::Io(error),
        }
    }
}

/// Whether `api` is ApiVersions, the first request on a connection. If that request fails, the peer
/// may not be a Kafka server.
fn is_first(api: ApiVersion) -> bool {
    api.key == ApiKey::API_VERSIONS
}

fn silence(api: ApiVersion) -> &'static str {
    if is_first(api) {
        "the server may be overloaded, or not a Kafka server"
    } else {
        "the server may be overloaded"
    }
}

fn closed(waiting_for: &Option<ApiVersion>) -> String {
    let Some(api) = *waiting_for else {
        return "; check the port, security.protocol and the server's log".to_owned();
    };
    let step = if is_first(api) {
        "the port, security.protocol and "
    } else {
        ""
    };
    format!(" while {api} was in flight; check {step}the server's log")
}

/// Formats a duration for messages: `30 s`, `1.5 s`, `250 ms`.
pub fn seconds(duration: Duration) -> String {
    let millis = duration.as_millis();
    if millis < 1_000 {
        format!("{millis} ms")
    } else {
        // Round to one decimal place.
        let tenths = (millis + 50) / 100;
        match tenths % 10 {
            0 => format!("{} s", tenths / 10),
            rest => format!("{}.{rest} s", tenths / 10),
        }
    }
}
