use klamm_protocol::{ApiKey, ApiVersion};

use super::head::RequestHead;

/// Tracks whether a connection is exchanging SASL tokens without Kafka headers. That phase starts
/// after SaslHandshake v0 (KIP-43) and ends at the next Kafka request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tokens {
    are_expected: bool,
}

impl Tokens {
    /// SaslHandshake v0, after which both sides send SASL tokens without Kafka headers.
    pub(crate) const HANDSHAKE: ApiVersion = ApiVersion {
        key: ApiKey::SASL_HANDSHAKE,
        version: 0,
    };

    pub(crate) fn are_expected(self) -> bool {
        self.are_expected
    }

    /// Whether a frame is a SASL token. `head` is `None` if the frame is too short for a request.
    pub(crate) fn is_token(self, head: Option<&RequestHead>) -> bool {
        self.are_expected && !head.is_some_and(RequestHead::is_likely)
    }

    /// Updates the state after a request. Raw SASL tokens are expected after SaslHandshake v0, but
    /// not after any other request.
    pub(crate) fn requested(&mut self, api: ApiVersion) {
        self.are_expected = api == Self::HANDSHAKE;
    }
}
