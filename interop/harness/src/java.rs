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

/// Returns the class path of Apache Kafka 3.9 and the helper classes, for
/// [`Spec::classpath`](crate::Spec::classpath). The first call downloads the jars.
///
/// # Panics
/// If the download fails.
pub fn classpath_3_9() -> String {
    let list = crate::prepared(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/guard/prepare"
    ));
    let jars = std::fs::read_to_string(&list).expect("the script has written the class path");
    format!(
        "{}:{}",
        jars.trim(),
        list.with_file_name("classes").display()
    )
}
