//! Any text as a JAAS configuration. A valid login module is also valid inside a file.

#![no_main]

use klamm_security::internals::{parse_jaas, parse_jaas_file};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let parse_file = |text: &str| parse_jaas_file(text, "KafkaClient", |_| Some("value"));
    let _ = parse_file(text);
    if parse_jaas(text).is_ok() {
        // The line break and the comment close any comment that the text leaves open.
        assert!(parse_file(&format!("KafkaClient {{{text}\n/* */}};")).is_ok());
    }
});
