//! TLS, implemented with OpenSSL. Like Kafka, OpenSSL accepts X.509 v1 certificates, certificates
//! that have the host name only in the common name, and self-signed CA certificates used as the
//! leaf.

mod client;
mod context;
mod generate;
mod reload;
mod server;
mod stores;

use openssl::error::ErrorStack;

pub use client::TlsClient;
pub use generate::LoopbackCertificates;
pub use server::TlsServer;

/// OpenSSL's description of an error, without codes and source locations.
fn reason(stack: &ErrorStack) -> &'static str {
    stack
        .errors()
        .iter()
        .find_map(|error| error.reason())
        .unwrap_or("unknown OpenSSL error")
}
