//! The result of inspecting a server's certificate.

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
}
