//! Any bytes as a JKS file. Memory is proportional to the input, and truncation is detected.

#![no_main]

use klamm_security::internals::Jks;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let mut parsed = None;
    let memory = allocation_counter::measure(|| parsed = Jks::parse(bytes));
    assert!(memory.bytes_max <= 1024 + 32 * bytes.len() as u64);
    if let Some(jks) = parsed {
        assert!(Jks::parse(&bytes[..jks.body.len() + jks.digest.len() - 1]).is_none());
    }
});
