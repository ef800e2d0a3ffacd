//! TLS and SASL for Kafka connections, configured with Kafka's own properties.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! [`ClientSecurity`] turns `security.protocol`, `ssl.*` and `sasl.*` into a [`TlsClient`] and a
//! [`SaslClient`]. This crate never touches a Kafka connection: `klamm-net` drives both handshakes.
//! Its functions block, because they read key stores and contact identity providers.
//!
//! Option lookup, key stores, TLS context settings and the JAAS parser do not depend on which side
//! of a connection uses them.
//!
//! # Features
//!
//! `tls` links the system's OpenSSL (3.0 or later), and `tls-vendored` builds one from source.
//! Without either, a configuration that needs TLS is rejected. OpenSSL is initialized only when a
//! configuration needs it.

#![cfg_attr(
    not(feature = "testing"),
    allow(unreachable_pub, reason = "only `internals` exports these items")
)]

mod aws;
mod certificate;
mod classes;
mod client;
mod encoding;
mod environment;
mod error;
mod files;
mod http;
mod jaas;
#[cfg(any(test, feature = "testing", feature = "tls"))]
mod jks;
mod librdkafka;
mod options;
mod sasl;
pub mod server;
#[cfg(feature = "tls")]
mod tls;
#[cfg(not(feature = "tls"))]
#[path = "tls/disabled.rs"]
mod tls;

pub use certificate::{CertificateReport, CertificateValidity};
pub use client::ClientSecurity;
pub use error::SecurityError;
pub use sasl::gssapi::required_krb5_config;
pub use sasl::{SaslClient, SaslExchange};
pub use tls::TlsClient;

/// Entry points for fuzz targets and differential tests.
#[cfg(any(test, feature = "testing"))]
pub mod internals {
    pub use crate::aws::{Credentials, Signer};
    pub use crate::http::parse_response as parse_http_response;
    pub use crate::jaas::{parse_file as parse_jaas_file, parse_inline as parse_jaas};
    pub use crate::jks::Jks;
    pub use crate::sasl::oauth::parse_token_response;
    pub use crate::sasl::scram::{ServerFirst, parse_server_final};
}
