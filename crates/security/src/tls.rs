//! TLS, implemented with OpenSSL. Like Kafka, OpenSSL accepts X.509 v1 certificates. It also
//! accepts a host name that appears only in the common name, and a self-signed CA certificate as
//! the leaf certificate.

mod client;
mod context;
mod diagnosis;
mod generate;
mod reload;
mod server;
mod stores;
#[cfg(test)]
mod tests;

use openssl::error::ErrorStack;
use openssl::pkey::{PKey, Public};
use openssl::x509::X509Ref;

pub use client::TlsClient;
pub(crate) use context::cipher_suite_warning;
pub use generate::LoopbackCertificates;
pub use reload::ReloadableStores;
pub use server::TlsServer;

/// OpenSSL's description of an error, without codes and source locations.
fn reason(stack: &ErrorStack) -> &'static str {
    stack
        .errors()
        .iter()
        .find_map(|error| error.reason())
        .unwrap_or("unknown OpenSSL error")
}

/// Whether `issuer` has signed `certificate`. This orders chains and words errors; it never decides
/// trust.
fn is_issuer(issuer: &X509Ref, certificate: &X509Ref) -> bool {
    let names = issuer.subject_name().try_cmp(certificate.issuer_name());
    let verify = |key: PKey<Public>| certificate.verify(&key);
    let has_signed = names.is_ok_and(|order| order.is_eq())
        && issuer.public_key().and_then(verify).unwrap_or(false);
    // A mismatch stays in the thread's error queue, where it would fail another connection's I/O.
    drop(ErrorStack::get());
    has_signed
}
