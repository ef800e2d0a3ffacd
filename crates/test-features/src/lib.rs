//! Enables the features that the workspace's dev-dependencies add to klamm's own dependencies.
//!
//! Without this crate, `cargo test --workspace` after `cargo run` would compile tokio and every crate
//! above it again. No crate depends on it, so it does not affect `cargo install`, the release
//! artifacts, or any other build that selects a package. The `features` suite checks the list.
