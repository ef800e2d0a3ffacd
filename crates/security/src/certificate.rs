//! The result of inspecting a server's certificate.

use std::time::Duration;

/// The validity period of a certificate that a client has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateValidity {
    /// The certificate's subject, quoted and escaped.
    pub subject: String,
    /// The length of the period.
    pub lifetime: Duration,
    /// How much of it was left at the handshake.
    pub remaining: Duration,
}

/// What a client without credentials learns about a server's certificate chain.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateReport {
    /// The name and key identifier of the CA that a client must trust to accept the chain.
    pub issuer: String,
    /// Whether the chain leads to a trusted certificate.
    pub is_trusted: bool,
    /// Whether each certificate is within its validity period.
    pub is_current: bool,
    /// Whether the certificate is valid for the host.
    pub matches_host: bool,
    /// Whether the certificate is its own issuer.
    pub is_self_signed: bool,
}
