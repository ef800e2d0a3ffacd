//! The group coordinator's behaviour, through its public API. `klamm-sim` adds random failovers.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]

mod apache;
mod classic;
mod consumer;
mod harness;
mod offsets;
