//! The quick modules of the end-to-end tests. `cargo test -p klamm-cli --test e2e` runs all modules.

mod elect;
mod explain;
mod inputs;
mod leaders;
mod misuse;
#[allow(dead_code, unused_imports, reason = "the other modules use the rest")]
mod support;
