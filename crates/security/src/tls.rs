//! TLS with OpenSSL, which accepts the certificates that Kafka accepts: X.509 v1, a host name in
//! the common name only, and a self-signed CA certificate as the leaf.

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
