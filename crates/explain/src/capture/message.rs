use std::fmt;

use bytes::Bytes;
use klamm_protocol::{ApiVersion, SmallString};

use super::Time;
use crate::decode;
use crate::words::{are, bytes, count, does};
use crate::{Direction, Options, Tree};

/// A captured request, response or SASL token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The message number, in order of completion, starting at 1.
    pub number: u64,
    /// The connection number, starting at 1.
    pub connection: usize,
    /// The message kind and direction.
    pub kind: Kind,
    /// The arrival time of the first byte.
    pub time: Time,
    /// The length in bytes, including the size prefix.
    pub size: u64,
    /// The API and version. A response inherits them from its request.
    pub api: Option<ApiVersion>,
    /// The correlation ID; `None` for a raw SASL token.
    pub correlation_id: Option<i32>,
    /// The client ID. A response inherits it from its request.
    pub client_id: Option<SmallString>,
    /// For an Envelope request or response, the API of the embedded request.
    pub inner: Option<ApiVersion>,
    /// For a response, the message number of its request.
    pub answers: Option<u64>,
    /// For a response, the nanoseconds between the request's last byte and the response's first
    /// byte.
    pub latency: Option<u64>,
    /// Each non-zero error code in a response, with its number of occurrences.
    pub errors: Vec<(i16, u32)>,
    /// The number of this message's bytes that are missing from the capture.
    pub missing: u64,
    /// The schema violation, if any.
    pub fault: Option<Fault>,
    /// The message's raw bytes; `None` unless the capture option `keeps_bytes` is set. The bytes
    /// are truncated at the first gap in the capture, or when the memory limit is reached.
    pub bytes: Option<Bytes>,
}

/// The kind of a captured frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A request or response with its header.
    Message(Direction),
    /// A raw SASL token, which follows SaslHandshake v0 without a header (KIP-43).
    Token(Direction),
}

/// A schema violation in a captured message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// The message ends before its last field.
    EndsEarly,
    /// The message has this many bytes after its last field.
    LeftOver(u64),
    /// The message contains an invalid length.
    Broken,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EndsEarly => f.write_str("truncated before its last field"),
            Self::LeftOver(count) => {
                write!(f, "{} follow{} its last field", bytes(*count), does(*count))
            }
            Self::Broken => f.write_str("invalid length field"),
        }
    }
}

impl Message {
    pub(super) fn new(connection: usize, kind: Kind, size: u64, time: Time) -> Self {
        Self {
            number: 0,
            connection,
            kind,
            time,
            size,
            api: None,
            correlation_id: None,
            client_id: None,
            inner: None,
            answers: None,
            latency: None,
            errors: Vec::new(),
            missing: 0,
            fault: None,
            bytes: None,
        }
    }

    /// Whether the message is a request or a response.
    pub fn direction(&self) -> Direction {
        match self.kind {
            Kind::Message(direction) | Kind::Token(direction) => direction,
        }
    }

    /// Decodes the message. Returns `None` if its bytes were not retained.
    pub fn explain(&self, options: &Options) -> Option<Tree> {
        let frame = self.bytes.clone()?;
        Some(match (self.kind, self.api) {
            (Kind::Message(Direction::Request), _) => decode::request(frame, options),
            (Kind::Message(Direction::Response), Some(api)) => {
                decode::response_with(frame, api, self.inner, options)
            }
            (Kind::Message(Direction::Response), None) => {
                decode::unmatched_response(frame, options)
            }
            (Kind::Token(direction), _) => decode::token(frame, direction, options),
        })
    }
}

/// An anomaly on a captured connection, such as missing bytes or an unanswered request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The connection number, starting at 1.
    pub connection: usize,
    /// Whether the anomaly is in the data sent by the client rather than the server; `None` if it
    /// is unknown which side is the client.
    pub is_from_client: Option<bool>,
    /// The capture time of the anomaly.
    pub time: Time,
    /// The kind of anomaly.
    pub what: What,
}

/// The kind of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// Part of the stream is missing from the capture.
    Lost {
        /// The number of missing bytes.
        bytes: u64,
    },
    /// Bytes were skipped to find the next message boundary.
    Skipped {
        /// The number of skipped bytes.
        bytes: u64,
    },
    /// The capture ends within a message.
    Ends {
        /// The number of bytes captured of that message.
        bytes: u64,
    },
    /// A response whose request is not in the capture.
    Unmatched {
        /// The response's correlation ID.
        correlation_id: i32,
    },
    /// A request whose response is not in the capture.
    Unanswered {
        /// The request's API.
        api: ApiVersion,
        /// The request's correlation ID.
        correlation_id: i32,
    },
    /// A message that does not match its schema.
    Malformed {
        /// The number of the malformed message within the capture.
        number: u64,
        /// The schema violation.
        fault: Fault,
    },
}

impl Finding {
    /// Whether the finding is an error (missing or malformed data) rather than a notice.
    pub fn is_bad(&self) -> bool {
        match self.what {
            What::Lost { .. } => true,
            What::Malformed { fault, .. } => !matches!(fault, Fault::LeftOver(_)),
            _ => false,
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = match self.is_from_client {
            Some(true) => "from the client",
            Some(false) => "from the server",
            None => "from one side",
        };
        match self.what {
            What::Lost { bytes } => {
                write!(f, "{} {from} {} missing", count(bytes, "byte"), are(bytes))
            }
            What::Skipped { bytes } => write!(
                f,
                "{} {from} {} skipped to reach the next message",
                count(bytes, "byte"),
                are(bytes)
            ),
            What::Ends { bytes } => write!(
                f,
                "the capture ends within a message {from}, after {}",
                count(bytes, "byte")
            ),
            What::Unmatched { correlation_id } => write!(
                f,
                "a response with correlation id {correlation_id}, whose request is not in the capture"
            ),
            What::Unanswered {
                api,
                correlation_id,
            } => write!(
                f,
                "no response to {api}, correlation id {correlation_id}, in the capture"
            ),
            What::Malformed { number, fault } => write!(f, "message {number}: {fault}"),
        }
    }
}
