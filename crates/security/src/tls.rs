//! TLS, implemented with OpenSSL. Like Kafka, OpenSSL accepts X.509 v1 certificates. It also
//! accepts a host name that appears only in the common name, and a self-signed CA certificate as
//! the leaf certificate.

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
