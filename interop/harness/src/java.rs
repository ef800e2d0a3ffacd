//! Apache Kafka 4.4.0 as a peer: its jars, installed by `interop/prepare`, and a long-lived JVM
//! that runs Kafka's own code on request.

mod hex;
mod jvm;
mod peer;

pub use hex::{hex, unhex};
pub use jvm::{Java, Release};
pub use peer::{Peer, PeerError};
pub use serde_json::{Value, json};

/// Parses JSON text.
///
/// # Panics
/// If the text is not valid JSON.
pub fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|e| panic!("{text:?} is not valid JSON: {e}"))
}
