//! Errors. No message contains a secret.

/// A connection could not be secured. Each message names the property to check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecurityError {
    /// One side rejected the other's certificate or TLS parameters.
    #[error("TLS handshake failed: {0}")]
    Tls(String),
    /// The server rejected the credentials or the mechanism, or failed to prove its own identity.
    #[error("authentication failed: {0}")]
    Authentication(String),
    /// A token, a Kerberos ticket or AWS credentials could not be obtained.
    #[error("login failed: {0}")]
    Login(String),
    /// The server or an identity provider is unavailable. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl SecurityError {
    /// Whether a retry with the same configuration may succeed.
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

/// A missing or invalid setting.
#[derive(Debug)]
pub(crate) struct Invalid {
    pub(crate) key: &'static str,
    pub(crate) message: String,
}

impl Invalid {
    pub(crate) fn new(key: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { key, message }
    }
}
