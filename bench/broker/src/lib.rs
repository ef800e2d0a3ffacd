//! The clusters and topics of the broker and latency benchmarks.

pub mod cluster;
pub mod topics;
