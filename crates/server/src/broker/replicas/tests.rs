//! Tests of the replica manager with real files and sockets and a fake controller.

mod backlog;
mod clients;
mod cluster;
mod compaction;
mod configs;
mod controller;
mod coordinator;
mod directories;
mod elections;
mod following;
mod leading;
mod log_start;
mod minimum;
mod offsets;
mod partition_errors;
mod read_replicas;
mod removal;
mod restarts;
#[cfg(target_os = "linux")]
mod sending;
mod serving;
mod sessions;
mod transactions;
