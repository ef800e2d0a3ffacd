//! API and failure tests of an in-process controller and brokers, using real sockets, real
//! directories and klamm's clients.

#![allow(clippy::unwrap_used, reason = "it is a test")]

mod authorization;
mod auto_creation;
mod cluster;
mod combined;
mod crashes;
mod directories;
mod eligible;
mod features;
mod groups;
mod http;
mod idempotence;
mod load;
mod metadata;
mod records;
mod secured;
mod settings;
mod stops;
mod support;
mod transactions;
mod versions;
