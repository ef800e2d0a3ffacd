//! Logs on a disk in memory that fails and crashes, and on a real one.

#![allow(clippy::unwrap_used, reason = "it is a test")]

mod apache;
mod compaction;
mod crash;
mod faults;
mod indexes;
mod model;
mod replicas;
mod rolls;
#[cfg(target_os = "linux")]
mod sending;
mod state;
mod support;
mod times;
mod transactions;
